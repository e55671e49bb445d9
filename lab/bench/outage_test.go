package bench

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/verify/checker"
	"warren/verify/history"
	"warren/verify/report"
	"warren/verify/scenario"
)

const ms = time.Millisecond

// A client has two paths to the cluster: directly to any node, and through the load balancer.
func TestOutageIsTheLongestPauseOfAClientsPaths(t *testing.T) {
	anyNode, viaBalancer := client{}.path(history.AnyNode), client{}.path(history.LoadBalancer)
	h := history.History{
		Paths: []string{anyNode, viaBalancer, client{useGoRabbitMQ: true}.path(history.AnyNode)}, Drained: true,
		Traffic: history.Span{To: 1000 * ms},
	}
	addConfirmed := func(path, id string, at time.Duration, delivered bool) {
		h.Publishes = append(h.Publishes,
			history.Publish{ID: id, Path: path, At: at, Done: at, Outcome: history.Confirmed})
		if delivered {
			h.Deliveries = append(h.Deliveries, history.Delivery{ID: id, Path: path, At: at})
		}
	}
	// Each path confirms a message every 100 ms, except from 200 to 700 ms on the direct path and from 100 to
	// 900 ms through the load balancer. The message that is confirmed at 900 ms through the load balancer is
	// never delivered. Neither are any messages of the go-rabbitmq client.
	for i := range 10 {
		at := time.Duration(i+1) * 100 * ms
		if at < 300*ms || at > 600*ms {
			addConfirmed(anyNode, "a"+at.String(), at, true)
		}
		if at < 200*ms || at > 800*ms {
			addConfirmed(viaBalancer, "b"+at.String(), at, at != 900*ms)
		}
		addConfirmed(client{useGoRabbitMQ: true}.path(history.AnyNode), "p"+at.String(), at, false)
	}
	// The load balancer accepts clients again at 850 ms, which is 50 ms before the next confirm through it.
	values := outageValues(checker.Check(h, nil), h, client{}, 850*ms)
	assert.InDelta(t, 0.5, values["confirms, any node"], 1e-9)
	assert.InDelta(t, 0.8, values["confirms, load balancer"], 1e-9)
	// Through the load balancer, nothing is delivered from 100 to 1,000 ms, because the message at 900 ms is
	// lost.
	assert.InDelta(t, 0.9, values["deliveries, load balancer"], 1e-9)
	assert.InDelta(t, 0.05, values[confirmedAfterRestart.Name], 1e-9)
	assert.Equal(t, 1.0, values["lost"], "messages lost by the other client must not be counted")
	assert.NotContains(t, outageValues(checker.Check(h, nil), h, client{}, 0), confirmedAfterRestart.Name)
}

// RabbitMQ may take minutes to redeliver messages that it sent to a consumer that has disappeared, so
// Warren's client gets the full drain timeout. The third-party client go-rabbitmq gets a short one, because
// it may lose messages, and waiting longer would not bring those back.
func TestWarrenClientUsesFullDrainTimeout(t *testing.T) {
	assert.Equal(t, scenario.DefaultLimits().Drain, client{}.limits().Drain)
	assert.Equal(t, drainTimeout, client{useGoRabbitMQ: true}.limits().Drain)
}

func TestBalancerRecoveryTime(t *testing.T) {
	h := history.History{Events: []history.Event{{At: 3 * ms, Text: "hold"},
		{At: 9 * ms, Kind: history.Note, Text: balancerBackEvent}}}
	assert.Equal(t, 9*ms, balancerRecoveryTime(h))
	assert.Zero(t, balancerRecoveryTime(history.History{}))
}

// The fault starts at 990 ms, and the last direct confirm before the outage is at 1,000 ms. A node notices
// the failure at 1,040 ms, and the queue "q" elects a leader at 1,190 ms. The next confirms arrive at 1,200
// ms directly and at 1,400 ms through the load balancer.
func TestSplitOutageIntoPhases(t *testing.T) {
	started := time.Date(2026, 11, 23, 3, 4, 40, 0, time.UTC)
	logLine := func(ms int, text string) string {
		return "2026-11-23T03:04:40Z " + started.Add(time.Duration(ms)*time.Millisecond).Format(
			"2006-01-02 15:04:05.000000-07:00") + " [info] <0.1.0> " + text + "\n"
	}
	logs := []report.Log{{Container: "rabbit1",
		Text: logLine(100, "queue 'q' in vhost '/': candidate -> leader in term: 1 machine version: 8") +
			logLine(1050, "node rabbit@rabbit2 down: connection_closed") +
			logLine(1060, "queue 'other' in vhost '/': candidate -> leader in term: 2")},
		{Container: "rabbit3", Text: logLine(1040, "node rabbit@rabbit2 down: connection_closed") +
			logLine(1190,
				"queue 'q' in vhost '/': candidate -> leader in term: 2 machine version: 8, last applied 64")}}
	h := history.History{Started: started, Faults: []history.FaultWindow{{Started: 990 * ms}}}
	for path, moments := range map[string][]int{history.AnyNode: {980, 1000, 1200, 1220},
		history.LoadBalancer: {990, 1400}} {
		for _, m := range moments {
			h.Publishes = append(h.Publishes, history.Publish{
				Path: client{}.path(path), Outcome: history.Confirmed, Done: time.Duration(m) * ms,
			})
		}
	}
	phases := splitOutage(h, logs, client{}, "q")
	// Each phase starts where the previous one ends: detection from 1,000 to 1,040 ms, the election until
	// 1,190 ms, and from there to the next confirm on each path.
	assert.InDelta(t, 0.040, phases[phaseDetection.Name], 1e-6)
	assert.InDelta(t, 0.150, phases[phaseElection.Name], 1e-6)
	assert.InDelta(t, 0.010, phases[phaseConfirmAnyNode.Name], 1e-6)
	assert.InDelta(t, 0.210, phases[phaseConfirmBalancer.Name], 1e-6)
	assert.Empty(t, splitOutage(h, nil, client{}, "q"))
}
