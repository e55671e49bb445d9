package preflight

import (
	"context"
	"errors"
	"fmt"
	"os"

	"warren/internal/engine"
	"warren/internal/observe"
	"warren/internal/parallel"
	"warren/internal/plan"
	"warren/internal/progress"
	"warren/internal/wait"
	"warren/topology"
)

// CheckReplace returns an error if the planner refuses to replace a node's container in the observed state.
// This lets a deployment fail immediately, for example while a host is unreachable, instead of waiting in
// vain until the node can be stopped.
func (s *LiveState) CheckReplace(cluster *topology.Cluster, n topology.Node) error {
	_, err := s.plan(cluster, plan.NodeName(n.NodeName()))
	return err
}

// AcceptsLoss reports whether the operator has set [topology.AcceptLossVariable] for this deployment.
func AcceptsLoss() bool { return os.Getenv(topology.AcceptLossVariable) == "1" }

// turn returns the turn of a node whose container is on the given engine, without the fields that only
// waiting needs.
func (s *LiveState) turn(
	docker *engine.Client, cluster *topology.Cluster, n topology.Node, warn progress.Func,
) observe.Turn {
	desired := Desired(cluster, "", "")
	s.addHostChanges(cluster, &desired)
	desired.AcceptLoss = AcceptsLoss()
	return observe.Turn{
		Node: plan.NodeName(n.NodeName()), Evaluate: docker.Evaluator(cluster.ContainerName(n)),
		Policy: plan.DeploymentStop, Desired: desired, Warn: warn,
	}
}

// ForecastStop returns an error if stopping a node is going to discard messages. docker is the engine that
// has the node's container. ForecastStop changes nothing, so a preview can call it.
func (s *LiveState) ForecastStop(
	ctx context.Context, docker *engine.Client, cluster *topology.Cluster, n topology.Node, warn progress.Func,
) error {
	if !s.node(n).Running() {
		return nil
	}
	if err := s.turn(docker, cluster, n, warn).Forecast(ctx, s.Observed); err != nil {
		return fmt.Errorf("this deployment must stop %s, but %w", n.Name, err)
	}
	return nil
}

// ForecastDepartures calls [LiveState.ForecastStop] for each node whose data the deployment deletes.
func (s *LiveState) ForecastDepartures(
	ctx context.Context, cluster *topology.Cluster, warn progress.Func,
) error {
	return parallel.All(s.allData(), func(data nodeData) error {
		n := topology.Node{Name: data.node}
		if data.inPlace || !plan.RestartMayDiscard(s.Observed, plan.NodeName(n.NodeName())) {
			return nil
		}
		docker, err := engine.Connect(data.host)
		if err != nil {
			return err
		}
		defer docker.Close()
		return s.ForecastStop(ctx, docker, cluster, n, warn)
	})
}

// AwaitSafeToStop waits until the cluster can do without the node n. It is called immediately before the
// node's container is stopped, because a rolling restart takes minutes, and another node or replica may
// have failed since the rolling restart began.
//
// group contains n and any other nodes that the deployment changes together with it. Several nodes are only
// replaced at once if they are down. AwaitSafeToStop therefore returns an error if n is in such a group,
// and has started serving since the deployment began. oldEngine has the node's container. guard and warn are
// described in [observe.Turn].
func (s *LiveState) AwaitSafeToStop(
	ctx context.Context, docker engine.Group, oldEngine *engine.Client, cluster *topology.Cluster, group Group,
	n topology.Node, guard observe.Guard, warn progress.Func,
) error {
	cameUp := false
	turn := s.turn(oldEngine, cluster, n, warn)
	turn.Action, turn.Guard = group.Action.ForNode(turn.Node), guard
	turn.Observe = func(ctx context.Context) (plan.State, error) {
		current, err := observeFrom(ctx, docker, cluster, n.Name, s.Last, s.Unreachable)
		if err != nil {
			return plan.State{}, err
		}
		cameUp = len(group.Nodes) > 1 && !s.node(n).Serves() && current.node(n).Serves()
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
