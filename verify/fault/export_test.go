package fault

import (
	"context"
	"net/netip"

	"warren/operate/cluster"
)

// CutNothing is a partition whose packet filter lets everything pass.
func CutNothing(ctx context.Context, c *cluster.Cluster) (*Injection, error) {
	node := c.Nodes()[0]
	peers, err := locatePeers(ctx, c, peersOf(c, node))
	if err != nil {
		return nil, err
	}
	pass := func(peer netip.Addr) []string { return []string{"-s " + peer.String() + " -j ACCEPT"} }
	return interfere(ctx, c, "cut nothing", []filter{{Node: node, Peers: peers, Rule: pass}},
		proveCut)
}

// RaiseNoAlarm waits for a memory alarm that nothing raises.
func RaiseNoAlarm(ctx context.Context, c *cluster.Cluster) (*Injection, error) {
	idle := memoryAlarm
	idle.do = setLimit("memory", true, runCommand("ping"))
	return idle.inject(ctx, c, nodeVictims("", c.Nodes()[0]))
}
