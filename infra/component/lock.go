package component

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/internal/disruption"
	"warren/internal/engine"
	"warren/internal/plan"
	"warren/topology"
)

// A deployment acquires the stack's lock when it is about to take the first node out of service, and holds it
// until the reconcile job has finished. Other commands therefore cannot stop a node between two steps of a
// rolling restart. A deployment that takes no node out of service never waits for the lock.

// prepareLock creates the handle to the lock, and arranges for its release if the deployment fails.
func (d *deployment) prepareLock() {
	d.lock = disruption.New(d.Topology.Stack, d.Engines)
	context.AfterFunc(d.waitCtx, d.lock.Release)
}

// acquireLock acquires the lock, unless the deployment already holds it.
func (d *deployment) acquireLock(ctx *pulumi.Context) error {
	return d.lock.Acquire(d.waitCtx, "a deployment", func(line string) {
		_ = ctx.Log.Info(line, &pulumi.LogArgs{Resource: d.cluster}) // This must not fail the deployment.
	})
}

// unlockAfter returns a dependency that resolves when the given one has resolved and the lock is released.
func (d *deployment) unlockAfter(dependency pulumi.ResourceArrayOutput) pulumi.ResourceArrayOutput {
	return dependency.ApplyT(func(resources []pulumi.Resource) []pulumi.Resource {
		d.lock.Release()
		return resources
	}).(pulumi.ResourceArrayOutput)
}

// newGuard returns the guard for stopping the node in a container.
func (d *deployment) newGuard(docker *engine.Client, containerName string) *disruption.Guard {
	// The host that a node moves away from may no longer be in the settings.
	isMoving := func(n topology.Node) bool {
		_, moves := d.Live.MovesFrom(n)
		return moves
	}
	return &disruption.Guard{
		Lock: d.lock, Docker: docker, Container: containerName,
		MissesEngines: len(d.Live.Unreachable) > 0 || slices.ContainsFunc(d.Topology.Nodes, isMoving),
	}
}

// lockForScaleIn acquires the lock if the reconcile job is going to remove a node that may be running by
// then. A node that was down when the deployment began may only have been pausing for a backup.
func (d *deployment) lockForScaleIn(ctx *pulumi.Context) error {
	isLeaving := func(observed plan.Node) bool {
		isSame := func(n topology.Node) bool { return n.NodeName() == string(observed.Name) }
		mayRun := observed.Running() || observed.HasContainer.Is(true)
		return mayRun && !slices.ContainsFunc(d.Topology.Nodes, isSame)
	}
	if ctx.DryRun() || !slices.ContainsFunc(d.Live.Observed.Nodes, isLeaving) {
		return nil
	}
	return d.acquireLock(ctx)
}

// isRepair reports whether the node is already out of service, so that it is replaced without the lock. That
// is the case if its container is not running, or if it is one of several nodes that are down. A single node
// that is down in a running container may only be pausing for a backup.
func (a nodeArgs) isRepair(state container.ContainerState) bool {
	observed, _ := a.Live.Observed.Node(plan.NodeName(a.node.NodeName()))
	return state != container.StateRunning || len(a.group.Nodes) > 1 && !observed.Serves()
}
