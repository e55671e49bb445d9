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

// directReplyTo is RabbitMQ's pseudo-queue for replies: they come straight over the channel that asked, and
// no queue is declared for them.
const directReplyTo = "amq.rabbitmq.reply-to"

// ErrNoReply says that a request was sent, and the connection was lost, or the context ended, before a reply
// came. The request may have been handled.
var ErrNoReply = errors.New("no reply")

// Requester sends requests and receives their replies, over RabbitMQ's direct reply-to. It is safe for
// concurrent use.
//
// A request is sent once, as a transient message, and stays in its queue until it is handled or expires. If
// the connection is lost in the meantime, there is no reply. Repeat a request only if that does no harm. Work
// that must be done for certain belongs in a queue, through a Producer.
type Requester struct {
	opener  *channelOpener
	ctx     context.Context
	stop    context.CancelFunc
	stopped chan struct{}
	writing chan struct{} // holds an element while a request is being written

	confirmTimeouts atomic.Int32 // connections in a row that were left because a confirm was overdue

	mu       sync.Mutex // guards all that follows; nothing that waits is done while it is held
	current  *requestChannel
	changed  chan struct{} // closed when current changes
	requests map[string]*request
	refusal  error // why there is no use in waiting for a channel; nil if there is
}

// requestChannel is a channel for requests and their replies.
type requestChannel struct {
	*transport.Channel
	replies     <-chan amqp.Delivery
	lastServed  transport.Timestamp // when the broker last confirmed a request or brought a reply
	unconfirmed map[string]int      // requests to each exchange that are not confirmed; guarded by Requester.mu
}

// request is one that awaits its reply.
type request struct {
	exchange  string
	channel   *requestChannel
	reply     chan reply // has room for one
	confirmed bool       // or nacked; guarded by Requester.mu
}

type reply struct {
	delivery Delivery
	err      error
}

// NewRequester makes a requester over the client's connection, on a channel of its own. Use one for many
// requests, and close it at the end.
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

// Request sends a message and waits for its reply until ctx ends. Give ctx a deadline: a reply may never
// come. The requester sets ReplyTo and CorrelationID. It also sets Expiration if that is empty, so that the
// request does not outlive ctx. The error matches ErrUnroutable if no queue is bound for it,
// ErrInvalidMessage if it can't be expressed, ErrClosed after Close, and ErrNoReply if it was sent but no
// reply came. Any other error means that nobody got it.
//
// If the exchange is missing, or the user may not write to it, the error matches ErrChannelException. The
// broker then closes the channel, to which all replies are tied. So all other requests that wait get
// ErrNoReply. So does this one if others to the exchange were on their way. If your program takes the names
// of exchanges from others, use another Requester for these.
func (r *Requester) Request(ctx context.Context, m Message) (Delivery, error) {
	now := time.Now()
	m.complete(now)
	m.CorrelationID, m.ReplyTo = newUUID(), directReplyTo
	m.Transient, m.NotMandatory = true, false
	if deadline, limited := ctx.Deadline(); limited && m.Expiration == "" {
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
		answer, err := r.roundTrip(ctx, ch, m, size)
		if !errors.Is(err, ErrChannelException) || !r.opener.connector.relogin(ch.Conn, err) {
			return answer, err
		}
	}
}

// roundTrip sends a request, whose properties have a size in bytes, over a channel, and waits for its reply.
func (r *Requester) roundTrip(
	ctx context.Context, ch *requestChannel, m Message, size int,
) (Delivery, error) {
	if err := checkFits(size, ch.Conn.MaxProperties()); err != nil {
		return Delivery{}, fmt.Errorf("request %s: %w: %w", m.ID, ErrInvalidMessage, err)
	}
	asked := &request{exchange: m.Exchange, channel: ch, reply: make(chan reply, 1)}
	r.mu.Lock()
	r.requests[m.CorrelationID] = asked
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		delete(r.requests, m.CorrelationID)
		r.mu.Unlock()
	}()
	if err := r.write(ctx, asked, m); err != nil {
		return Delivery{}, fmt.Errorf("request %s: %w", m.ID, err)
	}
	var end error
	select {
	case answer := <-asked.reply:
		return answer.of(m.ID)
	case <-ch.Done():
		end = ch.Cause()
	case <-ctx.Done():
		end = ctx.Err()
	}
	select {
	case answer := <-asked.reply: // it came at the same time
		return answer.of(m.ID)
	default:
		return Delivery{}, fmt.Errorf("request %s: %w", m.ID, r.lost(asked, end))
	}
}

