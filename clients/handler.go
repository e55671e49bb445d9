package clients

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// job is a delivery together with the subscription on which it must be acknowledged.
type job struct {
	sub      *subscription
	delivery amqp.Delivery
	isRetry  bool // whether the consumer has kept the message after a failure; see Consumer.retry
}

// handlerPool runs a fixed number of workers. It outlives individual subscriptions, so that a slow handler
// neither delays the next subscription nor increases the number of concurrent handlers.
type handlerPool struct {
	jobs           chan job
	stopping       chan struct{} // closed to stop the workers
	timedOut       chan struct{} // closed if the handlers have not finished within the shutdown timeout
	cancelHandlers context.CancelFunc
	workers        sync.WaitGroup
}

// startHandlerPool starts the workers. Their context carries the values of ctx, but is not cancelled with
// it.
func startHandlerPool(ctx context.Context, size int, process func(context.Context, job)) *handlerPool {
	p := &handlerPool{jobs: make(chan job), stopping: make(chan struct{}), timedOut: make(chan struct{})}
	ctx, p.cancelHandlers = context.WithCancel(context.WithoutCancel(ctx))
	for range size {
		p.workers.Go(func() {
			for {
				select {
				case j := <-p.jobs:
					process(ctx, j)
				case <-p.stopping:
					return
				}
			}
		})
	}
	return p
}

// stop stops accepting jobs and waits for the running jobs to finish. If the timeout expires first, it
// cancels their context and returns an error.
func (p *handlerPool) stop(timeout time.Duration) error {
	close(p.stopping)
	defer p.cancelHandlers()
	idle := make(chan struct{})
	go func() {
		p.workers.Wait()
		close(idle)
	}()
	select {
	case <-idle:
		return nil
	case <-time.After(timeout):
		close(p.timedOut)
		return fmt.Errorf("handlers did not finish: %w", transport.Timeout(timeout))
	}
}

// process handles one delivery, and then acknowledges or rejects it.
func (c *Consumer) process(ctx context.Context, j job) {
	d := &j.delivery
	if !j.isRetry {
		c.counters.delivered.Add(1)
		if d.Redelivered {
			c.counters.redelivered.Add(1)
		}
	}
	// c.dedup is nil unless the consumer skips duplicates, which it recognizes by their message IDs.
	if c.dedup == nil || d.MessageId == "" {
		c.settle(ctx, j, d, c.runHandler(ctx, j, d))
		return
	}
	isNew, err := c.dedup.begin(ctx, d.MessageId)
	switch {
	case err != nil: // the shutdown timeout expired, so the message stays unacknowledged
	case !isNew:
		c.counters.duplicates.Add(1)
		c.finish(j.sub, d, d.Ack(false))
	default:
		err := c.runHandler(ctx, j, d)
		c.dedup.end(d.MessageId, err == nil)
		c.settle(ctx, j, d, err)
	}
}

// runHandler calls the handler. A message from a stream (c.offsets is not nil) cannot be requeued, so in
// that case runHandler retries until the handler succeeds or returns ErrDeadLetter, or until the
// subscription ends.
func (c *Consumer) runHandler(ctx context.Context, j job, d *amqp.Delivery) error {
	for failures := 0; ; failures++ {
		err := c.invoke(ctx, d)
		if err == nil || c.offsets == nil || errors.Is(err, ErrDeadLetter) || j.sub.IsDone() {
			return err
		}
		c.counters.failed.Add(1)
		c.cfg.logger.Warn("handler failed", "queue", c.queue, "message", d.MessageId, "error", err)
		if sleep(j.sub.run.ctx, c.cfg.retryBackoff.equalJitter(failures)) != nil || ctx.Err() != nil {
			return err
		}
	}
}

