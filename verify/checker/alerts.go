package checker

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"warren/verify/history"
)

// RequiredAlert is an alert that must fire under a fault.
type RequiredAlert struct {
	Alert string
	// Or are alerts of which one will do as well.
	Or []string
	// Within is how long after the fault took effect.
	Within time.Duration
}

// names are the alerts of which one must fire.
func (m RequiredAlert) names() []string { return append([]string{m.Alert}, m.Or...) }

// first is the alert that fired first, of those of which one must, and false if none did.
func (m RequiredAlert) first(fired map[string]time.Duration) (alert string, there bool) {
	alert = m.Alert
	for _, name := range m.names() {
		if at, found := fired[name]; found && (!there || at < fired[alert]) {
			alert, there = name, true
		}
	}
	return alert, there
}

// AlertExpectation is what a fault owes those who watch. What it does not name must not fire.
type AlertExpectation struct {
	// Must are the alerts that must fire.
	Must []RequiredAlert
	// May are the alerts that may fire as well: consequences that depend on where clients and leaders are.
	May []string
}

// How soon alerts must fire: what a rule waits, and a multiple of what was measured beyond that, on two cores
// with ten times as much to do as they can. docs/monitoring.md has the figures.
const (
	// AtOnce is for rules that do not wait: 4 to 7 s were measured.
	AtOnce = 25 * time.Second
	// Soon is for rules that wait for 15 s: 13 to 27 s were measured, of which the cluster takes some to notice
	// the failure by itself.
	Soon = 60 * time.Second
	// AfterTwoPolls is for the rule that waits for two polls of the queues: 48 s were measured.
	AfterTwoPolls = 90 * time.Second
	// AfterRestart is for rules that let a node restart, for two minutes: 125 to 133 s were measured.
	AfterRestart = 170 * time.Second
	// AfterRestartPolled is for the same rules if an agent must first see it at its next poll of the queues.
	AfterRestartPolled = 200 * time.Second
)

// AlertsLate is how long after a fault alerts may still begin to fire, except those whose rule waits longer
// to ignore peaks.
const AlertsLate = AfterRestart

// MustFire expects an alert within some time, and allows others.
func MustFire(alert string, within time.Duration, may ...string) AlertExpectation {
	return AlertExpectation{Must: []RequiredAlert{{Alert: alert, Within: within}}, May: may}
}

// And is the expectation with another alert that must fire.
func (e AlertExpectation) And(alert string, within time.Duration) AlertExpectation {
	e.Must = append(slices.Clip(e.Must), RequiredAlert{Alert: alert, Within: within})
	return e
}

// MayFire allows alerts, and expects none.
func MayFire(alerts ...string) AlertExpectation { return AlertExpectation{May: alerts} }

// Allowing is the expectation with more alerts that may fire.
func (e AlertExpectation) Allowing(alerts ...string) AlertExpectation {
	e.May = slices.Concat(e.May, alerts)
	return e
}

// Hold is how long a fault must stay at most for its alerts to fire.
func (e AlertExpectation) Hold() time.Duration {
	var longest time.Duration
	for _, m := range e.Must {
		longest = max(longest, m.Within)
	}
	return longest
}

// On is what is expected on a machine of some speed. Some alerts may fire if its nodes need longer to restart
// than these wait.
func (e AlertExpectation) On(speed history.Speed) AlertExpectation {
	e.Must = slices.Clone(e.Must)
	for i, m := range e.Must {
		e.Must[i].Within = Limit(m.Within, speed)
	}
	if speed.Restart > usualRestart {
		e.May = slices.Concat(e.May, ofSlowRestarts)
	}
	return e
}

// Met reports whether all alerts that must fire have fired.
func (e AlertExpectation) Met(fired []FiredAlert) bool {
	return !slices.ContainsFunc(e.Must, func(m RequiredAlert) bool {
		return !slices.ContainsFunc(fired, func(f FiredAlert) bool { return slices.Contains(m.names(), f.Alert) })
	})
}

// Lenient is an expectation in which what must fire may fire.
func (e AlertExpectation) Lenient() AlertExpectation {
	may := slices.Clone(e.May)
	for _, m := range e.Must {
		may = append(may, m.names()...)
	}
	return AlertExpectation{May: may}
}

// FiredAlert is an alert that fired in a run, from its first evaluation to its last.
type FiredAlert struct {
	Alert string       `json:"alert"`
	Span  history.Span `json:"span"`
}

