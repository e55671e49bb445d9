package doctor

import (
	"context"
	"strings"

	"golang.org/x/sync/errgroup"

	"warren/operate/cluster"
	"warren/topology"
	"warren/topology/monitoring"
)

// SidecarStatus is the state of a container that runs alongside the nodes and load balancers. That is
// either keepalived or a part of the monitoring.
type SidecarStatus struct {
	Container string `json:"container"`
	// Role is a value of topology.LabelRole.
	Role string `json:"role"`
	// State is the state of the container, such as "running", "exited" or "missing".
	State string `json:"state"`
	// Health is the result of the container's health check: "healthy", "unhealthy" or "starting". It is empty
	// if the container has no health check.
	Health string `json:"health,omitempty"`
	// Reason is the output of the failed health check.
	Reason string `json:"reason,omitempty"`
}

// sidecarsOf returns the sidecars listed in the stack outputs, with only Container and Role set.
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
			sidecar.State = string(condition.State)
			sidecar.Health = string(condition.Health)
			if !sidecar.OK() {
				sidecar.Reason = condition.HealthOutput
			}
			return err
		})
	}
	return sidecars, group.Wait()
}

// OK reports whether the sidecar is running and is not unhealthy.
func (sidecar SidecarStatus) OK() bool {
	return sidecar.State == stateRunning && sidecar.Health != "unhealthy"
}

// sidecarRules apply to each sidecar.
var sidecarRules = []rule[SidecarStatus]{
	{
		kind: "sidecar-missing", skipsRemainingRules: true,
		check: func(_ *Status, sidecar SidecarStatus) string {
			return reportIf(sidecar.State == cluster.StateMissing, "%s does not exist",
				sidecarDescriptions[sidecar.Role])
		},
		explain: func(e *Examination, sidecar SidecarStatus) (string, []string) {
			return sidecarRunbook(sidecar.Role), []string{e.upCommand()}
		},
	},
	{
		kind: "sidecar-down", skipsRemainingRules: true,
		causes: []Kind{LeftoverFault},
		check: func(_ *Status, sidecar SidecarStatus) string {
			return reportIf(sidecar.State != stateRunning, "%s is %s", sidecarDescriptions[sidecar.Role],
				sidecar.State)
		},
		explain: func(e *Examination, sidecar SidecarStatus) (string, []string) {
			explanation := sidecarRunbook(sidecar.Role)
			switch sidecar.State {
			case "paused":
				return explanation, []string{shellCommand("docker", "unpause", sidecar.Container)}
			case cluster.StateUnreachable:
				return explanation, []string{"# Start the host that runs this container."}
			}
			if sidecar.Role != topology.RoleVirtualAddress {
				return explanation,
					[]string{dockerLogs(sidecar.Container), shellCommand("docker", "start", sidecar.Container)}
			}
			return explanation, []string{dockerLogs(sidecar.Container), e.upCommand()}
		},
	},
	{
		kind: "sidecar-unhealthy",
		check: func(_ *Status, sidecar SidecarStatus) string {
			return reportIf(!sidecar.OK(), "%s is running, but its health check fails%s",
				sidecarDescriptions[sidecar.Role], reasonSuffix(sidecar.Reason))
		},
		explain: func(e *Examination, sidecar SidecarStatus) (string, []string) {
			return monitoring.RunbookSidecarUnhealthy, []string{dockerLogs(sidecar.Container), e.upCommand()}
		},
	},
}

// sidecarRunbook explains the impact of losing a sidecar with the given role.
func sidecarRunbook(role string) string {
	if role == topology.RoleVirtualAddress {
		return monitoring.RunbookKeepalivedDown
	}
	return monitoring.RunbookMonitoringDown
}

// reasonSuffix formats the output of a health check as a single-line suffix that starts with ": ". It
// returns "" if there is no output.
func reasonSuffix(output string) string {
	// The limit is generous because the output can also include advice on what to do.
	const maxLength = 300
	switch {
	case output == "":
		return ""
	case len(output) > maxLength:
		output = output[:maxLength] + "..."
	}
	return ": " + strings.Join(strings.Fields(output), " ")
}

// sidecarDescriptions maps each sidecar role to the phrase that names it in a problem. The phrase is the
// subject of a sentence, so a relative clause needs its closing comma.
var sidecarDescriptions = map[string]string{
	topology.RoleVirtualAddress: "keepalived, which takes over the virtual address,",
	topology.RolePrometheus:     "Prometheus, which evaluates the alert rules,",
	topology.RoleAlertmanager:   "Alertmanager, which sends alert notifications,",
	topology.RoleGrafana:        "Grafana",
}
