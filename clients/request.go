package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// directReplyTo is RabbitMQ's pseudo-queue for replies. Replies are delivered directly to the channel that
// sent the request, so no queue needs to be declared.
const directReplyTo = "amq.rabbitmq.reply-to"

// ErrNoReply means that a request was sent, but the connection was lost or the context was done before a
// reply arrived. The request may have been handled.
var ErrNoReply = errors.New("no reply")

// Requester sends requests and receives replies using RabbitMQ's direct reply-to. It is safe for concurrent
// use.
//
// Each request is sent once, as a transient message, and stays in its queue until it is handled or expires.
// If the connection is lost in the meantime, no reply arrives. Retry a request only if it is idempotent.
// For work that must not be lost, use a [Producer] instead.
type Requester struct {
	opener  *channelOpener
	ctx     context.Context
	stop    context.CancelFunc
	stopped chan struct{}
	writing chan struct{} // a semaphore that is held while a request is being written

	confirmTimeouts atomic.Int32      // consecutive connections that were closed because a confirm was overdue
	confirmLatency  transport.Latency // how long the latest confirm took

	mu         sync.Mutex // guards the fields below; never held while blocking
	current    *requestChannel
	changed    chan struct{}       // closed when current changes
	requests   map[string]*request // pending requests by correlation ID
	refusalErr error               // if not nil, requests fail with this error instead of waiting for a channel
}

// requestChannel is a channel for requests and their replies.
type requestChannel struct {
	*transport.Channel
	replies     <-chan amqp.Delivery
	lastServed  transport.Timestamp // the time of the last confirm or reply
	unconfirmed map[string]int      // unconfirmed requests by exchange; guarded by Requester.mu
}

// request is a request that is waiting for its reply.
type request struct {
	exchange      string
	channel       *requestChannel
	reply         chan reply // has a buffer of one
	ackedOrNacked bool       // whether the request was acked or nacked; guarded by Requester.mu
}

// reply is the outcome of a request: either the reply message or an error.
type reply struct {
	delivery Delivery
	err      error
}

// NewRequester creates a requester that uses its own channel on the client's connection. Reuse it for many
// requests, and close it when it is no longer needed.
func (c *Client) NewRequester() *Requester {
	r := &Requester{
		opener:   newChannelOpener(c.connector, &c.connector.cfg),
		stopped:  make(chan struct{}),
		writing:  make(chan struct{}, 1),
		changed:  make(chan struct{}),
		requests: make(map[string]*request),
	}
	r.ctx, r.stop = context.WithCancel(c.connector.ctx)
	go r.run()
	return r
}

// Request sends a message and waits for the reply until ctx is done. Pass a context with a deadline,
// because a reply may never arrive. Request sets ReplyTo and CorrelationID. If Expiration is empty, it also
// sets Expiration so that the request expires at the deadline of ctx.
//
// The error matches [ErrUnroutable] if no queue is bound, [ErrInvalidMessage] if the message cannot be
// encoded, [ErrClosed] after Close, and [ErrNoReply] if the request was sent but no reply arrived. Any
// other error means that the request was not delivered.
//
// If the exchange does not exist or the user cannot write to it, the error matches [ErrChannelException].
// The broker then closes the channel on which all replies arrive, so every other pending request fails with
// ErrNoReply. This request also fails with ErrNoReply if other requests to the same exchange were in
// flight. If your application accepts exchange names from other sources, use a separate Requester for those
// requests.
func (r *Requester) Request(ctx context.Context, m Message) (Delivery, error) {
	now := time.Now()
	m.setDefaults(now)
	m.CorrelationID = newUUID()
	m.ReplyTo = directReplyTo
	m.Transient = true
	m.NotMandatory = false
	if deadline, hasDeadline := ctx.Deadline(); hasDeadline && m.Expiration == "" {
		m.Expiration = strconv.FormatInt(max(deadline.Sub(now).Milliseconds(), 1), 10)
	}
	size, err := m.prepare()
	if err != nil {
		return Delivery{}, err
	}
	for {
		ch, err := r.channel(ctx)
		if err != nil {
			return Delivery{}, fmt.Errorf("request %s: %w", m.ID, err)
		}
		delivery, err := r.roundTrip(ctx, ch, m, size)
		// Repeat the request only if it was refused because the connection's OAuth token has expired. relogin
		// then closes the connection, so that the next attempt logs in again.
		if !errors.Is(err, ErrChannelException) || !r.opener.connector.relogin(ch.Conn, err) {
			return delivery, err
		}
	}
}

