package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/operate/cluster"
	"warren/topology"
)

// ofServer adds what is wrong between a load balancer and a node.
func (l *problemList) ofServer(
	kind Kind, balancer LoadBalancerStatus, node, format string, args ...any,
) {
	*l = append(*l, Problem{
		Kind: kind, Severity: Failure, Subject: node, Container: balancer.Container,
		Detail: fmt.Sprintf(format, args...),
	})
}

func (s Status) checkLoadBalancer(problems *problemList, balancer LoadBalancerStatus) {
	if balancer.Error != "" {
		problems.add(LoadBalancerDown, Failure, balancer.Container, "%s", balancer.Error)
		return
	}
	proxies := map[string]bool{}
	for _, server := range balancer.Servers {
		proxies[server.Proxy] = true
	}
	for _, node := range s.Nodes {
		for _, proxy := range slices.Sorted(maps.Keys(proxies)) {
			i := slices.IndexFunc(balancer.Servers, func(server cluster.Server) bool {
				return server.Proxy == proxy && server.Name == node.Name
			})
			if i < 0 {
				problems.ofServer(ServerMissing, balancer, node.Name, "the load balancer's %s does not know it",
					proxy)
				continue
			}
			server := balancer.Servers[i]
			if node.WithoutQueues || node.AMQP && !s.inMajority(node) {
				continue // it may be kept from clients for that, which is a problem of its own
			}
			switch {
			case node.AMQP && !server.Up():
				problems.ofServer(ServerDown, balancer, node.Name,
					"serves clients, but the load balancer's %s lists it as %s (%s)", proxy, server.Status, server.Why())
			case !node.AMQP && server.Up():
				problems.ofServer(ServerWronglyUp, balancer, node.Name,
					"does not serve clients, but the load balancer's %s lists it as %s (%s)", proxy, server.Status,
					server.Why())
			}
		}
	}
}

// withoutQueues tells whether a node's agent has told a load balancer that the node runs without its queues.
func (s Status) withoutQueues(node NodeStatus) bool {
	told := func(server cluster.Server) bool {
		return server.Name == node.Name && strings.Contains(server.Why(), topology.RunsWithoutQueues)
	}
	return node.AMQP && slices.ContainsFunc(s.LoadBalancers, func(balancer LoadBalancerStatus) bool {
		return slices.ContainsFunc(balancer.Servers, told)
	})
}

// inMajority tells whether a node is known to see more than half of the nodes running.
func (s Status) inMajority(node NodeStatus) bool { return len(node.Running) > len(s.Nodes)/2 }
