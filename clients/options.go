package clients

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"time"

	"warren/clients/internal/transport"
)

// How long clients wait before they give up on an endpoint and try the next. AMQP 0-9-1 sets no deadlines of
// its own.
const (
	// defaultConnectTimeout bounds each wait while connecting: TCP, the AMQP handshake and opening a channel.
	// Through a healthy node they take milliseconds; an isolated node accepts and then may not answer.
	defaultConnectTimeout = 1500 * time.Millisecond
	// defaultConfirmTimeout bounds the wait for a publisher confirm. A cluster of Warren's needs 2.25 s to
	// notice a leader that was cut off, and usually less than 0.1 s to elect another one. This is a little
	// longer, so that clients of the other nodes wait for the new leader. If they left, they might move to the
	// node that was cut off. The clients of that node wait for all of this time.
	defaultConfirmTimeout = 2400 * time.Millisecond
	// defaultHeartbeat is the lowest that RabbitMQ's documentation calls free of false alarms.
	defaultHeartbeat = 5 * time.Second
)

// ProducerOption configures a Producer.
type ProducerOption interface{ applyProducer(*producerConfig) }

// ConsumerOption configures a Consumer.
type ConsumerOption interface{ applyConsumer(*consumerConfig) }

// Option configures a connection: that of a Client, or of a Producer or a Consumer of its own.
type Option interface {
	ProducerOption
	ConsumerOption
	applyConnection(*connectionConfig)
}

type (
	connectionOption func(*connectionConfig)
	producerOption   func(*producerConfig)
	consumerOption   func(*consumerConfig)
)

func (o connectionOption) applyConnection(c *connectionConfig) { o(c) }
func (o connectionOption) applyProducer(c *producerConfig)     { o(&c.connectionConfig) }
func (o connectionOption) applyConsumer(c *consumerConfig)     { o(&c.connectionConfig) }
func (o producerOption) applyProducer(c *producerConfig)       { o(c) }
func (o consumerOption) applyConsumer(c *consumerConfig)       { o(c) }

// credentialsFunc returns the user and the password to log in with.
type credentialsFunc = func(ctx context.Context) (username, password string, err error)

// connectionConfig is what the options of a connection set.
type connectionConfig struct {
	name           string
	logger         *slog.Logger
	stateChange    func(StateChange)
	tls            *tls.Config
	credentials    *credentialsFunc // nil: those of the endpoints
	heartbeat      time.Duration
	connectTimeout time.Duration
	hedgeDelay     time.Duration // see transport.Dial
	reconnect      backoff

	// Both are nil but in tests.
	network     func(ctx context.Context, network, address string) (net.Conn, error)
	dialLimiter *transport.DialLimiter
}

func defaultConnectionConfig(name string) connectionConfig {
	return connectionConfig{
		name:           name,
		logger:         slog.New(slog.DiscardHandler),
		heartbeat:      defaultHeartbeat,
		connectTimeout: defaultConnectTimeout,
		hedgeDelay:     transport.DefaultHedgeDelay,
		reconnect:      backoff{base: 20 * time.Millisecond, ceiling: 250 * time.Millisecond},
	}
}

func (c connectionConfig) validate() error {
	return errors.Join(
		atLeast("heartbeat", c.heartbeat, time.Second),
		atMost("heartbeat", c.heartbeat, math.MaxUint16*time.Second), // AMQP's field has 16 bits
		atLeast("connect timeout", c.connectTimeout, time.Millisecond),
		atLeast("reconnect backoff", c.reconnect.base, time.Millisecond),
		atLeast("reconnect backoff ceiling", c.reconnect.ceiling, c.reconnect.base),
	)
}

// sameConnection says which options cannot differ from those of the client whose connection is shared.
func (c connectionConfig) sameConnection(client connectionConfig) error {
	if c.name != client.name || c.tls != client.tls || c.credentials != client.credentials ||
		c.heartbeat != client.heartbeat ||
		c.connectTimeout != client.connectTimeout || c.reconnect != client.reconnect {
		return errors.New("the connection is shared: give its name, TLS configuration, credentials, " +
			"heartbeat, connect timeout and reconnect backoff to NewClient")
	}
	return nil
}

