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
	"math"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/rabbitmq"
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
func (s *session) take(queue string, most int) (batch []amqp.Delivery, err error) {
	s.watchdog.Reset(patience)
	most, tag := min(most, s.size), fmt.Sprint("warren-", time.Now().UnixNano())
	if err := s.Qos(most, 0, false); err != nil {
		return nil, err
	}
	deliveries, err := s.Consume(queue, tag, false, false, false, false, nil)
	if err != nil {
		return nil, err
	}
	batch = receive(deliveries, most, idle)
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

// receive receives so many messages, or fewer if the next one takes longer than some time.
func receive(deliveries <-chan amqp.Delivery, most int, timeout time.Duration) (batch []amqp.Delivery) {
	for len(batch) < most {
		select {
		case d, open := <-deliveries:
			if !open {
				return batch
			}
			batch = append(batch, d)
		case <-time.After(timeout):
			return batch
		}
	}
	return batch
}

// destination is the queues of a virtual host, to which an exchange leads.
type destination struct {
	cluster         *cluster.Cluster
	vhost, exchange string
	// route returns the queue of a message, and the routing key that leads there.
	route func(amqp.Delivery) (queue, key string)
	// limits are those of dropLimit, by queue.
	limits map[string]int
}

// setting returns what a queue's arguments or else its policies say.
func setting(q rabbitmq.Queue, name string) any {
	return cmp.Or(q.Arguments["x-"+name], q.Policy[name])
}

// dropLimit returns from how many messages on a queue drops its oldest for a new one, and confirms that.
func dropLimit(q rabbitmq.Queue) int {
	limit, limited := setting(q, "max-length").(float64)
	if !limited || cmp.Or[any](setting(q, "overflow"), "drop-head") != "drop-head" {
		return math.MaxInt
	}
	return int(limit)
}

// room returns how many messages a queue takes without dropping others.
func (to *destination) room(ctx context.Context, s *session, queue string) (int, error) {
	if _, known := to.limits[queue]; !known {
		// Without statistics, whose policy is seconds old.
		q, err := cluster.FirstAnswer(ctx, to.cluster.Nodes(), func(n topology.NodeOutput) (rabbitmq.Queue, error) {
			return to.cluster.RabbitMQ().Queue(ctx, n.NodeName, rabbitmq.QueueName{VHost: to.vhost, Name: queue})
		})
		if err != nil && !rabbitmq.IsNotFound(err) {
			return 0, err
		}
		to.limits[queue] = dropLimit(q)
	}
	if to.limits[queue] == math.MaxInt {
		return math.MaxInt, nil
	}
	ready, err := s.ready(queue)
	return to.limits[queue] - ready, err
}

// publish publishes messages again, with their properties, and waits for the confirms. It reports for each
// whether its queue has taken it.
func (to *destination) publish(
	ctx context.Context, s *session, batch []amqp.Delivery,
) (taken []bool, err error) {
	s.watchdog.Reset(patience)
	confirms, room := make([]*amqp.DeferredConfirmation, len(batch)), map[string]int{}
	for i, d := range batch {
		queue, key := to.route(d)
		if _, known := room[queue]; !known {
			room[queue], err = to.room(ctx, s, queue)
		}
		if room[queue]--; err == nil && room[queue] >= 0 {
			confirms[i], err = s.PublishWithDeferredConfirm(to.exchange, key, true, false, again(d))
		}
		if err != nil {
			clear(to.limits) // a queue may be gone
			return nil, err
		}
	}
	for _, confirm := range confirms {
		taken = append(taken, confirm != nil && confirm.Wait())
	}
	if s.IsClosed() {
		return nil, amqp.ErrClosed
	}
	unroutable := map[string]bool{}
	for len(s.returns) > 0 { // a return comes before its confirm
		unroutable[(<-s.returns).RoutingKey] = true
	}
	for i, d := range batch {
		_, key := to.route(d)
		taken[i] = taken[i] && !unroutable[key]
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

// retry works with a new session again and again, until work succeeds or achieves nothing for a while. done
// counts what it has achieved.
func retry(ctx context.Context, dial Dial, what string, done *int, work func(*session) error) error {
	before, since := *done, time.Now()
	return wait.Until(ctx, time.Second, what, func(ctx context.Context) error {
		s, err := open(ctx, dial)
		if err == nil {
			defer s.close()
			closed := s.NotifyClose(make(chan *amqp.Error, 1))
			if err = work(s); err != nil && len(closed) > 0 {
				// RabbitMQ has closed the channel for a reason that would come again.
				why := <-closed
				if why != nil && (why.Code == amqp.PreconditionFailed || why.Code == amqp.AccessRefused) {
					return wait.Abort(why)
				}
			}
		}
		if *done > before {
			before, since = *done, time.Now()
		}
		if err != nil && time.Since(since) > stall {
			return wait.Abort(err)
		}
		return err
	})
}

// Source is a queue that [Copy] takes messages from.
type Source struct {
	VHost, Queue string
	Stream       bool
	// Messages is how many it has at most. Some may expire, and not every offset of a stream is a message.
	Messages int
}

// Copy moves the messages of a queue of another broker into the queue of the same name in a cluster, and into
// no other. They keep their routing keys. It returns how many were confirmed.
func Copy(
	ctx context.Context, from Dial, c *cluster.Cluster, q Source, progress io.Writer,
) (moved int, err error) {
	source, err := open(ctx, from)
	if err != nil {
		return 0, err
	}
	defer source.close()
	const prefetch, timeout = 200, 10 * time.Second // a queue that is silent for so long has no more
	var arguments amqp.Table
	if q.Stream {
		arguments = amqp.Table{"x-stream-offset": "first"}
	}
	err = source.Qos(prefetch, 0, false)
	deliveries, refused := source.Consume(q.Queue, "", false, false, false, false, arguments)
	if source.watchdog.Stop(); cmp.Or(err, refused) != nil {
		return 0, cmp.Or(err, refused)
	}
	exchange := fmt.Sprintf("warren-restore-%.8x", sha256.Sum256([]byte(q.Queue)))
	to := destination{cluster: c, vhost: q.VHost, exchange: exchange, limits: map[string]int{},
		route: func(d amqp.Delivery) (string, string) { return q.Queue, d.RoutingKey }}
	var batch []amqp.Delivery // received, and not confirmed yet
	tell := every(progress)
	err = retry(ctx, administrator(c, q.VHost), "the messages to be confirmed", &moved, func(s *session) error {
		err := errors.Join(s.ExchangeDeclare(exchange, amqp.ExchangeFanout, true, true, false, false, nil),
			s.QueueBind(q.Queue, "", exchange, false, nil))
		for ; err == nil && moved < q.Messages; err = context.Cause(ctx) {
			if len(batch) == 0 {
				batch = receive(deliveries, min(prefetch, q.Messages-moved), timeout)
			}
			if source.IsClosed() {
				return wait.Abort(errors.New("the copy has closed its connection"))
			}
			if len(batch) == 0 {
				break
			}
			taken, err := to.publish(ctx, s, batch)
			if err != nil {
				return err
			}
			var refused []amqp.Delivery
			for i, d := range batch {
				if taken[i] {
					moved++
					_ = d.Ack(false) // the next batch finds out if that fails
				} else {
					refused = append(refused, d)
				}
			}
			if batch = refused; len(refused) > 0 {
				const why = "the queue takes no more: it is full, or has no majority"
				tell("Waiting up to %s, because %s.", stall, why)
				return errors.New(why)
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
