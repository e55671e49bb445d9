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

// RequiredAlert is an alert that must fire during a fault.
type RequiredAlert struct {
	Alert string
	// Alternatives lists alternative alerts, any of which satisfies the requirement.
	Alternatives []string
	// Within is the deadline for the alert, measured from when the fault took effect.
	Within time.Duration
}

// names returns the alert and its alternatives.
func (r RequiredAlert) names() []string { return append([]string{r.Alert}, r.Alternatives...) }

// earliest returns whichever of the alert and its alternatives fired first, and whether any of them fired.
// firstFired maps each alert to the time at which it first fired.
func (r RequiredAlert) earliest(firstFired map[string]time.Duration) (alert string, fired bool) {
	alert = r.Alert
	for _, name := range r.names() {
		firedAt, ok := firstFired[name]
		if ok && (!fired || firedAt < firstFired[alert]) {
			alert = name
			fired = true
		}
	}
	return alert, fired
}

// AlertExpectation lists the alerts that are expected during a fault. Any other alert is a false alarm.
type AlertExpectation struct {
	// Must lists the alerts that must fire.
	Must []RequiredAlert
	// May lists additional alerts that are allowed to fire, depending on where the clients and leaders are.
	May []string
}

// These are the deadlines for alerts. Each is the time that the alerting rule waits before it fires, plus a
// margin. Alerts fire later on an overloaded machine, so the margin is several times the extra delay that
// was measured on two cores under a tenfold overload. TestFaultsFireTheirAlerts repeats the measurement.
const (
	// AtOnce is for rules without a waiting period. These were measured to fire after 4 to 7 s.
	AtOnce = 25 * time.Second
	// Soon is for rules that wait for 15 s. These were measured to fire after 13 to 27 s, which includes the
	// time that the cluster takes to detect the failure.
	Soon = 60 * time.Second
	// AfterTwoPolls is for the rule that waits until the agents have polled the state of the queues twice.
	// That rule was measured to fire after 48 s.
	AfterTwoPolls = 90 * time.Second
	// AfterRestart is for rules that allow two minutes for a node to restart. These were measured to fire
	// after 125 to 133 s.
	AfterRestart = 170 * time.Second
	// AfterRestartPolled is like AfterRestart, for a problem that becomes visible only when an agent next
	// polls the queues.
	AfterRestartPolled = 200 * time.Second
)

// LateAlertWindow is how long after a fault an alert can still start to fire. Some rules wait for longer
// than this in order to ignore short peaks, and their alerts can start after the window has ended.
const LateAlertWindow = AfterRestart

// MustFire returns an expectation that requires one alert within a deadline, and allows the alerts in may.
func MustFire(alert string, within time.Duration, may ...string) AlertExpectation {
	return AlertExpectation{Must: []RequiredAlert{{Alert: alert, Within: within}}, May: may}
}

// And returns a copy of the expectation that also requires the given alert.
func (e AlertExpectation) And(alert string, within time.Duration) AlertExpectation {
	e.Must = append(slices.Clip(e.Must), RequiredAlert{Alert: alert, Within: within})
	return e
}

// MayFire returns an expectation that allows the given alerts and requires none.
func MayFire(alerts ...string) AlertExpectation { return AlertExpectation{May: alerts} }

// Allowing returns a copy of the expectation that also allows the given alerts.
func (e AlertExpectation) Allowing(alerts ...string) AlertExpectation {
	e.May = slices.Concat(e.May, alerts)
	return e
}

// LongestDeadline returns the latest deadline of any required alert. A fault never has to stay in effect
// for longer than this for its alerts to fire.
func (e AlertExpectation) LongestDeadline() time.Duration {
	var longest time.Duration
	for _, required := range e.Must {
		longest = max(longest, required.Within)
	}
	return longest
}

// ScaledTo returns the expectation with its deadlines extended for a machine of the given speed. If a node
// on that machine takes longer than restartAlertDelay to restart, the alerts in restartAlerts are allowed
// too.
func (e AlertExpectation) ScaledTo(speed history.Speed) AlertExpectation {
	e.Must = slices.Clone(e.Must)
	for i, required := range e.Must {
		e.Must[i].Within = ScaleLimit(required.Within, speed) + speed.DetectionDelay
	}
	if speed.Restart > restartAlertDelay {
		e.May = slices.Concat(e.May, restartAlerts)
	}
	return e
}

// SatisfiedBy reports whether every required alert, or one of its alternatives, has fired.
func (e AlertExpectation) SatisfiedBy(fired []FiredAlert) bool {
	for _, required := range e.Must {
		matches := func(f FiredAlert) bool { return slices.Contains(required.names(), f.Alert) }
		if !slices.ContainsFunc(fired, matches) {
			return false
		}
	}
	return true
}

// Lenient returns an expectation that allows every alert that e requires or allows, but requires none.
func (e AlertExpectation) Lenient() AlertExpectation {
	may := slices.Clone(e.May)
	for _, required := range e.Must {
		may = append(may, required.names()...)
	}
	return AlertExpectation{May: may}
}

