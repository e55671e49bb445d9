package fault

import (
	"context"
	"net/netip"

	"warren/operate/cluster"
)

// CutNothing injects a partition whose packet filter accepts all packets, so that it has no effect.
func CutNothing(ctx context.Context, c *cluster.Cluster) (*Injection, error) {
	node := c.Nodes()[0]
	peers, err := locatePeers(ctx, c, peersOf(c, node))
	if err != nil {
		return nil, err
	}
	pass := func(peer netip.Addr) []string { return []string{"-s " + peer.String() + " -j ACCEPT"} }
	return injectFilters(ctx, c, "cut nothing", []filter{{Node: node, Peers: peers, Rule: pass}},
		verifyPartition)
}

// RaiseNoAlarm injects a memory alarm fault that does not change the limit, so that no alarm is raised.
func RaiseNoAlarm(ctx context.Context, c *cluster.Cluster) (*Injection, error) {
	ineffective := memoryAlarm
	// Run a harmless command in place of the one that lowers the limit.
	ineffective.do = setLimit("memory", true, rabbitmqctlFunc("ping"))
	return ineffective.inject(ctx, c, nodeVictims("", c.Nodes()[0]))
}
