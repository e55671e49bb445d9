// Package rollout guards a deployment while it runs. It waits until a node can be stopped or its data can be
// deleted, repairs what is in the way, and finally waits until the cluster is whole. It starts from what
// package preflight has observed.
package rollout

import (
	"context"
	"errors"
	"fmt"
	"time"

	cerrdefs "github.com/containerd/errdefs"

	"warren/infra/preflight"
	"warren/internal/engine"
	"warren/internal/english"
	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/progress"
	"warren/internal/wait"
	"warren/topology"
)

// CancelReconcile kills the reconcile job of an earlier deployment that was interrupted. Otherwise the job
// might remove nodes that this deployment adds.
func CancelReconcile(ctx context.Context, s *preflight.LiveState, docker engine.Group) error {
	for key, c := range s.Containers {
		if !c.Running || c.Role != topology.RoleReconcileJob {
			continue
		}
		err := docker.On(key.Host).Kill(ctx, c.ID, "KILL")
		// A conflict means that the job is no longer running.
		if err != nil && !cerrdefs.IsNotFound(err) && !cerrdefs.IsConflict(err) {
			return fmt.Errorf("killing %s from an earlier deployment: %w", key.Name, err)
		}
	}
	return nil
}

// AwaitDisposable is the last check before the data of the named nodes is deleted. It observes the cluster
// again, and returns an error unless RabbitMQ has stopped on these nodes and the other nodes have all their
// data. Only a stopped node cannot receive a new queue after the check.
func AwaitDisposable(
	ctx context.Context, s *preflight.LiveState, docker engine.Group, cluster *topology.Cluster, nodes ...string,
) error {
	check := func(ctx context.Context) error {
		current, err := preflight.Observe(ctx, docker, cluster, s.Last, s.Unreachable...)
		if err != nil {
			return err
		}
		for _, name := range nodes {
			observed := current.Node(topology.Node{Name: name})
			_, stays := preflight.NodeNamed(cluster, name)
			if observed.Member.Is(true) && !stays {
				return fmt.Errorf("%s is still a member of the cluster", name)
			}
			if observed.Member.Is(true) && observed.Running() {
				return fmt.Errorf("%s is still running", name)
			}
		}
		return preflight.CheckCopies(current.Observed, nodes)
	}
	// The elections that follow the stop of a node can delay the proof.
	err := wait.Within(ctx, preflight.ObserveTimeout, time.Second, "proof that the other nodes have it", check)
	if err != nil {
		return fmt.Errorf("the data of %s was not deleted: %w", english.List(nodes), err)
	}
	return nil
}

// AwaitSafeToStop waits until the cluster can do without the node n. It is called immediately before the
// node's container is stopped, because a rolling restart takes minutes, and another node or replica may
// have failed since the rolling restart began.
//
// group contains n and any other nodes that the deployment changes together with it. Several nodes are only
// replaced at once if they are down. AwaitSafeToStop therefore returns an error if n is in such a group,
// and has started serving since the deployment began. oldEngine has the node's container. guard and warn are
// described in [observe.Turn].
func AwaitSafeToStop(
	ctx context.Context, s *preflight.LiveState, docker engine.Group, oldEngine *engine.Client,
	cluster *topology.Cluster, group preflight.Group,
	n topology.Node, guard observe.Guard, warn progress.Func,
) error {
	cameUp := false
	turn := s.Turn(oldEngine, cluster, n, warn)
	turn.Action, turn.Guard = group.Action.ForNode(turn.Node), guard
	turn.Observe = func(ctx context.Context) (plan.State, error) {
		current, err := preflight.ObserveFrom(ctx, docker, cluster, n.Name, s.Last, s.Unreachable)
		if err != nil {
			return plan.State{}, err
		}
		cameUp = len(group.Nodes) > 1 && !s.Node(n).Serves() && current.Node(n).Serves()
		if cameUp {
			return plan.State{}, wait.Abort(errors.New("the node is serving"))
		}
		return current.Observed, nil
	}
	err := turn.Await(ctx)
	if cameUp {
		return fmt.Errorf("%s was down when the deployment began, but is serving now. Run `pulumi up` again: it "+
			"restarts the nodes one at a time", n.Name)
	}
	if notSafe, ok := errors.AsType[observe.NotSafeError](err); ok {
		return fmt.Errorf("%s was not restarted: %w. Run `warren doctor` to see what is wrong and fix it. Then "+
			"run `pulumi up` again; it resumes from here", n.Name, notSafe)
	}
	if loss, ok := errors.AsType[observe.LossError](err); ok {
		return fmt.Errorf("%s was not restarted: %w. The next deployment resumes from here", n.Name, loss)
	}
	return err
}
