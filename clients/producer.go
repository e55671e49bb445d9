package clients

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"
)

// Producer publishes messages and says what became of each. It is safe for concurrent use.
//
// What Publish reports as confirmed is in the queue: written to disk by a majority of its members, for a
// quorum queue. A message whose connection was lost before its confirm is published again, with the same id,
// so that it may be in the queue more than once, but it is never given up silently. Messages that one
// goroutine publishes reach a queue in that order as long as no connection is lost and none is nacked; after
// that, repetitions and stragglers may come later. Where order matters more than speed, wait for each Publish
// before the next.
//
// The broker closes the channel over a message whose exchange is missing or forbidden. What else is on its
// way is then published again, and may be in the queue twice. If your program takes the names of exchanges
// from others, use another Producer for these.
type Producer struct {
	cfg    producerConfig
	opener *channelOpener

	ctx     context.Context // ends when the work is to stop
	stop    context.CancelFunc
	stopped chan struct{} // closed when run has returned
	closing chan struct{} // closed when nothing more is accepted
	work    chan struct{} // has an element when the sender may have something to do
	hooks   callbackQueue
	// window is held by every message without an outcome, and by every outcome whose hook has not run yet.
	window semaphore

	mu        sync.Mutex // guards all that follows; nothing that waits is done while it is held
	tracker   *confirmTracker
	closeCtx  context.Context // limits closing the connection at the end
	current   *session        // nil while there is none
	successor *session        // to go on with when nothing is owed over the current one; nil if there is none
	reaper    *time.Timer
	// Failures that are not logged yet, of messages whose outcome nobody waits for.
	failures     int
	firstFailure error
}

// NewProducer makes a producer with a connection of its own to a cluster that is reached at any of the
// endpoints, AMQP URIs such as "amqp://user:password@host:5672/vhost". They are tried in the given order, and
// again whenever a connection is lost, until Close. NewProducer itself does not wait for a connection: its
// errors are mistakes in its arguments.
func NewProducer(endpoints []string, opts ...ProducerOption) (*Producer, error) {
	cfg, err := newProducerConfig(defaultConnectionConfig("warren-producer"), opts)
	if err != nil {
		return nil, fmt.Errorf("new producer: %w", err)
	}
	connector, err := newConnector(endpoints, cfg.connectionConfig, true)
	if err != nil {
		return nil, fmt.Errorf("new producer: %w", err)
	}
	return startProducer(connector, cfg), nil
}

// NewProducer makes a producer that publishes over the client's connection, on a channel of its own.
// WithAffinity is an error, and so are options of the connection but for WithLogger and WithStateChange.
func (c *Client) NewProducer(opts ...ProducerOption) (*Producer, error) {
	cfg, err := newProducerConfig(c.connector.cfg, opts)
	if err == nil {
		err = cfg.sameConnection(c.connector.cfg)
	}
	if err == nil && cfg.locate != nil {
		err = errors.New("affinity moves the connection, so that it needs one of its own: " +
			"use the function NewProducer")
	}
	if err != nil {
		return nil, fmt.Errorf("new producer: %w", err)
	}
	return startProducer(c.connector, cfg), nil
}

func startProducer(connector *connector, cfg producerConfig) *Producer {
	p := &Producer{
		cfg:     cfg,
		opener:  newChannelOpener(connector, &cfg.connectionConfig),
		stopped: make(chan struct{}),
		closing: make(chan struct{}),
		work:    make(chan struct{}, 1),
		window:  make(semaphore, cfg.window),
	}
	p.opener.silence = cfg.confirmTimeout
	// A producer's channel exception is about a message, not about a queue.
	p.opener.classify = func(err error) error { return err }
	p.tracker = newConfirmTracker(&p.cfg, !connector.private, connector.scaleTimeout, p)
	p.ctx, p.stop = context.WithCancel(connector.ctx)
	p.closeCtx = p.ctx
	p.reaper = time.AfterFunc(time.Hour, p.reap)
	p.reaper.Stop() // runs only while there is something in the window
	go p.run()
	return p
}

