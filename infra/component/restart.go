package component

import (
	"context"
	"errors"
	"fmt"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/rollout"
	"warren/internal/datadir"
	"warren/internal/engine"
	"warren/internal/observe"
	"warren/internal/progress"
)

// removeOldContainer prepares a node for a new container. It first tests the new settings on a temporary
// node outside the cluster. It then waits until the planner allows the node to stop,
// stops the node gracefully, and removes its container. During a preview, it only checks that the planner
// does not refuse the replacement, and that the node would lose neither messages nor a plugin that is in use.
func (a nodeArgs) removeOldContainer(ctx context.Context, pulumiCtx *pulumi.Context) error {
	cluster := a.Topology
	if err := a.Live.CheckReplace(cluster, a.node); err != nil {
		return err
	}
	oldEngine := a.engine
	oldHost, moves := a.Live.MovesFrom(a.node)
	if moves {
		docker, err := engine.Connect(oldHost)
		if err != nil {
			return err
		}
		defer docker.Close()
		oldEngine = docker
	}
	warn := a.showWarning(pulumiCtx)
	if err := a.Live.CheckPlugins(ctx, a.Engines, oldEngine, cluster, a.node, warn); err != nil {
		return err
	}
	if pulumiCtx.DryRun() {
		return a.Live.ForecastStop(ctx, oldEngine, cluster, a.node, warn)
	}
	if err := a.validate(ctx, pulumiCtx); err != nil {
		return err
	}

	containerName := cluster.ContainerName(a.node)
	nodeGuard := a.newGuard(oldEngine, containerName)
	defer nodeGuard.Close()
	if old, err := oldEngine.Inspect(ctx, containerName); !cerrdefs.IsNotFound(err) {
		var guard observe.Guard
		if err != nil || !a.isRepair(old.State.Status) {
			if err := a.acquireLock(pulumiCtx); err != nil {
				return fmt.Errorf("%s was not restarted: %w", a.node.Name, err)
			}
			guard = nodeGuard
		}
		if err := rollout.RepairBeforeStop(ctx, a.Live, a.Engines, cluster, a.group, a.node); err != nil {
			warn.Printf("the stopped replicas could not be repaired before the restart of %s: %v", a.node.Name, err)
		}
		err := rollout.AwaitSafeToStop(ctx, a.Live, a.Engines, oldEngine, cluster, a.group, a.node, guard, warn)
		if err != nil {
			return err
		}
	}

	// The old join job must not act on the node while it is being replaced.
	joinJob := cluster.JoinJobName(a.node)
	if _, err := stopContainer(ctx, oldEngine, joinJob, cluster.Stack, a.Owner, warn); err != nil {
		return err
	}
	if err := nodeGuard.Renew(ctx); err != nil {
		return fmt.Errorf("%s was not restarted: %w. Run `pulumi up` again; it resumes from here", a.node.Name, err)
	}
	if moves {
		if err := a.stopForMove(ctx, oldEngine, warn); err != nil {
			return err
		}
	}
	if err := removeContainer(ctx, oldEngine, containerName, cluster.Stack, a.Owner, warn); err != nil {
		return err
	}

	// Live.Last is the last deployment, so this is the node's data directory on its previous host, if it had
	// one.
	oldDirectory := a.Live.Last.Data[a.node.Name].Path
	if oldDirectory == "" || !moves {
		return nil
	}
	// The node is about to become a voter on another host, so it must never start with its old data again.
	return datadir.Host{Docker: oldEngine, Image: cluster.Image, Owner: a.Owner}.Retire(ctx, oldDirectory)
}

// stopForMove stops a node whose data is about to be deleted from its old host. If the other nodes turn out
// not to have that data, for example because a client has just declared a classic queue, it starts the node
// again and returns an error.
func (a nodeArgs) stopForMove(ctx context.Context, oldEngine *engine.Client, warn progress.Func) error {
	containerName := a.Topology.ContainerName(a.node)
	old, err := stopContainer(ctx, oldEngine, containerName, a.Topology.Stack, a.Owner, warn)
	if err != nil {
		return err
	}
	err = rollout.AwaitDisposable(ctx, a.Live, a.Engines, a.Topology, a.node.Name)
	if err == nil {
		return nil
	}
	err = fmt.Errorf("%w. Fix the cause or restore the previous settings, and deploy again", err)
	if old != nil && old.State.Running {
		return errors.Join(err, oldEngine.Start(context.WithoutCancel(ctx), old.ID))
	}
	return err
}
