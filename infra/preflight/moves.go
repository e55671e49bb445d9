package preflight

import (
	"fmt"
	"slices"
	"strings"

	"warren/agent/plan"
	"warren/topology"
)

// hosts adds what a deployment has to do with hosts to what is desired.
func (f *LiveState) hosts(cluster *topology.Cluster, desired *plan.Desired) {
	for _, n := range cluster.Nodes {
		name := plan.NodeName(n.NodeName())
		if f.IsUnreachable(n.Host) {
			desired.Unreachable = append(desired.Unreachable, name)
		}
		if f.Moves(cluster, n) {
			desired.Moves = append(desired.Moves, name)
		}
	}
}

// Moves reports whether a node goes to another host than it was on. It may have gone there in a deployment
// that did not end: then it is there, and no more where it was.
func (f *LiveState) Moves(cluster *topology.Cluster, n topology.Node) bool {
	name := cluster.ContainerName(n)
	_, there := f.Containers[Place{n.Host, name}]
	_, before := f.Containers[Place{f.Last.NodeHosts[n.Name], name}]
	return f.Last.wasElsewhere(n) && (before || !there)
}

// checkNodeMoves returns an error if nodes would move to hosts where other nodes of the stack are. Their data
// would be deleted, and they could not start there.
func (f *LiveState) checkNodeMoves(cluster *topology.Cluster) error {
	var moves []string
	for _, n := range cluster.Nodes {
		for _, other := range f.Last.Nodes {
			if f.Moves(cluster, n) && other != n.Name && f.Last.NodeHosts[other] == n.Host {
				moves = append(moves, fmt.Sprintf("%s from host %s to host %s, where %s is", n.Name,
					f.Last.NodeHosts[n.Name], n.Host, other))
			}
		}
	}
	if len(moves) == 0 {
		return nil
	}
	return fmt.Errorf("the order of warren:hosts would move %s. Keep the hosts at their places in the list, "+
		"and write a new host in place of the one that it replaces. Or say with `host` in warren:nodes where "+
		"each node is", strings.Join(moves, "; "))
}

// node returns what was observed of a node; the zero value if nothing was.
func (f *LiveState) node(n topology.Node) plan.Node {
	i := slices.IndexFunc(f.View.Nodes, func(v plan.Node) bool { return string(v.Name) == n.NodeName() })
	if i < 0 {
		return plan.Node{}
	}
	return f.View.Nodes[i]
}

// IsUnreachable reports whether the engine of a host does not answer.
func (f *LiveState) IsUnreachable(host string) bool { return slices.Contains(f.Unreachable, host) }
