package cluster

import (
	"context"
	"crypto/tls"
	"net"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/rabbitmq"
	"warren/topology"
)

// DialAMQP opens an AMQP connection to an endpoint of the stack, with the client's properties or, if they are
// nil, the library's. The caller closes it.
//
// Opening it ends with the deadline of ctx, which should have one. The client library takes no context, and
// waits without end for a server that accepts and says nothing. So the deadline is set on the TCP connection,
// until the library lifts it from one that is open.
func (c *Cluster) DialAMQP(
	ctx context.Context, endpoint string, properties amqp.Table,
) (*amqp.Connection, error) {
	return amqp.DialConfig(endpoint, amqp.Config{
		Properties:      properties,
		TLSClientConfig: c.TLS(),
		Dial: func(network, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			deadline, _ := ctx.Deadline()
			return conn, conn.SetDeadline(deadline)
		},
	})
}

// greetTimeout is how long a broker may take to answer a greeting.
const greetTimeout = time.Second

// Greet returns nil if a node takes AMQP clients; see [rabbitmq.Greet].
func (c *Cluster) Greet(ctx context.Context, node topology.NodeOutput) error {
	return c.greet(ctx, c.amqpAddress(node))
}

// GreetBalanced is Greet through the load balancer.
func (c *Cluster) GreetBalanced(ctx context.Context) error {
	return c.greet(ctx, c.balancedAMQPAddress())
}

func (c *Cluster) greet(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, greetTimeout)
	defer cancel()
	dial := new(net.Dialer).DialContext
	if c.tls != nil {
		dial = (&tls.Dialer{Config: c.TLS()}).DialContext
	}
	return rabbitmq.Greet(ctx, dial, address)
}

// Serves reports whether a node takes AMQP clients.
func (c *Cluster) Serves(ctx context.Context, node topology.NodeOutput) bool {
	return c.Greet(ctx, node) == nil
}
