package doctor

import (
	"maps"
	"slices"

	"warren/operate/cluster"
	"warren/topology/monitoring"
)

// balancerRules apply to each load balancer.
var balancerRules = []rule[LoadBalancerStatus]{
	{
		kind: "load-balancer-down",
		// The statistics of a running load balancer cannot be read if its certificate is rejected.
		causes: []Kind{"certificate-invalid"},
		isExplainedBy: func(_ *Status, b LoadBalancerStatus, cause Problem) bool {
			return b.State == stateRunning && cause.Subject == b.Container
		},
		check: func(_ *Status, b LoadBalancerStatus) string {
			return b.Error
		},
		explain: explainBalancerDown,
	},
	{
		kind: "connections-near-limit", isWarning: true,
		check: func(s *Status, b LoadBalancerStatus) string {
			return b.Connections.warnIfNearLimit("connections", s.topUsers())
		},
		explain: explainConnectionLimit[LoadBalancerStatus],
	},
}

func explainBalancerDown(e *Examination, b LoadBalancerStatus) (string, []string) {
	switch b.State {
	case stateRunning:
		explanation := "The load balancer is running, but its statistics cannot be read. It may still be serving " +
			"clients, for example with its previous configuration after a failed deployment."
		return explanation, []string{dockerLogs(b.Container), e.upCommand()}
	case cluster.StateMissing:
		return monitoring.RunbookLoadBalancerDown, []string{e.upCommand()}
	case "paused":
		return monitoring.RunbookLoadBalancerDown, []string{shellCommand("docker", "unpause", b.Container)}
	}
	return monitoring.RunbookLoadBalancerDown, startContainerCommands(b.Container, b.State, b.Host)
}

// server is a node's entry in one proxy of a load balancer. The terms are HAProxy's: a proxy is a section
// of haproxy.cfg, such as the one for AMQP, and its servers are the nodes that it forwards to.
type server struct {
	cluster.Server
	// isListed is false if the proxy has no entry for the node. In that case, Proxy is the only field of Server
	// that is set.
	isListed bool
	// node is the node's actual state, and balancer is the container name of the load balancer.
	node     NodeStatus
	balancer string
}

// servers returns an entry for every combination of a node and a proxy of the load balancer.
func (s *Status) servers(b LoadBalancerStatus) []server {
	proxies := map[string]bool{}
	for _, listedServer := range b.Servers {
		proxies[listedServer.Proxy] = true
	}
	var all []server
	for _, node := range s.Nodes {
		for _, proxy := range slices.Sorted(maps.Keys(proxies)) {
			entry := server{Server: cluster.Server{Proxy: proxy}, node: node, balancer: b.Container}
			for _, listedServer := range b.Servers {
				if listedServer.Proxy == proxy && listedServer.Name == node.Name {
					entry.Server = listedServer
					entry.isListed = true
				}
			}
			all = append(all, entry)
		}
	}
	return all
}

// serverRules compare a load balancer's view of a node with the node's actual state.
var serverRules = []rule[server]{
	{
		kind: "backend-server-missing", skipsRemainingRules: true,
		check: func(_ *Status, entry server) string {
			return reportIf(!entry.isListed, "is missing from the load balancer's %s proxy", entry.Proxy)
		},
		explain: func(e *Examination, _ server) (string, []string) {
			explanation := "The load balancer's configuration does not include all nodes of the cluster."
			return explanation, []string{e.upCommand()}
		},
	},
	{
		kind:   "backend-server-down",
		causes: []Kind{LeftoverFault, "node-impaired", "node-drained"},
		check: func(s *Status, entry server) string {
			// The load balancer is right to exclude a node that has no queues or is in a minority. Other rules
			// report those problems.
			eligible := entry.node.AMQP && !entry.node.RaftSystemStopped && len(entry.node.Running) > len(s.Nodes)/2
			return reportIf(eligible && !entry.Up(),
				"accepts clients, but the load balancer's %s proxy lists it as %s (%s)", entry.Proxy, entry.Status,
				entry.StatusReason())
		},
		explain: func(_ *Examination, entry server) (string, []string) {
			return monitoring.RunbookBackendServerDown, restartBalancerIfPersistent(entry.balancer)
		},
	},
	{
		kind:   "backend-server-stale",
		causes: nodeUnavailableKinds,
		check: func(_ *Status, entry server) string {
			return reportIf(!entry.node.AMQP && entry.Up(),
				"does not accept clients, but the load balancer's %s proxy lists it as %s (%s)",
				entry.Proxy, entry.Status, entry.StatusReason())
		},
		explain: func(_ *Examination, entry server) (string, []string) {
			explanation := "The load balancer is sending clients to a node that does not accept them. Its health " +
				"check has not detected the failure yet, or is not working."
			return explanation, restartBalancerIfPersistent(entry.balancer)
		},
	},
}

func restartBalancerIfPersistent(container string) []string {
	return []string{
		"# Check again in a few seconds. If the problem persists:", dockerLogs(container),
		"# Restarting the load balancer closes all its client connections, so the clients have to reconnect:",
		shellCommand("docker", "restart", container),
	}
}