// of is what the request with an id returns.
func (r reply) of(id string) (Delivery, error) {
	if r.err != nil {
		return Delivery{}, fmt.Errorf("request %s: %w", id, r.err)
	}
	return r.delivery, nil
}

// channel returns the channel to use, and waits for one until ctx ends.
func (r *Requester) channel(ctx context.Context) (*requestChannel, error) {
	for {
		r.mu.Lock()
		ch, changed, refusal := r.current, r.changed, r.refusal
		r.mu.Unlock()
		switch {
		case ch != nil && !ch.IsDone():
			return ch, nil
		case refusal != nil:
			return nil, refusal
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

// write writes a request. The write may be stuck, in a connection that the broker has blocked; then it goes
// on when ctx has ended, and the requests behind it wait.
func (r *Requester) write(ctx context.Context, asked *request, m Message) error {
	ch := asked.channel
	select {
	case r.writing <- struct{}{}:
	case <-ch.Done():
		return ch.Cause()
	case <-ctx.Done():
		return ctx.Err()
	}
	r.mu.Lock()
	ch.unconfirmed[asked.exchange]++
	r.mu.Unlock()
	written := make(chan error, 1)
	go func() {
		answer, err := ch.PublishWithDeferredConfirm(m.Exchange, m.RoutingKey, true, false, m.publishing())
		<-r.writing
		written <- err
		if err == nil {
			r.awaitConfirm(asked, answer)
		}
	}()
	select {
	case err := <-written:
		if err != nil {
			return r.lost(asked, err)
		}
		return nil
	case <-ch.Done():
		return r.lost(asked, ch.Cause())
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrNoReply, ctx.Err())
	}
}

// run keeps a channel open, until Close.
func (r *Requester) run() {
	defer close(r.stopped)
	defer r.opener.state.set(Closed, "", nil)
	for r.ctx.Err() == nil {
		var next *requestChannel
		_, err := r.opener.connect(r.ctx, func(ctx context.Context, ch *transport.Channel) (err error) {
			next, err = r.subscribe(ctx, ch)
			return err
		})
		r.set(next, err)
		if err != nil {
			continue // refused: but go on trying, in case someone puts it right
		}
		r.receive(next)
		r.set(nil, nil)
		closing, cancel := context.WithTimeout(context.Background(), closeTimeout)
		_ = next.Close(closing)
		cancel()
		if r.ctx.Err() == nil {
			r.opener.lost(next.Channel, true, false)
		}
	}
}

// subscribe has replies, confirms, and requests that no queue is bound for, come over a new channel.
func (r *Requester) subscribe(ctx context.Context, ch *transport.Channel) (*requestChannel, error) {
	if err := confirmMode(ctx, ch); err != nil {
		return nil, err
	}
	replies, err := transport.Await(ctx, ch, "consume replies", func() (<-chan amqp.Delivery, error) {
		return ch.Consume(directReplyTo, "", true, false, false, false, nil)
	})
	if err != nil {
		return nil, err
	}
	returns := ch.NotifyReturn(make(chan amqp.Return, 16))
	ch.Listen(func() {
		for returned := range returns {
			err := fmt.Errorf("%w: %d %s", ErrUnroutable, returned.ReplyCode, returned.ReplyText)
			r.dispatch(returned.CorrelationId, reply{err: err})
		}
	})
	return &requestChannel{Channel: ch, replies: replies, unconfirmed: make(map[string]int)}, nil
}

// set makes a channel the current one, or says why there will be none.
func (r *Requester) set(ch *requestChannel, refusal error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() != nil {
		refusal = ErrClosed
	}
	r.current, r.refusal = ch, refusal
	close(r.changed)
	r.changed = make(chan struct{})
}

// receive hands out replies and returns until the channel is over.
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
			ch.Fail(ErrClosed) // which those learn who wait for a reply
			return
		}
	}
}

