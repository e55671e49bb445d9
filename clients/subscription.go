package clients

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// subscription is the channel on which a consumer sends basic.consume.
//
// Its calls have no deadline until the consumer shuts down. The queue may only be slow, and closing the
// channel would count as a failed delivery of every message that the queue has assigned to it.
// If the node is the cause, a nodeWatch or the load balancer ends the connection.
type subscription struct {
	*transport.Channel
	queue   string
	tag     string
	run     *consumerRun
	offsets *streamOffsets  // nil unless the queue is a stream
	callCtx context.Context // done when calls should stop waiting for the broker; see supervise

	accepted  atomic.Bool   // whether the broker has accepted basic.consume
	delivered atomic.Int64  // the number of deliveries
	unsettled atomic.Int64  // deliveries that have not been acknowledged or rejected yet
	settled   chan struct{} // signalled when unsettled reaches zero
	drained   chan struct{} // closed when no more deliveries arrive

	limitMu     sync.Mutex // held while the queue's arguments are read; see Consumer.needsProtection
	limitKnown  bool       // whether the broker has answered the request for the arguments
	limitStated bool       // whether they contain a delivery limit or a dead-letter exchange
}

// supervise returns when the subscription should stop waiting for the broker, because the channel has ended
// or the shutdown has taken too long.
func (sub *subscription) supervise(shutdownTimeout time.Duration) {
	select {
	case <-sub.Done():
		return
	case <-sub.run.ctx.Done():
	}
	select {
	case <-sub.Done():
		return
	case <-time.After(closeTimeout):
	}
	expired := time.After(shutdownTimeout)
	silent := sub.Conn.Silent()
	for sub.accepted.Load() {
		select {
		case <-sub.Done():
			return
		case <-expired:
			return
		case <-silent:
			// The node is probably frozen, so keep waiting only if that can prevent failed deliveries.
			if sub.unsettled.Load() == 0 {
				return
			}
			silent = nil
		}
	}
}

// consume sends basic.consume and waits for the response.
func (sub *subscription) consume(exclusive bool, arguments amqp.Table) (<-chan amqp.Delivery, error) {
	sub.Protect()
	deliveries, err := transport.Await(sub.callCtx, sub.Channel, "consume "+sub.queue,
		func() (<-chan amqp.Delivery, error) {
			return sub.Consume(sub.queue, sub.tag, false, exclusive, false, false, arguments)
		})
	sub.accepted.Store(err == nil)
	return deliveries, err
}

// cancelAtShutdown sends basic.cancel when Run shuts down, unless the channel ends first.
func (sub *subscription) cancelAtShutdown() {
	select {
	case <-sub.Done():
	case <-sub.run.ctx.Done():
		err := sub.Call(sub.callCtx, "cancel the consumer", func() error { return sub.Cancel(sub.tag, false) })
		if err != nil {
			sub.Fail(err)
		}
	}
}

// deliver passes deliveries to the handler pool until the consumer has been cancelled or the channel ends. It
// calls onFirst for the first delivery, and returns the deliveries that no handler took during the shutdown.
// If those were requeued before the consumer has been cancelled, the queue would deliver them again.
func (sub *subscription) deliver(deliveries <-chan amqp.Delivery, onFirst func()) []amqp.Delivery {
	defer close(sub.drained)
	var unhandled []amqp.Delivery
	for !sub.IsDone() {
		select {
		case <-sub.Done():
		case d, ok := <-deliveries:
			if !ok {
				if sub.run.ctx.Err() == nil && !sub.IsClosed() {
					sub.Fail(sub.cancellationError())
				}
				return unhandled
			}
			if sub.delivered.Add(1) == 1 {
				onFirst()
			}
			if !sub.dispatch(d) {
				unhandled = append(unhandled, d)
			}
		}
	}
	return unhandled
}

// dispatch passes a delivery to the handler pool, unless the channel ends first. It returns false if the
// delivery has to be requeued, because Run is shutting down.
func (sub *subscription) dispatch(d amqp.Delivery) bool {
	sub.Conn.MarkHealthy()
	sub.unsettled.Add(1)
	if sub.offsets != nil {
		sub.offsets.begin(headerInt(d.Headers[streamOffsetKey]))
	}
	return sub.submit(job{sub: sub, delivery: d}) || sub.run.ctx.Err() == nil
}

// submit waits until a worker has taken a job. It returns false if the channel ends or Run shuts down first.
func (sub *subscription) submit(j job) bool {
	if sub.run.ctx.Err() != nil {
		return false
	}
	select {
	case sub.run.pool.jobs <- j:
		return true
	case <-sub.Done():
	case <-sub.run.ctx.Done():
	}
	return false
}

// cancellationError determines why the broker cancelled the consumer. Since RabbitMQ 4.3, a quorum queue
// cancels a consumer that does not acknowledge a delivery in time. That is assumed to be the cause if there
// are unacknowledged deliveries and the queue still exists.
func (sub *subscription) cancellationError() error {
	unsettled := sub.unsettled.Load()
	if unsettled == 0 {
		return ErrCancelled
	}
	if _, err := sub.inspect(); err != nil {
		return ErrCancelled
	}
	return fmt.Errorf("%w: %w with %d unacknowledged deliveries", ErrDeliveryTimeout, ErrCancelled, unsettled)
}

// inspect declares the queue passively and returns its state.
func (sub *subscription) inspect() (amqp.Queue, error) {
	return transport.Await(sub.callCtx, sub.Channel, "inspect "+sub.queue, func() (amqp.Queue, error) {
		return sub.QueueDeclarePassive(sub.queue, true, false, false, false, nil)
	})
}

// scheduleRetry calls retry after the given delay, or as soon as no more deliveries arrive.
func (sub *subscription) scheduleRetry(delay time.Duration, retry func()) {
	if delay <= 0 {
		retry()
		return
	}
	go func() {
		select {
		case <-time.After(delay):
		case <-sub.drained:
		}
		retry()
	}()
}

// endDelivery records that a delivery has been processed.
func (sub *subscription) endDelivery() {
	if sub.unsettled.Add(-1) == 0 {
		select {
		case sub.settled <- struct{}{}:
		default:
		}
	}
}

// awaitSettled waits until every delivery has been settled, the channel has ended, or the shutdown times out.
func (sub *subscription) awaitSettled() {
	for sub.unsettled.Load() > 0 {
		select {
		case <-sub.settled:
		case <-sub.Done():
			return
		case <-sub.callCtx.Done():
			return
		case <-sub.run.pool.timedOut:
			return
		}
	}
}
