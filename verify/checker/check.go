package checker

import (
	"fmt"
	"slices"

	"warren/verify/history"
)

// Check evaluates a history against the Guarantee of its workload, and against the expectations of its
// faults, which are keyed by fault name. A fault without an expectation is checked only against the
// Guarantee. If the history's faults overlap, all expectations are ignored, because each one assumes that
// its fault is the only one. Outage limits are scaled to the machine speed recorded in the history.
func Check(h history.History, expectations map[string]Expectation) Result {
	result := Result{Scenario: h.Scenario, Workload: h.Workload}
	if h.Overlapping {
		expectations = nil
	}
	guarantee, known := GuaranteeOf(h.Workload)
	countPublishes(&result, h)
	countDeliveries(&result, h, guarantee)

	gapsByPath := findServiceGaps(h)
	// The empty path name stands for all paths together.
	result.Overall = measurePath(h, gapsByPath, "")
	for _, path := range h.Paths {
		result.Paths = append(result.Paths, measurePath(h, gapsByPath, path))
	}
	for i := range h.Faults {
		result.Faults = append(result.Faults, measureFault(h, gapsByPath, i))
	}

	if h.Error != "" {
		result.Violations = append(result.Violations, Violation{Kind: RunFailed, Text: h.Error})
	}
	result.Violations = append(result.Violations, checkEvidence(h, result)...)
	if !known {
		result.Violations = append(result.Violations, Violation{Kind: Inconclusive, Text: fmt.Sprintf(
			"The workload %q is unknown. Check this history with the version of Warren that recorded it.",
			h.Workload)})
	}
	result.Violations = append(result.Violations, checkGuarantee(h, result, guarantee, expectations)...)
	for i, f := range result.Faults {
		expectation := expectations[f.Fault].ScaledTo(h.Speed)
		gaps := gapsByPath
		if expectation.StopsReplica {
			var reasons []string
			gaps, reasons = gaps.withoutDamagedNode(h, f.FaultWindow)
			result.addUnchecked(reasons...)
			f = measureFault(h, gaps, i)
		}
		result.addUnchecked(describeUnchecked(h, gaps, f.FaultWindow, expectation, guarantee)...)
		if guarantee.Unreplicated { // Outage limits apply only to replicated queues.
			expectation = Expectation{}
		}
		// Such a fault degrades the cluster for an unknown time before it takes effect. Measure it again, without
		// the gaps in service from that time.
		if expectation.SlowOnset {
			f = measureFault(h, gaps.since(f.Injected), i)
		}
		result.Violations = append(result.Violations, checkFault(h, f, expectation, guarantee)...)
	}
	checkApplications(&result, h, expectations)
	return result
}

// checkEvidence reports a history as inconclusive if it could not have revealed a lost message.
func checkEvidence(h history.History, result Result) []Violation {
	switch {
	case result.Attempted == 0:
		return []Violation{{Kind: Inconclusive, Text: "No message was published at all."}}
	case result.Confirmed == 0:
		return []Violation{{Kind: Inconclusive, Text: fmt.Sprintf(
			"None of the %d published messages was confirmed.", result.Attempted)}}
	case !h.Drained:
		return []Violation{{Kind: Inconclusive, Text: "The run ended before all messages could be delivered, so " +
			"lost messages cannot be distinguished from messages that were still in transit."}}
	}
	var violations []Violation
	for _, path := range pathsWithoutConfirms(h) {
		violations = append(violations, Violation{Kind: Inconclusive, Text: fmt.Sprintf(
			"No message published through %q was confirmed, so that path could not have revealed a loss.", path)})
	}
	return violations
}

// pathsWithoutConfirms returns the paths (the ways in which clients connect) on which no message was
// confirmed, in the order in which the history lists them. It also considers history.Stored, the path of
// the messages that stay in a queue until the end of the run, if any message was published on that path.
func pathsWithoutConfirms(h history.History) []string {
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
