// Package shovel moves messages between queues as RabbitMQ's shovel does: one leaves its queue only when
// another has confirmed it. So it can be killed at any time, and loses none; some may arrive twice.
//
// It is for what that plugin can't do: to choose messages, to send each to a queue of its own, and to take
// them from a node without a network.
package shovel

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

const (
	// batchSize is how many messages are under way at most, and batchBytes how much of them, as far as the
	// size of the last ones tells.
	batchSize, batchBytes = 500, 32 << 20
	// idle is how long a queue may take for its next message before it is asked whether it has any.
	idle = 2 * time.Second
	// patience is how long a connection may get nothing done before it is closed: amqp091-go has no deadlines.
	patience = time.Minute
	// stall is how long new connections may get nothing done. A quorum queue takes back what the clients of
	// a dead node had after a minute.
	stall = 3 * time.Minute
)

// session is a connection with one channel, which confirms what is published.
type session struct {
	*amqp.Channel
	connection *amqp.Connection
	watchdog   *time.Timer
	returns    chan amqp.Return
	// size is that of the next batch.
	size int
}

// Dial opens a connection. The context has a deadline.
type Dial func(context.Context) (*amqp.Connection, error)

// administrator connects to a virtual host, at another node each time. It gives the administrator permissions
// there if it lacks them.
func administrator(c *cluster.Cluster, vhost string) Dial {
	var turn atomic.Int64
	return func(ctx context.Context) (*amqp.Connection, error) {
		endpoints := c.Outputs().AMQPURLs
		u, err := url.Parse(endpoints[int(turn.Add(1)-1)%len(endpoints)])
		if err != nil {
			return nil, errors.New("an AMQP endpoint of the stack is not a URI") // the error would show the password
		}
		u.Path, u.RawPath = "/"+vhost, "/"+url.PathEscape(vhost)
		connection, err := c.DialAMQP(ctx, u.String(), nil)
		if errors.Is(err, amqp.ErrVhost) {
			err = errors.Join(err, c.AskAny(ctx, func(api *rabbithole.Client) error {
				all := rabbithole.Permissions{Configure: ".*", Write: ".*", Read: ".*"}
				_, err := api.UpdatePermissionsIn(vhost, c.Outputs().Username, all)
				return err
			}))
		}
		return connection, err
	}
}

