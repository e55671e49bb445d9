package preflight

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"warren/internal/plan"
	"warren/topology"
)

// Group is a set of nodes that a deployment changes together.
type Group struct {
	Nodes []topology.Node
	// Action is the planner's action for the group. It contains the conditions that must hold before each node
	// is changed.
	Action plan.Action
}

// Order returns the groups of nodes in the order in which a deployment changes them. Each group is changed
// once the previous group is ready. Order returns an error if the planner refuses the deployment. It does
// not compare the stack's Erlang cookie and owner with those of the existing nodes, because the stack's
// values may not be known yet. [Check] does that.
func (s *LiveState) Order(cluster *topology.Cluster) ([]Group, error) {
	decision, err := s.plan(cluster)
	if err != nil {
		return nil, err
	}
	var order []Group
	for _, action := range decision.Actions {
		if action.Verb != plan.ChangeNodes {
			continue
		}
		group := Group{Action: action}
		for _, name := range action.Nodes {
			i := slices.IndexFunc(cluster.Nodes, func(n topology.Node) bool { return n.NodeName() == string(name) })
			if i >= 0 {
				group.Nodes = append(group.Nodes, cluster.Nodes[i])
			}
		}
		order = append(order, group)
	}
	return order, nil
}

// plan returns the planner's decision for a deployment. replacedNodes lists the nodes that the deployment is
// known to replace. It returns an error if the planner refuses the deployment.
func (s *LiveState) plan(cluster *topology.Cluster, replacedNodes ...plan.NodeName) (plan.Decision, error) {
	observed := s.Observed
	observed.Nodes = slices.Clone(observed.Nodes)
	// Make the nodes' cookies and owners unknown, so that the planner does not compare them (see Order).
	for i := range observed.Nodes {
		observed.Nodes[i].Cookie = plan.Maybe[string]{}
		observed.Nodes[i].Owner = plan.Maybe[string]{}
	}
	desired := Desired(cluster, "", "")
	s.AddHostChanges(cluster, &desired)
	desired.ChangedNodes = slices.Concat(replacedNodes, desired.MovedNodes)
	decision := plan.Plan(observed, desired)
	if refusals := decisionProblems(decision); len(refusals) > 0 {
		return decision, errors.New(strings.Join(refusals, "\n"))
	}
	return decision, nil
}

// Problems returns the reasons why the planner refuses a deployment or cannot plan it yet, and reports
// objects that belong to another Pulumi state.
func (s *LiveState) Problems(cluster *topology.Cluster, desired plan.Desired) []string {
	s.AddHostChanges(cluster, &desired)
	view, foreign := s.withOwners(desired.Owner)
	texts := decisionProblems(plan.Plan(view, desired))
	if len(foreign) > 0 && len(texts) == 0 {
		texts = append(texts, foreignProblem(foreign))
	}
	return texts
}

// decisionProblems returns the planner's refusals. If the planner can only wait, it returns the conditions
// that it waits for.
func decisionProblems(decision plan.Decision) []string {
	var texts []string
	for _, r := range decision.Refusals {
		texts = append(texts, r.Text())
	}
	if len(decision.Actions) == 0 && len(decision.Refusals) == 0 {
		for _, w := range decision.Waiting {
			texts = append(texts, fmt.Sprintf("the deployment cannot be planned until %s", w))
		}
	}
	return texts
}

// AddHostChanges adds the unreachable nodes, and the nodes that move to another host, to the desired state.
func (s *LiveState) AddHostChanges(cluster *topology.Cluster, desired *plan.Desired) {
	for _, n := range cluster.Nodes {
		name := plan.NodeName(n.NodeName())
		if s.IsUnreachable(n.Host) {
			desired.Unreachable = append(desired.Unreachable, name)
		}
		if _, moves := s.MovesFrom(n); moves {
			desired.MovedNodes = append(desired.MovedNodes, name)
		}
	}
}

// Node returns the observed state of a node, or the zero value if the node was not observed.
func (s *LiveState) Node(n topology.Node) plan.Node {
	i := slices.IndexFunc(s.Observed.Nodes, func(v plan.Node) bool { return string(v.Name) == n.NodeName() })
	if i < 0 {
		return plan.Node{}
	}
	return s.Observed.Nodes[i]
}

// IsUnreachable reports whether the engine of a host does not respond.
func (s *LiveState) IsUnreachable(host string) bool { return slices.Contains(s.Unreachable, host) }
