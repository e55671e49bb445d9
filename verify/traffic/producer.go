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

// startProducer starts a producer that publishes over a path into a queue until ctx ends.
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
		return newUnconfirmed(path, t.config.TLS, t.stateChange(name))
	}
	p, err := clients.NewProducer(path.Endpoints, clients.WithConnectionName("warren verify "+name),
		clients.WithTLSConfig(t.config.TLS),
		clients.WithStateChange(t.clientState(name)))
	if err != nil {
		return nil, err
	}
	promised, _ := checker.GuaranteeOf(t.config.Workload.Name) // the checker says if it is not known
	return &confirmed{producer: p, inOrder: promised.Ordered}, nil
}

// atRate counts from 1 until ctx ends, so many times a second; with 0 as fast as it is asked. What was due
// while the caller had to wait is left out, not made up for: the rate is a rate, and a burst after an outage
// would be another test.
func atRate(ctx context.Context, perSecond float64) iter.Seq[int] {
	// Timers are late by a millisecond or more. At high rates that has to be made up for.
	const slack = 10 * time.Millisecond
	limit, burst := cmp.Or(rate.Limit(perSecond), rate.Inf), max(1, int(perSecond*slack.Seconds()))
	limiter := rate.NewLimiter(limit, burst)
	return func(yield func(int) bool) {
		for n := 1; limiter.Wait(ctx) == nil && yield(n); n++ {
		}
	}
}

// produce publishes at the configured rate.
func (t *Traffic) produce(ctx context.Context, name string, path Path, queue string, p publisher) {
	perSecond, burst := t.config.Rate, 1
	if t.config.Workload.Flood && path.Name != history.Stored {
		perSecond, burst = 1, int(max(1, t.config.Rate*floodFactor))
	}
	prefix, n := strings.ReplaceAll(path.Name, " ", "-"), 0
	for range atRate(ctx, perSecond) {
		for i := 0; i < burst && ctx.Err() == nil; i++ {
			n++
			m := newMessage(queue, fmt.Sprintf("%s/%06d", prefix, n), t.config.Size)
			m.Priority = t.config.Workload.priority(n)
			p.publish(ctx, m, t.recorder.Attempt(name, path.Name, m.ID).Prioritised(m.Priority).Done)
		}
	}
}

// confirmed publishes with confirms, as an application should.
type confirmed struct {
	producer *clients.Producer
	// inOrder has it wait for each confirm before the next message. One that is nacked is published again later,
	// and others would overtake it.
	inOrder bool
	pending sync.WaitGroup
}

// begin publishes a message, and calls done when its outcome is known, unless it returns an error.
func (c *confirmed) begin(ctx context.Context, m clients.Message, done func(*clients.Confirmation)) error {
	// The message is given its own time to be confirmed: the end of ctx stops publishing, not what is under way.
	confirmation, err := c.producer.PublishAsync(context.WithoutCancel(ctx), m)
	if err != nil {
		return err
	}
	c.pending.Go(func() {
		<-confirmation.Done()
		done(confirmation)
	})
	if c.inOrder {
		_ = confirmation.Wait(ctx) // the outcome is told above
	}
	return nil
}

func (c *confirmed) publish(ctx context.Context, m clients.Message, done func(history.Outcome, error)) {
	if err := c.begin(ctx, m, func(c *clients.Confirmation) { done(outcome(c.Err()), c.Err()) }); err != nil {
		done(outcome(err), err)
	}
}

func (c *confirmed) close(ctx context.Context) error {
	err := c.producer.Close(ctx)
	c.pending.Wait()
	if errors.Is(err, clients.ErrUnconfirmed) {
		return nil // the history says so of each message
	}
	return err
}

// outcome classifies what Publish returned. A message that may be in the queue is of unknown outcome,
// whatever else is known about it.
func outcome(err error) history.Outcome {
	var failed *clients.PublishError
	switch {
	case err == nil:
		return history.Confirmed
	case errors.As(err, &failed) && failed.Attempts == 0:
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

// unconfirmed publishes as many an application does: without confirms, taking a message for safe once it was
// written to the connection.
type unconfirmed struct {
	path  Path
	tls   *tls.Config
	state func(state string, err error)

	next    int // endpoint
	retry   time.Time
	channel *plainConn // nil while not connected
}

func newUnconfirmed(path Path, config *tls.Config, state func(string, error)) (*unconfirmed, error) {
	for _, endpoint := range path.Endpoints {
		if _, err := amqp.ParseURI(endpoint); err != nil {
			return nil, fmt.Errorf("endpoint of %s: %w", path.Name, err)
		}
	}
	return &unconfirmed{path: path, tls: config, state: state}, nil
}

func (u *unconfirmed) publish(ctx context.Context, m clients.Message, done func(history.Outcome, error)) {
	if err := u.connect(); err != nil {
		done(history.Unsent, err)
		return
	}
	err := u.channel.PublishWithContext(ctx, "", m.RoutingKey, false, false, amqp.Publishing{
		MessageId: m.ID, ContentType: m.ContentType, DeliveryMode: amqp.Persistent, Priority: m.Priority,
		Body: m.Body})
	if err != nil {
		u.state("disconnected", err)
		u.channel.close() // it is broken already
		u.channel = nil
		done(history.Unknown, err)
		return
	}
	done(history.Confirmed, nil)
}

// connect connects to the next endpoint unless there is a connection.
func (u *unconfirmed) connect() error {
	if u.channel != nil && !u.channel.IsClosed() {
		return nil
	}
	if time.Now().Before(u.retry) {
		return fmt.Errorf("not connected over %s", u.path.Name)
	}
	u.retry = time.Now().Add(retryInterval)
	endpoint := u.path.Endpoints[u.next%len(u.path.Endpoints)]
	u.next++
	channel, err := dialPlain(u.path, endpoint, u.tls)
	if err != nil {
		return err
	}
	u.channel = channel
	u.state("connected", nil)
	return nil
}

// close closes the connection. Whether the broker has read what was written before, such a producer does not
// know.
func (u *unconfirmed) close(context.Context) error {
	if u.channel != nil && !u.channel.IsClosed() {
		u.channel.close()
	}
	return nil
}
