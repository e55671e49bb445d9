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

// Two simulated clients take 1 ms and 1.25 ms per message, so the ratio of their rates is 0.8. The broker
// slows down partway through the measurement. Because the clients take turns, this affects both equally,
// and the ratio is still measured correctly.
func TestTakingTurnsCancelsOutBrokerSlowdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total = 4 * time.Second
		ctx, stop := context.WithCancel(t.Context())
		var slowdown atomic.Int64
		slowdown.Store(1)
		// Each of the two clients is measured for the duration total, so the slowdown begins about halfway
		// through.
		time.AfterFunc(total, func() { slowdown.Store(2) })
		meters := []*meter{{}, {}}
		var producers sync.WaitGroup
		for i, cost := range []time.Duration{time.Millisecond, 1250 * time.Microsecond} {
			m := meters[i]
			// A client's turnLock is held while it is not that client's turn. takeTurns expects all of them to be
			// held.
			m.turnLock.Lock()
			producers.Go(func() {
				for ctx.Err() == nil {
					time.Sleep(cost * time.Duration(slowdown.Load()))
					// Do not block on the lock, because synctest's clock does not advance while a goroutine waits for a
					// mutex.
					if m.turnLock.TryRLock() {
						m.turnLock.RUnlock()
						m.countConfirm(cost)
					}
				}
			})
		}
		takeTurns(ctx, meters, turnTime, total)
		stop()
		producers.Wait()
		assert.Equal(t, total, meters[0].countedTime)
		assert.InDelta(t, 0.8, meters[1].values()["confirmed"]/meters[0].values()["confirmed"], 0.01)
	})
}

func TestLoadBalancerGetsALoadForEachNode(t *testing.T) {
	direct := namedLoad{"direct", load{Path: toLeader}}
	balanced := namedLoad{"balanced", load{Path: throughBalancer}}
	affinity := namedLoad{"affinity", load{Path: throughBalancer, Affinity: true}}
	assert.Equal(t, []namedLoad{direct, balanced, balanced, balanced, affinity},
		coverAllNodes([]namedLoad{direct, balanced, affinity}, 3))
}
