package rabbitmq

import (
	"context"
	"fmt"
	"io"
	"net"
	"strconv"
	"time"

	"warren/topology"
)

// probeTimeout bounds a probe. What is there answers at once, unless its machine is very busy.
const probeTimeout = 5 * time.Second

// connect opens a TCP connection to a port of the container with a host name.
func (c *Client) connect(ctx context.Context, host string, port int) (net.Conn, error) {
	address, _, err := c.config.Locate(host, port)
	if err != nil {
		return nil, err
	}
	return c.config.Transport.DialContext(ctx, "tcp", address)
}

// Listens reports whether something listens on a port of a node.
func (c *Client) Listens(ctx context.Context, node string, port int) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := c.connect(ctx, topology.HostOfNode(node), port)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}

// Greets reports whether a node on the client's own host passes [Greet] at a port.
func (c *Client) Greets(ctx context.Context, node string, port int) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	address := net.JoinHostPort(topology.HostOfNode(node), strconv.Itoa(port))
	return Greet(ctx, c.config.Transport.DialContext, address) == nil
}

// AMQP 0-9-1 specification, 4.2.2 and 4.2.3: a client begins with the protocol's header, the server with
// Connection.Start, in a frame of type method.
const (
	protocolHeader = "AMQP\x00\x00\x09\x01"
	methodFrame    = 1
)

// Greet returns nil if a broker answers at an address before the deadline of ctx: to the protocol's header it
// sends its Connection.Start. A port that Docker publishes and a load balancer accept connections with nobody
// behind them, and so does a node with settings that break every connection. RabbitMQ logs a warning about a
// client that leaves so early.
func Greet(ctx context.Context, dial Dialer, address string) error {
	conn, err := dial(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	if err := conn.SetDeadline(deadline); err != nil {
		return err
	}
	if _, err := io.WriteString(conn, protocolHeader); err != nil {
		return err
	}
	first := make([]byte, 1)
	if _, err := io.ReadFull(conn, first); err != nil {
		return fmt.Errorf("%s does not answer an AMQP client: %w", address, err)
	}
	if first[0] != methodFrame {
		return fmt.Errorf("%s does not speak AMQP", address)
	}
	return nil
}
