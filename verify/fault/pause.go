package fault

import (
	"context"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/container"

	"warren/internal/parallel"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// MERGED: package resource limits what nodes have of processor time and memory, and freezes them.

// Pause freezes all processes of nodes until it is healed: their peers and clients hear nothing, and no
// connection breaks.
func Pause(who Victims) func(context.Context, *cluster.Cluster, Target) (
	Injection, error) {
	return func(ctx context.Context, c *cluster.Cluster, target Target) (Injection, error) {
		nodes, err := who(ctx, c, target)
		if err != nil {
			return nil, err
		}
		return PauseContainers(ctx, c, "froze "+NameList(nodes), Containers(nodes))
	}
}

// PauseContainers freezes all processes of containers until it is healed.
func PauseContainers(ctx context.Context, c *cluster.Cluster, what string, names []string) (
	Injection, error) {
	return Inject(ctx, what,
		func(ctx context.Context) error {
			return parallel.Each(names, func(name string) error {
				if err := c.Pause(ctx, name); err != nil {
					return err
				}
				return AwaitState(ctx, c, name, container.StatePaused)
			})
		},
		func(ctx context.Context) error {
			return parallel.Each(names, func(name string) error { return Unpause(ctx, c, name) })
		})
}

// PauseFor freezes all processes of nodes for some time. The fault is over when it returns, and says how long
// it really took.
func PauseFor(length time.Duration, who Victims) func(
	context.Context, *cluster.Cluster, Target) (Injection, error) {
	return func(ctx context.Context, c *cluster.Cluster, target Target) (Injection, error) {
		nodes, err := who(ctx, c, target)
		if err != nil {
			return nil, err
		}
		thaw := func(ctx context.Context) error { return unpauseAll(ctx, c, nodes) }
		injected := &Injected{Undo: thaw}
		var frozen time.Time
		_, err = Inject(ctx, "froze "+NameList(nodes), func(ctx context.Context) error {
			if err := parallel.Each(nodes, func(node topology.NodeOutput) error {
				return c.Pause(ctx, node.Container)
			}); err != nil {
				return err
			}
			// Asking the engine for the state would take as long as the shortest pauses. It has said that they
			// are frozen. How long before is not known, so the time counts from now.
			frozen = time.Now()
			if err := wait.Sleep(ctx, length); err != nil {
				return err
			}
			return thaw(context.WithoutCancel(ctx))
		}, thaw)
		if err != nil {
			return nil, err
		}
		injected.What = fmt.Sprintf("froze %s for %s", NameList(nodes),
			time.Since(frozen).Round(time.Millisecond))
		return injected, nil
	}
}

func unpauseAll(ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput) error {
	return parallel.Each(nodes, func(node topology.NodeOutput) error { return Unpause(ctx, c, node.Container) })
}

// Unpause unpauses a container that is paused.
func Unpause(ctx context.Context, c *cluster.Cluster, containerName string) error {
	state, err := c.State(ctx, containerName)
	if err != nil {
		return err
	}
	if state == container.StatePaused {
		if err := c.Unpause(ctx, containerName); err != nil {
			return err
		}
	}
	return AwaitOtherState(ctx, c, containerName, container.StatePaused)
}
