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
type subscription struct {
	*transport.Channel
	tag            string               // the consumer tag
	deliveries     <-chan amqp.Delivery // closed when the channel closes or the broker cancels the consumer
	probedDelivery *amqp.Delivery       // a message that was fetched by a probe before subscribing, or nil
	runCtx         context.Context      // the context of Consumer.Run
	healthy        atomic.Bool          // whether a message has arrived or a probe has succeeded
	prober         sync.WaitGroup       // the goroutine that sends the probes
	probeChannel   *transport.Channel   // the channel for probes, or nil
	probePending   bool                 // whether a failed probe ended the subscription

	unsettled    atomic.Int64        // deliveries that have not been acknowledged or rejected yet
	lastActivity transport.Timestamp // when markActive was last called
	lastDelivery transport.Timestamp // the time of the last delivery
	steadyFlow   atomic.Bool         // see beginDelivery; each probe resets it
	acksLost     atomic.Int64        // handled messages that could not be acknowledged

	mu      sync.Mutex
	retries map[*time.Timer]func() // failed messages that are waiting to be requeued
	flushed bool                   // whether flushRetries has been called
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
	sub.unsettled.Add(1)
	sub.markActive()
}

// endDelivery records that a delivery has been processed.
func (sub *subscription) endDelivery() {
	sub.unsettled.Add(-1)
	sub.markActive()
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
