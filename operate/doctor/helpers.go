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

// HelperStatus is the state of a container that runs beside nodes and load balancers: keepalived, or one of
// the monitoring.
type HelperStatus struct {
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

// helpersOf are the helpers that outputs name.
func helpersOf(outputs topology.Outputs) []HelperStatus {
	var helpers []HelperStatus
	add := func(container, role string) {
		if container != "" {
			helpers = append(helpers, HelperStatus{Container: container, Role: role})
		}
	}
	for _, balancer := range outputs.LoadBalancers {
		add(balancer.Keepalived, topology.RoleVirtualAddress)
	}
	if monitoring := outputs.Monitoring; monitoring != nil {
		add(monitoring.Prometheus, topology.RolePrometheus)
		add(monitoring.Alertmanager, topology.RoleAlertmanager)
		add(monitoring.Grafana, topology.RoleGrafana)
	}
	return helpers
}

func observeHelpers(ctx context.Context, c *cluster.Cluster) ([]HelperStatus, error) {
	helpers := helpersOf(c.Outputs())
	group, ctx := errgroup.WithContext(ctx)
	for i := range helpers {
		helper := &helpers[i]
		group.Go(func() error {
			condition, err := c.Condition(ctx, helper.Container)
			helper.State, helper.Health = string(condition.State), string(condition.Health)
			if !helper.OK() {
				helper.Reason = condition.Said
			}
			return err
		})
	}
	return helpers, group.Wait()
}

// OK reports whether the helper is at work.
func (h HelperStatus) OK() bool { return h.State == stateRunning && h.Health != "unhealthy" }

// helperRules say whether a helper is at work.
var helperRules = []rule[HelperStatus]{
	{
		kind: "helper-missing", final: true,
		check: func(_ *Status, h HelperStatus) string {
			return when(h.State == cluster.StateMissing, "%s does not exist", descriptions[h.Role])
		},
		explain: func(e *Examination, h HelperStatus) (string, []string) {
			return withoutHelper(h.Role), []string{e.up()}
		},
	},
	{
		kind: "helper-down", final: true,
		causes: []Kind{LeftByFault},
		check: func(_ *Status, h HelperStatus) string {
			return when(h.State != stateRunning, "%s is %s", descriptions[h.Role], h.State)
		},
		explain: func(e *Examination, h HelperStatus) (string, []string) {
			means := withoutHelper(h.Role)
			switch h.State {
			case "paused":
				return means, []string{shell("docker", "unpause", h.Container)}
			case cluster.StateUnreachable:
				return means, []string{"# start the host that it is on"}
			}
			if watches(h.Role) {
				return means, []string{logs(h.Container), shell("docker", "start", h.Container)}
			}
			return means, []string{logs(h.Container), e.up()}
		},
	},
	{
		kind: "helper-unhealthy",
		check: func(_ *Status, h HelperStatus) string {
			return when(!h.OK(), "%s runs, but its health check fails%s", descriptions[h.Role], because(h.Reason))
		},
		explain: func(e *Examination, h HelperStatus) (string, []string) {
			return monitoring.RunbookHelperUnhealthy, []string{logs(h.Container), e.up()}
		},
	},
}

// withoutHelper says what it means that a helper of a role is gone.
func withoutHelper(role string) string {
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

// descriptions of the helpers, by their roles.
var descriptions = map[string]string{
	topology.RoleVirtualAddress: "keepalived, which takes over the virtual address,",
	topology.RolePrometheus:     "Prometheus, which finds what to alert about,",
	topology.RoleAlertmanager:   "Alertmanager, which tells people of alerts,",
	topology.RoleGrafana:        "Grafana",
}
