package doctor

import (
	"fmt"
	"slices"

	"warren/internal/plan"
)

// Kind says what is wrong, such as "cookie-mismatch".
type Kind string

// The kinds that code acts on. The others are written in their rules only.
const (
	NodeWithoutQueues Kind = "node-without-queues"
	NotReplicated     Kind = "not-replicated"
	membershipDiffers Kind = "membership-differs"
)

// Severity says how much a problem matters.
type Severity string

const (
	// Failure means that the cluster is not as it should be.
	Failure Severity = "failure"
	// Warning means that it works as it is and could do better.
	Warning Severity = "warning"
)

// Problem is something that is wrong with a cluster.
type Problem struct {
	Kind     Kind     `json:"kind"`
	Severity Severity `json:"severity"`
	// Subject is the node, queue ("vhost name" if the vhost is not "/") or container it is wrong with, for
	// people.
	Subject string `json:"subject"`
	// Queue is the queue that it is wrong with, if it is one. Two queues may have the same subject.
	Queue plan.QueueID `json:"queue,omitzero"`
	// Container is the load balancer that has it with a node.
	Container string `json:"container,omitempty"`
	// Detail says what was seen.
	Detail string `json:"detail"`

	// explain and causes are those of the rule that has found it.
	explain func(*Examination) (means string, fix []string)
	causes  []Kind
}

// String is one line for people. It may hold what queues are called; see package terminal.
func (p Problem) String() string {
	if p.Subject == "" {
		return p.Detail
	}
	return p.Subject + ": " + p.Detail
}

// rule finds one kind of problem with a subject, such as a node, and explains it. A new diagnosis is one more
// rule in the list for its subject.
type rule[Subject any] struct {
	kind Kind
	// warning is set if the cluster works with the problem.
	warning bool
	// final is set if the rules after it in its list have nothing to add once it has found something.
	final bool
	// causes are the kinds that it may be a mere consequence of.
	causes []Kind
	// check says what was seen; nothing if all is well.
	check func(*Status, Subject) string
	// explain says what the problem means, and which commands fix it.
	explain func(*Examination, Subject) (means string, fix []string)
}

// when is for a check: it says something if a condition holds.
func when(condition bool, format string, args ...any) string {
	if !condition {
		return ""
	}
	return fmt.Sprintf(format, args...)
}

// apply appends the problems that rules find with a subject, which about names.
func apply[Subject any](
	found []Problem, s *Status, rules []rule[Subject], subject Subject, about Problem,
) []Problem {
	for _, r := range rules {
		p := about
		if p.Detail = r.check(s, subject); p.Detail == "" {
			continue
		}
		p.Kind, p.Severity, p.causes = r.kind, Failure, r.causes
		if r.warning {
			p.Severity = Warning
		}
		p.explain = func(e *Examination) (string, []string) { return r.explain(e, subject) }
		if found = append(found, p); r.final {
			break
		}
	}
	return found
}

// Problems returns all that is wrong, nodes first.
func (s Status) Problems() []Problem {
	found := s.clusterProblems()
	for _, h := range s.Sidecars {
		found = apply(found, &s, sidecarRules, h, Problem{Subject: h.Container})
	}
	return found
}

// clusterProblems returns what is wrong with the cluster itself, its sidecars left out.
func (s *Status) clusterProblems() (found []Problem) {
	found = apply(found, s, majorityRules, struct{}{}, Problem{})
	for _, n := range s.Nodes {
		found = apply(found, s, nodeRules, n, Problem{Subject: n.Name})
	}
	for _, member := range s.members() {
		found = apply(found, s, memberRules, member, Problem{Subject: member})
	}
	for _, n := range s.Nodes {
		found = apply(found, s, uniformityRules, n, Problem{Subject: n.Name})
	}
	for i := range s.Queues {
		q, rules := &s.Queues[i], classicRules
		if q.Replicated() {
			rules = replicaRules
		}
		found = apply(found, s, rules, q, Problem{Subject: QueueName(q.QueueID), Queue: q.QueueID})
	}
	found = apply(found, s, clusterRules, struct{}{}, Problem{})
	for _, n := range s.Nodes {
		found = apply(found, s, nodeWarnings, n, Problem{Subject: n.Name})
	}
	for _, b := range s.LoadBalancers {
		found = apply(found, s, balancerRules, b, Problem{Subject: b.Container})
		for _, v := range s.servers(b) {
			found = apply(found, s, serverRules, v, Problem{Subject: v.node.Name, Container: b.Container})
		}
	}
	if s.Spread != nil {
		for _, n := range s.Spread.Nodes {
			found = apply(found, s, spreadRules, n, Problem{Subject: n.Node, Container: s.LoadBalancer.Container})
		}
	}
	for _, c := range s.Certificates {
		found = apply(found, s, certificateRules, c, Problem{Subject: c.Subject})
	}
	for _, failure := range s.DisabledFeatures {
		found = apply(found, s, featureRules, failure, Problem{Subject: string(failure.Feature)})
	}
	return found
}

// Healthy reports whether nothing is wrong that matters; warnings do not count.
func (s Status) Healthy() bool { return !anyFailure(s.Problems()) }

// Serves reports whether nothing is wrong that matters with the cluster itself. Its sidecars do not count:
// what a fault has left of them comes back with the next deployment only.
func (s Status) Serves() bool { return !anyFailure(s.clusterProblems()) }

func anyFailure(problems []Problem) bool {
	return slices.ContainsFunc(problems, func(p Problem) bool { return p.Severity == Failure })
}
