package fault

import (
	"context"
	"errors"
	"fmt"

	"github.com/moby/moby/api/types/container"

	"warren/internal/parallel"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/topology"
)

// killLeader kills the node that leads the target queue.
func killLeader(ctx context.Context, c *cluster.Cluster, target Target) (Injection, error) {
	leader, err := c.Leader(ctx, target.VHost, target.Queue)
	if err != nil {
		return nil, err
	}
	return killLeading(ctx, c, leader, target)
}

// killLeading kills a node that leads the target queue.
func killLeading(
	ctx context.Context, c *cluster.Cluster, leader topology.NodeOutput, target Target,
) (Injection, error) {
	return killContainers(ctx, c, fmt.Sprintf("killed %s, which led %s", leader.Name, target.Queue),
		leader.Container)
}

// killFollower kills a node that follows in the target queue.
func killFollower(ctx context.Context, c *cluster.Cluster, target Target) (Injection, error) {
	follower, err := FirstFollower(ctx, c, target)
	if err != nil {
		return nil, err
	}
	return killContainers(ctx, c, fmt.Sprintf("killed %s, which does not lead %s", follower.Name, target.Queue),
		follower.Container)
}

// killMajority kills the leader and as many followers as it takes for the target queue to lose its quorum.
func killMajority(ctx context.Context, c *cluster.Cluster, target Target) (Injection, error) {
	victims, err := Majority(ctx, c, target)
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf("killed %s, a majority of the replicas of %s", NameList(victims), target.Queue)
	return killContainers(ctx, c, what, Containers(victims)...)
}

// killAll kills every node at once.
func killAll(ctx context.Context, c *cluster.Cluster, _ Target) (Injection, error) {
	return killContainers(ctx, c, "killed "+NameList(c.Nodes())+" at once",
		Containers(c.Nodes())...)
}

// killLoadBalancer kills HAProxy.
func killLoadBalancer(ctx context.Context, c *cluster.Cluster, _ Target) (Injection, error) {
	return killContainers(ctx, c, "killed the load balancer", c.Outputs().LoadBalancer.Container)
}

// killHelper kills the container that looks after the membership of a follower.
func killHelper(ctx context.Context, c *cluster.Cluster, target Target) (Injection, error) {
	follower, err := FirstFollower(ctx, c, target)
	if err != nil {
		return nil, err
	}
	return killContainers(ctx, c, "killed the helper of "+follower.Name, follower.Membership)
}

// killContainers ends containers as a crash or a power loss would.
func killContainers(
	ctx context.Context, c *cluster.Cluster, what string, victims ...string,
) (Injection, error) {
	return Inject(ctx, what,
		func(ctx context.Context) error {
			return parallel.Each(victims, func(victim string) error {
				if err := c.Kill(ctx, victim); err != nil {
					return err
				}
				return AwaitState(ctx, c, victim, container.StateExited)
			})
		},
		func(ctx context.Context) error { return StartAll(ctx, c, victims) })
}

// stopLeader stops the node that leads the target queue, gracefully.
func stopLeader(ctx context.Context, c *cluster.Cluster, target Target) (Injection, error) {
	leader, err := c.Leader(ctx, target.VHost, target.Queue)
	if err != nil {
		return nil, err
	}
	return Inject(ctx, fmt.Sprintf("stopped %s, which led %s, gracefully", leader.Name, target.Queue),
		func(ctx context.Context) error { return stopNode(ctx, c, leader) },
		func(ctx context.Context) error { return StartAll(ctx, c, []string{leader.Container}) })
}

// restart stops and starts nodes one after the other, each when the cluster has recovered from the last.
func restart(who Victims) injector {
	return func(ctx context.Context, c *cluster.Cluster, target Target) (Injection, error) {
		nodes, err := who(ctx, c, target)
		if err != nil {
			return nil, err
		}
		return Inject(ctx, "restarted "+NameList(nodes),
			func(ctx context.Context) error {
				for _, node := range nodes {
					if err := stopNode(ctx, c, node); err != nil {
						return err
					}
					if err := c.Start(ctx, node.Container); err != nil {
						return err
					}
					if err := recovered(ctx, c); err != nil {
						return fmt.Errorf("after the restart of %s: %w", node.Name, err)
					}
				}
				return nil
			},
			func(ctx context.Context) error { return StartAll(ctx, c, Containers(nodes)) })
	}
}

// recovered waits until the cluster is healthy again.
func recovered(ctx context.Context, c *cluster.Cluster) error {
	return doctor.WaitRecovered(ctx, c, BootTimeout)
}

// stopNode stops a node and makes sure that it went by itself.
func stopNode(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := c.Stop(ctx, node.Container, StopGrace); err != nil {
		return err
	}
	inspected, err := c.Inspect(ctx, node.Container)
	if err != nil {
		return err
	}
	const sigkilled = 128 + 9
	if inspected.State.ExitCode == sigkilled {
		return fmt.Errorf("%s did not stop within %s and was killed", node.Name, StopGrace)
	}
	return AwaitState(ctx, c, node.Container, container.StateExited)
}

// killLeaderWithoutDNS kills the node that leads the target queue, and no name server answers the others
// about it.
func killLeaderWithoutDNS(ctx context.Context, c *cluster.Cluster, target Target) (Injection, error) {
	leader, err := c.Leader(ctx, target.VHost, target.Queue)
	if err != nil {
		return nil, err
	}
	hidden, err := HideName(ctx, c, leader)
	if err != nil {
		return nil, err
	}
	killed, err := killLeading(ctx, c, leader, target)
	if err != nil {
		return nil, errors.Join(err, hidden.Heal(context.WithoutCancel(ctx)))
	}
	return &Injected{
		What: hidden.String() + " and " + killed.String(),
		Undo: func(ctx context.Context) error { return errors.Join(killed.Heal(ctx), hidden.Heal(ctx)) },
	}, nil
}
