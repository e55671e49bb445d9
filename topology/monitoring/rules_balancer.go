package monitoring

import (
	"warren/topology"
)

func balancerRules(s Stack) []Rule {
	return []Rule{
		{
			Name:     "LoadBalancerDown",
			When:     "a load balancer does not answer",
			Expr:     `up{job="haproxy"} == 0`,
			For:      soon,
			Severity: Critical,
			Summary:  "Load balancer {{ $labels.balancer }} does not answer.",
			Means:    RunbookLoadBalancerDown,
			Fix:      []string{s.doctor(), logs, "docker start {{ $labels.container }}"},
		},
		{
			Name:     "VirtualAddressDown",
			When:     "no load balancer answers at the virtual address",
			Expr:     `max(warren_virtual_address_answers{job="warren"}) == 0`,
			For:      twoLooks,
			Severity: Critical,
			Summary:  "No load balancer answers at the virtual address.",
			Means: "Clients that know only this address can't connect. Either no host has taken it over, or the " +
				"load balancer there does not run.",
			Fix: []string{s.doctor(), "docker ps -a --filter label=" +
				topology.RoleLabel(topology.RoleVirtualAddress) + "  # on each host with a load balancer"},
		},
		{
			Name:     "NoServers",
			When:     "a load balancer has no node to send clients to",
			Expr:     `haproxy_backend_active_servers{job="haproxy",proxy="amqp"} == 0`,
			For:      soon,
			Severity: Critical,
			Summary:  "Load balancer {{ $labels.balancer }} has no node to send clients to.",
			Means: "No node is part of a majority, as the load balancer's checks see it. Clients are sent to nodes " +
				"that may not confirm anything.",
			Fix: []string{s.doctor(), logs},
		},
		{
			Name: "ServerDown",
			When: "a node runs, and a load balancer does not use it",
			Expr: `max by (balancer, container, node) (label_replace(` +
				`haproxy_server_status{job="haproxy",proxy="amqp",state="UP",server!~".*-minority"},` +
				` "node", "$1", "server", "(.*)")) == 0 and on (node) up{job="rabbitmq"} == 1`,
			For:      afterRestart,
			Severity: Warning,
			Summary:  "Load balancer {{ $labels.balancer }} sends no clients to {{ $labels.node }}, which runs.",
			Means:    RunbookServerDown,
			Fix:      []string{s.doctor(), logs},
		},
	}
}
