// Package report renders the results of a verification run as a self-contained HTML page, as JSON, as a
// JUnit file for CI systems, and as a table for the terminal.
//
// [Run], [Scenario], [Status], [Print] and [Write] are part of Warren's supported API (see
// docs/compatibility.md). The rest of this package may change in any release.
package report

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"warren/verify/checker"
	"warren/verify/history"
)

// Run contains the results of verifying one stack.
type Run struct {
	Stack string `json:"stack"`
	// Series is the RabbitMQ series of the stack, such as "4.3".
	Series string `json:"rabbitmqSeries"`
	// Nodes lists the host names of the stack's nodes.
	Nodes []string `json:"nodes"`
	// Queue describes the queue that carried the traffic. Traffic describes the producers, the consumers and
	// their rate.
	Queue   string `json:"queue"`
	Traffic string `json:"traffic"`
	// Seed is the seed of the random number generator, with which a random run can be reproduced. It is 0 if
	// nothing was random.
	Seed uint64 `json:"seed,omitempty"`
	// Speed is the measured speed of the machine. It is zero if it was not measured.
	Speed history.Speed `json:"speed,omitzero"`

	Started   time.Time     `json:"startedAt"`
	Duration  time.Duration `json:"duration"`
	Scenarios []Scenario    `json:"scenarios"`

	// Memory contains the memory usage of the containers and the test harness, if it was monitored.
	Memory []Memory `json:"memory,omitempty"`
	// Problems lists the failures that do not belong to any one scenario. Any problem fails the run.
	Problems []string `json:"problems,omitempty"`
	// Notes lists remarks about the whole run that do not fail it.
	Notes []string `json:"notes,omitempty"`
}

// Scenario is the result of injecting one fault, or one schedule of faults, while traffic was running.
type Scenario struct {
	Name string `json:"name"`
	// Description explains what the fault does. Guarantee describes what the cluster must provide during the
	// fault.
	Description string `json:"description"`
	Guarantee   string `json:"guarantee"`
	// Skipped is the reason why the scenario cannot run on this cluster. It is empty if the scenario ran.
	Skipped string `json:"skipped,omitempty"`
	// Error is the reason why the scenario could not finish, such as a fault that did not take effect or a
	// cluster that did not recover.
	Error string `json:"error,omitempty"`
	// Injected describes what was done to the cluster, such as "killed rabbit2, which led the queue".
	Injected []string `json:"injected,omitempty"`

	Started  time.Time     `json:"startedAt"`
	Duration time.Duration `json:"duration"`
	// Recovery is the time from when the last fault was healed until the cluster was fully healthy.
	Recovery time.Duration `json:"recoveryTime"`
	// Repairs is the number of repairs that the nodes' agents attempted. Injected describes them.
	Repairs int `json:"repairs,omitempty"`
	// RepairsUnknown is true if there may have been more repairs, because an agent did not respond.
	RepairsUnknown bool `json:"repairsUnknown,omitempty"`
	// Outages has an entry for each fault that the cluster had to repair itself.
	Outages []Outage `json:"outages,omitempty"`

	// Verdict is the checker's evaluation of the scenario's history.
	Verdict checker.Result `json:"verdict"`
	// Alerts lists the alerts that fired or should have fired. It is empty if the stack has no Prometheus.
	Alerts []checker.AlertOutcome `json:"alerts,omitempty"`
	Events []history.Event        `json:"events,omitempty"`
	Chart  *Chart                 `json:"chart,omitempty"`
	// HistoryFile is the path of the saved history, relative to the report's directory.
	HistoryFile string `json:"historyFile,omitempty"`
	// Logs contains the output of the containers during the scenario.
	Logs []Log `json:"logs,omitempty"`
	// MinimalFailure is a sentence that names the smallest subset of the faults with which the scenario still
	// failed. It is set only if a scenario with overlapping faults failed, and was then rerun with fewer
	// faults.
	MinimalFailure string `json:"minimalFailure,omitempty"`
}

// Outage is the time from the injection of a fault until every node served clients again without help.
type Outage struct {
	Duration time.Duration `json:"duration"`
	// Limit is the time that was allowed. It includes Boot, the longest boot of a node that was restarted.
	Limit time.Duration `json:"limit"`
	Boot  time.Duration `json:"boot,omitempty"`
	// Failure describes what did not work when the limit passed. It is empty if service was back in time.
	Failure string `json:"failure,omitempty"`
}

// Log is the output of one container during a scenario.
type Log struct {
	Container string `json:"container"`
	Text      string `json:"text"`
}

