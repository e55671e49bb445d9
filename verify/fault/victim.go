package fault

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"warren/operate/cluster"
	"warren/topology"
)

// victims describes the containers that a fault is injected into.
type victims struct {
	// name identifies the victims in messages. role explains why they were chosen, such as "which led orders",
	// and may be empty.
	name, role string
	containers []string
	// nodes is empty if the victim is not a node.
	nodes []topology.NodeOutput
	// randomSeed is the seed for the fault's random choices. It is a copy of Target.Seed.
	randomSeed uint64
}

// A selector chooses victims, and an action injects a fault into them. Most faults combine one of each.
type (
	selector func(context.Context, *cluster.Cluster, Target) (victims, error)
	action   func(context.Context, *cluster.Cluster, victims) (*Injection, error)
)

// on returns an Injector that applies an action to the victims that a selector chooses.
func on(selectVictims selector, do action) Injector {
	return func(ctx context.Context, c *cluster.Cluster, target Target) (*Injection, error) {
		v, err := selectVictims(ctx, c, target)
		if err != nil {
			return nil, err
		}
		v.randomSeed = target.Seed
		injection, err := do(ctx, c, v)
		if injection != nil {
			injection.Nodes = v.nodes
		}
		return injection, err
	}
}

// nodeVictims returns the given nodes as victims. See victims.role for the meaning of role.
func nodeVictims(role string, nodes ...topology.NodeOutput) victims {
	v := victims{name: nameList(nodes), role: role, nodes: nodes}
	for _, node := range nodes {
		v.containers = append(v.containers, node.Container)
	}
	return v
}

// describe replaces the %s in format with the victims' name and role. The role is set off by commas, and
// the second comma is dropped if it would end the text.
func (v victims) describe(format string) string {
	if v.role == "" {
		return fmt.Sprintf(format, v.name)
	}
	return strings.TrimSuffix(fmt.Sprintf(format, v.name+", "+v.role+","), ",")
}

// leader selects the node that leads the target queue.
func leader(ctx context.Context, c *cluster.Cluster, target Target) (victims, error) {
	node, err := c.Leader(ctx, target.VHost, target.Queue)
	return nodeVictims("which led "+target.Queue, node), err
}

// replicas returns the nodes that have a replica of the target queue, with the leader first.
func replicas(ctx context.Context, c *cluster.Cluster, target Target) ([]topology.NodeOutput, error) {
	node, err := c.Leader(ctx, target.VHost, target.Queue)
	if err != nil {
		return nil, err
	}
	followers, err := c.Followers(ctx, target.VHost, target.Queue)
	return slices.Insert(followers, 0, node), err
}

// follower selects a follower of the target queue. If the queue exists on only one node, as a classic queue
// does, it selects another node.
func follower(ctx context.Context, c *cluster.Cluster, target Target) (victims, error) {
	nodes, err := replicas(ctx, c, target)
	if err != nil {
		return victims{}, err
	}
	others := slices.Concat(nodes[1:], peersOf(c, nodes[0]))
	if len(others) == 0 {
		return victims{}, fmt.Errorf("queue %q is on the only node", target.Queue)
	}
	return nodeVictims("which does not lead "+target.Queue, others[0]), nil
}

// majority selects the leader and just enough followers for the target queue to lose its quorum.
func majority(ctx context.Context, c *cluster.Cluster, target Target) (victims, error) {
	nodes, err := replicas(ctx, c, target)
	if err != nil {
		return victims{}, err
	}
	// A queue with n replicas needs n/2+1 of them for a quorum, so leave only n/2 unaffected.
	return nodeVictims("a majority of the replicas of "+target.Queue, nodes[:len(nodes)-len(nodes)/2]...), nil
}

// minority selects the leader and as many followers as the target queue can lose without losing its quorum.
// It always selects the leader, even if the queue has too few replicas to survive that.
func minority(ctx context.Context, c *cluster.Cluster, target Target) (victims, error) {
	v, err := majority(ctx, c, target)
	if err != nil {
		return victims{}, err
	}
	return nodeVictims("", v.nodes[:max(1, len(v.nodes)-1)]...), nil
}

func allNodes(_ context.Context, c *cluster.Cluster, _ Target) (victims, error) {
	return nodeVictims("", c.Nodes()...), nil
}

// plannedNode selects Target.Node, which a plan of overlapping faults has chosen.
func plannedNode(_ context.Context, _ *cluster.Cluster, target Target) (victims, error) {
	return nodeVictims("", target.Node), nil
}

func loadBalancer(_ context.Context, c *cluster.Cluster, _ Target) (victims, error) {
	return victims{name: "the load balancer", containers: []string{haproxyContainer(c)}}, nil
}

// peersOf returns all nodes of the stack except the given node.
func peersOf(c *cluster.Cluster, node topology.NodeOutput) []topology.NodeOutput {
	return slices.DeleteFunc(slices.Clone(c.Nodes()), func(n topology.NodeOutput) bool {
		return n.Name == node.Name
	})
}

// nameList returns the names of nodes, separated by commas.
func nameList(nodes []topology.NodeOutput) string {
	list := make([]string, len(nodes))
	for i, node := range nodes {
		list[i] = node.Name
	}
	return strings.Join(list, ", ")
}
