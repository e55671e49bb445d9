package checker

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/verify/history"
)

// manyQueuesHistory returns a one-minute history of ten queues that each receive a message every second,
// with a fault from 15 s to 20 s. The confirms function determines which messages are confirmed. Each
// confirm takes 5 ms.
func manyQueuesHistory(confirms func(queue, second int) bool) history.History {
	h := history.History{
		Workload: "many-queues", Paths: []string{history.LoadBalancer}, Drained: true,
		Traffic: history.Span{To: time.Minute},
		Faults: []history.FaultWindow{{Fault: "kill", Started: 15 * time.Second, Injected: 16 * time.Second,
			Healing: 19 * time.Second, Healed: 20 * time.Second}},
	}
	for second := range 60 {
		for queue := range 10 {
			sentAt := time.Duration(second) * time.Second
			p := history.Publish{ID: fmt.Sprint(queue, "/", second), Producer: fmt.Sprint(queue),
				Path: history.LoadBalancer, At: sentAt, Done: sentAt + 5*ms, Outcome: history.Unknown}
			if confirms(queue, second) {
				p.Outcome = history.Confirmed
				h.Deliveries = append(h.Deliveries, history.Delivery{ID: p.ID, Path: p.Path, At: p.Done})
			}
			h.Publishes = append(h.Publishes, p)
		}
	}
	return h
}

func TestOutageLimitAppliesToEachQueue(t *testing.T) {
	expectations := map[string]Expectation{
		"kill": {MaxOutage: map[string]time.Duration{history.LoadBalancer: 10 * time.Second}},
	}
	for name, test := range map[string]struct {
		// confirms reports whether a queue confirms the message that is sent at the given second.
		confirms func(queue, second int) bool
		// pause is the expected longest pause of any queue, including the 5 ms that the confirm at its end takes.
		// The limit is 10 s plus PlainConfirmTimeout.
		pause time.Duration
		want  []Kind
	}{
		"all queues pause briefly": {func(_, s int) bool { return s < 16 || s >= 19 }, 3005 * ms, nil},
		"one queue pauses for too long": {func(q, s int) bool { return q > 0 || s < 16 || s >= 40 }, 24005 * ms,
			[]Kind{OutageTooLong}},
		"one queue never confirms again": {func(q, s int) bool { return q > 0 || s < 16 }, 44 * time.Second,
			[]Kind{OutageTooLong}},
		"all queues stay slow": {func(_, s int) bool { return s < 16 || s%2 == 1 }, 1005 * ms,
			[]Kind{ThroughputNotRecovered}},
	} {
		result := Check(manyQueuesHistory(test.confirms), expectations)
		assert.Equal(t, test.want, kinds(result), name)
		assert.Equal(t, test.pause, result.Faults[0].QueuePause, name)
	}
}

// The baseline is the confirm rate before the first fault, with which checkRecovery compares the rate at
// the end of traffic.
func TestCatchUpBurstDoesNotRaiseTheBaselineRate(t *testing.T) {
	h := manyQueuesHistory(func(int, int) bool { return true })
	// Delay the confirms of the first five seconds, so that they all arrive in a burst at 6 s.
	for i := range h.Publishes[:50] {
		h.Publishes[i].Done = 6 * time.Second
	}
	assert.Empty(t, checkRecovery(h))
}
