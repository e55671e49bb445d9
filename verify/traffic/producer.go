package traffic

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"iter"
	"strings"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/time/rate"

	"warren/clients"
	"warren/verify/checker"
	"warren/verify/history"
)

// startProducer starts a producer that connects by the given path (the way in which clients connect, such
// as through the load balancer), and publishes to a queue until ctx is done.
func (t *Traffic) startProducer(ctx context.Context, path Path, queue string) error {
	name := "producer " + path.Name
	p, err := t.newPublisher(name, path)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	t.publishers = append(t.publishers, p)
	t.producers.Go(func() { t.produce(ctx, name, path, queue, p) })
	return nil
}

func (t *Traffic) newPublisher(name string, path Path) (publisher, error) {
	if t.config.Unconfirmed {
		return newUnconfirmedPublisher(path, t.config.TLS, t.stateTextRecorder(name))
	}
	p, err := clients.NewProducer(path.Endpoints, clients.WithConnectionName("warren verify "+name),
		clients.WithTLSConfig(t.config.TLS),
		clients.WithStateChange(t.clientStateRecorder(name)))
	if err != nil {
		return nil, err
	}
	guarantee, _ := checker.GuaranteeOf(t.config.Workload.Name) // the checker reports an unknown workload
	return &confirmingPublisher{producer: p, inOrder: guarantee.Ordered}, nil
}

// atRate yields 1, 2, 3 and so on at the given rate until ctx is done. A rate of 0 means no limit. Ticks
// that are missed while the caller is blocked are skipped, so that an outage is not followed by a burst of
// messages, which would change the load under test.
func atRate(ctx context.Context, perSecond float64) iter.Seq[int] {
	// Timers fire a millisecond or more late, which would lower a high rate. To compensate, the limiter may
	// catch up on this much time in a burst.
	const slack = 10 * time.Millisecond
	limit := cmp.Or(rate.Limit(perSecond), rate.Inf)
	burst := max(1, int(perSecond*slack.Seconds()))
	limiter := rate.NewLimiter(limit, burst)
	return func(yield func(int) bool) {
		for n := 1; limiter.Wait(ctx) == nil && yield(n); n++ {
		}
	}
}

// produce publishes at the configured rate until ctx is done. In the overflow workload, it instead publishes
// one large burst per second, except for the messages that stay stored until the end of the run.
func (t *Traffic) produce(ctx context.Context, name string, path Path, queue string, p publisher) {
	perSecond := t.config.Rate
	burst := 1
	if t.config.Workload.Bursts && path.Name != history.Stored {
		perSecond = 1
		burst = int(max(1, t.config.Rate*burstFactor))
	}

	prefix := strings.ReplaceAll(path.Name, " ", "-")
	n := 0
	for range atRate(ctx, perSecond) {
		for i := 0; i < burst && ctx.Err() == nil; i++ {
			n++
			m := newMessage(queue, fmt.Sprintf("%s/%06d", prefix, n), t.config.Size)
			m.Priority = t.config.Workload.priority(n)
			attempt := t.recorder.Attempt(name, path.Name, m.ID).WithPriority(m.Priority)
			p.publish(ctx, m, attempt.Done)
		}
	}
}

// confirmingPublisher publishes with publisher confirms, as applications should.
type confirmingPublisher struct {
	producer *clients.Producer
	// inOrder makes the publisher wait for each confirm before it sends the next message. Otherwise later
	// messages could overtake a nacked message that is being retried.
	inOrder bool
	pending sync.WaitGroup
}

// publishAsync publishes a message and calls done when the outcome is known. If it returns an error, done
// is not called.
func (c *confirmingPublisher) publishAsync(
	ctx context.Context, m clients.Message, done func(*clients.Confirmation),
) error {
	// Cancelling ctx stops new messages, but messages in flight still get their full timeout.
	confirmation, err := c.producer.PublishAsync(context.WithoutCancel(ctx), m)
	if err != nil {
		return err
	}
	c.pending.Go(func() {
		<-confirmation.Done()
		done(confirmation)
	})
	if c.inOrder {
		_ = confirmation.Wait(ctx) // the goroutine above reports the outcome
	}
	return nil
}

