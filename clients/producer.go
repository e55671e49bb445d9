package clients

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"warren/clients/internal/transport"
)

// Producer publishes messages and reports the outcome of each. It is safe for concurrent use.
//
// A message that is reported as confirmed is in the queue. For a quorum queue, this means that a majority
// of the replicas have written it to disk. If the connection is lost before a message is confirmed, the
// message is republished with the same ID. It can therefore be in the queue more than once, but it is never
// dropped silently.
//
// Messages that are published by one goroutine reach a queue in order, as long as no connection is lost and
// no message is nacked. Otherwise, republished messages can arrive out of order. If order matters more than
// throughput, wait for each call to Publish to return before making the next.
//
// The broker closes the channel if a message is published to an exchange that does not exist or that the
// user cannot write to. All other messages in flight are then republished and can be duplicated. If your
// application accepts exchange names from other sources, use a separate Producer for those messages.
type Producer struct {
	cfg    producerConfig
	opener *channelOpener

	ctx     context.Context // cancelled to stop the producer's goroutines
	stop    context.CancelFunc
	stopped chan struct{} // closed when run has returned
	closing chan struct{} // closed when the producer stops accepting messages
	work    chan struct{} // wakes the goroutine that sends messages
	hooks   callbackQueue // runs outcome callbacks: the functions that the publish hook returns
	// window limits the number of pending messages. Each message holds one permit until its outcome is known
	// and its outcome callback, if any, has run. The messages themselves are listed in tracker.window.
	window semaphore

	mu        sync.Mutex // guards the fields below; never held while blocking
	tracker   *confirmTracker
	closeCtx  context.Context // limits how long closing the connection can take
	current   *session        // the channel that is used for publishing; nil while disconnected
	successor *session        // replaces current once no confirms are outstanding; may be nil
	reaper    *time.Timer     // periodically checks pending messages for timeouts; see reap
	// failures and firstFailure summarize the PublishAsync failures that have not been logged yet.
	failures     int
	firstFailure error
}

// NewProducer creates a producer with a dedicated connection to the cluster at the given endpoints, which
// are AMQP URIs such as "amqp://user:password@host:5672/vhost". The endpoints are tried in order, both
// initially and whenever the connection is lost, until Close is called. NewProducer does not wait for a
// connection, so it returns an error only if its arguments are invalid.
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

