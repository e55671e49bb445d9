package report

import (
	"slices"
	"time"

	"warren/verify/checker"
	"warren/verify/history"
)

// maxBuckets is the maximum number of time intervals in a chart. A finer resolution would not be visible.
const maxBuckets = 320

// Chart contains the data needed to plot a history over time.
type Chart struct {
	// Bucket is the width of each time interval. The first interval starts at the beginning of the history,
	// from which all times are measured.
	Bucket time.Duration `json:"bucket"`
	// Attempted, Confirmed and Delivered count messages per interval.
	Attempted []int `json:"attempted"`
	Confirmed []int `json:"confirmed"`
	Delivered []int `json:"delivered"`
	// Median and Max are the confirm latencies of the messages published in each interval. They are 0 if none
	// of these messages was confirmed.
	Median []time.Duration `json:"medianLatency"`
	Max    []time.Duration `json:"maxLatency"`

	// Traffic is the period during which the producers were publishing.
	Traffic history.Span          `json:"traffic"`
	Faults  []history.FaultWindow `json:"faults"`
	Phases  []Phase               `json:"phases"`
	Lanes   []Lane                `json:"lanes"`
}

// Phase is a named part of the run.
type Phase struct {
	Name string `json:"name"`
	history.Span
}

// Lane is one row of the availability plot. It lists the outages of confirms and of deliveries on one path,
// which is a way for clients to connect. An empty Path stands for all paths together.
type Lane struct {
	Path       string         `json:"path"`
	Confirms   []history.Span `json:"confirmOutages"`
	Deliveries []history.Span `json:"deliveryOutages"`
}

// NewChart builds the chart of a history, including the outages that the checker found.
func NewChart(h history.History, result checker.Result) *Chart {
	end := h.End()
	c := &Chart{Bucket: bucketFor(end), Traffic: h.Traffic, Faults: h.Faults, Phases: phases(h, end)}
	n := int(end/c.Bucket) + 1
	c.Attempted, c.Confirmed, c.Delivered = make([]int, n), make([]int, n), make([]int, n)
	c.Median, c.Max = make([]time.Duration, n), make([]time.Duration, n)

	latencies := make([][]time.Duration, n)
	for _, p := range h.Publishes {
		bucket := int(p.At / c.Bucket)
		c.Attempted[bucket]++
		if p.Outcome == history.Confirmed {
			c.Confirmed[int(p.Done/c.Bucket)]++
			latencies[bucket] = append(latencies[bucket], p.Done-p.At)
		}
	}
	for i, l := range latencies {
		measured := checker.Percentiles(l)
		c.Median[i], c.Max[i] = measured.Median, measured.Max
	}
	for _, d := range h.Deliveries {
		c.Delivered[int(d.At/c.Bucket)]++
	}
	for _, p := range append([]checker.PathResult{result.Overall}, result.Paths...) {
		c.Lanes = append(c.Lanes,
			Lane{Path: p.Path, Confirms: p.Confirms.Outages, Deliveries: p.Deliveries.Outages})
	}
	return c
}

// end returns the offset at which the chart ends.
func (c *Chart) end() time.Duration { return time.Duration(len(c.Attempted)) * c.Bucket }

// perSecond converts a count per interval to a rate.
func (c *Chart) perSecond(count int) float64 { return float64(count) / c.Bucket.Seconds() }

// bucketFor returns the narrowest interval width that is a round number, such as 200 ms or 5 s, and divides
// length into at most maxBuckets intervals.
func bucketFor(length time.Duration) time.Duration {
	for _, millis := range []int{100, 200, 500, 1000, 2000, 5000, 10_000, 30_000} {
		width := time.Duration(millis) * time.Millisecond
		if length/width < maxBuckets {
			return width
		}
	}
	return (length/maxBuckets + time.Minute).Truncate(time.Minute)
}

// phases returns the phases of a history. Each phase lasts until the next one starts, or until end.
func phases(h history.History, end time.Duration) []Phase {
	var all []Phase
	for _, e := range h.Events {
		if e.Kind != history.Phase {
			continue
		}
		if n := len(all); n > 0 {
			all[n-1].To = e.At
		}
		all = append(all, Phase{Name: e.Text, Span: history.Span{From: e.At, To: end}})
	}
	return slices.Clip(all)
}
