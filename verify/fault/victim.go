package fault

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"warren/operate/cluster"
	"warren/topology"
)

// victims are those whom a fault hits.
type victims struct {
	// name is what people call them, and role why they were chosen, if there is a reason.
	name, role string
	containers []string
	// nodes is empty for what is no node.
	nodes []topology.NodeOutput
	// seed is that of the target.
	seed uint64
}

// A selector chooses victims, and an action does something to them. Most faults are one of each.
type (
	selector func(context.Context, *cluster.Cluster, Target) (victims, error)
	action   func(context.Context, *cluster.Cluster, victims) (*Injection, error)
)

// on returns the injector that does something to those whom a selector chooses.
func on(who selector, do action) Injector {
	return func(ctx context.Context, c *cluster.Cluster, target Target) (*Injection, error) {
		v, err := who(ctx, c, target)
		if err != nil {
			return nil, err
		}
		v.seed = target.Seed
		return do(ctx, c, v)
	}
}

func nodeVictims(role string, nodes ...topology.NodeOutput) victims {
	v := victims{name: nameList(nodes), role: role, nodes: nodes}
	for _, node := range nodes {
		v.containers = append(v.containers, node.Container)
	}
	return v
}

// say puts the victims, with their role, in the place of the %s in a sentence.
func (v victims) say(format string) string {
	if v.role == "" {
		return fmt.Sprintf(format, v.name)
	}
	return strings.TrimSuffix(fmt.Sprintf(format, v.name+", "+v.role+","), ",")
}

// leader is the node that leads the target queue.
func leader(ctx context.Context, c *cluster.Cluster, target Target) (victims, error) {
	node, err := c.Leader(ctx, target.VHost, target.Queue)
	return nodeVictims("which led "+target.Queue, node), err
}

// replicas returns the leader of the target queue, and after it the followers.
func replicas(ctx context.Context, c *cluster.Cluster, target Target) ([]topology.NodeOutput, error) {
	node, err := c.Leader(ctx, target.VHost, target.Queue)
	if err != nil {
		return nil, err
	}
	followers, err := c.Followers(ctx, target.VHost, target.Queue)
	return slices.Insert(followers, 0, node), err
}

// follower is a node that follows in the target queue. If the queue is on one node only, as a classic one is,
// it is another node.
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

// majority is the leader and as many followers as it takes for the target queue to lose its quorum.
func majority(ctx context.Context, c *cluster.Cluster, target Target) (victims, error) {
	nodes, err := replicas(ctx, c, target)
	if err != nil {
		return victims{}, err
	}
	// A queue of n replicas goes on with n/2+1 of them; leave it one fewer.
	return nodeVictims("a majority of the replicas of "+target.Queue, nodes[:len(nodes)-len(nodes)/2]...), nil
}

// minority is the leader and as many followers as the target queue can do without.
func minority(ctx context.Context, c *cluster.Cluster, target Target) (victims, error) {
	v, err := majority(ctx, c, target)
	if err != nil {
		return victims{}, err
	}
	return nodeVictims("", v.nodes[:max(1, len(v.nodes)-1)]...), nil
}

func everyone(_ context.Context, c *cluster.Cluster, _ Target) (victims, error) {
	return nodeVictims("", c.Nodes()...), nil
}

func drawnNode(_ context.Context, _ *cluster.Cluster, target Target) (victims, error) {
	return nodeVictims("", target.Node), nil
}

func loadBalancer(_ context.Context, c *cluster.Cluster, _ Target) (victims, error) {
	return victims{name: "the load balancer", containers: []string{haproxy(c)}}, nil
}

// peersOf returns the stack's nodes but one.
func peersOf(c *cluster.Cluster, node topology.NodeOutput) []topology.NodeOutput {
	return slices.DeleteFunc(slices.Clone(c.Nodes()), func(n topology.NodeOutput) bool {
		return n.Name == node.Name
	})
}

// nameList lists nodes for people.
func nameList(nodes []topology.NodeOutput) string {
	list := make([]string, len(nodes))
	for i, node := range nodes {
		list[i] = node.Name
	}
	return strings.Join(list, ", ")
}
