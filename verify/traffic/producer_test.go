package traffic

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/verify/history"
)

// In workloads that guarantee order, a producer must wait for each confirm, so that later messages cannot
// overtake a message that is being retried. The endpoint in this test is unreachable, so a producer that
// waits never gets past its first message.
func TestProducersWaitForConfirmsWhereOrderIsPromised(t *testing.T) {
	for name, waits := range map[string]bool{"quorum": false, "stream": true, "single-active-consumer": true} {
		workload, err := FindWorkload(name)
		require.NoError(t, err)
		recorder := history.NewRecorder("test", history.AnyNode)
		unreachable := Path{Name: history.AnyNode, Endpoints: []string{"amqp://127.0.0.1:1"}}
		flow, err := Start(Config{Queue: "q", Workload: workload, Paths: []Path{unreachable}, Rate: 1000}, recorder)
		require.NoError(t, err)
		attempted := func() int { return recorder.Counts().Attempted }
		if waits {
			time.Sleep(50 * time.Millisecond)
			assert.LessOrEqual(t, attempted(), 1, name)
		} else {
			assert.Eventually(t, func() bool { return attempted() > 1 }, 10*time.Second, time.Millisecond, name)
		}

		cancelledCtx, cancel := context.WithCancel(t.Context())
		cancel()
		require.NoError(t, flow.Close(cancelledCtx))
	}
}

func TestAtRateSkipsMissedTicks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		began := time.Now()
		var times []time.Duration
		for n := range atRate(ctx, 100) {
			times = append(times, time.Since(began).Round(time.Millisecond)/time.Millisecond)
			switch n {
			case 3:
				time.Sleep(time.Second) // simulate an outage
			case 6:
				stop()
			}
		}
		// The times are in milliseconds, and a rate of 100 per second means one tick every 10 ms. After the
		// outage, the ticks are again 10 ms apart, without a burst to make up for the missed ones.
		assert.Equal(t, []time.Duration{0, 10, 20, 1020, 1030, 1040}, times)
		for range atRate(ctx, 0) {
			t.Fatal("atRate yielded a value after its context was cancelled")
		}
	})
}
