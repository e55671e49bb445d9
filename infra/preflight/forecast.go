package preflight

import (
	"context"
	"fmt"
	"os"

	"warren/internal/engine"
	"warren/internal/observe"
	"warren/internal/parallel"
	"warren/internal/plan"
	"warren/internal/progress"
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

// Turn returns the turn of a node whose container is on the given engine, without the fields that only
// waiting needs.
func (s *LiveState) Turn(
	docker *engine.Client, cluster *topology.Cluster, n topology.Node, warn progress.Func,
) observe.Turn {
	desired := Desired(cluster, "", "")
	s.AddHostChanges(cluster, &desired)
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
	if !s.Node(n).Running() {
		return nil
	}
	if err := s.Turn(docker, cluster, n, warn).Forecast(ctx, s.Observed); err != nil {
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
