package checker

import (
	"math"
	"slices"
	"time"

	"warren/verify/history"
)

const (
	// MinOutage is the shortest pause that counts as an outage. Even steady traffic has short pauses, caused
	// by the interval between messages and by garbage collection.
	MinOutage = 250 * time.Millisecond
	// maxOutages is the maximum number of outages that a result lists. The totals include all outages.
	maxOutages = 500
)

// Availability summarizes the pauses in a series of events, such as confirms or deliveries. The time from
// the start of traffic to the first event counts as a pause, as does the time from the last event to the
// end of traffic.
type Availability struct {
	// Count is the number of events while traffic was running.
	Count int `json:"count"`
	// Longest is the longest pause, even if it is shorter than MinOutage.
	Longest history.Span `json:"longest"`
	// Outages lists the first maxOutages pauses that lasted at least MinOutage, in order.
	Outages []history.Span `json:"outages,omitempty"`
	// Downtime is the total length of all outages.
	Downtime time.Duration `json:"downtime"`
}

// measureAvailability summarizes the pauses between events. Its argument is a result of the gaps function,
// so it has one more gap than there were events.
func measureAvailability(gaps []history.Span) Availability {
	a := Availability{Count: len(gaps) - 1}
	for _, gap := range gaps {
		if gap.Length() > a.Longest.Length() {
			a.Longest = gap
		}
		if gap.Length() >= MinOutage {
			a.Downtime += gap.Length()
			if len(a.Outages) < maxOutages {
				a.Outages = append(a.Outages, gap)
			}
		}
	}
	return a
}

// gaps returns the spans between consecutive moments, in order, covering the whole traffic period. The
// moments do not have to be sorted, and moments outside the traffic period are ignored.
func gaps(moments []time.Duration, traffic history.Span) []history.Span {
	var spans []history.Span
	last := traffic.From
	for _, m := range slices.Sorted(slices.Values(moments)) {
		if m < traffic.From || m > traffic.To {
			continue
		}
		spans = append(spans, history.Span{From: last, To: m})
		last = m
	}
	return append(spans, history.Span{From: last, To: traffic.To})
}

// serviceGaps contains the gaps between confirms and between deliveries, by path. A path is a way for
// clients to connect, such as through the load balancer. The key "" stands for all paths together. Confirms
// on the history.Stored path are excluded, because they could hide an outage: that path uses a separate
// queue, whose leader may be on a node that the fault does not affect.
type serviceGaps struct {
	confirms, deliveries map[string][]history.Span
}

func findServiceGaps(h history.History) serviceGaps {
	confirms, deliveries := map[string][]time.Duration{}, map[string][]time.Duration{}
	for _, p := range h.Publishes {
		if p.Outcome == history.Confirmed && p.Path != history.Stored {
			confirms[p.Path] = append(confirms[p.Path], p.Done)
			confirms[""] = append(confirms[""], p.Done)
		}
	}
	for _, d := range h.Deliveries {
		if d.Unfinished { // A message that the consumer did not finish is not a successful delivery.
			continue
		}
		deliveries[d.Path] = append(deliveries[d.Path], d.At)
		deliveries[""] = append(deliveries[""], d.At)
	}
	s := serviceGaps{map[string][]history.Span{}, map[string][]history.Span{}}
	for _, path := range append([]string{""}, h.Paths...) {
		s.confirms[path] = gaps(confirms[path], h.Traffic)
		s.deliveries[path] = gaps(deliveries[path], h.Traffic)
	}
	return s
}

// since returns the gaps as if traffic had started at the given moment. Gaps that end before that moment
// are kept, with a length of zero.
func (s serviceGaps) since(moment time.Duration) serviceGaps {
	clip := func(byPath map[string][]history.Span) map[string][]history.Span {
		clipped := map[string][]history.Span{}
		for path, gaps := range byPath {
			for _, gap := range gaps {
				clipped[path] = append(clipped[path], history.Span{From: max(gap.From, moment), To: max(gap.To, moment)})
			}
		}
		return clipped
	}
	return serviceGaps{clip(s.confirms), clip(s.deliveries)}
}

// measurePath measures the availability and latency of one path, or of all paths together if path is "".
func measurePath(h history.History, s serviceGaps, path string) PathResult {
	result := PathResult{Path: path, Confirms: measureAvailability(s.confirms[path]),
		Deliveries: measureAvailability(s.deliveries[path])}
	var latencies []time.Duration
	for _, p := range h.Publishes {
		if p.Path == history.Stored || path != "" && p.Path != path {
			continue
		}
		result.Attempted++
		if p.Outcome == history.Confirmed {
			result.Confirmed++
			latencies = append(latencies, p.Done-p.At)
		}
	}
	result.ConfirmLatency = Percentiles(latencies)
	return result
}

// Latency describes a distribution of durations by its percentiles. All fields are zero if there were no
// samples.
type Latency struct {
	Median time.Duration `json:"median"`
	P95    time.Duration `json:"p95"`
	P99    time.Duration `json:"p99"`
	Max    time.Duration `json:"max"`
}

// Percentiles computes percentiles using the nearest-rank method, so every result is one of the given
// durations.
func Percentiles(durations []time.Duration) Latency {
	if len(durations) == 0 {
		return Latency{}
	}
	sorted := slices.Sorted(slices.Values(durations))
	rank := func(percent float64) time.Duration {
		return sorted[max(0, int(math.Ceil(percent/100*float64(len(sorted))))-1)]
	}
	return Latency{Median: rank(50), P95: rank(95), P99: rank(99), Max: sorted[len(sorted)-1]}
}
