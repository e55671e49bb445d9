package clients

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// QueueType is the type of a RabbitMQ queue.
type QueueType string

// These are the queue types. A quorum queue is replicated and survives the loss of a minority of its nodes.
// A stream is a replicated log. A classic queue is stored on a single node.
const (
	Quorum  QueueType = "quorum"
	Classic QueueType = "classic"
	Stream  QueueType = "stream"
)

// Queue describes a queue to declare.
//
// A [Consumer] retries a failing message indefinitely. To set such messages aside instead, give the queue a
// dead-letter exchange in Arguments, as shown in the example for [Client].
type Queue struct {
	// Name is required. Server-named queues are not supported.
	Name string
	// Type defaults to Quorum.
	Type QueueType
	// An Exclusive queue belongs to one connection and is deleted when that connection closes. An AutoDelete
	// queue is deleted when its last consumer is cancelled. A Transient queue is deleted when its node stops.
	// All three require Type to be Classic.
	Exclusive, AutoDelete, Transient bool
	// DelayedRetry makes a quorum queue wait before it redelivers a failed message. It requires RabbitMQ 4.3
	// or later.
	DelayedRetry DelayedRetry
	// Arguments contains additional arguments for queue.declare, such as "x-max-length". They take precedence
	// over the other fields.
	Arguments map[string]any
}

// DelayedRetry specifies how long a quorum queue waits before it redelivers a failed message. The delay is
// Min multiplied by the number of failures, up to Max. The zero value disables the delay.
type DelayedRetry struct{ Min, Max time.Duration }

// Exchange describes an exchange to declare.
type Exchange struct {
	Name string
	// Type defaults to "direct". Other types include "topic", "fanout" and "headers".
	Type string
	// A Transient exchange does not survive a cluster restart. An AutoDelete exchange is deleted when its last
	// binding is removed. An Internal exchange accepts messages only from other exchanges.
	Transient, AutoDelete, Internal bool
	// Arguments contains additional arguments for exchange.declare, such as "alternate-exchange".
	Arguments map[string]any
}

// Binding routes messages from an exchange to a queue.
type Binding struct {
	Exchange, Queue, RoutingKey string
	// Arguments contains the arguments for queue.bind. A headers exchange matches messages against them.
	Arguments map[string]any
}

// QueueInfo is the state of a queue as reported by the broker.
type QueueInfo struct {
	Name string
	// Messages is the number of messages that are ready for delivery. Consumers is the number of consumers.
	Messages, Consumers int
}

// DeclareQueue creates a queue, or checks that an existing queue matches q. It returns [ErrNotEquivalent]
// if the queue exists with different properties, and [ErrQueueInUse] if the queue is exclusive to another
// connection.
func (c *Client) DeclareQueue(ctx context.Context, q Queue) (QueueInfo, error) {
	kind := q.Type
	if kind == "" {
		kind = Quorum
	}
	arguments := map[string]any{amqp.QueueTypeArg: string(kind)}
	if q.DelayedRetry != (DelayedRetry{}) {
		arguments["x-delayed-retry-type"] = "failed"
		arguments["x-delayed-retry-min"] = q.DelayedRetry.Min.Milliseconds()
		arguments["x-delayed-retry-max"] = q.DelayedRetry.Max.Milliseconds()
	}
	maps.Copy(arguments, q.Arguments)
	table, err := checkDeclaration("queue", q.Name, string(kind), arguments)
	if err != nil {
		return QueueInfo{}, fmt.Errorf("declare queue: %w", err)
	}
	return retryCall(ctx, c.connector, "declare queue "+q.Name, func(ch *amqp.Channel) (QueueInfo, error) {
		declared, err := ch.QueueDeclare(q.Name, !q.Transient, q.AutoDelete, q.Exclusive, false, table)
		return QueueInfo(declared), err
	})
}

