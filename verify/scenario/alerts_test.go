package scenario

import (
	"slices"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/monitoring"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
)

func firedBetween(alert string, from, to time.Duration) checker.FiredAlert {
	return checker.FiredAlert{Alert: alert, Span: history.Span{From: from, To: to}}
}

func TestFiredAlertsAreSplitAtGaps(t *testing.T) {
	const s = time.Second
	started := time.Unix(1_700_000_000, 0)
	samplesAt := func(seconds ...int64) (points []model.SamplePair) {
		for _, second := range seconds {
			points = append(points, model.SamplePair{Timestamp: model.TimeFromUnix(started.Unix() + second), Value: 1})
		}
		return points
	}
	fired := firedAlerts(model.Matrix{
		{Metric: model.Metric{"alertname": "RabbitMQNodeDown"}, Values: samplesAt(20, 25, 30, 60, 65)},
		{Metric: model.Metric{"alertname": "RabbitMQNoMajority"}, Values: samplesAt(22)},
	}, started)
	assert.Equal(t, []checker.FiredAlert{
		firedBetween("RabbitMQNodeDown", 20*s, 30*s), firedBetween("RabbitMQNoMajority", 22*s, 22*s),
		firedBetween("RabbitMQNodeDown", 60*s, 65*s),
	}, fired)
}

// A failing disk takes down either its node or the node's replicas. An alert for either is accepted.
func TestFailingDiskRequiresNodeOrReplicaAlert(t *testing.T) {
	const s = time.Second
	f, err := fault.Find("disk-fsync-failing")
	require.NoError(t, err)
	h := history.History{
		Traffic: history.Span{To: 240 * s},
		Faults:  []history.FaultWindow{{Fault: f.Name, Started: 9 * s, Injected: 10 * s, Healing: 220 * s}},
	}
	check := func(fired ...checker.FiredAlert) ([]checker.AlertOutcome, []checker.Violation) {
		return checker.CheckAlerts(h, fired, map[string]checker.AlertExpectation{f.Name: f.Alerts})
	}
	nodeDown := firedBetween("RabbitMQNodeDown", 140*s, 230*s)
	serverDown := firedBetween("RabbitMQBackendServerDown", 140*s, 230*s)
	outcomes, violations := check(nodeDown)
	assert.Empty(t, violations)
	// The alert fired at 140 s, which is 130 s after the fault was injected.
	assert.Equal(t, []checker.AlertOutcome{
		{Fault: f.Name, Alert: "RabbitMQNodeDown", After: 130 * s, Fired: true, Within: checker.AfterRestart},
	}, outcomes, "an alert that satisfies two requirements is listed once")
	_, violations = check(serverDown, firedBetween("RabbitMQReplicaOffline", 160*s, 230*s))
	assert.Empty(t, violations)
	_, violations = check(serverDown)
	require.Len(t, violations, 1)
	assert.Contains(t, violations[0].Text, "RabbitMQReplicaOffline or RabbitMQNodeDown did not fire")
	h.Workload = "classic"
	_, violations = check(serverDown)
	assert.Empty(t, violations, "a classic queue has no replicas")
}

func TestOnlySomeFaultsMayLeaveATemporaryQueueDown(t *testing.T) {
	h := history.History{Applications: []history.Application{{Name: "subscriber"}}}
	for name, isAllowed := range map[string]bool{
		"packets-delayed": false, "leader-killed": false, "leader-partitioned": false, "pair-partitioned": true,
	} {
		f, err := fault.Find(name)
		require.NoError(t, err)
		assert.Equal(t, isAllowed, slices.Contains(expectedAlerts(f, h).May, "RabbitMQQueueDown"), name)
		assert.NotContains(t, expectedAlerts(f, history.History{}).May, "RabbitMQQueueDown", name)
	}
}

// A typo in an alert name would create an expectation that can never match.
func TestFaultsNameExistingAlerts(t *testing.T) {
	alerts := map[string]monitoring.Rule{}
	for _, r := range monitoring.Rules(monitoring.FromOutputs(topology.Outputs{Stack: "test"})) {
		alerts[r.Name] = r
	}
	for _, f := range fault.All() {
		// Lenient().May lists every alert that the fault requires or allows.
		for _, alert := range f.Alerts.Lenient().May {
			assert.Contains(t, alerts, alert, f.Name)
		}
		for _, m := range f.Alerts.Must {
			for _, alert := range append([]string{m.Alert}, m.Alternatives...) {
				// m.Within is the time by which the alert must have fired. It must exceed the rule's own waiting time
				// (For) plus two evaluations of the rule.
				assert.Greater(t, m.Within, alerts[alert].For+2*AlertStep, "%s must leave %s time to fire", f.Name, alert)
			}
		}
	}
}
