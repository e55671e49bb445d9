package clients

import (
	"context"
	"fmt"
)

// Client is a connection to a cluster that any number of producers, consumers and requesters can share. It
// connects on first use. If the connection is lost, it reconnects to the next endpoint.
//
// Sharing a connection saves the broker an Erlang process, a socket and some memory for each producer or
// consumer. However, use separate Clients for publishing and consuming. During a memory or disk alarm, the
// broker stops reading from connections that publish, which also delays the acknowledgements of any
// consumer on the same connection. If throughput matters, give each busy producer a dedicated connection
// with [NewProducer]. RabbitMQ handles each connection in a single process, which can use at most one CPU
// core.
//
// If the broker stops responding to one producer or requester, the connection stays open as long as the
// others still receive responses, or while the broker has blocked the connection. A connection that has a
// consumer is only replaced if another node is better, or when a timeout has grown to a minute.
//
// The Client's own methods, such as [Client.DeclareQueue], retry until their context is done, so pass a
// context with a deadline.
type Client struct{ connector *connector }

// NewClient creates a client for the cluster at the given endpoints, which are AMQP URIs such as
// "amqp://user:password@host:5672/vhost". The endpoints are tried in order, both initially and whenever the
// connection is lost, until Close is called. NewClient does not connect, so it returns an error only if its
// arguments are invalid.
func NewClient(endpoints []string, opts ...Option) (*Client, error) {
	cfg := defaultConnectionConfig("warren-client")
	for _, opt := range opts {
		opt.applyConnection(&cfg)
	}
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("new client: %w", err)
	}
	connector, err := newConnector(endpoints, cfg, false)
	if err != nil {
		return nil, fmt.Errorf("new client: %w", err)
	}
	return &Client{connector}, nil
}

// Close closes the connection. Close all producers and consumers first. Any that still use the connection
// are stopped without waiting for messages in flight. If ctx is done before the connection is closed, Close
// returns the context's error.
func (c *Client) Close(ctx context.Context) error { return c.connector.close(ctx) }