// InspectQueue returns the state of a queue, using a passive declaration. It returns [ErrQueueNotFound] if
// the queue does not exist. The result can be stale if the node is partitioned from the rest of the
// cluster.
func (c *Client) InspectQueue(ctx context.Context, name string) (QueueInfo, error) {
	if _, err := checkDeclaration("queue", name, "", nil); err != nil {
		return QueueInfo{}, fmt.Errorf("inspect queue: %w", err)
	}
	return retryCall(ctx, c.connector, "inspect queue "+name, func(ch *amqp.Channel) (QueueInfo, error) {
		declared, err := ch.QueueDeclarePassive(name, true, false, false, false, nil)
		return QueueInfo(declared), err
	})
}

// DeleteQueue deletes a queue and all its messages. It is not an error if the queue does not exist.
func (c *Client) DeleteQueue(ctx context.Context, name string) error {
	if _, err := checkDeclaration("queue", name, "", nil); err != nil {
		return fmt.Errorf("delete queue: %w", err)
	}
	return c.do(ctx, "delete queue "+name, func(ch *amqp.Channel) error {
		_, err := ch.QueueDelete(name, false, false, false)
		return err
	})
}

// DeclareExchange creates an exchange, or checks that an existing exchange matches x. It returns
// [ErrNotEquivalent] if the exchange exists with different properties.
func (c *Client) DeclareExchange(ctx context.Context, x Exchange) error {
	kind := x.Type
	if kind == "" {
		kind = amqp.ExchangeDirect
	}
	table, err := checkDeclaration("exchange", x.Name, kind, x.Arguments)
	if err != nil {
		return fmt.Errorf("declare exchange: %w", err)
	}
	return c.do(ctx, "declare exchange "+x.Name, func(ch *amqp.Channel) error {
		return ch.ExchangeDeclare(x.Name, kind, !x.Transient, x.AutoDelete, x.Internal, false, table)
	})
}

// InspectExchange checks that an exchange exists, using a passive declaration. It returns
// [ErrExchangeNotFound] if the exchange does not exist.
func (c *Client) InspectExchange(ctx context.Context, name string) error {
	if _, err := checkDeclaration("exchange", name, "", nil); err != nil {
		return fmt.Errorf("inspect exchange: %w", err)
	}
	return c.do(ctx, "inspect exchange "+name, func(ch *amqp.Channel) error {
		return ch.ExchangeDeclarePassive(name, amqp.ExchangeDirect, true, false, false, false, nil)
	})
}

// DeleteExchange deletes an exchange and its bindings. It is not an error if the exchange does not exist.
func (c *Client) DeleteExchange(ctx context.Context, name string) error {
	if _, err := checkDeclaration("exchange", name, "", nil); err != nil {
		return fmt.Errorf("delete exchange: %w", err)
	}
	return c.do(ctx, "delete exchange "+name, func(ch *amqp.Channel) error {
		return ch.ExchangeDelete(name, false, false)
	})
}

// Bind creates a binding unless it already exists. It returns [ErrQueueNotFound] or [ErrExchangeNotFound]
// if the queue or the exchange does not exist.
func (c *Client) Bind(ctx context.Context, b Binding) error {
	table, err := b.check()
	if err != nil {
		return fmt.Errorf("bind queue: %w", err)
	}
	return c.do(ctx, "bind queue "+b.Queue+" to exchange "+b.Exchange, func(ch *amqp.Channel) error {
		return ch.QueueBind(b.Queue, b.RoutingKey, b.Exchange, false, table)
	})
}

// Unbind removes a binding. It is not an error if the binding does not exist.
func (c *Client) Unbind(ctx context.Context, b Binding) error {
	table, err := b.check()
	if err != nil {
		return fmt.Errorf("unbind queue: %w", err)
	}
	return c.do(ctx, "unbind queue "+b.Queue+" from exchange "+b.Exchange, func(ch *amqp.Channel) error {
		return ch.QueueUnbind(b.Queue, b.RoutingKey, b.Exchange, table)
	})
}

// checkDeclaration checks that the name, type and arguments of a queue or exchange can be encoded in AMQP,
// because sending invalid values would close the connection. It returns the arguments as an AMQP table.
func checkDeclaration(resource, name, kind string, arguments map[string]any) (amqp.Table, error) {
	table, size, err := normalizeTable(arguments)
	if err == nil && size > maxHeaderFrame/2 { // leave room for the other fields in the frame
		err = fmt.Errorf("the arguments are %d bytes long, but the maximum is %d", size, maxHeaderFrame/2)
	}
	if name == "" {
		err = errors.Join(fmt.Errorf("the %s name is required", resource), err)
	}
	err = errors.Join(checkShortString("the "+resource+" name", name), checkShortString("the type", kind), err)
	if err != nil {
		return nil, fmt.Errorf("%.40q: %w", name, err)
	}
	return table, nil
}