// NewProducer creates a producer that uses its own channel on the client's connection. Passing
// [WithAffinity], or a connection [Option] other than [WithLogger] or [WithStateChange], is an error.
func (c *Client) NewProducer(opts ...ProducerOption) (*Producer, error) {
	cfg, err := newProducerConfig(c.connector.cfg, opts)
	if err = errors.Join(err, cfg.checkSameConnection(c.connector.cfg)); err != nil {
		return nil, fmt.Errorf("new producer: %w", err)
	}
	if cfg.locate != nil {
		return nil, errors.New("new producer: WithAffinity requires a dedicated connection: use " +
			"clients.NewProducer instead of Client.NewProducer")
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
	p.opener.silenceTimeout = cfg.confirmTimeout
	p.tracker = newConfirmTracker(&p.cfg, !connector.dedicated, connector.scaleTimeout, p)
	p.ctx, p.stop = context.WithCancel(connector.ctx)
	p.closeCtx = p.ctx
	// Create the timer in the stopped state, so the duration is arbitrary. accept starts it.
	p.reaper = time.AfterFunc(time.Hour, p.reap)
	p.reaper.Stop() // the timer runs only while the window contains messages
	go p.run()
	return p
}

// Publish publishes a message and waits for the outcome. It returns nil if the broker confirmed the
// message. Otherwise the error matches [ErrChannelException], [ErrUnconfirmed], [ErrNacked] or
// [ErrUnroutable], in which case it is a [*PublishError], or it matches [ErrInvalidMessage] or [ErrClosed].
// Test for the errors in this order, because an error can match more than one of them.
//
// If the connection is lost or the broker nacks the message, Publish retries until ctx is done or the
// timeout set by [WithPublishTimeout] expires. An exchange nacks a message if any of its queues is full or
// unavailable, but the other queues receive a copy on every attempt. A nacked message that was published
// through an exchange is therefore retried only a few times.
//
// If the window is full, Publish first waits for a free slot. It always returns when ctx is done, even if
// the broker is unresponsive.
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

// PublishAsync publishes a message and returns a [Confirmation] without waiting for the outcome. It blocks
// only while the window is full. The error matches [ErrInvalidMessage], [ErrClosed], or [ErrUnconfirmed] if
// ctx was done before a slot in the window became free.
//
// As with Publish, the producer gives up on the message when ctx is done. Do not pass the context of an
// HTTP request, or a context that is cancelled when your function returns. Instead, pass
// context.WithTimeout(context.WithoutCancel(ctx), ...), and cancel it when the Confirmation is done.
// Without the timeout, PublishAsync would block for as long as an outage keeps the window full.
//
// If you do not check the Confirmation, failures appear only in the log (see [WithLogger]).
func (p *Producer) PublishAsync(ctx context.Context, m Message) (*Confirmation, error) {
	return p.publish(ctx, m, false)
}

// publish implements Publish and PublishAsync. awaited reports whether the caller waits for the outcome.
func (p *Producer) publish(ctx context.Context, m Message, awaited bool) (*Confirmation, error) {
	now := time.Now()
	m.setDefaults(now)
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

// recoverHook wraps done, the outcome callback that the publish hook returned for the message with the
// given ID, so that a panic is logged. The callback usually runs on one of the producer's goroutines, where
// a panic would crash the application. recoverHook returns nil if done is nil.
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

// accept adds a message to the window, waiting for a free slot until ctx is done. The publish timeout
// starts once the message has a slot.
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
		outgoing:       outgoing{destination{m.Exchange, m.RoutingKey}, !m.NotMandatory, m.toPublishing()},
		propertiesSize: size,
		acceptedAt:     now,
		deadline:       time.Now().Add(p.cfg.publishTimeout),
		ctx:            ctx,
		hook:           hook,
		callerWaits:    awaited,
		done:           make(chan struct{}),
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

// Close stops accepting messages and waits until the outcome of every message in flight is known or ctx is
// done. It then closes the connection, or only its channel if the connection is shared.
//
// If any messages are still unconfirmed, Close returns an [*UnconfirmedError] that lists them, and their
// Confirmations also fail. A nil result does not mean that every message was confirmed, because Close does
// not repeat errors that Publish or a Confirmation has already reported.
//
// A second call to Close waits for the first call to finish.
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

	// Acquiring every permit waits until no message is pending. cause is nil unless ctx is done first.
	cause := p.window.drain(ctx)

	// A write may be blocked, so closing has a timeout even if ctx has no deadline.
	// It allows for two slow responses: one for the channel, and one for the connection.
	latency := p.opener.connector.handshakeLatency.Last()
	ctx, cancel := context.WithTimeout(ctx, max(closeTimeout, 2*transport.LatencyFactor*latency))
	defer cancel()
	var unconfirmedIDs []string
	p.mu.Lock()
	for m := range p.tracker.window.all() {
		unconfirmedIDs = append(unconfirmedIDs, m.MessageId)
	}
	p.tracker.failAll(ErrClosed)
	p.closeCtx = ctx
	p.stop()
	p.mu.Unlock()
	p.awaitStop(ctx)
	if len(unconfirmedIDs) == 0 {
		return nil
	}
	return &UnconfirmedError{MessageIDs: unconfirmedIDs, Cause: cause}
}

func (p *Producer) isClosing() bool {
	select {
	case <-p.closing:
		return true
	default:
		return false
	}
}

// stopTimeout is how long Close waits for the producer's goroutines after it has aborted the connection.
// The wait needs a limit because a goroutine could be blocked in the application's logger.
const stopTimeout = time.Second

// awaitStop waits for the producer's goroutines to exit. If ctx is done first, it aborts a dedicated
// connection, which unblocks any call that is waiting for the broker. On a shared connection, it returns
// and lets the goroutines exit later.
func (p *Producer) awaitStop(ctx context.Context) {
	select {
	case <-p.stopped:
		return
	case <-ctx.Done():
	}
	if !p.opener.connector.dedicated {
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

// Stats returns a snapshot of the producer's counters.
func (p *Producer) Stats() ProducerStats {
	p.mu.Lock()
	defer p.mu.Unlock()
	stats := p.tracker.stats
	stats.InFlight = p.tracker.window.length
	return stats
}

// lastError returns the reason why the producer currently cannot publish, or nil if it is connected.
func (p *Producer) lastError() error { return p.opener.state.lastError() }

// retryAfter schedules a nacked message to be republished after d.
func (p *Producer) retryAfter(m *pendingMessage, d time.Duration) *time.Timer {
	return time.AfterFunc(d, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.tracker.retry(m)
	})
}

// settleLocked reports the outcome of a message to the application. outcomeErr is nil if the message was
// confirmed. Otherwise, outcomeErr and cause become the Err and Cause of a PublishError. p.mu must be held.
func (p *Producer) settleLocked(m *pendingMessage, outcomeErr, cause error) {
	if outcomeErr != nil {
		m.err = &PublishError{
			MessageID: m.MessageId, Attempts: m.attempts, Err: outcomeErr, Cause: cause, Unknown: m.maybeStored,
		}
	}
	m.latency = time.Since(m.acceptedAt)
	close(m.done)
	if m.err != nil && !m.callerWaits {
		p.noteFailureLocked(m.err)
	}
	hook := m.hook
	err := m.err
	if hook == nil {
		p.window.release()
		return
	}
	m.hook = nil
	p.hooks.add(func() {
		defer p.window.release() // a slow hook applies backpressure instead of accumulating calls
		hook(err)
	}, 0)
}

// failuresInterval is the period over which failures are combined into one log record.
const failuresInterval = time.Second

// noteFailureLocked schedules a failure to be logged, because the application may never check it.
func (p *Producer) noteFailureLocked(err error) {
	p.failures++
	if p.failures == 1 {
		p.firstFailure = err
		time.AfterFunc(failuresInterval, p.logFailures)
	}
}

func (p *Producer) logFailures() {
	p.mu.Lock()
	failures := p.failures
	firstErr := p.firstFailure
	p.failures = 0
	p.firstFailure = nil
	p.mu.Unlock()
	if failures > 0 {
		p.cfg.logger.Warn("messages not confirmed", "messages", failures, "error", firstErr)
	}
}
