package preflight

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"warren/agent/plan"
	"warren/topology"
)

// Group are nodes that are changed together.
type Group struct {
	Nodes []topology.Node
	// Action is the planner's, with what each node needs before it is changed.
	Action plan.Action
}

// Order is the order in which a deployment changes the nodes of a cluster: groups of nodes that are changed
// together, each when the group before it is complete. It fails if the planner refuses the deployment.
// Refusals because of secrets or the owner are left to preflight, since these may not be known here yet.
func (f *LiveState) Order(cluster *topology.Cluster) ([]Group, error) {
	if err := f.checkNodeMoves(cluster); err != nil {
		return nil, err
	}
	decision, err := f.plan(cluster)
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
func (f *LiveState) plan(cluster *topology.Cluster, changes ...plan.NodeName) (plan.Decision, error) {
	view := f.View
	view.Nodes = slices.Clone(view.Nodes)
	for i := range view.Nodes {
		view.Nodes[i].Cookie, view.Nodes[i].Owner = plan.Maybe[string]{}, plan.Maybe[string]{}
	}
	desired := Desired(cluster, "", "")
	f.hosts(cluster, &desired)
	desired.Changes = slices.Concat(changes, desired.Moves)
	decision := plan.Plan(view, desired)
	if refused := problems(decision); len(refused) > 0 {
		return decision, errors.New(strings.Join(refused, "\n"))
	}
	return decision, nil
}

// Problems are what the planner refuses of a deployment, what it would have to know, and what was made from
// another state.
func (f *LiveState) Problems(cluster *topology.Cluster, desired plan.Desired) []string {
	if err := cmp.Or(f.Last.checkName(cluster), f.checkNodeMoves(cluster)); err != nil {
		return []string{err.Error()}
	}
	f.hosts(cluster, &desired)
	view, foreign := f.owned(desired.Owner)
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

// ReconcileJobGeneration is the generation of the reconcile job: see jobGeneration.
func (f *LiveState) ReconcileJobGeneration(cluster *topology.Cluster) string {
	return f.jobGeneration(Place{cluster.ReconcileJobHostName(), cluster.ReconcileJobName()},
		f.hasWork(plan.Desired{
			Scope: plan.ScopeReconcile, Nodes: Nodes(cluster.Nodes), Users: cluster.ManagedUsers(),
		}))
}

// JoinJobGeneration is the generation of a node's join job: see jobGeneration.
func (f *LiveState) JoinJobGeneration(cluster *topology.Cluster, n topology.Node) string {
	return f.jobGeneration(Place{n.Host, cluster.JoinJobName(n)},
		f.hasWork(plan.Desired{
			Scope: plan.ScopeJoin, Self: plan.NodeName(n.NodeName()), Nodes: Nodes(cluster.Nodes),
		}))
}

// ConfigJobGeneration is the generation of the job that configures a load balancer: see jobGeneration.
func (f *LiveState) ConfigJobGeneration(b topology.Balancer) string {
	return f.jobGeneration(Place{b.Host, b.ConfigJobName()}, false)
}

// hasWork reports whether the planner has something to do, to wait for or to refuse in a scope. An election
// and a replica that lags do not count: a busy cluster has these at any time.
func (f *LiveState) hasWork(desired plan.Desired) bool {
	decision := plan.Plan(f.View, desired)
	decision.Waiting = slices.DeleteFunc(decision.Waiting, func(c plan.Condition) bool {
		return c.Predicate == plan.QueueElected || c.Predicate == plan.ReplicaCaughtUp
	})
	return !decision.Done()
}

// jobGeneration is the generation of a job. It grows, so that Pulumi replaces the job and it runs again, if
// there is work for it or its last run did not succeed: it failed, was killed, still runs, or was pruned.
func (f *LiveState) jobGeneration(at Place, work bool) string {
	c := f.Containers[at]
	if c.ID == "" && len(f.networks) > 0 && !f.IsUnreachable(at.Host) {
		return f.fresh // even an interrupted first deployment may have left it in the state
	}
	return f.generation(at, work || !c.Succeeded)
}

// Generation is the generation of the container of that name on a host. One that is lost gets another, by
// which it is replaced.
func (f *LiveState) Generation(host, container string) string {
	at := Place{host, container}
	return f.generation(at, f.Containers[at].Lost)
}

// TrialGeneration is the generation of the trial on a host, which is not meant to run.
func (f *LiveState) TrialGeneration(cluster *topology.Cluster, host string) string {
	return f.generation(Place{host, cluster.TrialContainerName()}, false)
}

// HasRun reports whether the settings of the trial on a host, which has that ID now, had run before this
// deployment: in the trial, or in a node that was made after it.
func (f *LiveState) HasRun(cluster *topology.Cluster, host, id string) bool {
	trial := f.Containers[Place{host, cluster.TrialContainerName()}]
	ran := trial.Succeeded
	for _, c := range f.Containers {
		ran = ran || c.Role == topology.RoleNode && c.Created >= trial.Created && !c.Lost
	}
	return ran && trial.ID == id
}

// generation is the next generation of a container, or the one that it has. One that is not there may be
// known to the state, and gets a generation that the state has not.
func (f *LiveState) generation(at Place, next bool) string {
	c := f.Containers[at]
	if c.ID == "" {
		return cmp.Or(f.renewal(at.Host, false), "1")
	}
	var last int
	_, _ = fmt.Sscan(c.Generation, &last) // none is 0
	if last == 0 {
		return "1"
	}
	if next {
		last++
	}
	return fmt.Sprint(last)
}

// HadData tells whether the container of a node, of a group, is one that must not found a cluster. See
// [plan.Action.MayFound]. One that was stopped is replaced, and there may be data since it was made.
func (f *LiveState) HadData(cluster *topology.Cluster, n topology.Node, group Group) bool {
	c, exists := f.Containers[Place{n.Host, cluster.ContainerName(n)}]
	return !group.Action.MayFound.Or(exists && !c.HadData && !c.Lost)
}

// OpenFiles is the limit on open files that the containers of nodes on a host have; 0 if that is not known.
func (f *LiveState) OpenFiles(cluster *topology.Cluster, host string) int {
	for _, n := range cluster.Nodes {
		if has := f.Containers[Place{host, cluster.ContainerName(n)}].OpenFiles; has > 0 {
			return has
		}
	}
	return 0
}
