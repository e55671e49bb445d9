package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/operate/cluster"
	"warren/topology/monitoring"
)

// balancerRules are about a load balancer itself.
var balancerRules = []rule[LoadBalancerStatus]{
	{
		// It runs, and can't be asked because of its certificate.
		kind: "load-balancer-down", final: true,
		causes: []Kind{"certificate-refused"},
		check: func(s *Status, b LoadBalancerStatus) string {
			refused := slices.ContainsFunc(s.Certificates, func(c CertificateStatus) bool {
				return c.Subject == b.Container && c.Refused != ""
			})
			return when(b.State == stateRunning && refused, "%s", b.Error)
		},
		explain: explainBalancerDown,
	},
	{
		kind: "load-balancer-down",
		check: func(_ *Status, b LoadBalancerStatus) string {
			return b.Error
		},
		explain: explainBalancerDown,
	},
	{
		kind: "connections-low", warning: true,
		check: func(_ *Status, b LoadBalancerStatus) string {
			return b.Connections.warn("connections")
		},
		explain: explainConnectionsLow[LoadBalancerStatus],
	},
}

func explainBalancerDown(e *Examination, b LoadBalancerStatus) (string, []string) {
	switch b.State {
	case stateRunning:
		return "The load balancer runs, and its statistics can't be read. It may still serve clients, for " +
				"example with its earlier configuration after a deployment that failed.",
			[]string{dockerLogs(b.Container), e.upCommand()}
	case cluster.StateMissing:
		return monitoring.RunbookLoadBalancerDown, []string{e.upCommand()}
	case "paused":
		return monitoring.RunbookLoadBalancerDown, []string{shell("docker", "unpause", b.Container)}
	}
	return monitoring.RunbookLoadBalancerDown, start(b.Container, b.State, b.Host)
}

// server is a node as one proxy of a load balancer has it.
type server struct {
	cluster.Server
	// listed is false if the proxy does not know the node. Of Server, only Proxy is set then.
	listed   bool
	node     NodeStatus
	balancer string
}

// servers returns every node in every proxy of a load balancer.
func (s *Status) servers(b LoadBalancerStatus) []server {
	proxies := map[string]bool{}
	for _, known := range b.Servers {
		proxies[known.Proxy] = true
	}
	var all []server
	for _, node := range s.Nodes {
		for _, proxy := range slices.Sorted(maps.Keys(proxies)) {
			v := server{Server: cluster.Server{Proxy: proxy}, node: node, balancer: b.Container}
			for _, known := range b.Servers {
				if known.Proxy == proxy && known.Name == node.Name {
					v.Server, v.listed = known, true
				}
			}
			all = append(all, v)
		}
	}
	return all
}

// serverRules compare what a load balancer takes a node for with what the node is.
var serverRules = []rule[server]{
	{
		kind: "server-missing", final: true,
		check: func(_ *Status, v server) string {
			return when(!v.listed, "the load balancer's %s does not know it", v.Proxy)
		},
		explain: func(e *Examination, _ server) (string, []string) {
			return "The load balancer does not know all nodes of the cluster.", []string{e.upCommand()}
		},
	},
	{
		kind:   "server-down",
		causes: []Kind{LeftByFault},
		check: func(s *Status, v server) string {
			// A node without its queues or in a minority is kept from clients, and has a problem of its own.
			fit := v.node.AMQP && !v.node.WithoutQueues && len(v.node.Running) > len(s.Nodes)/2
			return when(fit && !v.Up(),
				"serves clients, but the load balancer's %s lists it as %s (%s)", v.Proxy, v.Status, v.Why())
		},
		explain: func(_ *Examination, v server) (string, []string) {
			return monitoring.RunbookServerDown, restartIfItLasts(v.balancer)
		},
	},
	{
		kind:   "server-wrongly-up",
		causes: nodeGone,
		check: func(_ *Status, v server) string {
			return when(!v.node.AMQP && v.Up(),
				"does not serve clients, but the load balancer's %s lists it as %s (%s)",
				v.Proxy, v.Status, v.Why())
		},
		explain: func(_ *Examination, v server) (string, []string) {
			return "The load balancer sends clients to a node that does not serve. Its health check has not noticed " +
				"the failure yet, or does not work.", restartIfItLasts(v.balancer)
		},
	},
}

// spreadRules are about where new connections have landed.
var spreadRules = []rule[NodeSpread]{
	{
		// The node got none of the new connections, while another one with as many sessions before did.
		kind: "connections-not-spread",
		check: func(s *Status, n NodeSpread) string {
			var preferred []string
			for _, other := range s.Spread.Nodes {
				// Among nodes with equally few connections, HAProxy may choose any.
				if other.Landed > 0 && other.Before+other.Landed-1 > n.Before {
					preferred = append(preferred, fmt.Sprintf("%d to %s", other.Landed, other.Node))
				}
			}
			return when(n.Landed == 0 && len(preferred) > 0,
				"the load balancer gave it none of %d connections, but %s",
				s.Spread.Opened, strings.Join(preferred, ", "))
		},
		explain: func(e *Examination, _ NodeSpread) (string, []string) {
			return "The load balancer counts the node as healthy, but sends it no connections. The other nodes " +
				"carry its load.", restartBalancer(e.Status.LoadBalancer.Container)
		},
	},
}

func restartBalancer(container string) []string {
	return []string{dockerLogs(container),
		"# this closes the connections of all its clients, which connect again:",
		shell("docker", "restart", container)}
}

func restartIfItLasts(container string) []string {
	return append([]string{"# look again in some seconds; if it lasts:"}, restartBalancer(container)...)
}