// roundTrip sends a request on ch and waits for the reply. size is the size of the request's properties, in
// bytes.
func (r *Requester) roundTrip(
	ctx context.Context, ch *requestChannel, m Message, size int,
) (Delivery, error) {
	if err := checkFits(size, ch.Conn.MaxProperties()); err != nil {
		return Delivery{}, fmt.Errorf("request %s: %w: %w", m.ID, ErrInvalidMessage, err)
	}
	req := &request{exchange: m.Exchange, channel: ch, reply: make(chan reply, 1)}
	r.mu.Lock()
	r.requests[m.CorrelationID] = req
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		delete(r.requests, m.CorrelationID)
		r.mu.Unlock()
	}()
	if err := r.write(ctx, req, m); err != nil {
		return Delivery{}, fmt.Errorf("request %s: %w", m.ID, err)
	}
	var cause error
	select {
	case response := <-req.reply:
		return response.result(m.ID)
	case <-ch.Done():
		cause = ch.Cause()
	case <-ctx.Done():
		cause = ctx.Err()
	}
	select {
	case response := <-req.reply: // the reply arrived at the same moment
		return response.result(m.ID)
	default:
		return Delivery{}, fmt.Errorf("request %s: %w", m.ID, r.noReplyError(req, cause))
	}
}

// result returns the delivery, or the error annotated with the ID of the request.
func (r reply) result(id string) (Delivery, error) {
	if r.err != nil {
		return Delivery{}, fmt.Errorf("request %s: %w", id, r.err)
	}
	return r.delivery, nil
}

// channel returns the current channel. If there is none, it waits until one is open or ctx is done.
func (r *Requester) channel(ctx context.Context) (*requestChannel, error) {
	for {
		r.mu.Lock()
		ch := r.current
		changed := r.changed
		refusalErr := r.refusalErr
		r.mu.Unlock()
		switch {
		case ch != nil && !ch.IsDone():
			return ch, nil
		case refusalErr != nil:
			return nil, refusalErr
		}
		select {
		case <-changed:
		case <-r.ctx.Done():
			return nil, ErrClosed
		case <-ctx.Done():
			return nil, withReason(ctx.Err(), r.opener.state.lastError())
		}
	}
}

// write publishes a request. The write can block if the broker has blocked the connection. In that case it
// continues in the background after ctx is done, and later requests wait for it.
func (r *Requester) write(ctx context.Context, req *request, m Message) error {
	ch := req.channel
	select {
	case r.writing <- struct{}{}:
	case <-ch.Done():
		return ch.Cause()
	case <-ctx.Done():
		return ctx.Err()
	}
	r.mu.Lock()
	ch.unconfirmed[req.exchange]++
	r.mu.Unlock()
	written := make(chan error, 1)
	go func() {
		confirmation, err := ch.PublishWithDeferredConfirm(m.Exchange, m.RoutingKey, true, false, m.toPublishing())
		<-r.writing
		written <- err
		if err == nil {
			r.awaitConfirm(req, confirmation)
		}
	}()
	select {
	case err := <-written:
		if err != nil {
			return r.noReplyError(req, err)
		}
		return nil
	case <-ch.Done():
		return r.noReplyError(req, ch.Cause())
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrNoReply, ctx.Err())
	}
}

