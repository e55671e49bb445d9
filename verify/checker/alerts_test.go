package checker

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/topology"
	"warren/topology/monitoring"
	"warren/verify/history"
)

const sec = time.Second

// historyWithSingleFault returns the history of a 120 s run with a single fault of the given name, which is
// in effect from 10 s to 100 s. The history contains no alerts.
func historyWithSingleFault(name string) history.History {
	return history.History{
		Traffic: history.Span{To: 120 * sec},
		Faults: []history.FaultWindow{{Fault: name, Started: 9 * sec, Injected: 10 * sec, Healing: 100 * sec,
			Healed: 101 * sec}},
	}
}

// fires returns an alert that was firing during the given period.
func fires(alert string, from, to time.Duration) FiredAlert {
	return FiredAlert{alert, history.Span{From: from, To: to}}
}

func violationKinds(violations []Violation) []Kind {
	var result []Kind
	for _, v := range violations {
		result = append(result, v.Kind)
	}
	return result
}

func TestCheckAlerts(t *testing.T) {
	// The fault "broken" requires RabbitMQNoMajority within 30 s of taking effect, that is, by 40 s. It also
	// allows RabbitMQNodeDown. The fault "harmless" has no entry, so it expects no alerts.
	expected := map[string]AlertExpectation{"broken": MustFire("RabbitMQNoMajority", 30*sec, "RabbitMQNodeDown")}
	for name, tc := range map[string]struct {
		fault string
		fired []FiredAlert
		want  []Kind
	}{
		"in time": {"broken", []FiredAlert{fires("RabbitMQNoMajority", 35*sec, 100*sec)}, nil},
		"in time, with an allowed alert": {"broken",
			[]FiredAlert{fires("RabbitMQNoMajority", 35*sec, 100*sec), fires("RabbitMQNodeDown", 90*sec, 99*sec)},
			nil},
		"never fired": {"broken", nil, []Kind{MissingAlert}},
		"too late": {"broken", []FiredAlert{fires("RabbitMQNoMajority", 41*sec, 100*sec)},
			[]Kind{MissingAlert}},
		"before the fault": {"broken", []FiredAlert{fires("RabbitMQNoMajority", 2*sec, 100*sec)},
			[]Kind{MissingAlert}},
		"an unexpected alert": {"broken", []FiredAlert{fires("RabbitMQNoMajority", 35*sec, 99*sec),
			fires("RabbitMQDiskAlarm", 50*sec, 60*sec)}, []Kind{UnexpectedAlert}},
		"no alert expected or fired": {"harmless", nil, nil},
		"an alert during a fault that expects none": {"harmless",
			[]FiredAlert{fires("RabbitMQNodeDown", 50*sec, 60*sec)},
			[]Kind{UnexpectedAlert}},
		"an alert after a fault that expects none": {"harmless",
			[]FiredAlert{fires("RabbitMQNodeDown", 110*sec, 115*sec)},
			[]Kind{UnexpectedAlert}},
		"another process fills the disk": {"harmless",
			[]FiredAlert{fires("RabbitMQDiskSpaceFillingUp", 50*sec, 60*sec)}, nil},
		"a receiver does not respond": {"harmless",
			[]FiredAlert{fires("AlertmanagerFailedToSendAlerts", 50*sec, 60*sec)}, nil},
		"an alert before a fault that expects none": {"harmless",
			[]FiredAlert{fires("RabbitMQNodeDown", 1*sec, 60*sec)},
			nil},
	} {
		t.Run(name, func(t *testing.T) {
			_, violations := CheckAlerts(historyWithSingleFault(tc.fault), tc.fired, expected)
			assert.Equal(t, tc.want, violationKinds(violations))
		})
	}
}

// A broken alerting rule that is always true starts firing before the first fault. Such early alerts are
// normally ignored, but they must fail a run whose only fault is history.NoFault, which does nothing.
func TestAnyAlertFailsARunWithoutFaults(t *testing.T) {
	h := historyWithSingleFault(history.NoFault)
	alwaysFiring := []FiredAlert{fires("RabbitMQNodeDown", 0, 120*sec)}
	outcomes, violations := CheckAlerts(h, alwaysFiring, nil)
	assert.Equal(t, []Kind{UnexpectedAlert}, violationKinds(violations))
	// The fields are the fault, the alert, the time until it fired, whether it fired, and its deadline.
	assert.Equal(t, []AlertOutcome{{history.NoFault, "RabbitMQNodeDown", 0, true, 0}}, outcomes)
	// Put a real fault before the harmless one. The early alert is now ignored.
	h.Faults = append(historyWithSingleFault("broken").Faults, h.Faults...)
	_, violations = CheckAlerts(h, alwaysFiring,
		map[string]AlertExpectation{"broken": {May: []string{"RabbitMQNodeDown"}}})
	assert.Empty(t, violations, "the alert is not attributed to a harmless fault that follows a real one")
}