// invoke calls the hook that was set with [WithHandleHook], and then the handler, once each. A panic in
// either is converted into an error for this message. The hook returns a function, done, that receives the
// result. A panic in done is logged and does not change the result.
func (c *Consumer) invoke(ctx context.Context, delivery *amqp.Delivery) (err error) {
	d := newDelivery(c.queue, delivery)
	logPanic := func(message string, p any) {
		c.cfg.logger.Error(message, "queue", c.queue, "message", d.ID, "panic", p, "stack", string(debug.Stack()))
	}
	var done func(error)
	// Deferred functions run in reverse order, so done sees the error that the next one makes of a panic.
	defer func() {
		defer func() {
			if p := recover(); p != nil {
				logPanic("handle hook panicked", p)
			}
		}()
		if done != nil {
			done(err)
		}
	}()
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("handler panicked: %v", p)
			logPanic("handler panicked", p)
		}
	}()
	if c.cfg.handleHook != nil {
		ctx, done = c.cfg.handleHook(ctx, d)
	}
	return c.handle(ctx, d)
}

// settle acknowledges a message if its handler succeeded, and rejects it otherwise. It uses basic.reject
// rather than basic.nack. Since RabbitMQ 4.3, only a reject counts against the delivery limit, and a nack
// means that the message was not attempted. In earlier versions, both counted.
func (c *Consumer) settle(ctx context.Context, j job, d *amqp.Delivery, err error) {
	switch {
	case err == nil:
		c.counters.handled.Add(1)
		c.failures.forget(d.MessageId)
		c.finish(j.sub, d, d.Ack(false))
	case errors.Is(err, ErrDeadLetter):
		c.cfg.logger.Warn("message dead-lettered", "queue", c.queue, "message", d.MessageId, "error", err)
		c.counters.deadLettered.Add(1)
		c.failures.forget(d.MessageId)
		c.finish(j.sub, d, d.Reject(false))
	case c.offsets != nil: // the next subscription to the stream will read the message again
		j.sub.endDelivery()
	default:
		c.cfg.logger.Warn("handler failed", "queue", c.queue, "message", d.MessageId, "error", err)
		c.counters.failed.Add(1)
		c.retry(ctx, j, c.cfg.retryBackoff.equalJitter(c.failures.add(d)-1))
	}
}

// retry makes a failed message available again after a delay.
func (c *Consumer) retry(ctx context.Context, j job, delay time.Duration) {
	// Since RabbitMQ 4.3, a nack does not count as a failed delivery, and a queue can delay a rejected message.
	// Before, every way of returning a message counts. An unknown version is assumed to be recent.
	major, minor, known := parseVersion(j.sub.Conn.Property("version"))
	isRecent := !known || major > 4 || major == 4 && minor >= 3
	requeue := j.delivery.Reject
	switch isProtected := c.needsProtection(ctx, j.sub, &j.delivery); {
	case isProtected && isRecent:
		requeue = func(bool) error { return j.delivery.Nack(false, true) }
	case isProtected:
		// Keep the message. If the consumer stops first, closing the channel returns it.
		j.isRetry = true
		go j.sub.scheduleRetry(delay, func() { // without a delay, a worker would wait for itself
			if !j.sub.submit(j) {
				j.sub.endDelivery()
			}
		})
		return
	case c.cfg.retryByQueue && isRecent:
		delay = 0
	}
	j.sub.scheduleRetry(delay, func() {
		c.countLostAck(j.sub, requeue(true))
		j.sub.endDelivery()
	})
}

// parseVersion returns the release series of a RabbitMQ version, such as "4.3.1".
func parseVersion(version string) (major, minor int, known bool) {
	n, _ := fmt.Sscanf(version, "%d.%d", &major, &minor)
	return major, minor, n == 2
}

// finish records that a message has been acknowledged or dead-lettered. err is the result of sending the
// ack or the reject.
func (c *Consumer) finish(sub *subscription, d *amqp.Delivery, err error) {
	defer sub.endDelivery()
	if c.offsets != nil {
		c.offsets.end(headerInt(d.Headers[streamOffsetKey]))
	}
	if c.countLostAck(sub, err) && (sub.run.lastHealthy.Load() == sub || sub.run.ctx.Err() != nil) {
		sub.run.acksLost.Add(1)
	}
}

// countLostAck reports whether an ack, nack or reject may not have reached the broker, and counts it if so.
// err is the result of sending it. If it was lost, the subscription has ended, and the broker will
// redeliver the message.
func (c *Consumer) countLostAck(sub *subscription, err error) (lost bool) {
	lost = err != nil || sub.IsDone()
	if lost {
		c.counters.acksLost.Add(1)
	}
	return lost
}
