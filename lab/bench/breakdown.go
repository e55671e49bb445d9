package bench

import (
	"regexp"
	"time"

	"warren/verify/history"
	"warren/verify/report"
)

// The parts of an outage, by the log of the nodes: until a node that follows notices that the leader is gone,
// until there is a new one, and from there until the client, on either path, sees the next confirm.
var (
	partDetection = Metric{Name: "until noticed", Unit: Seconds}
	partElection  = Metric{Name: "then until elected", Unit: Seconds}
	partAnyNode   = Metric{Name: "then until confirmed, any node", Unit: Seconds}
	partBalanced  = Metric{Name: "then until confirmed, load balancer", Unit: Seconds}
)

var breakdownMetrics = []Metric{partDetection, partElection, partAnyNode, partBalanced}

// raftEvent matches when a node logs that another is gone, or that it has won an election, with its queue.
var raftEvent = regexp.MustCompile(
	`(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d+[+-]\d\d:\d\d) \[\w+\] <[^>]*> ` +
		`(?:node \S+ down: |queue '([^']*)' in vhost '[^']*': .* -> leader in term)`)

const raftTime = "2006-01-02 15:04:05.999999-07:00"

// splitOutage says how long each part of a client's outage took. It is empty if the nodes' logs show no
// election.
func splitOutage(h history.History, logs []report.Log, c client, queue string) map[string]float64 {
	if len(h.Faults) == 0 {
		return nil
	}
	begun := h.Faults[0].Begun
	var noticed, elected time.Duration
	for _, log := range logs {
		for _, match := range raftEvent.FindAllStringSubmatch(log.Text, -1) {
			instant, err := time.Parse(raftTime, match[1])
			at := instant.Sub(h.Started)
			switch {
			case err != nil || at < begun:
			case match[2] == "":
				noticed = earlier(noticed, at)
			case match[2] == queue:
				elected = earlier(elected, at)
			}
		}
	}
	if noticed == 0 || elected < noticed {
		return nil
	}
	parts := map[string]float64{partElection.Name: (elected - noticed).Seconds()}
	if last, next := confirmsAround(h, c.path(history.AnyNode), elected); next > 0 {
		parts[partDetection.Name] = max(0, (noticed - last).Seconds())
		parts[partAnyNode.Name] = (next - elected).Seconds()
	}
	if _, next := confirmsAround(h, c.path(history.LoadBalancer), elected); next > 0 {
		parts[partBalanced.Name] = (next - elected).Seconds()
	}
	return parts
}

// confirmsAround returns when the last message was confirmed on a path before a moment, and the first after
// it; 0 if none was.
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

// earlier returns the earlier of two moments, of which the first may not be known (0).
func earlier(a, b time.Duration) time.Duration {
	if a == 0 || b < a {
		return b
	}
	return a
}