func open(ctx context.Context, dial Dial) (s *session, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	s = &session{size: 10}
	if s.connection, err = dial(ctx); err != nil {
		return nil, err
	}
	s.watchdog = time.AfterFunc(patience, s.close)
	if s.Channel, err = s.connection.Channel(); err == nil {
		s.returns = s.NotifyReturn(make(chan amqp.Return, batchSize))
		err = s.Confirm(false)
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *session) close() {
	s.watchdog.Stop()
	_ = s.connection.CloseDeadline(time.Now().Add(5 * time.Second)) // what is not settled comes again
}

// ready asks a queue how many messages wait in it. The answer comes after all that was sent to it before.
func (s *session) ready(queue string) (int, error) {
	q, err := s.QueueDeclarePassive(queue, true, false, false, false, nil)
	return q.Messages, err
}

// take takes a batch of at most so many messages from a queue, and does not acknowledge them. Each batch has
// a consumer of its own, so that any number of messages can be held.
func (s *session) take(queue string, most int, arguments amqp.Table) (batch []amqp.Delivery, err error) {
	s.watchdog.Reset(patience)
	most, tag := min(most, s.size), fmt.Sprint("warren-", time.Now().UnixNano())
	if err := s.Qos(most, 0, false); err != nil {
		return nil, err
	}
	deliveries, err := s.Consume(queue, tag, false, false, false, false, arguments)
	if err != nil {
		return nil, err
	}
	for waiting := true; waiting && len(batch) < most; {
		select {
		case d, open := <-deliveries:
			if waiting = open; open {
				batch = append(batch, d)
			}
		case <-time.After(idle):
			waiting = false
		}
	}
	if err := s.Cancel(tag, false); err != nil {
		return nil, err
	}
	largest := 1
	for d := range deliveries {
		batch = append(batch, d)
	}
	for _, d := range batch {
		largest = max(largest, len(d.Body))
	}
	s.size = max(1, min(batchSize, 4*s.size, batchBytes/largest))
	return batch, nil
}

// publish publishes messages again, with their properties, and waits for the confirms. It reports for each
// whether a queue has taken it. key returns the routing key of a message.
func (s *session) publish(
	exchange string, batch []amqp.Delivery, key func(amqp.Delivery) string,
) (taken []bool, err error) {
	s.watchdog.Reset(patience)
	confirms := make([]*amqp.DeferredConfirmation, len(batch))
	for i, d := range batch {
		if confirms[i], err = s.PublishWithDeferredConfirm(exchange, key(d), true, false, again(d)); err != nil {
			return nil, err
		}
	}
	for _, confirm := range confirms {
		taken = append(taken, confirm.Wait())
	}
	if s.IsClosed() {
		return nil, amqp.ErrClosed
	}
	unroutable := map[string]bool{}
	for len(s.returns) > 0 { // a return comes before its confirm
		unroutable[(<-s.returns).RoutingKey] = true
	}
	for i, d := range batch {
		taken[i] = taken[i] && !unroutable[key(d)]
	}
	return taken, nil
}

// again returns a message as it was published. It leaves out the headers that its last queue has added for
// the delivery, and those by which RabbitMQ would route it to further queues.
func again(d amqp.Delivery) amqp.Publishing {
	headers := maps.Clone(d.Headers)
	for _, name := range []string{"x-delivery-count", "x-acquired-count", "x-stream-offset", "CC", "BCC"} {
		delete(headers, name)
	}
	return amqp.Publishing{
		Headers: headers, ContentType: d.ContentType, ContentEncoding: d.ContentEncoding, Body: d.Body,
		DeliveryMode: d.DeliveryMode, Priority: d.Priority, CorrelationId: d.CorrelationId, ReplyTo: d.ReplyTo,
		Expiration: d.Expiration, MessageId: d.MessageId, Timestamp: d.Timestamp, Type: d.Type,
		UserId: d.UserId, AppId: d.AppId,
	}
}

// retry works with a new session again and again, until work succeeds or makes no progress. done counts what
// it has achieved.
func retry(ctx context.Context, dial Dial, what string, done *int, work func(*session) error) error {
	return wait.Progress(ctx, stall, time.Second, what, func(ctx context.Context) error {
		s, err := open(ctx, dial)
		if err != nil {
			return err
		}
		defer s.close()
		closed := s.NotifyClose(make(chan *amqp.Error, 1))
		if err = work(s); err != nil && len(closed) > 0 {
			// RabbitMQ has closed the channel for a reason that would come again.
			if why := <-closed; why != nil && (why.Code == amqp.PreconditionFailed || why.Code == amqp.AccessRefused) {
				return wait.Abort(why)
			}
		}
		return wait.At(*done, err)
	})
}

// Source is a queue that [Copy] takes messages from.
type Source struct {
	VHost, Queue string
	Stream       bool
	// Messages is how many it has. Of a stream, it is the most that it may have.
	Messages int
}

// Copy moves the messages of a queue of another broker into the queue of the same name in a cluster, and into
// no other. They keep their routing keys. It returns how many were confirmed.
func Copy(ctx context.Context, from Dial, c *cluster.Cluster, q Source, progress io.Writer) (moved int, err error) {
	source, err := open(ctx, from)
	if err != nil {
		return 0, err
	}
	defer source.close()
	exchange := fmt.Sprintf("warren-restore-%.8x", sha256.Sum256([]byte(q.Queue)))
	var arguments amqp.Table
	if q.Stream {
		arguments = amqp.Table{"x-stream-offset": "first"}
	}
	var batch []amqp.Delivery // taken, and not confirmed yet
	tell := every(progress)
	err = retry(ctx, administrator(c, q.VHost), "the messages to be confirmed", &moved, func(s *session) error {
		source.watchdog.Stop() // it is only needed while it is asked
		err := errors.Join(s.ExchangeDeclare(exchange, amqp.ExchangeFanout, true, true, false, false, nil),
			s.QueueBind(q.Queue, "", exchange, false, nil))
		for ; err == nil && moved < q.Messages; err = context.Cause(ctx) {
			if len(batch) == 0 {
				if batch, err = source.take(q.Queue, q.Messages-moved, arguments); err != nil {
					return wait.Abort(err)
				}
				if source.watchdog.Stop(); len(batch) == 0 {
					if q.Stream {
						break // some offsets are not those of messages
					}
					if ready, err := source.ready(q.Queue); ready == 0 && err == nil {
						break // some have expired
					}
					return errors.New("the copy delivers none")
				}
				if offset, ok := batch[len(batch)-1].Headers["x-stream-offset"].(int64); ok && q.Stream {
					arguments["x-stream-offset"] = offset + 1
				}
			}
			taken, err := s.publish(exchange, batch, func(d amqp.Delivery) string { return d.RoutingKey })
			if err != nil {
				return err
			}
			var refused []amqp.Delivery
			for i, d := range batch {
				if !taken[i] {
					refused = append(refused, d)
				} else if moved++; !q.Stream {
					_ = d.Ack(false) // the next batch finds out if that fails
				}
			}
			if batch = refused; len(refused) > 0 {
				return errors.New("the queue refuses messages: it is full, or has no majority")
			}
			tell("Published %d of %d.", moved, q.Messages)
		}
		return err
	})
	cleaning, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
	defer cancel()
	_, left := cluster.FirstAnswer(cleaning, c.Nodes(), func(node topology.NodeOutput) (*http.Response, error) {
		return c.Management(cleaning, node).DeleteExchange(q.VHost, exchange)
	})
	return moved, cmp.Or(err, left)
}

// every returns a function that prints a line, but only every few seconds.
func every(progress io.Writer) func(format string, args ...any) {
	told := time.Now()
	return func(format string, args ...any) {
		if time.Since(told) > 3*time.Second {
			fmt.Fprintf(progress, format+"\n", args...)
			told = time.Now()
		}
	}
}
