package bench

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

// The broker gets slower half way. That hits both loads alike, and the slower client is still seen.
func TestLoadsInTurnsMeetTheSameBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total = 4 * time.Second
		ctx, stop := context.WithCancel(t.Context())
		var slowdown atomic.Int64
		slowdown.Store(1)
		time.AfterFunc(total, func() { slowdown.Store(2) })
		meters := []*meter{{}, {}}
		var producers sync.WaitGroup
		for i, cost := range []time.Duration{time.Millisecond, 1250 * time.Microsecond} {
			m := meters[i]
			m.gate.Lock()
			producers.Go(func() {
				for ctx.Err() == nil {
					time.Sleep(cost * time.Duration(slowdown.Load()))
					if m.gate.TryRLock() { // virtual time stands still while anybody waits for a lock
						m.gate.RUnlock()
						m.confirm(cost)
					}
				}
			})
		}
		takeTurns(ctx, meters, total)
		stop()
		producers.Wait()
		assert.Equal(t, total, meters[0].counted)
		assert.InDelta(t, 0.8, meters[1].values()["confirmed"]/meters[0].values()["confirmed"], 0.01)
	})
}
