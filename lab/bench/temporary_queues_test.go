package bench

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/verify/checker"
	"warren/verify/history"
)

// applicationHistory returns a minute of traffic in which rabbit2 fails after 5 s. The clients of the load
// balancer start on the given node. The publisher is served again at 7 s and the subscribers at 9 s, except
// for a subscriber that is connected directly, which stays deaf.
func applicationHistory(node string) history.History {
	h := history.History{
		Traffic: history.Span{To: time.Minute},
		Faults:  []history.FaultWindow{{Node: "rabbit2", Started: 5 * time.Second}},
	}
	add := func(role history.Role, path string, back time.Duration) {
		name := string(role) + path
		h.Applications = append(h.Applications, history.Application{Name: name, Role: role, Path: path})
		for at := 250 * ms; at < time.Minute; at += 250 * ms {
			if at <= 5*time.Second || at >= back {
				h.Services = append(h.Services, history.Service{Application: name, Node: node, At: at})
			}
		}
	}
	add(history.Publisher, history.LoadBalancer, 7*time.Second)
	add(history.ServerNamedSubscriber, history.LoadBalancer, 8*time.Second)
	add(history.ExclusiveSubscriber, history.LoadBalancer, 9*time.Second)
	add(history.AutoDeleteSubscriber, history.LoadBalancer, 8*time.Second)
	add(history.ExclusiveSubscriber, "rabbit2", time.Hour)
	return h
}

func TestApplicationValues(t *testing.T) {
	h := applicationHistory("rabbit2")
	verdict := checker.Check(h, nil)
	assert.Equal(t, map[string]float64{
		"publishers": 2, "subscribers": 4, "marked down": 1.5, "served after that": 2.5, "deaf": 1,
	}, applicationValues(h, verdict, 6500*ms))
	assert.NotContains(t, applicationValues(h, verdict, 0), servedAfterMarkedDown.Name)
}

func TestAFaultThatMissesTheSubscribersIsNotMeasured(t *testing.T) {
	hit, missed := applicationHistory("rabbit2"), applicationHistory("rabbit1")
	require.NoError(t, checkSubscribersWereHit(hit, checker.Check(hit, nil)))
	assert.ErrorContains(t, checkSubscribersWereHit(missed, checker.Check(missed, nil)), "subscriber to rabbit2")
}

func TestFirstLogged(t *testing.T) {
	start := time.Date(2026, 11, 23, 3, 4, 40, 0, time.UTC)
	log := "2026-11-23T03:04:41.25Z Server amqp/rabbit1 is UP\n" +
		"2026-11-23T03:04:42.5Z Server amqp/rabbit2 is DOWN\n" +
		"2026-11-23T03:04:43Z Server amqp/rabbit2 is DOWN\n"
	assert.Equal(t, 2500*ms, firstLogged(log, "Server amqp/rabbit2 is DOWN", start))
	assert.Zero(t, firstLogged(log, "Server amqp/rabbit1 is DOWN", start))
}
