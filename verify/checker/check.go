package checker

import (
	"fmt"
	"slices"

	"warren/verify/history"
)

// Check judges a history. Promises are the expectations of the faults in it, by the fault's name; a fault
// without one is held to what is promised always: the Guarantee of the history's workload. So are faults that
// overlap, since each promise is for a fault by itself. Limits of outages follow from the machine's speed.
func Check(h history.History, promises map[string]Expectation) Result {
	v := Result{Scenario: h.Scenario, Workload: h.Workload}
	if h.Overlapping {
		promises = nil
	}
	guarantee, known := GuaranteeOf(h.Workload)
	countPublishes(&v, h)
	countDeliveries(&v, h, guarantee)

	served := newService(h)
	v.Overall = judgePath(h, served, "")
	for _, path := range h.Paths {
		v.Paths = append(v.Paths, judgePath(h, served, path))
	}
	for i := range h.Faults {
		v.Faults = append(v.Faults, judgeFault(h, served, i))
	}

	if h.Error != "" {
		v.Violations = append(v.Violations, Violation{Kind: RunFailed, Text: h.Error})
	}
	v.Violations = append(v.Violations, checkEvidence(h, v)...)
	if !known {
		v.Violations = append(v.Violations, Violation{Kind: Inconclusive, Text: fmt.Sprintf(
			"Nothing is known of what the workload %q is promised. Judge it with the version that recorded it.",
			h.Workload)})
	}
	v.Violations = append(v.Violations, checkGuarantee(h, v, guarantee, promises)...)
	for i, f := range v.Faults {
		promise := promises[f.Fault].On(h.Speed)
		if guarantee.Unreplicated { // limits are for queues with replicas
			promise = Expectation{}
		}
		if promise.SlowOnset {
			f = judgeFault(h, served.since(f.Injected), i)
		}
		v.Violations = append(v.Violations, checkFault(h, f, promise, guarantee)...)
	}
	return v
}

// checkEvidence refuses a history in which nothing could have gone wrong.
func checkEvidence(h history.History, v Result) []Violation {
	switch {
	case v.Attempted == 0:
		return []Violation{{Kind: Inconclusive, Text: "No message was published at all."}}
	case v.Acknowledged == 0:
		return []Violation{{Kind: Inconclusive, Text: fmt.Sprintf(
			"Of %d messages published, none was confirmed.", v.Attempted)}}
	case !h.Drained:
		return []Violation{{Kind: Inconclusive, Text: "The run ended before everything could be delivered, " +
			"so that messages which were lost cannot be told from those which were still on their way."}}
	}
	var violations []Violation
	for _, path := range silentPaths(h) {
		violations = append(violations, Violation{Kind: Inconclusive, Text: fmt.Sprintf(
			"Nothing that was published over %q was confirmed, so that nothing could be lost there.", path)})
	}
	return violations
}

// silentPaths are the paths over which no message was confirmed, in the order of the history. The queue that
// is filled until the drain is one of them, if anything was published to it.
func silentPaths(h history.History) []string {
	confirmed := map[string]bool{}
	paths := slices.Clone(h.Paths)
	for _, p := range h.Publishes {
		if p.Path == history.Stored && !slices.Contains(paths, history.Stored) {
			paths = append(paths, history.Stored)
		}
		if p.Outcome == history.Confirmed {
			confirmed[p.Path] = true
		}
	}
	return slices.DeleteFunc(paths, func(path string) bool { return confirmed[path] })
}
