package doctor

import (
	"fmt"
	"slices"
	"strings"

	"warren/internal/english"
	"warren/internal/plan"
	"warren/topology"
)

// memberRules apply to each member of the cluster. The subject is the member's Erlang node name.
var memberRules = []rule[string]{
	{
		kind: "unexpected-member",
		check: func(s *Status, member string) string {
			inStack := slices.ContainsFunc(s.Nodes, func(n NodeStatus) bool { return n.NodeName == member })
			countedBy := s.nodeNames(func(n NodeStatus) bool { return slices.Contains(n.Members, member) })
			return reportIf(!inStack, "is a member of the cluster according to %s, but is not a node of the stack",
				joinNodeNames(countedBy))
		},
		explain: (*Examination).explainUnexpectedMember,
	},
}

// members returns the sorted Erlang node names that at least one node lists as cluster members.
func (s *Status) members() []string {
	var all []string
	for _, n := range s.Nodes {
		all = append(all, n.Members...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// diagnoseMembership combines the membership problems into one diagnosis for each node whose membership is
// disputed.
func (e *Examination) diagnoseMembership(problems []Problem) []Diagnosis {
	var diagnoses []Diagnosis
	for _, node := range e.Status.Nodes {
		var findings []string
		for _, problem := range problems {
			if problem.Kind == MembershipMismatch && disputedNode(e.Status, problem.Subject) == node.Name {
				findings = append(findings, problem.String())
			}
		}
		if len(findings) > 0 {
			diagnoses = append(diagnoses, e.diagnoseDisputedNode(node, findings))
		}
	}
	return diagnoses
}

// disputedNode returns the node to blame for the membership problem that was reported for the node named
// subject. subject and the result are short names such as "rabbit1", not Erlang node names.
//
// If no majority counts subject as a member, subject is to blame. Otherwise the blame goes to a node that
// is missing from subject's member list and that no majority counts as a member. If there is no such node,
// it goes to subject after all.
func disputedNode(status Status, subject string) string {
	i := slices.IndexFunc(status.Nodes, func(n NodeStatus) bool { return n.Name == subject })
	if i < 0 {
		return subject
	}
	reporter := status.Nodes[i]
	if membershipVotes(status, reporter) <= len(status.Nodes)/2 {
		return subject
	}
	for _, other := range status.Nodes {
		if !slices.Contains(reporter.Members, other.NodeName) &&
			membershipVotes(status, other) <= len(status.Nodes)/2 {
			return other.Name
		}
	}
	return subject
}

// membershipVotes returns the number of nodes that count node as a member of their cluster. A node that
// does not respond is assumed to vote in favour. node also votes for itself, unless it reports that it is
// the only member of its cluster.
func membershipVotes(status Status, node NodeStatus) int {
	n := 0
	for _, other := range status.Nodes {
		if other.Name != node.Name && (!other.Responds() || slices.Contains(other.Members, node.NodeName)) {
			n++
		}
	}
	if !node.Responds() || len(node.Members) > 1 {
		n++
	}
	return n
}

// diagnoseDisputedNode returns the diagnosis for a node whose membership is disputed. The node may have the
// only copy of the data, so what happens to it is decided by the planner, the same code that decides which
// changes `warren up` can safely make.
func (e *Examination) diagnoseDisputedNode(node NodeStatus, findings []string) Diagnosis {
	explanation, fix := e.explainRejoin(node)
	return Diagnosis{
		Name: MembershipMismatch, Severity: Failure, Summary: strings.Join(findings, "; "), Fix: fix,
		Description: fmt.Sprintf("%s and its peers disagree about which nodes are in the cluster. A node was "+
			"reset or removed without the other side noticing. Until this is resolved, %s either cannot start or "+
			"forms a separate cluster, which clients may mistake for the real one. %s",
			node.Name, node.Name, explanation),
	}
}

// explainRejoin explains how a node can rejoin the cluster, or why Warren leaves the node unchanged. It
// returns the explanation for Diagnosis.Description, and the shell commands for Diagnosis.Fix.
func (e *Examination) explainRejoin(node NodeStatus) (explanation string, fix []string) {
	decision := e.decide(plan.ScopeJoin, node.NodeName)
	if texts := refusalTexts(plan.NodeName(node.NodeName), decision); len(texts) > 0 {
		return "Warren leaves the node unchanged: " + strings.Join(texts, " "), []string{
			"# Compare both sides before you decide:",
			dockerExec(node, "rabbitmqctl", "cluster_status"),
			dockerExec(e.peerOf(node.NodeName), "rabbitmqctl", "cluster_status"),
			"# Then follow the advice above, and check again:", e.doctorCommand(),
		}
	}
	if !node.Responds() {
		return "The node's data is kept.", []string{
			"# A deployment restarts the node. If its previous cluster is running and has removed it, the",
			"# node joins as a new member, and its old data is set aside on its volume.",
			e.upCommand(),
			"# If the node does not come back, its log explains why:",
			dockerLogs(node.Container),
			"# When the node is back, check its replicas:",
			e.doctorCommand(),
		}
	}
	explanation = "`warren up` resolves this, and refuses to continue if data would be lost."
	if next := describeNextSteps(decision); next != "" {
		explanation += " Next: " + next + "."
	}
	return explanation, []string{
		e.upCommand(),
		"# Queues may now be missing their replica on this node. Check again:",
		e.doctorCommand(),
	}
}

// describeNextSteps summarizes the first few actions of a decision or, if there are none, the conditions
// that it is waiting for.
func describeNextSteps(d plan.Decision) string {
	var steps []string
	for _, a := range d.Actions {
		steps = append(steps, a.String())
	}
	if len(steps) == 0 {
		for _, w := range d.Waiting {
			steps = append(steps, "wait until "+w.String())
		}
	}
	const maxSteps = 3
	return strings.Join(english.Truncate(steps, maxSteps), "; ")
}

// refusalTexts returns the distinct messages of the refusals that concern a node.
func refusalTexts(node plan.NodeName, decisions ...plan.Decision) []string {
	var texts []string
	for _, d := range decisions {
		for _, r := range d.Refusals {
			text := r.Text()
			concernsNode := slices.Contains(r.Nodes, node) || r.Kind == plan.ClusterMinority
			if concernsNode && !slices.Contains(texts, text) {
				texts = append(texts, text)
			}
		}
	}
	return texts
}

// explainUnexpectedMember explains a cluster member that is not one of the stack's nodes. The planner decides
// whether the member can be removed safely.
func (e *Examination) explainUnexpectedMember(member string) (string, []string) {
	node := plan.NodeName(member)
	const origin = "This node is a member of the cluster but is not part of the stack. Either its removal " +
		"was refused or interrupted, or the stack outputs are out of date. The node still counts towards " +
		"majorities, and may have the only copy of some data. "
	reconcile := e.decide(plan.ScopeReconcile, "")
	if texts := refusalTexts(node, e.decide(plan.ScopeDeployment, ""), reconcile); len(texts) > 0 {
		return origin + "Warren will not remove it: " + strings.Join(texts, " "),
			[]string{"# Follow the advice above, or add the node back to warren:nodes. Then deploy:", e.upCommand()}
	}
	explanation := origin +
		"At the moment, no data exists only on this node. `warren up` removes the node step " +
		"by step, and checks this again before each step."
	if next := describeNextSteps(reconcile); next != "" {
		explanation += " Next: " + next + "."
	}
	return explanation, []string{e.upCommand()}
}

// decide returns the decision of the planner (package plan) for the examined state. self is the Erlang name
// of the node that wants to join, and is empty for scopes other than plan.ScopeJoin.
func (e *Examination) decide(scope plan.Scope, self string) plan.Decision {
	d := e.Status.desired()
	d.Scope, d.Self = scope, plan.NodeName(self)
	return plan.Plan(e.Status.state, d)
}

// desired returns the stack's nodes and release series as the planner needs them.
func (s *Status) desired() (d plan.Desired) {
	for i, node := range s.Nodes {
		d.Nodes = append(d.Nodes, plan.DesiredNode{
			Name: plan.NodeName(node.NodeName), Type: node.Type, Seed: i < topology.SeedCount, Zone: node.Zone,
		})
	}
	d.Series, _ = topology.ParseSeries(s.Series)
	return d
}