// run keeps a channel open until the requester is closed.
func (r *Requester) run() {
	defer close(r.stopped)
	defer r.opener.state.set(Closed, "", nil)
	for r.ctx.Err() == nil {
		var next *requestChannel
		_, err := r.opener.connect(r.ctx, func(ctx context.Context, ch *transport.Channel) (err error) {
			next, err = r.subscribe(ctx, ch)
			return err
		})
		r.setChannel(next, err)
		if err != nil {
			continue // the login was refused, but an operator may fix that
		}
		r.opener.markConnected(next.Conn)
		r.receive(next)
		r.setChannel(nil, nil)
		_ = next.Close(context.Background())
		if errors.Is(next.Conn.Cause(), ErrConfirmTimeout) {
			r.confirmTimeouts.Add(1)
		}
		if r.ctx.Err() == nil {
			// Record the channel as one that did useful work, and on which no call was pending.
			r.opener.recordLoss(next.Conn, channelError(next.Cause()), true, false)
		}
	}
}

// subscribe sets up a new channel to receive replies, confirms and returned requests.
func (r *Requester) subscribe(ctx context.Context, ch *transport.Channel) (*requestChannel, error) {
	if err := enableConfirms(ctx, ch); err != nil {
		return nil, err
	}
	replies, err := transport.Await(ctx, ch, "consume replies", func() (<-chan amqp.Delivery, error) {
		return ch.Consume(directReplyTo, "", true, false, false, false, nil)
	})
	if err != nil {
		return nil, err
	}
	r.confirmLatency.Record(ch.Conn.Latency.Last()) // the best estimate until a confirm arrives
	returns := ch.NotifyReturn(make(chan amqp.Return, 16))
	ch.Listen(func() {
		for returned := range returns {
			err := fmt.Errorf("%w: %d %s", ErrUnroutable, returned.ReplyCode, returned.ReplyText)
			r.dispatch(returned.CorrelationId, reply{err: err})
		}
	})
	return &requestChannel{Channel: ch, replies: replies, unconfirmed: make(map[string]int)}, nil
}

// setChannel sets the current channel, or the error that explains why no channel can be opened.
func (r *Requester) setChannel(ch *requestChannel, refusalErr error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() != nil {
		refusalErr = ErrClosed
	}
	r.current = ch
	r.refusalErr = refusalErr
	close(r.changed)
	r.changed = make(chan struct{})
}

// receive dispatches replies until the channel is closed.
func (r *Requester) receive(ch *requestChannel) {
	for {
		select {
		case d, open := <-ch.replies:
			if !open {
				if !ch.IsClosed() {
					ch.Fail(ErrCancelled)
				}
				<-ch.Done()
				return
			}
			r.markServed(ch)
			r.dispatch(d.CorrelationId, reply{delivery: newDelivery(directReplyTo, &d)})
		case <-ch.Done():
			return
		case <-r.ctx.Done():
			ch.Fail(ErrClosed) // pending requests fail with this error
			return
		}
	}
}

// dispatch delivers a reply to the request with the given correlation ID, if that request is still waiting.
func (r *Requester) dispatch(id string, response reply) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if req := r.requests[id]; req != nil {
		select {
		case req.reply <- response:
		default: // the request already has a reply
		}
	}
}

