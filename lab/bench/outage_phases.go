package bench

import (
	"regexp"
	"time"

	"warren/verify/history"
	"warren/verify/report"
)

// These metrics split an outage into three phases, using the node logs. Detection lasts from the client's
// last confirm until a follower notices that the leader is down. Election then lasts until there is a new
// leader. The third phase lasts until the client receives its next confirm. That phase has one metric for
// each of the client's paths: directly to any node, and through the load balancer.
var (
	phaseDetection       = Metric{Name: "detection", Unit: Seconds}
	phaseElection        = Metric{Name: "election", Unit: Seconds}
	phaseConfirmAnyNode  = Metric{Name: "first confirm, any node", Unit: Seconds}
	phaseConfirmBalancer = Metric{Name: "first confirm, load balancer", Unit: Seconds}
)

var phaseMetrics = []Metric{phaseDetection, phaseElection, phaseConfirmAnyNode, phaseConfirmBalancer}

// raftEvent matches a log line that reports a node going down or a queue electing a leader. It captures the
// timestamp and, for an election, the queue name.
var raftEvent = regexp.MustCompile(
	`(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d+[+-]\d\d:\d\d) \[\w+\] <[^>]*> ` +
		`(?:node \S+ down: |queue '([^']*)' in vhost '[^']*': .* -> leader in term)`)

const logTimeLayout = "2006-01-02 15:04:05.999999-07:00"

// splitOutage returns the duration in seconds of each phase of a client's outage, keyed by metric name. It
// returns nil if the node logs do not show an election.
func splitOutage(h history.History, logs []report.Log, c client, queue string) map[string]float64 {
	if len(h.Faults) == 0 {
		return nil
	}
	faultStart := h.Faults[0].Started
	var noticedAt, electedAt time.Duration
	for _, log := range logs {
		for _, match := range raftEvent.FindAllStringSubmatch(log.Text, -1) {
			instant, err := time.Parse(logTimeLayout, match[1])
			offset := instant.Sub(h.Started)
			switch {
			case err != nil || offset < faultStart:
			case match[2] == "": // There is no queue name, so the line reports a node going down.
				noticedAt = earlier(noticedAt, offset)
			case match[2] == queue:
				electedAt = earlier(electedAt, offset)
			}
		}
	}
	if noticedAt == 0 || electedAt < noticedAt {
		return nil
	}
	phases := map[string]float64{phaseElection.Name: (electedAt - noticedAt).Seconds()}
	if last, next := confirmsAround(h, c.path(history.AnyNode), electedAt); next > 0 {
		phases[phaseDetection.Name] = max(0, (noticedAt - last).Seconds())
		phases[phaseConfirmAnyNode.Name] = (next - electedAt).Seconds()
	}
	if _, next := confirmsAround(h, c.path(history.LoadBalancer), electedAt); next > 0 {
		phases[phaseConfirmBalancer.Name] = (next - electedAt).Seconds()
	}
	return phases
}

// confirmsAround returns the times of the last confirm before moment and the first confirm after it on the
// given path. A time is 0 if there is no such confirm.
func confirmsAround(h history.History, path string, moment time.Duration) (last, next time.Duration) {
	for _, p := range h.Publishes {
		switch {
		case p.Path != path || p.Outcome != history.Confirmed:
		case p.Done <= moment:
			last = max(last, p.Done)
		default:
			next = earlier(next, p.Done)
		}
	}
	return last, next
}

// earlier returns the earlier of a and b. If a is 0, which means unknown, it returns b.
func earlier(a, b time.Duration) time.Duration {
	if a == 0 || b < a {
		return b
	}
	return a
}