// SpeedNote describes the speed of the machine and its effect on the outage limits, which are the longest
// interruptions of traffic that a scenario tolerates. It is empty if the speed was not measured.
func (r Run) SpeedNote() string {
	if r.Speed.Restart == 0 {
		return ""
	}
	// The note shows the effect by scaling one limit as an example.
	const exampleLimit = 5 * time.Second
	limits := "The standard outage limits apply."
	if limit := checker.ScaleLimit(exampleLimit, r.Speed); limit > exampleLimit {
		limits = fmt.Sprintf("Outage limits are extended accordingly: %s instead of %s, and other limits in "+
			"proportion.",
			Duration(limit), Duration(exampleLimit))
	}
	return fmt.Sprintf("On this machine, one node took %s to restart, and undisturbed traffic paused for up to "+
		"%s. %s", Duration(r.Speed.Restart), Duration(r.Speed.Gap), limits)
}

// HasApplications reports whether applications with temporary queues ran in any scenario.
func (r Run) HasApplications() bool {
	return slices.ContainsFunc(r.Scenarios, func(s Scenario) bool { return len(s.Verdict.Applications) > 0 })
}

// ApplicationPause returns the longest pause of an application with temporary queues that connects through
// the load balancer, or "-" if there was none.
func (s Scenario) ApplicationPause() string {
	var longest time.Duration
	for _, a := range s.Verdict.Applications {
		if a.Path == history.LoadBalancer {
			longest = max(longest, a.LongestPause.Length())
		}
	}
	if longest == 0 {
		return "-"
	}
	return Duration(longest)
}

// HasAlerts reports whether any scenario recorded alerts.
func (r Run) HasAlerts() bool {
	return slices.ContainsFunc(r.Scenarios, func(s Scenario) bool { return len(s.Alerts) > 0 })
}

// Alert summarizes the first entry of Alerts, which is an alert that the scenario requires, if there is
// one. It returns the alert's name, followed by how long after the fault the alert fired, or by "missing"
// if it did not fire. It returns "-" if there are no alerts.
func (s Scenario) Alert() string {
	if len(s.Alerts) == 0 {
		return "-"
	}
	first := s.Alerts[0]
	if !first.Fired {
		return first.Alert + " missing"
	}
	return first.Alert + " " + Duration(first.After)
}

// Status is the outcome of a scenario or a run.
type Status string

// These are the possible outcomes.
const (
	Passed  Status = "passed"
	Failed  Status = "failed"
	Skipped Status = "skipped"
)

// Status returns the outcome of the scenario.
func (s Scenario) Status() Status {
	switch {
	case s.Skipped != "":
		return Skipped
	case s.Error != "" || !s.Verdict.Passed():
		return Failed
	}
	return Passed
}

// Failures returns the reasons why the scenario failed.
func (s Scenario) Failures() []string {
	var failures []string
	if s.Error != "" {
		failures = append(failures, s.Error)
	}
	if s.MinimalFailure != "" {
		failures = append(failures, s.MinimalFailure)
	}
	for _, v := range s.Verdict.Violations {
		failures = append(failures, v.Text)
	}
	return failures
}

// Status returns Failed if any scenario failed or the run has problems, Skipped if no scenario ran, and
// Passed otherwise.
func (r Run) Status() Status {
	switch {
	case r.Count(Failed) > 0, len(r.Problems) > 0:
		return Failed
	case r.Count(Passed) > 0:
		return Passed
	}
	return Skipped
}

// Count returns the number of scenarios with the given status.
func (r Run) Count(status Status) int {
	n := 0
	for _, s := range r.Scenarios {
		if s.Status() == status {
			n++
		}
	}
	return n
}

// Totals sums three message counts over all scenarios: the messages that the broker confirmed to their
// publishers, the lost messages and the unexpected messages. See [checker.Result].
func (r Run) Totals() (confirmed, lost, unexpected int) {
	for _, s := range r.Scenarios {
		confirmed += s.Verdict.Confirmed
		lost += s.Verdict.Lost.Count
		unexpected += s.Verdict.Unexpected.Count
	}
	return confirmed, lost, unexpected
}

// Paths returns the paths (the ways in which clients connect) used by any scenario, in order of first
// appearance.
func (r Run) Paths() []string {
	var paths []string
	seen := map[string]bool{}
	for _, s := range r.Scenarios {
		for _, p := range s.Verdict.Paths {
			if !seen[p.Path] {
				seen[p.Path] = true
				paths = append(paths, p.Path)
			}
		}
	}
	return paths
}

// pathResult returns the result of one path, or of all paths together if name is "". It reports false if no
// message was published on the path.
func (s Scenario) pathResult(name string) (checker.PathResult, bool) {
	if name == "" {
		return s.Verdict.Overall, s.Verdict.Attempted > 0
	}
	for _, p := range s.Verdict.Paths {
		if p.Path == name {
			return p, p.Attempted > 0
		}
	}
	return checker.PathResult{}, false
}

// pathName returns the display name of a path.
func pathName(path string) string { return cmp.Or(path, "all paths") }
