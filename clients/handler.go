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

// job is one message to handle, and the subscription it came from, which its acknowledgement must go back to.
type job struct {
	sub      *subscription
	delivery amqp.Delivery
}

// handlerPool runs a fixed number of handlers. It outlives sessions, so that a handler that takes long
// neither delays the next subscription nor adds to the number of handlers.
type handlerPool struct {
	jobs    chan job
	kill    context.CancelFunc
	workers sync.WaitGroup
}

// startHandlerPool starts the workers. Their context holds the values of ctx, but goes on after ctx is done.
func startHandlerPool(ctx context.Context, size int, process func(context.Context, job)) *handlerPool {
	p := &handlerPool{jobs: make(chan job)}
	ctx, p.kill = context.WithCancel(context.WithoutCancel(ctx))
	for range size {
		p.workers.Go(func() {
			for j := range p.jobs {
				process(ctx, j)
			}
		})
	}
	return p
}

// stop takes no more jobs and waits for those under way; after the timeout it cancels their context and waits
// no longer.
func (p *handlerPool) stop(timeout time.Duration) error {
	close(p.jobs)
	defer p.kill()
	idle := make(chan struct{})
	go func() {
		p.workers.Wait()
		close(idle)
	}()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-idle:
		return nil
	case <-timer.C:
		return fmt.Errorf("handlers did not finish %w", transport.Timeout(timeout))
	}
}

// process handles one message and tells the broker what became of it.
func (c *Consumer) process(ctx context.Context, j job) {
	d := &j.delivery
	c.counters.delivered.Add(1)
	if d.Redelivered {
		c.counters.redelivered.Add(1)
	}
	if c.dedup == nil || d.MessageId == "" {
		c.settle(j, d, c.call(ctx, j, d))
		return
	}
	first, err := c.dedup.begin(ctx, d.MessageId)
	switch {
	case err != nil: // the time to shut down is over; the message stays unacknowledged
	case !first:
		c.counters.duplicates.Add(1)
		c.finish(j.sub, d, d.Ack(false))
	default:
		err := c.call(ctx, j, d)
		c.dedup.end(d.MessageId, err == nil)
		c.settle(j, d, err)
	}
}

// call calls the handler, and with a message of a stream, which cannot go back, calls it until it succeeds or
// will never.
func (c *Consumer) call(ctx context.Context, j job, d *amqp.Delivery) error {
	for failures := 0; ; failures++ {
		err := c.invoke(ctx, d)
		if err == nil || c.offsets == nil || errors.Is(err, ErrDeadLetter) || j.sub.IsDone() {
			return err
		}
		c.counters.failed.Add(1)
		c.cfg.logger.Warn("handler failed", "queue", c.queue, "message", d.MessageId, "error", err)
		if sleep(j.sub.run, c.cfg.retry.equalJitter(failures)) != nil || ctx.Err() != nil {
			return err
		}
	}
}

// invoke calls the handler. A panic is an error of this message and of no other. A panic of the function that
// is told the result does not change the result.
func (c *Consumer) invoke(ctx context.Context, delivery *amqp.Delivery) (err error) {
	d := newDelivery(c.queue, delivery)
	logPanic := func(what string, p any) {
		c.cfg.logger.Error(what, "queue", c.queue, "message", d.ID, "panic", p, "stack", string(debug.Stack()))
	}
	var done func(error)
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

// settle acknowledges a message whose handler has succeeded, and refuses it otherwise. It does so with
// basic.reject, never basic.nack: since RabbitMQ 4.3 only a reject counts as a failure against the delivery
// limit, while a nack means that the message was not tried. Before, both counted.
func (c *Consumer) settle(j job, d *amqp.Delivery, err error) {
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
	case c.offsets != nil: // not settled: to be delivered again by the next subscription
		j.sub.settle()
	default:
		c.cfg.logger.Warn("handler failed", "queue", c.queue, "message", d.MessageId, "error", err)
		c.counters.failed.Add(1)
		failures := c.failures.add(d)
		pause := c.cfg.retry.equalJitter(failures - 1)
		if c.cfg.retryByQueue && delaysRetries(j.sub.Conn.Property("version")) {
			pause = 0
		}
		j.sub.later(pause, func() {
			err := d.Reject(true)
			j.sub.settle()
			c.countLostAck(j.sub, err)
		})
	}
}

// delaysRetries reports whether quorum queues of a RabbitMQ version, such as "4.3.1", can make failed
// messages wait. One that does not tell its version is taken at the application's word.
func delaysRetries(version string) bool {
	var major, minor int
	if n, _ := fmt.Sscanf(version, "%d.%d", &major, &minor); n < 2 {
		return true
	}
	return major > 4 || major == 4 && minor >= 3
}

// giveBack returns a message that no handler has seen to the queue. It is called when Run is to end, which
// must not wait for a write that is stuck.
func (c *Consumer) giveBack(sub *subscription, d amqp.Delivery) {
	sub.settle()
	if sub.IsDone() {
		c.counters.acksLost.Add(1)
		return
	}
	ctx, cancel := transport.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	c.countLostAck(sub, sub.Call(ctx, "give back", func() error { return d.Nack(false, true) }))
}

// finish records that the broker was told that a message is done.
func (c *Consumer) finish(sub *subscription, d *amqp.Delivery, err error) {
	sub.settle()
	if c.offsets != nil {
		c.offsets.end(headerInt(d.Headers[streamOffsetKey]))
	}
	if c.countLostAck(sub, err) {
		sub.acksLost.Add(1) // first, so that stop misses none
		c.acksLost.Add(1)
	}
}

// countLostAck looks at whether the broker was told something about a message. If not, the subscription is
// over, and the broker will deliver the message again.
func (c *Consumer) countLostAck(sub *subscription, err error) (lost bool) {
	lost = err != nil || sub.IsDone()
	if lost {
		c.counters.acksLost.Add(1)
	}
	return lost
}
