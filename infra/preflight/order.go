package preflight

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"warren/internal/plan"
	"warren/topology"
)

// Group are nodes that are changed together.
type Group struct {
	Nodes []topology.Node
	// Action is the planner's, with what each node needs before it is changed.
	Action plan.Action
}

// Order returns the order in which a deployment changes the nodes of a cluster: groups of nodes that are
// changed together, each when the group before it is complete. It fails if the planner refuses the
// deployment. Refusals because of secrets or the owner are left to preflight, since these may not be known
// here yet.
func (s *LiveState) Order(cluster *topology.Cluster) ([]Group, error) {
	if err := s.checkNodeMoves(cluster); err != nil {
		return nil, err
	}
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

// plan plans a deployment that is known to replace some nodes, and fails if the planner refuses it.
func (s *LiveState) plan(cluster *topology.Cluster, changes ...plan.NodeName) (plan.Decision, error) {
	view := s.Observed
	view.Nodes = slices.Clone(view.Nodes)
	for i := range view.Nodes {
		view.Nodes[i].Cookie, view.Nodes[i].Owner = plan.Maybe[string]{}, plan.Maybe[string]{}
	}
	desired := Desired(cluster, "", "")
	s.addHosts(cluster, &desired)
	desired.Changes = slices.Concat(changes, desired.Moves)
	decision := plan.Plan(view, desired)
	if refused := problems(decision); len(refused) > 0 {
		return decision, errors.New(strings.Join(refused, "\n"))
	}
	return decision, nil
}

// Problems returns what the planner refuses of a deployment, what it would have to know, and what was made
// from another state.
func (s *LiveState) Problems(cluster *topology.Cluster, desired plan.Desired) []string {
	if err := s.checkNodeMoves(cluster); err != nil {
		return []string{err.Error()}
	}
	s.addHosts(cluster, &desired)
	view, foreign := s.owned(desired.Owner)
	texts := problems(plan.Plan(view, desired))
	if len(foreign) > 0 && len(texts) == 0 {
		texts = append(texts, foreignProblem(foreign))
	}
	return texts
}

func problems(decision plan.Decision) []string {
	var texts []string
	for _, r := range decision.Refusals {
		texts = append(texts, r.Text())
	}
	if len(decision.Actions) == 0 && len(decision.Refusals) == 0 {
		for _, w := range decision.Waiting {
			texts = append(texts, fmt.Sprintf("the deployment can't be planned until %s", w))
		}
	}
	return texts
}

// addHosts adds what a deployment has to do with hosts to what is desired.
func (s *LiveState) addHosts(cluster *topology.Cluster, desired *plan.Desired) {
	for _, n := range cluster.Nodes {
		name := plan.NodeName(n.NodeName())
		if s.IsUnreachable(n.Host) {
			desired.Unreachable = append(desired.Unreachable, name)
		}
		if s.Moves(cluster, n) {
			desired.Moves = append(desired.Moves, name)
		}
	}
}

// Moves reports whether a node goes to another host than it was on. It may have gone there in a deployment
// that did not end: then it is there, and no more where it was.
func (s *LiveState) Moves(cluster *topology.Cluster, n topology.Node) bool {
	name := cluster.ContainerName(n)
	_, there := s.Containers[Place{n.Host, name}]
	_, before := s.Containers[Place{s.Last.NodeHosts[n.Name], name}]
	return s.Last.wasElsewhere(n) && (before || !there)
}

// checkNodeMoves returns an error if nodes would move to hosts where other nodes of the stack are. Their data
// would be deleted, and they could not start there.
func (s *LiveState) checkNodeMoves(cluster *topology.Cluster) error {
	var moves []string
	for _, n := range cluster.Nodes {
		for _, other := range s.Last.Nodes {
			if s.Moves(cluster, n) && other != n.Name && s.Last.NodeHosts[other] == n.Host {
				moves = append(moves, fmt.Sprintf("%s from host %s to host %s, where %s is", n.Name,
					s.Last.NodeHosts[n.Name], n.Host, other))
			}
		}
	}
	if len(moves) == 0 {
		return nil
	}
	return fmt.Errorf("the order of warren:hosts would move %s. Keep the hosts at their places in the list, "+
		"and write a new host in place of the one that it replaces. Or say with `host` in warren:nodes where "+
		"each node is", strings.Join(moves, "; "))
}

// node returns what was observed of a node; the zero value if nothing was.
func (s *LiveState) node(n topology.Node) plan.Node {
	i := slices.IndexFunc(s.Observed.Nodes, func(v plan.Node) bool { return string(v.Name) == n.NodeName() })
	if i < 0 {
		return plan.Node{}
	}
	return s.Observed.Nodes[i]
}

// IsUnreachable reports whether the engine of a host does not answer.
func (s *LiveState) IsUnreachable(host string) bool { return slices.Contains(s.Unreachable, host) }
