package doctor

import (
	"context"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"warren/operate/cluster"
	"warren/topology"
	"warren/topology/monitoring"
)

// SidecarStatus is the state of a container that runs beside nodes and load balancers: keepalived, or one of
// the monitoring.
type SidecarStatus struct {
	Container string `json:"container"`
	// Role is a value of topology.LabelRole.
	Role string `json:"role"`
	// State is the container's, such as "running", "exited" or "missing".
	State string `json:"state"`
	// Health is what the container's health check has found: "healthy", "unhealthy", "starting", or empty if
	// it has none.
	Health string `json:"health,omitempty"`
	// Reason is what a health check that failed has said.
	Reason string `json:"reason,omitempty"`
}

// sidecarsOf are the sidecars that outputs name.
func sidecarsOf(outputs topology.Outputs) []SidecarStatus {
	var sidecars []SidecarStatus
	add := func(container, role string) {
		if container != "" {
			sidecars = append(sidecars, SidecarStatus{Container: container, Role: role})
		}
	}
	for _, balancer := range outputs.LoadBalancers {
		add(balancer.Keepalived, topology.RoleVirtualAddress)
	}
	for _, monitor := range outputs.Monitors() {
		add(monitor.Prometheus, topology.RolePrometheus)
		add(monitor.Alertmanager, topology.RoleAlertmanager)
		add(monitor.Grafana, topology.RoleGrafana)
	}
	return sidecars
}

func observeSidecars(ctx context.Context, c *cluster.Cluster) ([]SidecarStatus, error) {
	sidecars := sidecarsOf(c.Outputs())
	group, ctx := errgroup.WithContext(ctx)
	for i := range sidecars {
		sidecar := &sidecars[i]
		group.Go(func() error {
			condition, err := c.Condition(ctx, sidecar.Container)
			sidecar.State, sidecar.Health = string(condition.State), string(condition.Health)
			if !sidecar.OK() {
				sidecar.Reason = condition.Said
			}
			return err
		})
	}
	return sidecars, group.Wait()
}

// OK reports whether the sidecar is at work.
func (h SidecarStatus) OK() bool { return h.State == stateRunning && h.Health != "unhealthy" }

// sidecarRules say whether a sidecar is at work.
var sidecarRules = []rule[SidecarStatus]{
	{
		kind: "helper-missing", final: true,
		check: func(_ *Status, h SidecarStatus) string {
			return when(h.State == cluster.StateMissing, "%s does not exist", descriptions[h.Role])
		},
		explain: func(e *Examination, h SidecarStatus) (string, []string) {
			return withoutSidecar(h.Role), []string{e.upCommand()}
		},
	},
	{
		kind: "helper-down", final: true,
		causes: []Kind{LeftByFault},
		check: func(_ *Status, h SidecarStatus) string {
			return when(h.State != stateRunning, "%s is %s", descriptions[h.Role], h.State)
		},
		explain: func(e *Examination, h SidecarStatus) (string, []string) {
			means := withoutSidecar(h.Role)
			switch h.State {
			case "paused":
				return means, []string{shell("docker", "unpause", h.Container)}
			case cluster.StateUnreachable:
				return means, []string{"# start the host that it is on"}
			}
			if watches(h.Role) {
				return means, []string{dockerLogs(h.Container), shell("docker", "start", h.Container)}
			}
			return means, []string{dockerLogs(h.Container), e.upCommand()}
		},
	},
	{
		kind: "helper-unhealthy",
		check: func(_ *Status, h SidecarStatus) string {
			return when(!h.OK(), "%s runs, but its health check fails%s", descriptions[h.Role], because(h.Reason))
		},
		explain: func(e *Examination, h SidecarStatus) (string, []string) {
			return monitoring.RunbookSidecarUnhealthy, []string{dockerLogs(h.Container), e.upCommand()}
		},
	},
}

// withoutSidecar says what it means that a sidecar of a role is gone.
func withoutSidecar(role string) string {
	if role == topology.RoleVirtualAddress {
		return monitoring.RunbookKeepalivedDown
	}
	return monitoring.RunbookMonitoringDown
}

// watches reports whether a container is part of the stack's monitoring.
func watches(role string) bool {
	return slices.Contains([]string{topology.RolePrometheus, topology.RoleAlertmanager, topology.RoleGrafana},
		role)
}

// because appends what a health check has said to a sentence.
func because(said string) string {
	const most = 300 // a refusal says what to do as well
	switch {
	case said == "":
		return ""
	case len(said) > most:
		said = said[:most] + "..."
	}
	return ": " + strings.Join(strings.Fields(said), " ")
}

// descriptions of the sidecars, by their roles.
var descriptions = map[string]string{
	topology.RoleVirtualAddress: "keepalived, which takes over the virtual address,",
	topology.RolePrometheus:     "Prometheus, which finds what to alert about,",
	topology.RoleAlertmanager:   "Alertmanager, which tells people of alerts,",
	topology.RoleGrafana:        "Grafana",
}