// FiredAlert is an alert that fired during a run. Span runs from the first to the last evaluation at which
// it was firing.
type FiredAlert struct {
	Alert string       `json:"alert"`
	Span  history.Span `json:"span"`
}

// AlertOutcome records whether an alert fired for a fault, and how soon.
type AlertOutcome struct {
	Fault string `json:"fault"`
	Alert string `json:"alert"`
	// After is the time from when the fault took effect until the alert fired. Fired is false if it never
	// fired.
	After time.Duration `json:"after"`
	Fired bool          `json:"fired"`
	// Within is the deadline for the alert, or 0 if the alert was not required.
	Within time.Duration `json:"within,omitempty"`
}

// CheckAlerts compares the alerts that fired during a history with the expectations, which are keyed by
// fault name.
//
// An alert is attributed to a fault if it started firing between the start of that fault and the start of
// the next. An alert that started before the first fault is ignored, unless that fault does nothing to the
// cluster. In that case, the alert is attributed to the first fault.
func CheckAlerts(
	h history.History, fired []FiredAlert, expected map[string]AlertExpectation,
) ([]AlertOutcome, []Violation) {
	var outcomes []AlertOutcome
	var violations []Violation
	report := func(kind Kind, format string, args ...any) {
		violations = append(violations, Violation{Kind: kind, Text: fmt.Sprintf(format, args...)})
	}
	workload, _ := GuaranteeOf(h.Workload) // An unknown workload is reported by the function Check.
	for i, f := range h.Faults {
		if f.Injected == 0 {
			continue // The fault never took effect, which already fails the run.
		}

		until := h.End()
		if i+1 < len(h.Faults) {
			until = h.Faults[i+1].Started
		}
		since := f.Started
		if i == 0 && f.Harmless() {
			since = 0
		}
		firstFired := firstFiringTimes(fired, history.Span{From: since, To: until})
		expectation := expected[f.Fault].ScaledTo(h.Speed)
		// Besides the alerts that the fault may cause, allow those that the workload or the machine can cause.
		allowed := slices.Concat(expectation.May, workload.ExplainedAlerts, environmentAlerts)
		alreadyReported := map[string]bool{}

		for _, must := range expectation.Must {
			allowed = append(allowed, must.names()...)
			if slices.Contains(workload.ImpossibleAlerts, must.Alert) {
				continue
			}
			alert, didFire := must.earliest(firstFired)
			if alreadyReported[alert] {
				continue // One alert can satisfy several requirements.
			}
			alreadyReported[alert] = didFire
			after := max(0, firstFired[alert]-f.Injected)
			outcomes = append(outcomes, AlertOutcome{f.Fault, alert, after, didFire, must.Within})
			switch {
			case !didFire:
				report(MissingAlert, "During %q, the alert %s did not fire. It must fire within %s.",
					f.Fault, strings.Join(must.names(), " or "), must.Within)
			case after > must.Within:
				report(MissingAlert, "During %q, the alert %s fired after %s. It must fire within %s.",
					f.Fault, alert, after.Round(time.Second), must.Within)
			}
		}

		maps.DeleteFunc(firstFired, func(alert string, _ time.Duration) bool { return alreadyReported[alert] })
		for _, alert := range sortedByTime(firstFired) {
			outcomes = append(outcomes, AlertOutcome{f.Fault, alert, max(0, firstFired[alert]-f.Injected), true, 0})
			if !slices.Contains(allowed, alert) {
				report(UnexpectedAlert, "During %q, the alert %s fired unexpectedly.", f.Fault, alert)
			}
		}
	}
	return outcomes, violations
}

// environmentAlerts are never caused by a fault, but can legitimately fire at any time because of the
// machine or its surroundings. For example, another process may fill the disk, or an alert receiver may not
// respond. The unit tests of the rules check that these alerts do not fire without cause.
//
// RabbitMQFrequentRepairs is included because it covers the last hour. It fires when several earlier faults
// have each needed a repair, so it cannot be attributed to the current fault.
var environmentAlerts = []string{
	"RabbitMQDiskSpaceFillingUp", "RabbitMQClockSkew", "RabbitMQCertificateExpiringSoon",
	"RabbitMQCertificateExpired", "AlertmanagerFailedToSendAlerts", "RabbitMQFrequentRepairs",
}

// restartAlertDelay is how long the restartAlerts wait for a node to restart before they fire.
const restartAlertDelay = 2 * time.Minute

// restartAlerts fire if a node takes longer than restartAlertDelay to restart.
var restartAlerts = []string{
	"RabbitMQNodeDown", "RabbitMQBackendServerDown", "RabbitMQQueueUnderReplicated", "RabbitMQReplicaOffline",
}

// firstFiringTimes returns the time at which each alert first started firing within a span.
func firstFiringTimes(fired []FiredAlert, span history.Span) map[string]time.Duration {
	first := map[string]time.Duration{}
	for _, f := range fired {
		earliest, seen := first[f.Alert]
		if f.Span.From >= span.From && f.Span.From < span.To && (!seen || f.Span.From < earliest) {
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