func TestAlternativeAlertSatisfiesRequirement(t *testing.T) {
	expected := map[string]AlertExpectation{
		"broken": {Must: []RequiredAlert{{Alert: "RabbitMQNodeDown",
			Alternatives: []string{"RabbitMQBackendServerDown"},
			Within:       60 * sec}}},
	}
	fired := []FiredAlert{fires("RabbitMQBackendServerDown", 40*sec, 99*sec),
		fires("RabbitMQNodeDown", 90*sec, 99*sec)}
	assert.True(t, expected["broken"].SatisfiedBy(fired[:1]))
	outcomes, violations := CheckAlerts(historyWithSingleFault("broken"), fired, expected)
	assert.Empty(t, violations)
	// The fields are the fault, the alert, the time until it fired, whether it fired, and its deadline.
	assert.Equal(t, []AlertOutcome{
		{"broken", "RabbitMQBackendServerDown", 30 * sec, true, 60 * sec},
		{"broken", "RabbitMQNodeDown", 80 * sec, true, 0},
	}, outcomes)
	_, violations = CheckAlerts(historyWithSingleFault("broken"), nil, expected)
	assert.Contains(t, violations[0].Text, "RabbitMQNodeDown or RabbitMQBackendServerDown did not fire")
}

// On a slow machine, alerts may take longer to fire. In addition, RabbitMQNodeDown fires once a node has
// been down for two minutes, so it is not a false alarm on a machine where a restart takes longer than
// that.
func TestSlowMachinesGetMoreTime(t *testing.T) {
	expected := map[string]AlertExpectation{"broken": MustFire("RabbitMQNoMajority", 30*sec)}
	h := historyWithSingleFault("broken")
	// check evaluates the alerts on a machine on which a node takes the given time to restart. Deadlines apply
	// unchanged if a restart takes 15 s, and are doubled if it takes 30 s.
	check := func(restart time.Duration, fired ...FiredAlert) []Kind {
		h.Speed.Restart = restart
		_, violations := CheckAlerts(h, fired, expected)
		return violationKinds(violations)
	}
	late := fires("RabbitMQNoMajority", 60*sec, 100*sec)
	down := fires("RabbitMQNodeDown", 90*sec, 99*sec)
	assert.Equal(t, []Kind{MissingAlert}, check(15*sec, late))
	assert.Empty(t, check(30*sec, late))
	assert.Equal(t, []Kind{UnexpectedAlert}, check(30*sec, late, down))
	assert.Empty(t, check(130*sec, late, down))
}

func TestAWorkloadExplainsItsOwnAlerts(t *testing.T) {
	h := historyWithSingleFault("harmless")
	fired := []FiredAlert{fires("RabbitMQMessagesDeadLettered", 50*sec, 60*sec)}
	_, violations := CheckAlerts(h, fired, nil)
	assert.Equal(t, []Kind{UnexpectedAlert}, violationKinds(violations))
	h.Workload = "dead-letters"
	_, violations = CheckAlerts(h, fired, nil)
	assert.Empty(t, violations)
}

func TestAFaultThatNeverTookEffectRequiresNoAlerts(t *testing.T) {
	h := historyWithSingleFault("broken")
	h.Faults[0].Injected = 0
	outcomes, violations := CheckAlerts(h, nil,
		map[string]AlertExpectation{"broken": MustFire("RabbitMQNoMajority", 30*sec)})
	assert.Empty(t, outcomes)
	assert.Empty(t, violations)
}

func TestAlertOutcomesAreTimedFromTheInjection(t *testing.T) {
	outcomes, _ := CheckAlerts(historyWithSingleFault("broken"),
		[]FiredAlert{fires("RabbitMQNodeDown", 90*sec, 95*sec), fires("RabbitMQNoMajority", 35*sec, 100*sec)},
		map[string]AlertExpectation{"broken": MustFire("RabbitMQNoMajority", 30*sec, "RabbitMQNodeDown")})
	// The fields are the fault, the alert, the time until it fired, whether it fired, and its deadline.
	assert.Equal(t, []AlertOutcome{
		{"broken", "RabbitMQNoMajority", 25 * sec, true, 30 * sec},
		{"broken", "RabbitMQNodeDown", 80 * sec, true, 0},
	}, outcomes)
}

// A fault is kept in effect until all its required alerts have fired, or until the last deadline has
// passed. This test checks the two methods that decide this.
func TestAFaultStaysUntilAllItsAlertsFire(t *testing.T) {
	both := AlertExpectation{
		Must: []RequiredAlert{
			{Alert: "RabbitMQNoMajority", Within: 30 * sec}, {Alert: "RabbitMQNodeDown", Within: 60 * sec},
		},
		May: []string{"RabbitMQNoBackendServers"},
	}
	assert.Equal(t, 60*sec, both.LongestDeadline())
	assert.False(t, both.SatisfiedBy([]FiredAlert{fires("RabbitMQNoMajority", 0, sec),
		fires("RabbitMQNoBackendServers", 0, sec)}))
	assert.True(t,
		both.SatisfiedBy([]FiredAlert{fires("RabbitMQNodeDown", 0, sec), fires("RabbitMQNoMajority", 0, sec)}))
	assert.True(t, AlertExpectation{}.SatisfiedBy(nil))
}

// The checker exempts certain alerts by name. A misspelled name would create an exemption that never
// applies.
func TestExceptionsNameExistingAlerts(t *testing.T) {
	alerts := map[string]monitoring.Rule{}
	for _, r := range monitoring.Rules(monitoring.FromOutputs(topology.Outputs{Stack: "test"})) {
		alerts[r.Name] = r
	}
	for _, alert := range environmentAlerts {
		assert.Contains(t, alerts, alert)
	}
	for _, alert := range restartAlerts {
		assert.Equal(t, restartAlertDelay, alerts[alert].For, alert)
	}
	for _, g := range guarantees {
		assert.Subset(t, slices.Collect(maps.Keys(alerts)), slices.Concat(g.ExplainedAlerts, g.ImpossibleAlerts))
	}
}