// dispatch gives a request its answer, if it still waits for one.
func (r *Requester) dispatch(id string, answer reply) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if asked := r.requests[id]; asked != nil {
		select {
		case asked.reply <- answer:
		default: // it has one
		}
	}
}

// Close ends the requester. Requests that wait fail. It returns when the channel is closed, or ctx ends.
func (r *Requester) Close(ctx context.Context) error {
	r.stop()
	select {
	case <-r.stopped:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Respond makes a Handler of a function that answers requests: what it returns is published to the request's
// ReplyTo with its CorrelationID, as a transient message, and the request is acknowledged when that is
// confirmed, or when the one who asked is gone. When the function fails there is no reply, and the request is
// tried again as with any Handler.
//
// While the node of a classic queue is down, RabbitMQ 3.10 answers as if the queue was gone. A reply to such
// a queue is lost then. This does not concern a Requester, whose replies need no queue.
func Respond(p *Producer, answer func(ctx context.Context, request Delivery) (Message, error)) Handler {
	return func(ctx context.Context, request Delivery) error {
		if request.ReplyTo == "" {
			return fmt.Errorf("request %s has no reply-to: %w", request.ID, ErrDeadLetter)
		}
		m, err := answer(ctx, request)
		if err != nil {
			return err
		}
		m.Exchange, m.RoutingKey, m.CorrelationID = "", request.ReplyTo, request.CorrelationID
		m.Transient = true
		if strings.HasPrefix(request.ReplyTo, directReplyTo) {
			m.NotMandatory = true // before 4.2, RabbitMQ returns these as unroutable, and delivers them
		}
		err = p.Publish(ctx, m)
		if errors.Is(err, ErrUnroutable) {
			return nil // whoever asked is gone
		}
		return err
	}
}

// awaitConfirm waits until the broker has confirmed a request, and leaves the connection if it does not. A
// node that was cut off from the others keeps its connections, and takes requests that no queue gets. Nothing
// else would show that, because a reply may always take long.
//
// If other requests were served meanwhile, or other users of the connection, only the request's queue is in
// trouble. Then the connection stays.
func (r *Requester) awaitConfirm(asked *request, answer *amqp.DeferredConfirmation) {
	ch := asked.channel
	overdue := false
	for {
		timeout := r.opener.connector.scaleTimeout(r.opener.silence, int(r.confirmTimeouts.Load()))
		var late <-chan time.Time // never while the connection is blocked: the broker reads nothing
		blocking, changed := ch.Conn.Blocking()
		if !blocking.Active && !overdue {
			late = time.After(timeout)
		}
		select {
		case <-changed:
			continue
		case <-answer.Done():
			if answer.Acked() || !ch.IsClosed() { // the library says no when the channel closes
				r.markServed(ch)
				r.mu.Lock()
				ch.unconfirmed[asked.exchange]--
				asked.confirmed = true
				r.mu.Unlock()
			}
			return
		case <-ch.Done():
			return
		case <-late:
		}
		cause := fmt.Errorf("%w: a request was not confirmed %w", ErrConfirmTimeout, transport.Timeout(timeout))
		if ch.lastServed.Since() >= timeout && ch.Conn.ReportSilence(cause, timeout) {
			r.confirmTimeouts.Add(1)
		}
		overdue = true // it may still come, or end with the channel
	}
}

// markServed records that the broker has served a request.
func (r *Requester) markServed(ch *requestChannel) {
	r.confirmTimeouts.Store(0)
	ch.lastServed.Touch()
	ch.Conn.MarkHealthy()
}

// lost is the error of a request that gets no reply for the given cause. The broker closes the channel over a
// request to an exchange that is missing or forbidden, and names the exchange. Nobody got such a request. If
// others to the exchange are not confirmed, any of them may be the one, and the rest may have been handled.
func (r *Requester) lost(asked *request, cause error) error {
	exchange := "exchange '" + cmp.Or(asked.exchange, "amq.default") + "'"
	r.mu.Lock()
	defer r.mu.Unlock()
	alone := !asked.confirmed && asked.channel.unconfirmed[asked.exchange] == 1
	if alone && blamesMessage(cause) && strings.Contains(brokerReply(cause).Reason, exchange) {
		return fmt.Errorf("%w: %w", ErrChannelException, cause)
	}
	return fmt.Errorf("%w: %w", ErrNoReply, cause)
}