// Publish publishes a message and waits for its outcome: nil when the broker has confirmed it, otherwise a
// *PublishError that matches ErrChannelException, ErrUnconfirmed, ErrNacked or ErrUnroutable, or
// ErrInvalidMessage or ErrClosed. Check in this order, because an error may match several.
//
// Until ctx ends, and at most for the time set with WithPublishTimeout, a message is published again when its
// connection is lost or the broker nacks it. An exchange nacks it if one of its queues is full, and the
// others get a copy each time. So through an exchange it is published again a few times only. Publish returns
// when ctx ends, whatever the broker does. While the window is full, it waits for a place first.
func (p *Producer) Publish(ctx context.Context, m Message) error {
	c, err := p.publish(ctx, m, true)
	if err != nil {
		return err
	}
	select {
	case <-c.msg.done:
	case <-ctx.Done():
		p.mu.Lock()
		p.tracker.giveUp(&c.msg, ctx.Err())
		p.mu.Unlock()
	}
	return c.msg.err
}

// PublishAsync publishes a message without waiting for its outcome, which the Confirmation will hold. It
// waits only while the window is full, until ctx ends. The error matches ErrInvalidMessage, ErrClosed, or
// ErrUnconfirmed if ctx ended before there was room in the window.
//
// When ctx ends, the message is given up, as with Publish. The context of an HTTP request ends with the
// request, and one with a deferred cancel when your function returns. Instead of these, pass
// context.WithTimeout(context.WithoutCancel(ctx), ...), and cancel it when the Confirmation is done. Without
// the timeout, PublishAsync would wait for as long as an outage keeps the window full. If nobody looks at the
// Confirmation, only the log tells of a failure; see WithLogger.
func (p *Producer) PublishAsync(ctx context.Context, m Message) (*Confirmation, error) {
	return p.publish(ctx, m, false)
}

// publish publishes a message. awaited says that the caller will learn the outcome.
func (p *Producer) publish(ctx context.Context, m Message, awaited bool) (*Confirmation, error) {
	now := time.Now()
	m.complete(now)
	var hook func(error)
	if p.cfg.publishHook != nil {
		hook = p.recoverHook(p.cfg.publishHook(ctx, &m), m.ID)
	}
	c, err := p.accept(ctx, m, now, hook, awaited)
	if err != nil && hook != nil {
		hook(err)
	}
	return c, err
}

// recoverHook returns a function that calls done, unless that is nil, and logs a panic. Most calls are on one
// of the producer's goroutines, where it would end the program.
func (p *Producer) recoverHook(done func(error), id string) func(error) {
	if done == nil {
		return nil
	}
	return func(err error) {
		defer func() {
			if r := recover(); r != nil {
				p.cfg.logger.Error("publish hook panicked", "message", id, "panic", r, "stack", string(debug.Stack()))
			}
		}()
		done(err)
	}
}

// accept takes a message into the window, and waits for a place there until ctx ends. The message has all of
// its time from then on.
func (p *Producer) accept(
	ctx context.Context, m Message, now time.Time, hook func(error), awaited bool,
) (*Confirmation, error) {
	size, err := m.prepare()
	if err != nil {
		return nil, err
	}
	switch err := p.window.acquire(ctx, p.closing); {
	case errors.Is(err, ErrClosed):
		return nil, err
	case err != nil:
		return nil, &PublishError{MessageID: m.ID, Err: ErrUnconfirmed, Cause: withReason(err, p.lastError())}
	}
	c := &Confirmation{pendingMessage{
		outgoing: outgoing{destination{m.Exchange, m.RoutingKey}, !m.NotMandatory, m.publishing()},
		size:     size,
		accepted: now,
		deadline: time.Now().Add(p.cfg.publishTimeout),
		ctx:      ctx,
		hook:     hook,
		awaited:  awaited,
		done:     make(chan struct{}),
	}}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isClosing() {
		p.window.release()
		return nil, ErrClosed
	}
	if p.tracker.window.length == 0 {
		p.reaper.Reset(reapInterval)
	}
	p.tracker.accept(&c.msg)
	return c, nil
}

