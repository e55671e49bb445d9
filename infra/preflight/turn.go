package preflight

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"warren/agent/plan"
	"warren/internal/engine"
	"warren/internal/wait"
	"warren/topology"
)

const (
	// turnStall is how long nothing may change while the cluster can't do without a node.
	turnStall = 2 * time.Minute
	// turnInterval is between two looks at it.
	turnInterval = time.Second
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
	action, missing, cameUp := group.Action.Of(plan.NodeName(n.NodeName())), "", false
	err := wait.Progress(ctx, turnStall, turnInterval, "the turn of "+n.Name, func(ctx context.Context) error {
		now, err := observeFrom(ctx, docker, cluster, n.Name, s.Last, s.Unreachable)
		if err != nil {
			return err
		}
		cameUp = len(group.Nodes) > 1 && s.node(n).State != plan.Serving && now.node(n).State == plan.Serving
		if missing = all(action.Unmet(now.Observed, desired)); missing != "" && !cameUp {
			return wait.At(missing, errors.New(missing))
		}
		return nil
	})
	switch {
	case cameUp:
		return fmt.Errorf("%s was down when the deployment began, and serves now. Run `pulumi up` again: it "+
			"restarts the nodes one after the other", n.Name)
	case err != nil && missing != "":
		return fmt.Errorf("%s was not restarted: that is not safe until %s. Run `warren doctor` to see what is "+
			"wrong and fix it. Then run `pulumi up` again; it resumes from here", n.Name, missing)
	}
	return err
}

func all(conditions []plan.Condition) string {
	texts := make([]string, len(conditions))
	for i, c := range conditions {
		texts[i] = c.String()
	}
	return strings.Join(texts, " and ")
}
