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

// These defaults determine how long a client waits before it gives up on an endpoint and tries the next
// one. AMQP 0-9-1 defines no timeouts of its own.
const (
	// defaultConnectTimeout applies to each step of a handshake, which takes milliseconds on a healthy node.
	defaultConnectTimeout = 1500 * time.Millisecond
	// defaultConfirmTimeout limits the wait for a publisher confirm. A Warren cluster needs 2.25 s to detect a
	// partitioned leader, and usually less than 0.1 s to elect a new one. The timeout is slightly longer, so
	// that clients on the other nodes wait for the new leader instead of reconnecting, possibly to the
	// partitioned node. Clients on the partitioned node wait for the full timeout.
	defaultConfirmTimeout = 2400 * time.Millisecond
	// defaultHeartbeat is the lowest value that, according to RabbitMQ's documentation, does not cause false
	// positives.
	defaultHeartbeat = 5 * time.Second
)

// ProducerOption configures a Producer.
type ProducerOption interface{ applyProducer(*producerConfig) }

// ConsumerOption configures a Consumer.
type ConsumerOption interface{ applyConsumer(*consumerConfig) }

// Option configures a connection. It can be passed to [NewClient], [NewProducer] and [NewConsumer].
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

// credentialsFunc returns the username and password for a new connection.
type credentialsFunc = func(ctx context.Context) (username, password string, err error)

// connectionConfig contains the settings of a connection.
type connectionConfig struct {
	name           string
	logger         *slog.Logger
	stateChange    func(StateChange)
	tls            *tls.Config
	credentials    *credentialsFunc // if nil, the credentials in the endpoint URIs are used
	heartbeat      time.Duration
	connectTimeout time.Duration
	reconnect      backoff // the delay between attempts to connect

	// Only tests replace these fields.
	network     func(ctx context.Context, network, address string) (net.Conn, error)
	dialLimiter *transport.DialLimiter
}

// processDialLimiter is shared by all clients in the process.
var processDialLimiter transport.DialLimiter

func defaultConnectionConfig(name string) connectionConfig {
	return connectionConfig{
		name:           name,
		logger:         slog.New(slog.DiscardHandler),
		heartbeat:      defaultHeartbeat,
		connectTimeout: defaultConnectTimeout,
		network:        new(net.Dialer).DialContext,
		dialLimiter:    &processDialLimiter,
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

// checkSameConnection returns an error if c, the configuration of a producer or consumer, differs from that
// of its [Client] in a setting of the connection that they share.
func (c connectionConfig) checkSameConnection(client connectionConfig) error {
	if c.name != client.name || c.tls != client.tls || c.credentials != client.credentials ||
		c.heartbeat != client.heartbeat ||
		c.connectTimeout != client.connectTimeout || c.reconnect != client.reconnect {
		return errors.New("the connection is shared: pass the connection name, TLS configuration, credentials, " +
			"heartbeat, connect timeout and reconnect backoff to NewClient")
	}
	return nil
}

// WithStateChange registers a function that is called whenever the connection state changes. The calls are
// made in order, one at a time, on a separate goroutine and with no locks held, so f can safely call any
// method. If f falls more than 100 changes behind, the oldest changes are dropped.
//
// Each producer and consumer of a [Client] has its own state. When this option is passed to [NewClient], it
// sets the default for the client's producers and consumers.
func WithStateChange(f func(StateChange)) Option {
	return connectionOption(func(c *connectionConfig) { c.stateChange = f })
}

// WithLogger sets the logger. By default, nothing is logged. Log messages never contain passwords.
func WithLogger(l *slog.Logger) Option {
	if l == nil {
		l = slog.New(slog.DiscardHandler)
	}
	return connectionOption(func(c *connectionConfig) { c.logger = l })
}

// WithConnectionName sets the connection name that is shown in the management UI. The default is
// "warren-client", "warren-producer" or "warren-consumer".
func WithConnectionName(name string) Option {
	return connectionOption(func(c *connectionConfig) { c.name = name })
}

// WithTLSConfig sets the TLS configuration for amqps:// endpoints. Connections to amqp:// endpoints ignore
// it and are not encrypted. If the configuration contains a client certificate and the URI contains
// "?auth_mechanism=external", the broker takes the username from the certificate.
func WithTLSConfig(config *tls.Config) Option {
	return connectionOption(func(c *connectionConfig) { c.tls = config })
}

// WithHeartbeat sets the heartbeat interval, in whole seconds. A connection is replaced if nothing is
// received for one and a half intervals. A consumer waits up to a minute longer while no endpoint responds.
// The default is 5 s. The broker's interval is used if it is shorter, and a heartbeat parameter in an
// endpoint URI takes precedence over this option.
func WithHeartbeat(d time.Duration) Option {
	return connectionOption(func(c *connectionConfig) { c.heartbeat = d })
}

// WithConnectTimeout sets how long an endpoint can be silent before the client also tries the next endpoint.
// The earlier attempt continues for up to a minute, and the first to succeed is used. The default is 1.5 s.
func WithConnectTimeout(d time.Duration) Option {
	return connectionOption(func(c *connectionConfig) { c.connectTimeout = d })
}

// WithReconnectBackoff sets the backoff between attempts to connect. After a failure, every endpoint is
// tried once without a delay. After that, each delay is a random duration between zero and a bound that
// starts at base and doubles up to ceiling. The client therefore reconnects at most ceiling after an outage
// of all endpoints ends. The defaults are 20 ms and 250 ms.
//
// With thousands of clients, a higher ceiling protects the endpoints that recover first. After 400
// consecutive refused logins, the ceiling is raised to at least 5 s.
func WithReconnectBackoff(base, ceiling time.Duration) Option {
	return connectionOption(func(c *connectionConfig) {
		c.reconnect = backoff{base: base, ceiling: ceiling}
	})
}

func atLeast[T int | time.Duration](name string, value, minimum T) error {
	if value < minimum {
		return fmt.Errorf("%s is %v, must be at least %v", name, value, minimum)
	}
	return nil
}

func atMost[T int | time.Duration](name string, value, maximum T) error {
	if value > maximum {
		return fmt.Errorf("%s is %v, must be at most %v", name, value, maximum)
	}
	return nil
}

// WithCredentials registers a function that supplies the username and password for every attempt to
// connect, instead of the credentials in the endpoint URIs. This lets an application pick up a changed
// password without a restart, for example by reading it from a file or a secret store.
//
// The time that f takes does not count towards [WithConnectTimeout]. The attempt fails if f returns an
// error, or if the context that f receives expires, which happens after 10 s. The next attempt calls f
// again or, if the previous call is still running, waits for its result. Clients that share f can call it
// concurrently.
//
// f can also return an OAuth token as the password. RabbitMQ up to 4.2.5 keeps a connection open after its
// token has expired, but refuses every operation on it. When an operation is refused, the client therefore
// reconnects first, and only then reports an error for a message or a queue. It reconnects for this reason
// at most once a minute.
func WithCredentials(f func(ctx context.Context) (username, password string, err error)) Option {
	return connectionOption(func(c *connectionConfig) {
		c.credentials = nil
		if f != nil {
			c.credentials = &f
		}
	})
}
