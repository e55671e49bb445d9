package alert

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/prometheus"
	"warren/topology"
	"warren/topology/monitoring"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
)

const s = time.Second

// run is a history in which a fault takes effect after 10 s and is healed after 100 s.
func run(name string) history.History {
	return history.History{
		Traffic: history.Span{To: 120 * s},
		Faults: []history.FaultWindow{{Fault: name, Begun: 9 * s, Injected: 10 * s, Healing: 100 * s,
			Healed: 101 * s}},
	}
}

func fires(alert string, from, to time.Duration) Fired {
	return Fired{alert, history.Span{From: from, To: to}}
}

func kinds(violations []checker.Violation) []checker.Kind {
	var found []checker.Kind
	for _, v := range violations {
		found = append(found, v.Kind)
	}
	return found
}

func TestJudge(t *testing.T) {
	expected := map[string]Expectation{"broken": must("NoMajority", 30*s, "NodeDown")}
	for name, tc := range map[string]struct {
		fault string
		fired []Fired
		want  []checker.Kind
	}{
		"in time": {"broken", []Fired{fires("NoMajority", 35*s, 100*s)}, nil},
		"in time, with a consequence": {"broken",
			[]Fired{fires("NoMajority", 35*s, 100*s), fires("NodeDown", 90*s, 99*s)}, nil},
		"never": {"broken", nil, []checker.Kind{checker.AlertMissing}},
		"too late": {"broken", []Fired{fires("NoMajority", 41*s, 100*s)},
			[]checker.Kind{checker.AlertMissing}},
		"before the fault": {"broken", []Fired{fires("NoMajority", 2*s, 100*s)},
			[]checker.Kind{checker.AlertMissing}},
		"another one": {"broken", []Fired{fires("NoMajority", 35*s, 99*s),
			fires("DiskAlarm", 50*s, 60*s)}, []checker.Kind{checker.FalseAlarm}},
		"a quiet fault": {"harmless", nil, nil},
		"a quiet fault with an alert": {"harmless", []Fired{fires("NodeDown", 50*s, 60*s)},
			[]checker.Kind{checker.FalseAlarm}},
		"an alert after a quiet fault": {"harmless", []Fired{fires("NodeDown", 110*s, 115*s)},
			[]checker.Kind{checker.FalseAlarm}},
		"somebody fills the disk":     {"harmless", []Fired{fires("DiskFillsUp", 50*s, 60*s)}, nil},
		"a receiver does not answer":  {"harmless", []Fired{fires("NotificationsFail", 50*s, 60*s)}, nil},
		"an alert before a quiet one": {"harmless", []Fired{fires("NodeDown", 1*s, 60*s)}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			_, violations := Judge(run(tc.fault), tc.fired, expected)
			assert.Equal(t, tc.want, kinds(violations))
		})
	}
}

// TestNothingExcusesAnAlertOfAQuietRun because a rule that is always true fires before anything is done.
func TestNothingExcusesAnAlertOfAQuietRun(t *testing.T) {
	h := run(history.Nothing)
	always := []Fired{fires("NodeDown", 0, 120*s)}
	outcomes, violations := Judge(h, always, Table)
	assert.Equal(t, []checker.Kind{checker.FalseAlarm}, kinds(violations))
	assert.Equal(t, []Outcome{{history.Nothing, "NodeDown", 0, true, 0}}, outcomes)
	h.Faults = append(run("broken").Faults, h.Faults...)
	_, violations = Judge(h, always, map[string]Expectation{"broken": {May: []string{"NodeDown"}}})
	assert.Empty(t, violations, "it is of the fault before")
}

func TestOneOfSeveralAlertsWillDo(t *testing.T) {
	expected := map[string]Expectation{
		"broken": {Must: []Must{{Alert: "NodeDown", Or: []string{"ServerDown"}, Within: 60 * s}}},
	}
	either := []Fired{fires("ServerDown", 40*s, 99*s), fires("NodeDown", 90*s, 99*s)}
	assert.True(t, expected["broken"].Met(either[:1]))
	outcomes, violations := Judge(run("broken"), either, expected)
	assert.Empty(t, violations)
	assert.Equal(t, []Outcome{
		{"broken", "ServerDown", 30 * s, true, 60 * s}, {"broken", "NodeDown", 80 * s, true, 0},
	}, outcomes)
	_, violations = Judge(run("broken"), nil, expected)
	assert.Contains(t, violations[0].Text, "NodeDown or ServerDown did not fire")
}

// TestADiskThatFailsEndsItsNodeOrItsReplicas and either is told.
func TestADiskThatFailsEndsItsNodeOrItsReplicas(t *testing.T) {
	const fault = "sync-fails"
	h := run(fault)
	h.Traffic.To, h.Faults[0].Healing, h.Faults[0].Healed = 240*s, 220*s, 221*s
	down, unused := fires("NodeDown", 140*s, 230*s), fires("ServerDown", 140*s, 230*s)
	offline := fires("ReplicasOffline", 160*s, 230*s)
	outcomes, violations := Judge(h, []Fired{down}, Table)
	assert.Empty(t, violations)
	assert.Equal(t, []Outcome{{fault, "NodeDown", 130 * s, true, afterRestart}}, outcomes, "once")
	_, violations = Judge(h, []Fired{unused, offline}, Table)
	assert.Empty(t, violations)
	_, violations = Judge(h, []Fired{unused}, Table)
	require.Len(t, violations, 1)
	assert.Contains(t, violations[0].Text, "ReplicasOffline or NodeDown did not fire")
	h.Workload = "classic"
	_, violations = Judge(h, []Fired{unused}, Table)
	assert.Empty(t, violations, "its queue has no replicas")
}