// AlertOutcome is how long after a fault an alert fired.
type AlertOutcome struct {
	Fault string `json:"fault"`
	Alert string `json:"alert"`
	// After is the time from when the fault took effect; Fired is false if the alert did not fire.
	After time.Duration `json:"after"`
	Fired bool          `json:"fired"`
	// Within is what is promised; 0 if the alert need not fire.
	Within time.Duration `json:"within,omitempty"`
}

// CheckAlerts compares what fired during the faults of a history with what is expected of them, by the
// fault's name. An alert that fired before a fault began is not the fault's, and a false one if the fault is
// that nothing is done. What comes after a fault is its doing, until the next one begins.
func CheckAlerts(
	h history.History, fired []FiredAlert, expected map[string]AlertExpectation,
) ([]AlertOutcome, []Violation) {
	var outcomes []AlertOutcome
	var violations []Violation
	report := func(kind Kind, format string, args ...any) {
		violations = append(violations, Violation{Kind: kind, Text: fmt.Sprintf(format, args...)})
	}
	workload, _ := GuaranteeOf(h.Workload) // Check says if it is not known
	for i, f := range h.Faults {
		if f.Injected == 0 {
			continue // it never took effect, for which the run fails anyway
		}
		until := h.End()
		if i+1 < len(h.Faults) {
			until = h.Faults[i+1].Begun
		}
		since := f.Begun
		if i == 0 && f.Harmless() {
			since = 0
		}
		first := firstIn(fired, history.Span{From: since, To: until})
		expectation := expected[f.Fault].On(h.Speed)
		may := slices.Concat(expectation.May, workload.ExplainedAlerts, ofTheMachine)
		counted := map[string]bool{}
		for _, must := range expectation.Must {
			may = append(may, must.names()...)
			if slices.Contains(workload.ImpossibleAlerts, must.Alert) {
				continue
			}
			alert, there := must.first(first)
			if counted[alert] {
				continue // it does for several
			}
			counted[alert] = there
			after := max(0, first[alert]-f.Injected)
			outcomes = append(outcomes, AlertOutcome{f.Fault, alert, after, there, must.Within})
			switch {
			case !there:
				report(AlertMissing, "Under %q the alert %s did not fire. It must fire within %s.",
					f.Fault, strings.Join(must.names(), " or "), must.Within)
			case after > must.Within:
				report(AlertMissing, "Under %q the alert %s fired after %s. It must fire within %s.",
					f.Fault, alert, after.Round(time.Second), must.Within)
			}
		}
		maps.DeleteFunc(first, func(alert string, _ time.Duration) bool { return counted[alert] })
		for _, alert := range sortedByTime(first) {
			outcomes = append(outcomes, AlertOutcome{f.Fault, alert, max(0, first[alert]-f.Injected), true, 0})
			if !slices.Contains(may, alert) {
				report(FalseAlarm, "During %q, the alert %s fired without a reason.", f.Fault, alert)
			}
		}
	}
	return outcomes, violations
}

// ofTheMachine are alerts that no fault fires, and that may be true of the machine or of what is around it at
// any time: somebody else fills the disk, or a receiver of alerts does not answer, for example. That they do
// not fire for nothing, the rules' own tests show.
var ofTheMachine = []string{
	"DiskFillsUp", "ClockSkew", "CertificateEnds", "CertificateEnded", "NotificationsFail",
}

// usualRestart is how long alerts wait for a node that restarts, and ofSlowRestarts are those that do.
const usualRestart = 2 * time.Minute

var ofSlowRestarts = []string{"NodeDown", "ServerDown", "TooFewReplicas", "ReplicasOffline"}

// firstIn are the alerts that begin to fire within a span, with when they do.
func firstIn(fired []FiredAlert, span history.Span) map[string]time.Duration {
	first := map[string]time.Duration{}
	for _, f := range fired {
		at, seen := first[f.Alert]
		if f.Span.From >= span.From && f.Span.From < span.To && (!seen || f.Span.From < at) {
			first[f.Alert] = f.Span.From
		}
	}
	return first
}

func sortedByTime(first map[string]time.Duration) []string {
	return slices.SortedFunc(maps.Keys(first), func(a, b string) int {
		return cmp.Or(cmp.Compare(first[a], first[b]), cmp.Compare(a, b))
	})
}