// WithStateChange calls f at every change of the connection's state, one call at a time and in order. f runs
// on a goroutine of its own, without any lock, and may do what it likes. If it falls behind by more than a
// hundred changes, the oldest are dropped. A producer or a consumer of a Client has its own state. For a
// Client itself this option is the default of its producers and consumers.
func WithStateChange(f func(StateChange)) Option {
	return connectionOption(func(c *connectionConfig) { c.stateChange = f })
}

// WithLogger sends the log to l; by default there is none. No message holds a password.
func WithLogger(l *slog.Logger) Option {
	if l == nil {
		l = slog.New(slog.DiscardHandler)
	}
	return connectionOption(func(c *connectionConfig) { c.logger = l })
}

// WithConnectionName sets the name that the management interface shows for the connection.
// Default "warren-client", "warren-producer" and "warren-consumer".
func WithConnectionName(name string) Option {
	return connectionOption(func(c *connectionConfig) { c.name = name })
}

// WithTLSConfig sets how amqps:// endpoints are recognised. Connections to amqp:// endpoints ignore it, and
// are not encrypted. With a client certificate and "?auth_mechanism=external" in the URI the broker takes the
// user's name from the certificate.
func WithTLSConfig(config *tls.Config) Option {
	return connectionOption(func(c *connectionConfig) { c.tls = config })
}

// WithHeartbeat sets the heartbeat, in whole seconds. A connection on which nothing has been heard for one
// and a half heartbeats is given up. Default 5 s; the broker's own value wins if it is shorter.
// A heartbeat in an endpoint's URI takes precedence.
func WithHeartbeat(d time.Duration) Option {
	return connectionOption(func(c *connectionConfig) { c.heartbeat = d })
}

// WithConnectTimeout limits how long an endpoint may be silent while a connection is made, and how long
// opening a channel may take. The limit grows with each failed round of all endpoints, of three attempts at
// least, up to five times the value. The clients of a process make at most 16 attempts on one endpoint at
// once. The time of each attempt begins with its turn. Default 1.5 s.
func WithConnectTimeout(d time.Duration) Option {
	return connectionOption(func(c *connectionConfig) { c.connectTimeout = d })
}

// WithReconnectBackoff sets the backoff between attempts to connect. After a failure every endpoint is tried
// once without a wait. After that, each wait is a random time between zero and a bound that starts at base
// and doubles up to ceiling. An outage of all endpoints lasts at most the ceiling longer for the client.
// Default 20 ms and 0.25 s. With thousands of clients, a higher ceiling protects the endpoints that come back
// first. When all endpoints have refused the login 400 times in a row, the ceiling is at least 5 s.
func WithReconnectBackoff(base, ceiling time.Duration) Option {
	return connectionOption(func(c *connectionConfig) {
		c.reconnect = backoff{base: base, ceiling: ceiling}
	})
}

func atLeast[T int | time.Duration](what string, value, least T) error {
	if value < least {
		return fmt.Errorf("%s is %v, must be at least %v", what, value, least)
	}
	return nil
}

func atMost[T int | time.Duration](what string, value, most T) error {
	if value > most {
		return fmt.Errorf("%s is %v, must be at most %v", what, value, most)
	}
	return nil
}

// WithCredentials asks f for the user and the password at every attempt to connect, instead of taking those
// of the endpoints. So a program can follow a password that changes without a restart: f may read it from a
// file or from a vault. This time does not count towards WithConnectTimeout. If f fails, the attempt fails,
// and the next one asks again. The context of f ends after 10 s, and then the attempt fails. If f goes on all
// the same, the next attempt waits for its answer. Clients that share f may call it at the same time.
//
// f may also return an OAuth token. RabbitMQ up to 4.2.5 keeps a connection whose token has expired, and
// refuses what comes over it. The client then connects again, once a minute at most, before it blames a
// message or a queue.
func WithCredentials(f func(ctx context.Context) (username, password string, err error)) Option {
	return connectionOption(func(c *connectionConfig) {
		c.credentials = nil
		if f != nil {
			c.credentials = &f
		}
	})
}
