//go:build cluster

package busy

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
)

// application imitates one client of the cluster. It uses amqp091-go directly, because Warren's client
// library would hide the disturbances that the test looks for.
type application struct {
	name, url string
	start     starter
	// shortLived is true if the application opens a new connection for each unit of work.
	shortLived bool
}

// starter prepares a new connection of an application, and returns a function that does one unit of work.
type starter func(*session) (work func() error, err error)

const (
	// workInterval is the pause after each unit of work, and before each new connection.
	workInterval = time.Second
	// workTimeout is how long an application waits for the cluster before it reconnects.
	workTimeout = time.Minute
)

// applications contains the running applications.
type applications struct {
	// failures records why applications had to reconnect, and alarms records when they were blocked.
	failures, alarms journal
	// workDone counts the completed units of work, by the name of the application.
	workDone map[string]*atomic.Int64
	// stop disconnects all applications.
	stop func()
}

// startApplications starts all applications, and waits until they work.
func startApplications(t *testing.T, c *cluster.Cluster, s size) *applications {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	all := &applications{workDone: map[string]*atomic.Int64{}, stop: func() {
		cancel()
		running.Wait()
	}}
	t.Cleanup(all.stop)

	for _, a := range s.applications(t, c.Outputs()) {
		workDone := &atomic.Int64{}
		all.workDone[a.name] = workDone
		running.Go(func() {
			// The random delay keeps the applications from working in step.
			for wait.Sleep(ctx, workInterval+rand.N(workInterval)) == nil {
				if err := a.connectAndWork(ctx, c, workDone, &all.alarms); err != nil {
					all.failures.add(fmt.Sprintf("%s: %v", a.name, err))
				}
			}
		})
	}
	require.NoError(t, all.awaitProgress(ctx))
	all.failures.take() // No command has run yet, so Warren cannot be the reason for these.
	return all
}

// awaitProgress waits until every application has completed another unit of work.
func (all *applications) awaitProgress(ctx context.Context) error {
	before := map[string]int64{}
	for name, workDone := range all.workDone {
		before[name] = workDone.Load()
	}
	err := wait.Within(ctx, patience, 100*time.Millisecond, "the applications", func(context.Context) error {
		for name, workDone := range all.workDone {
			if workDone.Load() == before[name] {
				return fmt.Errorf("%s does not work", name)
			}
		}
		return nil
	})
	if err != nil {
		failures := all.failures.take()
		return fmt.Errorf("%w; the last failures were %q", err, failures[max(0, len(failures)-maxListed):])
	}
	return nil
}

// connectAndWork uses one connection until ctx is done or something fails.
func (a application) connectAndWork(
	ctx context.Context, c *cluster.Cluster, workDone *atomic.Int64, alarms *journal,
) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	timeout := time.AfterFunc(workTimeout, func() { fail(errors.New("the cluster does not respond")) })
	defer timeout.Stop()

	dialCtx, cancel := context.WithTimeout(ctx, workTimeout)
	defer cancel()
	conn, err := c.DialAMQP(dialCtx, a.url, amqp.Table{"connection_name": a.name})
	if err != nil {
		return err
	}
	// Closing the connection is the only way to interrupt amqp091-go. An error means that it is already closed.
	disconnect := func() { _ = conn.CloseDeadline(time.Now().Add(workTimeout)) }
	defer disconnect()
	defer context.AfterFunc(ctx, disconnect)()
	recordAlarms(conn, alarms)

	publisher, err := conn.Channel()
	if err != nil {
		return err
	}
	if err := publisher.Confirm(false); err != nil {
		return err
	}
	work, err := a.start(&session{fail: fail, conn: conn, channel: publisher})
	if err != nil {
		return err
	}
	for {
		timeout.Reset(workTimeout)
		if err := work(); err != nil {
			return err
		}
		workDone.Add(1)
		if err := wait.Sleep(ctx, workInterval); err != nil {
			return context.Cause(ctx)
		}
		if a.shortLived {
			return nil
		}
	}
}

// recordAlarms records when RabbitMQ blocks a connection. It blocks every connection that publishes while any
// node has a resource alarm.
func recordAlarms(conn *amqp.Connection, alarms *journal) {
	notifications := conn.NotifyBlocked(make(chan amqp.Blocking, 1))
	go func() {
		for blocking := range notifications {
			if blocking.Active {
				alarms.add(blocking.Reason)
			}
		}
	}()
}

// session is one connection of an application.
type session struct {
	// fail ends the session.
	fail context.CancelCauseFunc
	conn *amqp.Connection
	// channel has publisher confirms enabled.
	channel *amqp.Channel
}

// errRejected means that RabbitMQ has responded to a message with a negative confirm.
var errRejected = errors.New("the message was rejected")

// publish publishes a message, and waits for its confirm.
func (s *session) publish(exchange, key string, message amqp.Publishing) error {
	confirmation, err := s.channel.PublishWithDeferredConfirm(exchange, key, false, false, message)
	if err != nil {
		return err
	}
	switch {
	case confirmation.Wait():
		return nil
	case s.channel.IsClosed():
		return amqp.ErrClosed
	}
	return errRejected
}

// consume opens a channel with a consumer. The session fails if the consumer is canceled, or handle fails.
func (s *session) consume(queue string, prefetch int, handle func(amqp.Delivery) error) error {
	channel, err := s.conn.Channel()
	if err != nil {
		return err
	}
	if err := channel.Qos(prefetch, 0, false); err != nil {
		return err
	}
	deliveries, err := channel.Consume(queue, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	go func() {
		for delivery := range deliveries {
			if err := handle(delivery); err != nil {
				s.fail(err)
			}
		}
		s.fail(fmt.Errorf("the consumer of %s was canceled", queue))
	}()
	return nil
}
