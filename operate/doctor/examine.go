package doctor

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"warren/agent/plan"
	"warren/operate/cluster"
)

// Examination is what the doctor looks at.
type Examination struct {
	Status Status
	// Leftovers are what injected faults have left behind, a line each.
	Leftovers []string
	// Own are the queues that a node knows which is in another cluster than most, by the node's name. A node
	// that could not tell is not in it.
	Own map[string][]cluster.Queue
	// Stack is the stack's name, for commands.
	Stack string
	// Administrator is the name of the user that the stack administers the cluster as, for commands.
	Administrator string
	// Network is the name of the cluster's network, for commands.
	Network string
	// EngineOptions are the options with which the command docker reaches a container, by its name, for
	// commands. A container that is not in it is on this machine.
	EngineOptions map[string][]string
}

// FindLeftovers finds what injected faults have left behind, a line each. Package fault, which doctor can't
// import, has one.
type FindLeftovers func(context.Context, *cluster.Cluster) ([]string, error)

// Examine looks at a cluster. What cannot be looked at because of what is wrong is left out.
func Examine(ctx context.Context, c *cluster.Cluster, leftovers FindLeftovers) (Examination, error) {
	e, err := examine(ctx, c, leftovers)
	if err != nil {
		return e, fmt.Errorf("examine stack %q: %w", c.Stack(), err)
	}
	return e, nil
}

func examine(ctx context.Context, c *cluster.Cluster, leftovers FindLeftovers) (Examination, error) {
	e := Examination{
		Stack: c.Stack(), Network: c.Outputs().Network, Administrator: c.Outputs().Username,
		Own: map[string][]cluster.Queue{}, EngineOptions: c.EngineOptions(),
	}
	var group errgroup.Group
	group.Go(func() (err error) {
		e.Status, err = Observe(ctx, c)
		return err
	})
	group.Go(func() (err error) {
		e.Leftovers, err = leftovers(ctx, c)
		return err
	})
	if err := group.Wait(); err != nil {
		return e, err
	}
	home := plan.MainCluster(nodesOf(e.Status))
	for _, node := range e.Status.Nodes {
		if node.Answers() && node.ClusterID != home {
			if queues, err := c.Queues(ctx, node.NodeOutput); err == nil {
				e.Own[node.Name] = queues
			}
		}
	}
	// Where connections land says something only if a node could be left out.
	if serving(e.Status) > 1 && e.Status.LoadBalancer.Error == "" {
		spread, err := MeasureSpread(ctx, c)
		if ctx.Err() != nil {
			return e, context.Cause(ctx)
		}
		if err == nil { // else the load balancer or the cluster has a problem that its status shows
			e.Status.Spread = spread
		}
	}
	return e, nil
}

// serving counts the nodes that serve AMQP clients.
func serving(status Status) int {
	n := 0
	for _, node := range status.Nodes {
		if node.AMQP {
			n++
		}
	}
	return n
}
