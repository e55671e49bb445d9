package clients

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// subscription is a channel with an active basic.consume. While no deliveries arrive, the Consumer sends
// probes, which are basic.get requests that check that the queue is still available.
//
// A subscription is never closed because a response is overdue. The queue may only be slow, and would count a
// failed delivery for every message that it has assigned to the subscription. Instead, the subscription is
// retired: the Consumer starts a replacement (see failOver), and the retired subscription waits for its
// response, handles the messages that it receives, and is then closed. See Consumer.serve.
type subscription struct {
	*transport.Channel
	tag      string          // the consumer tag
	isStream bool            // whether the queue is a stream
	runCtx   context.Context // done when Consumer.Run shuts down
	healthy  atomic.Bool     // whether a message has arrived or a probe has succeeded

	subscribed chan struct{}   // closed when the broker has accepted basic.consume
	active     context.Context // cancelled, with the cause, when the subscription is retired or Run shuts down
	deactivate context.CancelCauseFunc
	responsive atomic.Bool   // true from basic.consume-ok or a delivery until the subscription is retired
	settled    chan struct{} // signalled when unsettled reaches zero
	finished   chan struct{} // closed when the channel has been closed

	probeChannel *transport.Channel // the channel for probes, or nil
	probePending atomic.Bool        // whether a probe is in progress or has failed
	leaderMisses int                // probes that ended with errSilentLeader since the last successful probe
	queueLatency time.Duration      // how long the queue took to answer the latest basic.consume or basic.get

	unsettled    atomic.Int64        // deliveries that have not been acknowledged or rejected yet
	lastActivity transport.Timestamp // when markActive was last called
	lastDelivery transport.Timestamp // the time of the last delivery
	steadyFlow   atomic.Bool         // see beginDelivery; each probe resets it
	acksLost     atomic.Int64        // handled messages that could not be acknowledged

	limitMu     sync.Mutex // held while the queue's arguments are read; see Consumer.needsProtection
	limitKnown  bool       // whether the broker has answered the request for the arguments
	limitStated bool       // whether they contain a delivery limit or a dead-letter exchange

	mu        sync.Mutex
	retries   map[*time.Timer]func() // failed messages that are waiting to be requeued
	flushed   bool                   // whether flushRetries has been called
	unhandled []amqp.Delivery        // messages that no handler took because Run is shutting down
}

// retire makes the Consumer replace the subscription. A subscription to a stream ends immediately, because a
// stream has no delivery limit, and the replacement reads the same messages again.
func (sub *subscription) retire(cause error) {
	if sub.isStream {
		sub.Fail(cause)
	}
	sub.responsive.Store(false)
	sub.deactivate(cause)
}

// holdsMessages reports whether a delivery is being processed, or has to be returned during the shutdown.
func (sub *subscription) holdsMessages() bool {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	return sub.unsettled.Load() > 0 || len(sub.unhandled) > 0
}

// awaitSettled waits until every delivery has been settled, the channel has ended, or stop is closed.
func (sub *subscription) awaitSettled(stop <-chan struct{}) {
	for sub.unsettled.Load() > 0 {
		select {
		case <-sub.settled:
		case <-sub.Done():
			return
		case <-stop:
			return
		}
	}
}

// awaitRetirement waits until the subscription has to be replaced, and returns the reason. If the channel has
// ended, it also waits until the channel is closed, so that its messages are back in the queue and the
// position in a stream is final.
func (sub *subscription) awaitRetirement() error {
	<-sub.active.Done()
	if sub.IsDone() {
		select {
		case <-sub.finished:
		case <-sub.runCtx.Done():
		}
	}
	return context.Cause(sub.active)
}

// markActive restarts the subscription's idle time, for example after a delivery or a successful probe.
func (sub *subscription) markActive() { sub.lastActivity.Touch() }

// steadyFlowInterval is the maximum time between two deliveries that still counts as a steady flow.
const steadyFlowInterval = 250 * time.Millisecond

// beginDelivery records that a delivery has been received and is being processed. It sets steadyFlow to
// whether this delivery came within steadyFlowInterval of the previous one.
func (sub *subscription) beginDelivery() {
	sub.steadyFlow.Store(sub.lastDelivery.Since() < steadyFlowInterval)
	sub.lastDelivery.Touch()
	sub.responsive.Store(true)
	sub.unsettled.Add(1)
	sub.markActive()
}

// endDelivery records that a delivery has been processed.
func (sub *subscription) endDelivery() {
	sub.markActive()
	if sub.unsettled.Add(-1) == 0 {
		select {
		case sub.settled <- struct{}{}:
		default:
		}
	}
}

// timeUntilIdle returns how much longer the subscription must stay inactive to have been idle for the given
// duration. The result is zero or negative if it has already been idle for that long. Idle time does not
// begin while a delivery is being processed.
func (sub *subscription) timeUntilIdle(idleDuration time.Duration) time.Duration {
	if sub.unsettled.Load() > 0 {
		return idleDuration
	}
	return idleDuration - sub.lastActivity.Since()
}

// scheduleRetry calls f after the given delay, or immediately if flushRetries has been called.
func (sub *subscription) scheduleRetry(delay time.Duration, f func()) {
	sub.mu.Lock()
	if sub.flushed || delay <= 0 {
		sub.mu.Unlock()
		f()
		return
	}
	defer sub.mu.Unlock()
	if sub.retries == nil {
		sub.retries = make(map[*time.Timer]func())
	}
	var timer *time.Timer
	timer = time.AfterFunc(delay, func() {
		sub.mu.Lock()
		_, waiting := sub.retries[timer]
		delete(sub.retries, timer)
		sub.mu.Unlock()
		if waiting {
			f()
		}
	})
	sub.retries[timer] = f
}

// flushRetries runs all scheduled retries now, and makes future retries run without a delay.
func (sub *subscription) flushRetries() {
	sub.mu.Lock()
	retries := sub.retries
	sub.retries = nil
	sub.flushed = true
	sub.mu.Unlock()
	for timer, f := range retries {
		timer.Stop()
		f()
	}
}
