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

// probeTimeout limits the duration of Listens and SpeaksAMQP. A running node responds immediately unless
// its host is very busy.
const probeTimeout = 5 * time.Second

// connect opens a TCP connection to a port of the container with the given host name.
func (c *Client) connect(ctx context.Context, host string, port int) (net.Conn, error) {
	address, _, err := c.config.Locate(host, port)
	if err != nil {
		return nil, err
	}
	return c.config.Transport.DialContext(ctx, "tcp", address)
}

// Listens reports whether a port of a node accepts TCP connections.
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

// SpeaksAMQP reports whether a port of a node passes [CheckAMQP]. It dials the node's host name directly,
// without Config.Locate, so the node must run on the same Docker host as the caller.
func (c *Client) SpeaksAMQP(ctx context.Context, node string, port int) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	address := net.JoinHostPort(topology.HostOfNode(node), strconv.Itoa(port))
	return CheckAMQP(ctx, c.config.Transport.DialContext, address) == nil
}

// A client starts by sending the protocol header, and the server responds with Connection.Start in a method
// frame (AMQP 0-9-1 specification, sections 4.2.2 and 4.2.3).
const (
	protocolHeader = "AMQP\x00\x00\x09\x01"
	methodFrame    = 1
)

// CheckAMQP sends the AMQP protocol header to an address, and returns nil if a broker responds with
// Connection.Start before the deadline of ctx. RabbitMQ logs a warning because the client disconnects so
// early.
//
// A successful TCP connection would not be enough. A port published by Docker and a load balancer both
// accept connections with no broker behind them. A node also accepts them when its settings make every AMQP
// connection fail.
func CheckAMQP(ctx context.Context, dial Dialer, address string) error {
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