func (b Binding) check() (amqp.Table, error) {
	if err := errors.Join(checkShortString("the exchange name", b.Exchange),
		checkShortString("the routing key", b.RoutingKey)); err != nil {
		return nil, fmt.Errorf("%.40q: %w", b.Queue, err)
	}
	return checkDeclaration("queue", b.Queue, "", b.Arguments)
}

// do calls retryCall for an operation that returns only an error.
func (c *Client) do(ctx context.Context, operation string, f func(*amqp.Channel) error) error {
	_, err := retryCall(ctx, c.connector, operation, func(ch *amqp.Channel) (struct{}, error) {
		return struct{}{}, f(ch)
	})
	return err
}

// maxConnectionExceptions is the number of connection exceptions after which a call is no longer retried.
const maxConnectionExceptions = 2

// callTimeout is the timeout for a single call. A node that is partitioned from its peers may never
// respond. The timeout increases after repeated timeouts, to allow for slow clusters.
const callTimeout = 5 * time.Second

// retryCall runs f on a temporary channel, connecting first if necessary. f must be idempotent, because it
// is retried after a timeout or a lost connection until ctx is done.
func retryCall[T any](
	ctx context.Context, c *connector, operation string, f func(*amqp.Channel) (T, error),
) (value T, err error) {
	state := &stateTracker{log: c.cfg.logger}
	var lastErr error // the error from the previous attempt
	exceptions := 0   // connections that the broker closed because of a client error
	timeouts := 0     // attempts that timed out
	for {
		// refused is true if further attempts to connect are pointless, as after a permanent login failure.
		conn, refused, err := c.connect(ctx, state)
		if err == nil {
			timeout := conn.Latency.Extend(c.scaleTimeout(callTimeout, timeouts))
			value, err = callOnce(ctx, c, conn, operation, timeout, f)
			if err == nil {
				return value, nil
			}
			// If a new login may help, relogin closes the connection so that the retry logs in again.
			if ctx.Err() == nil && c.relogin(conn, err) {
				lastErr = err
				continue
			}
			connEnded := conn.Ended()
			if isCausedByClient(conn.Cause()) {
				exceptions++
			}
			timedOut := isTimeout(err)
			if timedOut {
				timeouts++
			}
			// The first connection exception may have been caused by another user of the connection.
			if ctx.Err() == nil && (timedOut || connEnded && exceptions < maxConnectionExceptions) {
				lastErr = err
				continue
			}
			return value, declareError(err)
		}
		switch {
		case ctx.Err() != nil:
			if lastErr == nil {
				lastErr = c.lastRefusal()
			}
			return value, fmt.Errorf("%s: %w", operation, withReason(ctx.Err(), lastErr))
		case refused:
			return value, fmt.Errorf("%s: %w", operation, err)
		}
		lastErr = err
	}
}

// callOnce opens a channel on conn, runs f with the given timeout, and closes the channel.
func callOnce[T any](
	ctx context.Context, c *connector, conn *transport.Conn, operation string, timeout time.Duration,
	f func(*amqp.Channel) (T, error),
) (value T, err error) {
	// Wait for permission to open a channel, which is withheld while the broker has blocked the connection.
	release, err := conn.AcquireOpenSlot(ctx)
	if err != nil {
		return value, fmt.Errorf("%s: %w", operation, err)
	}
	ctx, cancel := transport.WithTimeout(ctx, timeout)
	defer cancel()
	ch, err := conn.Open(ctx, timeout)
	release()
	if err != nil {
		return value, fmt.Errorf("%s: %w", operation, err)
	}
	defer func() { c.closeChannel(ctx, ch) }()
	value, err = transport.Await(ctx, ch, operation, func() (T, error) { return f(ch.Channel) })
	if err == nil {
		conn.MarkHealthy()
	}
	return value, err
}