// Close stops the requester, which causes pending requests to fail. It returns when the channel is closed
// or ctx is done.
func (r *Requester) Close(ctx context.Context) error {
	r.stop()
	select {
	case <-r.stopped:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Respond returns a [Handler] that replies to requests. The message that answer returns is published to the
// request's ReplyTo, with the request's CorrelationID, as a transient message. The request is acknowledged
// when the reply is confirmed, or when the requester turns out to be gone. If answer returns an error, no
// reply is sent, and the request is retried as with any other Handler.
//
// While the node that hosts a classic queue is down, RabbitMQ 3.10 behaves as if the queue did not exist,
// so a reply to that queue is lost. This does not affect a [Requester], whose replies do not use a queue.
func Respond(p *Producer, answer func(ctx context.Context, request Delivery) (Message, error)) Handler {
	return func(ctx context.Context, request Delivery) error {
		if request.ReplyTo == "" {
			return fmt.Errorf("request %s has no reply-to: %w", request.ID, ErrDeadLetter)
		}
		m, err := answer(ctx, request)
		if err != nil {
			return err
		}
		m.Exchange = ""
		m.RoutingKey = request.ReplyTo
		m.CorrelationID = request.CorrelationID
		m.Transient = true
		if strings.HasPrefix(request.ReplyTo, directReplyTo) {
			m.NotMandatory = true // RabbitMQ before 4.2 delivers direct replies but also returns them
		}
		err = p.Publish(ctx, m)
		if errors.Is(err, ErrUnroutable) {
			return nil // the requester is gone
		}
		return err
	}
}

// awaitConfirm waits for the broker to confirm a request, and closes the connection if the confirm is
// overdue. A node that is partitioned from its peers keeps its connections open and accepts requests that
// never reach a queue. The missing confirm is the only sign of this, because a slow reply is normal.
//
// If other requests or other users of the connection received responses in the meantime, only the request's
// queue is affected, and the connection stays open.
func (r *Requester) awaitConfirm(req *request, confirmation *amqp.DeferredConfirmation) {
	ch := req.channel
	overdue := false
	began := time.Now()
	for {
		timeout := r.opener.connector.scaleTimeout(r.opener.silenceTimeout, int(r.confirmTimeouts.Load()))
		remembered := min(transport.LatencyFactor*r.confirmLatency.Last(), oldLatencyLimit*r.opener.silenceTimeout)
		timeout = r.confirmLatency.Extend(max(timeout, remembered))
		var timeoutC <-chan time.Time // stays nil while the broker has blocked the connection
		blocking, changed := ch.Conn.Blocking()
		if !blocking.Active && !overdue {
			timeoutC = time.After(timeout)
		}
		select {
		case <-changed:
			began = time.Now()
			continue
		case <-confirmation.Done():
			if confirmation.Acked() || !ch.IsClosed() { // amqp091-go reports a nack when the channel closes
				r.confirmLatency.Record(time.Since(began))
				r.markServed(ch)
				r.mu.Lock()
				ch.unconfirmed[req.exchange]--
				req.ackedOrNacked = true
				r.mu.Unlock()
			}
			return
		case <-ch.Done():
			return
		case <-timeoutC:
		}
		cause := fmt.Errorf("%w: a request was not confirmed: %w", ErrConfirmTimeout, transport.Timeout(timeout))
		if ch.lastServed.Since() >= timeout {
			ch.Conn.ReportSilence(cause, timeout)
		}
		overdue = true // keep waiting until the confirm arrives or the channel closes
	}
}

// markServed records that the broker has sent a confirm or a reply.
func (r *Requester) markServed(ch *requestChannel) {
	r.confirmTimeouts.Store(0)
	ch.lastServed.Touch()
	ch.Conn.MarkHealthy()
}

// noReplyError returns the error for a request that will get no reply because of cause.
//
// If an exchange is missing or forbidden, the broker closes the channel and names the exchange in the
// exception. The request that caused this was not delivered. However, if several requests to that exchange
// are unconfirmed, any of them could be the cause, and the others may have been handled.
func (r *Requester) noReplyError(req *request, cause error) error {
	exchange := "exchange '" + cmp.Or(req.exchange, "amq.default") + "'"
	r.mu.Lock()
	defer r.mu.Unlock()
	alone := !req.ackedOrNacked && req.channel.unconfirmed[req.exchange] == 1
	if alone && isCausedByMessage(cause) && strings.Contains(brokerReply(cause).Reason, exchange) {
		return fmt.Errorf("%w: %w", ErrChannelException, cause)
	}
	return fmt.Errorf("%w: %w", ErrNoReply, cause)
}
