package fault

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/container"

	"warren/internal/parallel"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/topology"
)

// kill ends containers as a crash or a power loss would.
func kill(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	return untilStarted(ctx, c, v, v.say("killed %s"), func(ctx context.Context) error {
		return parallel.Each(v.containers, func(name string) error {
			if err := c.Kill(ctx, name); err != nil {
				return err
			}
			return awaitState(ctx, c, name, container.StateExited)
		})
	})
}

// untilStarted injects a fault that ends containers, and is healed by starting them.
func untilStarted(
	ctx context.Context, c *cluster.Cluster, v victims, what string, do func(context.Context) error,
) (*Injection, error) {
	return Inject(ctx, what, do, func(ctx context.Context) error { return startAll(ctx, c, v.containers...) })
}

// killWithoutDNS kills a node, and no name server answers the others about it.
func killWithoutDNS(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	hidden, err := hideName(ctx, c, v.nodes[0])
	if err != nil {
		return nil, err
	}
	killed, err := kill(ctx, c, v)
	if err != nil {
		return nil, errors.Join(err, hidden.Heal(context.WithoutCancel(ctx)))
	}
	return &Injection{
		What: hidden.String() + " and " + killed.String(),
		Undo: func(ctx context.Context) error { return errors.Join(killed.Heal(ctx), hidden.Heal(ctx)) },
	}, nil
}

// stop stops a node gracefully.
func stop(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	return untilStarted(ctx, c, v, v.say("stopped %s gracefully"), func(ctx context.Context) error {
		return stopNode(ctx, c, v.nodes[0])
	})
}

// restart stops and starts nodes one after the other, each when the cluster has recovered from the last.
func restart(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	return untilStarted(ctx, c, v, "restarted "+v.name, func(ctx context.Context) error {
		for _, node := range v.nodes {
			if err := stopNode(ctx, c, node); err != nil {
				return err
			}
			if err := c.Start(ctx, node.Container); err != nil {
				return err
			}
			if err := awaitRecovered(ctx, c); err != nil {
				return fmt.Errorf("after the restart of %s: %w", node.Name, err)
			}
		}
		return nil
	})
}

// awaitRecovered waits until the cluster is healthy again.
func awaitRecovered(ctx context.Context, c *cluster.Cluster) error {
	return doctor.WaitRecovered(ctx, c, bootTimeout)
}

// stopNode stops a node and makes sure that it went by itself.
func stopNode(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := c.Stop(ctx, node.Container, stopGrace); err != nil {
		return err
	}
	inspected, err := c.Inspect(ctx, node.Container)
	if err != nil {
		return err
	}
	const sigkilled = 128 + 9
	if inspected.State.ExitCode == sigkilled {
		return fmt.Errorf("%s did not stop within %s and was killed", node.Name, stopGrace)
	}
	return awaitState(ctx, c, node.Container, container.StateExited)
}

// pause freezes all processes of containers until it is healed: their peers and clients hear nothing, and no
// connection breaks.
func pause(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	return Inject(ctx, "froze "+v.name,
		func(ctx context.Context) error {
			return parallel.Each(v.containers, func(name string) error {
				if err := c.Pause(ctx, name); err != nil {
					return err
				}
				return awaitState(ctx, c, name, container.StatePaused)
			})
		},
		func(ctx context.Context) error { return unpauseAll(ctx, c, v.containers) })
}

// PauseFor freezes all processes of Target.Node for some time.
func PauseFor(length time.Duration) Injector { return on(drawnNode, pauseFor(length)) }

// pauseFor is a pause that is over when it returns, and says how long it really took.
func pauseFor(length time.Duration) action {
	return func(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
		i := &Injection{
			What: "froze " + v.name,
			Undo: func(ctx context.Context) error { return unpauseAll(ctx, c, v.containers) },
		}
		return i.by(ctx, func(ctx context.Context) error {
			if err := parallel.Each(v.containers, func(name string) error { return c.Pause(ctx, name) }); err != nil {
				return err
			}
			// Asking the engine for the state would take as long as the shortest pauses. It has said that they
			// are frozen. How long before is not known, so the time counts from now.
			frozen := time.Now()
			if err := wait.Sleep(ctx, length); err != nil {
				return err
			}
			err := i.Undo(context.WithoutCancel(ctx))
			i.What += " for " + time.Since(frozen).Round(time.Millisecond).String()
			return err
		})
	}
}

func unpauseAll(ctx context.Context, c *cluster.Cluster, containers []string) error {
	return parallel.Each(containers, func(name string) error { return unpause(ctx, c, name) })
}

// unpause unpauses a container if it is paused.
func unpause(ctx context.Context, c *cluster.Cluster, name string) error {
	if state, err := c.State(ctx, name); err != nil || state != container.StatePaused {
		return err
	}
	if err := c.Unpause(ctx, name); err != nil {
		return err
	}
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		state, err := c.State(ctx, name)
		if err == nil && state == container.StatePaused {
			err = fmt.Errorf("container %s is still %s", name, state)
		}
		return err
	})
}
