package bench

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/verify/history"
)

// percentOfBacklogLost reports the lost messages as a percentage of those that were waiting in a queue when
// a disk was lost. Messages that were consumed immediately or published later were never at risk, so they
// must not count towards the total.
func TestLossPercentageOnlyCountsBacklog(t *testing.T) {
	h := history.History{Started: time.Now(), Drained: true}
	publish := func(id, path string, done time.Duration, delivered bool) {
		h.Publishes = append(h.Publishes,
			history.Publish{ID: id, Path: path, Done: done, Outcome: history.Confirmed})
		if delivered {
			h.Deliveries = append(h.Deliveries, history.Delivery{ID: id, Path: path})
		}
	}
	// history.Stored marks messages that wait in a queue until the end. The disk is lost at 5 ms, so only
	// "lost" and "kept" are at risk.
	publish("consumed", history.AnyNode, 1*ms, true)
	publish("lost", history.Stored, 2*ms, false)
	publish("kept", history.Stored, 3*ms, true)
	publish("later", history.Stored, 9*ms, true)
	assert.InDelta(t, 50, percentOfBacklogLost(h, h.Started.Add(5*ms)), 1e-9)
	assert.Len(t, h.Publishes, 4, "the history must not be modified")
}