func TestAPrometheusThatIsTakenAwayOwesNothing(t *testing.T) {
	h := run("broken")
	expected := map[string]Expectation{"broken": must("NodeDown", 30*s)}
	_, violations := Judge(h, nil, expected)
	assert.NotEmpty(t, violations)
	h.Faults[0].Unwatched = true
	for _, fired := range [][]Fired{nil, {fires("NodeDown", 90*s, 99*s)}} {
		_, violations = Judge(h, fired, expected)
		assert.Empty(t, violations)
	}
	_, violations = Judge(h, []Fired{fires("DiskAlarm", 90*s, 99*s)}, expected)
	assert.Equal(t, []checker.Kind{checker.FalseAlarm}, kinds(violations))
}

// On a slow machine alerts may take longer, and some fire because a node needs so long to restart.
func TestSlowMachinesGetMoreTime(t *testing.T) {
	expected := map[string]Expectation{"broken": must("NoMajority", 30*s)}
	h := run("broken")
	judge := func(restart time.Duration, fired ...Fired) []checker.Kind {
		h.Speed.Restart = restart
		_, violations := Judge(h, fired, expected)
		return kinds(violations)
	}
	late, down := fires("NoMajority", 60*s, 100*s), fires("NodeDown", 90*s, 99*s)
	assert.Equal(t, []checker.Kind{checker.AlertMissing}, judge(15*s, late))
	assert.Empty(t, judge(30*s, late))
	assert.Equal(t, []checker.Kind{checker.FalseAlarm}, judge(30*s, late, down))
	assert.Empty(t, judge(130*s, late, down))
}

func TestAWorkloadExplainsItsOwnAlerts(t *testing.T) {
	h := run("harmless")
	fired := []Fired{fires("DeadLetters", 50*s, 60*s)}
	_, violations := Judge(h, fired, nil)
	assert.Equal(t, []checker.Kind{checker.FalseAlarm}, kinds(violations))
	h.Workload = "dead-letters"
	_, violations = Judge(h, fired, nil)
	assert.Empty(t, violations)
}

func TestAFaultThatNeverTookEffectOwesNothing(t *testing.T) {
	h := run("broken")
	h.Faults[0].Injected = 0
	outcomes, violations := Judge(h, nil, map[string]Expectation{"broken": must("NoMajority", 30*s)})
	assert.Empty(t, outcomes)
	assert.Empty(t, violations)
}

func TestOutcomesTellTheTimeFromTheFault(t *testing.T) {
	outcomes, _ := Judge(run("broken"), []Fired{fires("NodeDown", 90*s, 95*s), fires("NoMajority", 35*s, 100*s)},
		map[string]Expectation{"broken": must("NoMajority", 30*s, "NodeDown")})
	assert.Equal(t, []Outcome{
		{"broken", "NoMajority", 25 * s, true, 30 * s}, {"broken", "NodeDown", 80 * s, true, 0},
	}, outcomes)
}

func TestAFaultStaysUntilAllItsAlertsFire(t *testing.T) {
	both := Expectation{
		Must: []Must{{Alert: "NoMajority", Within: 30 * s}, {Alert: "NodeDown", Within: 60 * s}},
		May:  []string{"NoServers"},
	}
	assert.Equal(t, 60*s, both.Hold())
	assert.False(t, both.Met([]Fired{fires("NoMajority", 0, s), fires("NoServers", 0, s)}))
	assert.True(t, both.Met([]Fired{fires("NodeDown", 0, s), fires("NoMajority", 0, s)}))
	assert.True(t, Expectation{}.Met(nil))
}

func TestReadFindsWhereAnAlertBegins(t *testing.T) {
	started := time.Unix(1_700_000_000, 0)
	at := func(seconds ...int) (points []prometheus.Point) {
		for _, second := range seconds {
			points = append(points, prometheus.Point{Time: started.Add(time.Duration(second) * s), Value: 1})
		}
		return points
	}
	fired := Read([]prometheus.Series{
		{Labels: map[string]string{"alertname": "NodeDown"}, Points: at(20, 25, 30, 60, 65)},
		{Labels: map[string]string{"alertname": "NoMajority"}, Points: at(22)},
	}, started)
	assert.Equal(t, []Fired{
		fires("NodeDown", 20*s, 30*s), fires("NoMajority", 22*s, 22*s), fires("NodeDown", 60*s, 65*s),
	}, fired)
}

// TestTheTableNamesWhatThereIs so that no typing mistake makes an expectation that nothing can fail. A fault
// that is missing would take each of its alerts for a false one.
func TestTheTableNamesWhatThereIs(t *testing.T) {
	alerts := map[string]monitoring.Rule{}
	for _, r := range monitoring.Rules(monitoring.Of(topology.Outputs{Stack: "test"})) {
		alerts[r.Name] = r
	}
	for _, alert := range ofTheMachine {
		assert.Contains(t, alerts, alert)
	}
	for _, alert := range ofSlowRestarts {
		assert.Equal(t, usualRestart, alerts[alert].For, alert)
	}
	for workload, allowed := range ofTheWorkload {
		_, known := checker.GuaranteeOf(workload)
		assert.True(t, known, workload)
		assert.Subset(t, slices.Collect(maps.Keys(alerts)), allowed)
	}
	faults := fault.Names(fault.All())
	assert.ElementsMatch(t, faults, slices.Collect(maps.Keys(Table)))
	for name, e := range Table {
		for _, m := range e.Must {
			for _, alert := range m.names() {
				assert.Contains(t, alerts, alert, name)
				assert.Greater(t, m.Within, alerts[alert].For+2*Step, "%s must leave %s time to fire", name, alert)
			}
		}
		for _, alert := range e.May {
			assert.Contains(t, alerts, alert, name)
		}
	}
}
