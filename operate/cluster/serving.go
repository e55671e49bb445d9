package cluster

import (
	"context"
	"slices"

	"warren/topology"
)

// ServingFirst returns the stack's nodes, starting with one that accepts clients. A request to the Docker
// engine of a host that is powered off can take half a minute to fail.
func ServingFirst(ctx context.Context, c *Cluster) []topology.NodeOutput {
	nodes := c.Nodes()
	i := max(0, slices.IndexFunc(nodes, func(node topology.NodeOutput) bool { return c.Serves(ctx, node) }))
	return slices.Concat(nodes[i:], nodes[:i])
}
