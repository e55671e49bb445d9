package doctor

import (
	"fmt"
	"slices"

	"warren/internal/plan"
	"warren/topology"
)

// Kind identifies a type of problem, such as "cookie-mismatch".
type Kind string

// These are the kinds that other code refers to by name. Every other kind appears only as a string literal
// in the rule that detects it (see the rule type).
const (
	// RaftSystemStopped means that RabbitMQ is running on a node whose queue replicas have all stopped.
	RaftSystemStopped Kind = "raft-system-stopped"
	// QueueNotReplicated means that a long-lived queue is a classic queue, and so exists on only one node.
	QueueNotReplicated Kind = "queue-not-replicated"
	// MembershipMismatch means that a node does not count all of the stack's nodes as members of its cluster.
	MembershipMismatch = "membership-mismatch"
	// LeftoverFault means that a fault was injected and never healed.
	LeftoverFault = "leftover-fault"
	// NotChecked means that a check could not be made. It says nothing about the health of the cluster.
	NotChecked Kind = "not-checked"
)

// Severity indicates how serious a problem is.
type Severity string

const (
	// Failure means that clients are not served, that redundancy is lost, or that this could not be checked.
	Failure Severity = "failure"
	// Warning means anything else that is worth knowing, such as advice or a limit that has been reached.
	Warning Severity = "warning"
	// Note is the severity of the results of [Notes], which are not problems.
	Note Severity = "note"
)

// Problem is something that is wrong with a cluster.
type Problem struct {
	Kind     Kind     `json:"name"`
	Severity Severity `json:"severity"`
	// Subject is the display name of the affected node, queue or container. A queue outside the default
	// virtual host is shown as "vhost name".
	Subject string `json:"subject"`
	// Queue identifies the affected queue, if any. It is needed because two queues can have the same Subject.
	Queue plan.QueueID `json:"queue,omitzero"`
	// Container is the name of the load balancer's container, if the problem is between a load balancer and a
	// node.
	Container string `json:"container,omitempty"`
	// Detail describes what was observed.
	Detail string `json:"detail"`

	// explain and isCausedBy come from the rule that detected the problem.
	explain    func(*Examination) (explanation string, fix []string)
	isCausedBy func(Problem) bool
}

// String returns a one-line description. It can contain queue names, so escape it with package terminal
// before printing it.
func (p Problem) String() string {
	if p.Subject == "" {
		return p.Detail
	}
	return p.Subject + ": " + p.Detail
}

// rule detects and explains one kind of problem with a subject, such as a node. To add a diagnosis, add a
// rule to the list for its subject.
type rule[Subject any] struct {
	kind Kind
	// isWarning is true if the cluster keeps working despite the problem.
	isWarning bool
	// skipsRemainingRules is true if the remaining rules in the list are skipped once this rule has matched.
	skipsRemainingRules bool
	// causes lists the kinds of problem that can cause this one.
	causes []Kind
	// isExplainedBy, if it is set, decides whether a particular problem of one of those kinds is a cause.
	isExplainedBy func(*Status, Subject, Problem) bool
	// check describes the problem, or returns "" if the subject does not have it.
	check func(*Status, Subject) string
	// explain returns the impact of the problem and the commands that fix it.
	explain func(*Examination, Subject) (explanation string, fix []string)
}

// reportIf returns the formatted message if condition is true, and "" otherwise. It is a helper for checks.
func reportIf(condition bool, format string, args ...any) string {
	if !condition {
		return ""
	}
	return fmt.Sprintf(format, args...)
}

// applyRules runs rules against a subject and appends the detected problems to problems. Each new problem
// starts as a copy of template, which identifies the subject.
func applyRules[Subject any](
	problems []Problem, s *Status, rules []rule[Subject], subject Subject, template Problem,
) []Problem {
	for _, r := range rules {
		p := template
		p.Detail = r.check(s, subject)
		if p.Detail == "" {
			continue
		}
		p.Kind = r.kind
		p.isCausedBy = func(cause Problem) bool {
			return slices.Contains(r.causes, cause.Kind) &&
				(r.isExplainedBy == nil || r.isExplainedBy(s, subject, cause))
		}
		p.Severity = Failure
		if r.isWarning {
			p.Severity = Warning
		}
		p.explain = func(e *Examination) (string, []string) { return r.explain(e, subject) }
		problems = append(problems, p)
		if r.skipsRemainingRules {
			break
		}
	}
	return problems
}

// Problems returns all problems in the status, starting with the problems of nodes.
func (s Status) Problems() []Problem {
	problems := s.clusterProblems()
	for _, sidecar := range s.Sidecars {
		for _, p := range applyRules(nil, &s, sidecarRules, sidecar, Problem{Subject: sidecar.Container}) {
			if sidecar.Role != topology.RoleVirtualAddress {
				p.Severity = Warning // Clients do not depend on monitoring.
			}
			problems = append(problems, p)
		}
	}
	return problems
}

// clusterProblems returns all problems except the problems of sidecars, which are the keepalived and
// monitoring containers.
func (s *Status) clusterProblems() (problems []Problem) {
	problems = applyRules(problems, s, majorityRules, struct{}{}, Problem{})
	for _, n := range s.Nodes {
		problems = applyRules(problems, s, nodeRules, n, Problem{Subject: n.Name})
	}
	problems = append(problems, s.serviceProblems()...)
	for _, member := range s.members() {
		problems = applyRules(problems, s, memberRules, member, Problem{Subject: member})
	}
	for _, n := range s.Nodes {
		problems = applyRules(problems, s, uniformityRules, n, Problem{Subject: n.Name})
	}
	problems = append(problems, s.queueProblems()...)
	problems = applyRules(problems, s, clusterRules, struct{}{}, Problem{})
	for _, n := range s.Nodes {
		problems = applyRules(problems, s, nodeWarnings, n, Problem{Subject: n.Name})
	}
	for _, b := range s.LoadBalancers {
		problems = applyRules(problems, s, balancerRules, b, Problem{Subject: b.Container})
		for _, entry := range s.servers(b) {
			problems = applyRules(problems, s, serverRules, entry,
				Problem{Subject: entry.node.Name, Container: b.Container})
		}
	}
	for _, c := range s.Certificates {
		problems = applyRules(problems, s, certificateRules, c, Problem{Subject: c.Subject})
	}
	for _, failure := range s.DisabledFeatures {
		problems = applyRules(problems, s, featureRules, failure, Problem{Subject: string(failure.Feature)})
	}
	return problems
}

// queueProblems returns the problems of the queues and their replicas.
func (s *Status) queueProblems() (problems []Problem) {
	for i := range s.Queues {
		q := &s.Queues[i]
		rules := classicRules
		if q.Replicated() {
			rules = replicaRules
		}
		problems = applyRules(problems, s, rules, q, problemOfQueue(q.QueueID))
	}
	return problems
}

// Healthy reports whether the status has no failures. Warnings are ignored.
func (s Status) Healthy() bool { return !anyFailure(s.Problems()) }

// ClusterHealthy is like Healthy, but ignores sidecars. It suits the wait for recovery from an injected
// fault, because a sidecar that the fault has stopped only comes back with the next deployment.
func (s Status) ClusterHealthy() bool { return !anyFailure(s.clusterProblems()) }

func anyFailure(problems []Problem) bool {
	return slices.ContainsFunc(problems, func(p Problem) bool { return p.Severity == Failure })
}