// Close accepts no more messages, waits until the outcome of all those in flight is known, or until ctx ends,
// and closes the connection, or its channel on a shared one. If any are left it returns an *UnconfirmedError
// that lists them, and their confirmations say so too. Nil does not mean that all messages were confirmed:
// Close does not report again what Publish or a Confirmation has reported before. Calling it again waits for
// the first call to be done.
func (p *Producer) Close(ctx context.Context) error {
	p.mu.Lock()
	if p.isClosing() {
		p.mu.Unlock()
		select {
		case <-p.stopped:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	close(p.closing)
	p.mu.Unlock()

	cause := p.window.drain(ctx)

	// Closing takes no longer than ctx, and not long without it either: a write may be stuck.
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	var left []string
	p.mu.Lock()
	for m := range p.tracker.window.all() {
		left = append(left, m.MessageId)
	}
	p.tracker.failAll(ErrClosed)
	p.closeCtx = ctx
	p.stop()
	p.mu.Unlock()
	p.awaitStop(ctx)
	if len(left) == 0 {
		return nil
	}
	return &UnconfirmedError{MessageIDs: left, Cause: cause}
}

func (p *Producer) isClosing() bool {
	select {
	case <-p.closing:
		return true
	default:
		return false
	}
}

// stopTimeout is how long the work may go on after its connection was aborted. The application's log may
// hang.
const stopTimeout = time.Second

// awaitStop waits until the work has stopped. When ctx ends it aborts a connection of the producer's own,
// which ends what still waits for the broker; a shared one ends it later.
func (p *Producer) awaitStop(ctx context.Context) {
	select {
	case <-p.stopped:
		return
	case <-ctx.Done():
	}
	if !p.opener.connector.private {
		return
	}
	p.mu.Lock()
	current := p.current
	p.mu.Unlock()
	if current != nil {
		current.Conn.Abort(ErrClosed)
	}
	select {
	case <-p.stopped:
	case <-time.After(stopTimeout):
	}
}

// Stats returns the counts so far.
func (p *Producer) Stats() ProducerStats {
	p.mu.Lock()
	defer p.mu.Unlock()
	stats := p.tracker.stats
	stats.InFlight = p.tracker.window.length
	return stats
}

// lastError is why messages do not flow right now; nil while they do.
func (p *Producer) lastError() error { return p.opener.state.lastError() }

// retryAfter has a nacked message sent again later.
func (p *Producer) retryAfter(m *pendingMessage, d time.Duration) *time.Timer {
	return time.AfterFunc(d, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.tracker.retry(m)
	})
}

// settleLocked tells the application the outcome of a message.
func (p *Producer) settleLocked(m *pendingMessage, outcome, cause error) {
	if outcome != nil {
		m.err = &PublishError{
			MessageID: m.MessageId, Attempts: m.attempts, Err: outcome, Cause: cause, Unknown: m.unknown,
		}
	}
	m.latency = time.Since(m.accepted)
	close(m.done)
	if m.err != nil && !m.awaited {
		p.noteFailureLocked(m.err)
	}
	hook, err := m.hook, m.err
	if hook == nil {
		p.window.release()
		return
	}
	m.hook = nil
	p.hooks.add(func() {
		defer p.window.release() // so that a slow hook slows down the callers instead of filling the memory
		hook(err)
	}, 0)
}

// failuresInterval is how long failures are gathered for one record in the log.
const failuresInterval = time.Second

// noteFailureLocked has a failure logged that the application may never look at.
func (p *Producer) noteFailureLocked(err error) {
	if p.failures++; p.failures == 1 {
		p.firstFailure = err
		time.AfterFunc(failuresInterval, p.logFailures)
	}
}

func (p *Producer) logFailures() {
	p.mu.Lock()
	failures, first := p.failures, p.firstFailure
	p.failures, p.firstFailure = 0, nil
	p.mu.Unlock()
	if failures > 0 {
		p.cfg.logger.Warn("messages not confirmed", "messages", failures, "error", first)
	}
}