func (c *confirmingPublisher) publish(
	ctx context.Context, m clients.Message, done func(history.Outcome, error),
) {
	if err := c.publishAsync(ctx, m,
		func(c *clients.Confirmation) { done(classifyOutcome(c.Err()), c.Err()) }); err != nil {
		done(classifyOutcome(err), err)
	}
}

func (c *confirmingPublisher) close(ctx context.Context) error {
	err := c.producer.Close(ctx)
	c.pending.Wait()
	if errors.Is(err, clients.ErrUnconfirmed) {
		return nil // the history already records each unconfirmed message
	}
	return err
}

// classifyOutcome maps the error of a publish to an Outcome. An error can match several cases, so their
// order matters: ErrUnconfirmed means that the message may be in the queue, and takes precedence over
// ErrNacked and ErrUnroutable.
func classifyOutcome(err error) history.Outcome {
	var publishErr *clients.PublishError
	switch {
	case err == nil:
		return history.Confirmed
	case errors.As(err, &publishErr) && publishErr.Attempts == 0:
		return history.Unsent
	case errors.Is(err, clients.ErrUnconfirmed):
		return history.Unknown
	case errors.Is(err, clients.ErrNacked):
		return history.Nacked
	case errors.Is(err, clients.ErrUnroutable):
		return history.Returned
	}
	return history.Unknown
}

// unconfirmedPublisher publishes without confirms, as many applications do. It treats a message as
// confirmed once the message has been written to the connection.
type unconfirmedPublisher struct {
	path        Path
	tls         *tls.Config
	recordState func(state string, err error)

	next int // the index of the next endpoint
	// nextAttempt is the earliest time at which to try to connect again.
	nextAttempt time.Time
	conn        *plainConn // nil while not connected
}

func newUnconfirmedPublisher(
	path Path, config *tls.Config, recordState func(string, error),
) (*unconfirmedPublisher, error) {
	for _, endpoint := range path.Endpoints {
		if _, err := amqp.ParseURI(endpoint); err != nil {
			return nil, fmt.Errorf("endpoint of %s: %w", path.Name, err)
		}
	}
	return &unconfirmedPublisher{path: path, tls: config, recordState: recordState}, nil
}

func (u *unconfirmedPublisher) publish(
	ctx context.Context, m clients.Message, done func(history.Outcome, error),
) {
	if err := u.connect(); err != nil {
		done(history.Unsent, err)
		return
	}
	err := u.conn.PublishWithContext(ctx, "", m.RoutingKey, false, false, amqp.Publishing{
		MessageId: m.ID, ContentType: m.ContentType, DeliveryMode: amqp.Persistent, Priority: m.Priority,
		Body: m.Body})
	if err != nil {
		u.recordState("disconnected", err)
		u.conn.close() // the connection is already broken
		u.conn = nil
		done(history.Unknown, err)
		return
	}
	done(history.Confirmed, nil)
}

// connect connects to the next endpoint, unless the publisher is already connected.
func (u *unconfirmedPublisher) connect() error {
	if u.conn != nil && !u.conn.IsClosed() {
		return nil
	}
	if time.Now().Before(u.nextAttempt) {
		return fmt.Errorf("not connected over %s", u.path.Name)
	}
	u.nextAttempt = time.Now().Add(retryInterval)
	endpoint := u.path.Endpoints[u.next%len(u.path.Endpoints)]
	u.next++
	conn, err := dialPlain(u.path, endpoint, u.tls)
	if err != nil {
		return err
	}
	u.conn = conn
	u.recordState("connected", nil)
	return nil
}

// close closes the connection. Without confirms, the publisher cannot know whether the broker received the
// last messages.
func (u *unconfirmedPublisher) close(context.Context) error {
	if u.conn != nil && !u.conn.IsClosed() {
		u.conn.close()
	}
	return nil
}
