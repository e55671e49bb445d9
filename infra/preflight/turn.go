package preflight

import (
	"context"
	"errors"
	"fmt"

	"warren/internal/engine"
	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/wait"
	"warren/topology"
)

// CheckReplace returns the planner's refusal to replace the container of a node, by what was found: while a
// host is unreachable, waiting for the node's turn would be in vain.
func (s *LiveState) CheckReplace(cluster *topology.Cluster, n topology.Node) error {
	_, err := s.plan(cluster, plan.NodeName(n.NodeName()))
	return err
}

// AwaitTurn waits until the cluster can do without a node of a group, right before its container is stopped.
// A roll takes minutes, and another node or replica may have failed since it began. It fails if the node was
// down together with others and now serves: they would all be stopped at once.
func (s *LiveState) AwaitTurn(
	ctx context.Context, docker engine.Group, cluster *topology.Cluster, group Group, n topology.Node,
) error {
	desired := Desired(cluster, "", "")
	s.addHosts(cluster, &desired)
	cameUp := false
	err := observe.Turn{
		Action: group.Action.Of(plan.NodeName(n.NodeName())), Desired: desired,
		Look: func(ctx context.Context) (plan.State, error) {
			now, err := observeFrom(ctx, docker, cluster, n.Name, s.Last, s.Unreachable)
			if err != nil {
				return plan.State{}, err
			}
			cameUp = len(group.Nodes) > 1 && s.node(n).State != plan.Serving && now.node(n).State == plan.Serving
			if cameUp {
				return plan.State{}, wait.Abort(errors.New("it serves"))
			}
			return now.Observed, nil
		},
	}.Await(ctx)
	if cameUp {
		return fmt.Errorf("%s was down when the deployment began, and serves now. Run `pulumi up` again: it "+
			"restarts the nodes one after the other", n.Name)
	}
	if notSafe, ok := errors.AsType[observe.NotSafeError](err); ok {
		return fmt.Errorf("%s was not restarted: %w. Run `warren doctor` to see what is wrong and fix it. Then "+
			"run `pulumi up` again; it resumes from here", n.Name, notSafe)
	}
	return err
}
