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

// DialAMQP opens an AMQP connection to an endpoint of the stack, given as an AMQP URL. If properties is
// nil, the default client properties of amqp091-go are used. The caller must close the connection.
//
// ctx should have a deadline. amqp091-go does not accept a context, and waits forever for a server that
// accepts the connection but never responds. The deadline is therefore set on the TCP connection.
// amqp091-go clears the deadline once the handshake is complete.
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

// handshakeTimeout is how long a broker may take to respond to the AMQP protocol header.
const handshakeTimeout = time.Second

// CheckAMQP returns nil if a node accepts AMQP clients. See [rabbitmq.CheckAMQP].
func (c *Cluster) CheckAMQP(ctx context.Context, node topology.NodeOutput) error {
	return c.checkAMQPAt(ctx, c.amqpAddress(node))
}

// CheckBalancerAMQP is like [Cluster.CheckAMQP], but connects through the load balancer.
func (c *Cluster) CheckBalancerAMQP(ctx context.Context) error {
	return c.checkAMQPAt(ctx, c.address(c.outputs.LoadBalancer.Host, c.outputs.LoadBalancer.AMQPPort))
}

func (c *Cluster) checkAMQPAt(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	dial := new(net.Dialer).DialContext
	if c.tls != nil {
		dial = (&tls.Dialer{Config: c.TLS()}).DialContext
	}
	return rabbitmq.CheckAMQP(ctx, dial, address)
}

// Serves reports whether a node accepts AMQP clients.
func (c *Cluster) Serves(ctx context.Context, node topology.NodeOutput) bool {
	return c.CheckAMQP(ctx, node) == nil
}
