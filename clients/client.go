package clients

import (
	"context"
	"fmt"
)

// Client is one connection to a cluster, for any number of producers, consumers and requesters. It connects
// when the first of them needs it. When the connection is lost, it connects again, to the next endpoint.
//
// Sharing a connection saves the broker a process, a socket and memory for each of them. Use different
// Clients to publish and to consume: a broker that is short of memory or disk space stops reading from
// connections that publish, and then the acknowledgements of a consumer on the same connection wait as well.
// Where throughput matters, give each busy producer a connection of its own, as NewProducer does. RabbitMQ
// handles a connection with one process, and a process uses one core at most.
//
// If a user of the connection gets no answer, the connection stays open as long as it serves
// other users, or while the broker has blocked it. If it serves nobody, it is closed for all.
//
// What a Client does itself, such as DeclareQueue, is tried until ctx ends. Give it a deadline.
type Client struct{ connector *connector }

// NewClient makes a client for a cluster that is reached at any of the endpoints, AMQP URIs such as
// "amqp://user:password@host:5672/vhost". They are tried in the given order, and again whenever the
// connection is lost, until Close. NewClient itself does not connect: its errors are mistakes in its
// arguments.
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

// Close closes the connection. Producers and consumers that still use it end as if they had been closed,
// without waiting for what is in flight: close them first. The error is that of ctx if it ends before the
// connection is closed.
func (c *Client) Close(ctx context.Context) error { return c.connector.close(ctx) }
