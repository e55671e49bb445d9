package doctor

import (
	"slices"

	"warren/operate/cluster"
	"warren/topology"
	"warren/topology/monitoring"
)

func loadBalancerDown(c *consultation, p Problem) (string, []string) {
	var balancer LoadBalancerStatus
	for _, b := range c.Status.LoadBalancers {
		if b.Container == p.Subject {
			balancer = b
		}
	}
	return monitoring.RunbookLoadBalancerDown, start(balancer.Container, balancer.State, balancer.Host)
}

// restartBalancer restarts the load balancer that has a problem with a node, if what was seen lasts.
func restartBalancer(p Problem, lasts bool) []string {
	fix := []string{logs(p.Container), "# this closes the connections of all its clients, which connect again:",
		shell("docker", "restart", p.Container)}
	if lasts {
		return append([]string{"# look again in some seconds; if it lasts:"}, fix...)
	}
	return fix
}

func serverDown(_ *consultation, p Problem) (string, []string) {
	return monitoring.RunbookServerDown, restartBalancer(p, true)
}

func serverWronglyUp(_ *consultation, p Problem) (string, []string) {
	return "The load balancer sends clients to a node that does not serve. Its health check has not noticed " +
		"the failure yet, or does not work.", restartBalancer(p, true)
}

func serverMissing(c *consultation, _ Problem) (string, []string) {
	return "The load balancer does not know all nodes of the cluster.", []string{c.up()}
}

func connectionsNotSpread(_ *consultation, p Problem) (string, []string) {
	return "The load balancer counts the node as healthy, but sends it no connections. The other nodes " +
		"carry its load.", restartBalancer(p, false)
}

// withoutHelper says what it means that a helper of a role is gone.
func withoutHelper(role string) string {
	switch {
	case role == topology.RoleVirtualAddress:
		return monitoring.RunbookAddressHelperGone
	case watches(role):
		return monitoring.RunbookMonitoringGone
	default:
		return monitoring.RunbookHelperGone
	}
}

// watches tells whether a container is part of the stack's monitoring.
func watches(role string) bool {
	return slices.Contains([]string{topology.RolePrometheus, topology.RoleAlertmanager, topology.RoleGrafana},
		role)
}

func helperMissing(c *consultation, p Problem) (string, []string) {
	return withoutHelper(c.helper(p.Subject).Role), []string{c.up()}
}

func helperDown(c *consultation, p Problem) (string, []string) {
	helper := c.helper(p.Subject)
	means := withoutHelper(helper.Role)
	switch helper.State {
	case "paused":
		return means, []string{shell("docker", "unpause", p.Subject)}
	case cluster.StateUnreachable:
		return means, []string{"# start the host that it is on"}
	}
	if watches(helper.Role) {
		return means, []string{logs(p.Subject), shell("docker", "start", p.Subject)}
	}
	// Not by hand: one of an interrupted deployment would go on with that.
	return means, []string{logs(p.Subject), c.up()}
}

func helperUnhealthy(c *consultation, p Problem) (string, []string) {
	return monitoring.RunbookHelperUnhealthy, []string{logs(p.Subject), c.up()}
}

func explainOutputsIncomplete(c *consultation, _ Problem) (string, []string) {
	return "The stack's outputs do not name Warren's helper containers, so that nobody can check them. " +
			"`pulumi up` adds the missing outputs.",
		[]string{c.up()}
}

// helper is what is known of a helper's container.
func (c *consultation) helper(container string) HelperStatus {
	for _, helper := range c.Status.Helpers {
		if helper.Container == container {
			return helper
		}
	}
	return HelperStatus{}
}
