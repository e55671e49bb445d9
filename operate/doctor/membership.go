package doctor

import (
	"fmt"
	"slices"
	"strings"

	"warren/internal/plan"
	"warren/topology"
)

// memberRules are about a member of the cluster, by its Erlang name.
var memberRules = []rule[string]{
	{
		kind: "not-in-stack",
		check: func(s *Status, member string) string {
			ours := slices.ContainsFunc(s.Nodes, func(n NodeStatus) bool { return n.NodeName == member })
			countedBy := s.nodeNames(func(n NodeStatus) bool { return slices.Contains(n.Members, member) })
			return when(!ours, "is a member of the cluster according to %s, but not a node of the stack",
				join(countedBy))
		},
		explain: (*Examination).notInStack,
	},
}

// members returns those whom any node counts as members.
func (s *Status) members() []string {
	var all []string
	for _, n := range s.Nodes {
		all = append(all, n.Members...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// inconsistent finds the nodes about whose membership others disagree.
func (e *Examination) inconsistent(problems []Problem) []Diagnosis {
	var diagnoses []Diagnosis
	for _, node := range e.Status.Nodes {
		var found []string
		for _, problem := range problems {
			if problem.Kind == membershipDiffers && oddOneOut(e.Status, problem.Subject) == node.Name {
				found = append(found, problem.String())
			}
		}
		if len(found) > 0 {
			diagnoses = append(diagnoses, e.inconsistentNode(node, found))
		}
	}
	return diagnoses
}

// oddOneOut returns the node to blame for a membership problem of a node (both by host name): the node
// itself if it is in a cluster of its own, else the one that it does not count, or that most do not.
func oddOneOut(status Status, subject string) string {
	i := slices.IndexFunc(status.Nodes, func(n NodeStatus) bool { return n.Name == subject })
	if i < 0 {
		return subject
	}
	complaining := status.Nodes[i]
	if countedBy(status, complaining) <= len(status.Nodes)/2 {
		return subject
	}
	for _, other := range status.Nodes {
		if !slices.Contains(complaining.Members, other.NodeName) &&
			countedBy(status, other) <= len(status.Nodes)/2 {
			return other.Name
		}
	}
	return subject
}

// countedBy returns how many nodes count a node as a member of their cluster; those that do not answer
// count for it.
func countedBy(status Status, node NodeStatus) int {
	n := 0
	for _, other := range status.Nodes {
		if other.Name != node.Name && (!other.Answers() || slices.Contains(other.Members, node.NodeName)) {
			n++
		}
	}
	if node.Answers() && len(node.Members) > 1 || !node.Answers() {
		n++
	}
	return n
}

// inconsistentNode is the diagnosis of a node whose membership is disputed. The planner decides what happens
// to it, because it may hold the only copy of everything.
func (e *Examination) inconsistentNode(node NodeStatus, found []string) Diagnosis {
	means, fix := e.settle(node)
	return Diagnosis{
		Name: Inconsistent, Severity: Failure, Found: strings.Join(found, "; "), Fix: fix,
		Means: fmt.Sprintf("%s and its peers disagree about who is in the cluster: one was reset, or forgotten, "+
			"while the other did not "+
			"know. Until that is settled, %s can't start, or is a cluster of its own, which clients may take for "+
			"the real one. %s",
			node.Name, node.Name, means),
	}
}

// holds asks the planner whether something is certain of a node.
func (e *Examination) holds(predicate plan.Predicate, node NodeStatus) bool {
	name := plan.NodeName(node.NodeName)
	needs := plan.Action{Node: name, Needs: []plan.Condition{{Predicate: predicate, Node: name}}}
	return len(needs.Unmet(e.Status.state, e.desired(plan.ScopeJoin, node.NodeName))) == 0
}

// settle says how a node comes back into the cluster, or why nothing is done to it.
func (e *Examination) settle(node NodeStatus) (means string, fix []string) {
	decision := e.decide(plan.ScopeJoin, node.NodeName)
	if texts := refusals(plan.NodeName(node.NodeName), decision); len(texts) > 0 {
		return "Nothing is done to it: " + strings.Join(texts, " "), []string{
			"# compare what is on either side, before you decide:",
			dockerExec(node, "rabbitmqctl", "cluster_status"),
			dockerExec(e.peerOf(node.NodeName), "rabbitmqctl", "cluster_status"),
			"# then do what is said above, and look again:", e.doctorCommand(),
		}
	}
	switch {
	case !node.Answers() && e.deployed():
		return "Its data are kept.", []string{
			"# when it starts, it joins as a new member if its former cluster runs and has let it go, and then " +
				"keeps its old data",
			"# aside on its volume; otherwise it says why it does not start",
			shell("docker", "restart", node.Container), dockerLogs(node.Container), "# if it does not come back:",
			e.upCommand(),
			"# when it is back, look at its replicas:", e.doctorCommand(),
		}
	case !node.Answers():
		return "While it does not run, nobody can tell what it has. So no command is shown that would delete it.",
			[]string{dockerLogs(node.Container), dockerExec(e.peerOf(node.NodeName), "rabbitmqctl", "cluster_status")}
	case e.deployed():
		means = "`warren up` settles it, and refuses if something would be lost."
		if next := steps(decision); next != "" {
			means += " Next: " + next + "."
		}
		return means,
			[]string{e.upCommand(), "# its queues may lack its replicas now; look again:", e.doctorCommand()}
	case e.holds(plan.NothingOwn, node) && e.holds(plan.ClusterServes, node) && len(decision.Actions) > 0:
		join := []string{"rabbitmqctl", "join_cluster", e.peerOf(node.NodeName).NodeName}
		if node.Type == topology.RAM {
			join = append(join, "--ram")
		}
		return "It is alone in a cluster that has no queues, and the others serve.", []string{
			"# this deletes what only " + node.Name + " has: the users, virtual hosts, policies and exchanges of " +
				"its cluster of one.",
			"# It has no queues and no messages. Export the rest first if it is needed:",
			dockerExec(node, "rabbitmqctl", "export_definitions", "-"),
			dockerExec(node, "rabbitmqctl", "stop_app"),
			dockerExec(node, "rabbitmqctl", "reset"),
			dockerExec(node, join...),
			dockerExec(node, "rabbitmqctl", "start_app"),
		}
	default:
		return "It may have the only copy of something. So no command is shown that would delete it.", []string{
			dockerExec(node, "rabbitmqctl", "cluster_status"),
			dockerExec(e.peerOf(node.NodeName), "rabbitmqctl", "cluster_status"),
		}
	}
}

// steps says what a decision does next, for a sentence.
func steps(d plan.Decision) string {
	var words []string
	for _, a := range d.Actions {
		words = append(words, a.String())
	}
	if len(words) == 0 {
		for _, w := range d.Waiting {
			words = append(words, "wait until "+w.String())
		}
	}
	const few = 3
	if len(words) > few {
		words = append(words[:few:few], fmt.Sprintf("and %d more", len(words)-few))
	}
	return strings.Join(words, "; ")
}

// refusals are those of some decisions that concern a node, each once.
func refusals(node plan.NodeName, decisions ...plan.Decision) []string {
	var texts []string
	for _, d := range decisions {
		for _, r := range d.Refusals {
			text := r.Text()
			concerns := slices.Contains(r.Nodes, node) || r.Kind == plan.ClusterMinority
			if concerns && !slices.Contains(texts, text) {
				texts = append(texts, text)
			}
		}
	}
	return texts
}

// notInStack explains a member of the cluster that is none of the stack's nodes. Whether it can leave is
// for the planner to say.
func (e *Examination) notInStack(member string) (string, []string) {
	node := plan.NodeName(member)
	const origin = "The cluster has this node, but the stack does not: the removal of the node was refused or " +
		"interrupted, or the stack's outputs are old. The node still counts for majorities, and may have the " +
		"only copy of some data. "
	formation := e.decide(plan.ScopeReconcile, "")
	if texts := refusals(node, e.decide(plan.ScopeDeployment, ""), formation); len(texts) > 0 {
		return origin + "It is not removed: " + strings.Join(texts, " "),
			[]string{"# do what is said above, or give the stack its node back in warren:nodes; then:", e.upCommand()}
	}
	if e.deployed() {
		means := origin + "At present nothing is on it alone. `warren up` removes it step by step, and checks " +
			"again before each step."
		if next := steps(formation); next != "" {
			means += " Next: " + next + "."
		}
		return means, []string{e.upCommand()}
	}
	var fix []string
	for _, a := range formation.Actions {
		if command := e.perform(a); command != "" && a.Node == node {
			fix = append(fix, command)
		}
	}
	if len(fix) == 0 {
		return origin + "It can't leave yet: " +
			steps(formation) + ".", []string{dockerExec(e.anyNode(), "rabbitmqctl", "cluster_status")}
	}
	return origin + "It can leave without a loss, step by step.", append(fix, "# look again before the next "+
		"step:", e.doctorCommand())
}

// deployed reports whether the cluster is one that Pulumi deployed, so that `warren up` brings it into order.
func (e *Examination) deployed() bool { return e.Status.Deployed }

// decide asks the planner.
func (e *Examination) decide(scope plan.Scope, self string) plan.Decision {
	return plan.Plan(e.Status.state, e.desired(scope, self))
}

// desired is what the stack's outputs ask for, in a scope.
func (e *Examination) desired(scope plan.Scope, self string) plan.Desired {
	d := plan.Desired{Scope: scope, Self: plan.NodeName(self)}
	for i, node := range e.Status.Nodes {
		d.Nodes = append(d.Nodes, plan.DesiredNode{
			Name: plan.NodeName(node.NodeName), Type: node.Type, Seed: i < topology.SeedCount,
		})
	}
	d.Series, _ = topology.ParseSeries(e.Status.Series)
	return d
}
