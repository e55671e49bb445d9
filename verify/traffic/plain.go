package traffic

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/wait"
)

const (
	// ConnectTimeout is the timeout for connecting. It allows for a cluster with a high network latency.
	ConnectTimeout = 10 * time.Second
	// closeTimeout is the timeout for closing a connection.
	closeTimeout = time.Second
	// retryInterval is the time between attempts to connect.
	retryInterval = 100 * time.Millisecond
)

// plainConn is a connection with one channel that uses amqp091-go directly. "Plain" does not refer to TLS,
// which the connection may use. Unlike package clients, plainConn does not retry, and does not detect an
// unresponsive queue.
type plainConn struct {
	*amqp.Channel
	connection *amqp.Connection
	socket     net.Conn
}

func dialPlain(path Path, endpoint string, config *tls.Config) (*plainConn, error) {
	conn := &plainConn{}
	dial := amqp.DefaultDial(ConnectTimeout)
	connection, err := amqp.DialConfig(endpoint, amqp.Config{
		Heartbeat:       5 * time.Second,
		TLSClientConfig: config,
		Dial: func(network, address string) (net.Conn, error) {
			var err error
			conn.socket, err = dial(network, address)
			return conn.socket, err
		},
	})
	if err != nil {
		return nil, fmt.Errorf("connecting over %s: %w", path.Name, err)
	}
	conn.connection = connection
	if conn.Channel, err = connection.Channel(); err != nil {
		conn.close()
		return nil, fmt.Errorf("opening a channel over %s: %w", path.Name, err)
	}
	return conn, nil
}

// maxDialsForNode limits the search for a node behind the load balancer, which may have far more clients than
// the other nodes, and then gets no new ones.
const maxDialsForNode = 20

// dialNode is like dialPlain, but tries to reach the given node through the load balancer. It keeps the
// connections to other nodes open meanwhile, because the load balancer chooses the node with the fewest. It
// settles for another node if it has to.
func dialNode(path Path, endpoint, node string, config *tls.Config) (*plainConn, error) {
	conn, err := dialPlain(path, endpoint, config)
	if err != nil || node == "" {
		return conn, err
	}
	for dials := 1; dials < maxDialsForNode && conn.node() != node; dials++ {
		next, err := dialPlain(path, endpoint, config)
		if err != nil {
			break
		}
		defer conn.close()
		conn = next
	}
	return conn, nil
}

// node returns the Erlang name of the connected node, or "" if the node does not belong to a stack.
func (conn *plainConn) node() string {
	name, _ := conn.connection.Properties["node"].(string)
	return name
}

// close closes the connection, waiting at most closeTimeout for the broker.
func (conn *plainConn) close() { _ = conn.connection.CloseDeadline(time.Now().Add(closeTimeout)) }

// abort drops the connection without a closing handshake, as if the client had been killed.
func (conn *plainConn) abort() {
	_ = conn.socket.Close()
	conn.close() // release amqp091-go's resources
}

// runWithReconnect starts a goroutine that connects to one of the path's endpoints and calls work. Whenever
// work returns, the goroutine reconnects to the next endpoint. When ctx is done, it closes the connection,
// which interrupts any pending call, and exits. The goroutine is added to running, and its state changes
// are recorded under name.
func (t *Traffic) runWithReconnect(
	ctx context.Context, running *sync.WaitGroup, name string, path Path, work func(*plainConn) error,
) {
	recordState := t.stateTextRecorder(name)
	wantedNode := path.firstNode
	isReported := false // whether the history shows that the client is disconnected
	connectAndWork := func(endpoint string) error {
		conn, err := dialNode(path, endpoint, wantedNode, t.config.TLS)
		if err != nil {
			return err
		}
		wantedNode, isReported = "", false
		defer conn.close()
		defer context.AfterFunc(ctx, conn.close)()
		recordState("connected", nil)
		return work(conn)
	}
	running.Go(func() {
		for next := 0; ctx.Err() == nil; next++ {
			err := connectAndWork(path.Endpoints[next%len(path.Endpoints)])
			if ctx.Err() == nil && !isReported {
				recordState("disconnected", err)
				isReported = true
			}
			_ = wait.Sleep(ctx, retryInterval) // the loop condition handles cancellation
		}
	})
}

// errDisconnected is returned if a connection closes without a reason.
var errDisconnected = errors.New("disconnected")

// consumeEach calls handle for each message from a queue, until the connection closes or handle returns
// false.
func (conn *plainConn) consumeEach(queue string, autoAck bool, handle func(amqp.Delivery) bool) error {
	closed := conn.connection.NotifyClose(make(chan *amqp.Error, 1))
	deliveries, err := conn.Consume(queue, "", autoAck, false, false, false, nil)
	if err != nil {
		return fmt.Errorf("subscribing to the queue: %w", err)
	}
	for {
		select {
		case reason := <-closed: // buffered deliveries are lost with the connection
			if reason == nil {
				return errDisconnected
			}
			return reason
		case d, ok := <-deliveries:
			if !ok {
				deliveries = nil
				continue
			}
			if !handle(d) {
				return nil
			}
		}
	}
}

// startPlain starts the clients for Config.Plain.
func (t *Traffic) startPlain(producerCtx context.Context) {
	for _, path := range t.config.Paths {
		t.startPlainConsumer(path)
		t.startPlainProducer(producerCtx, path, t.config.Queue)
	}
	if t.config.Stored.Queue != "" {
		t.startPlainProducer(producerCtx, t.config.Stored.path(), t.config.Stored.Queue)
	}
}

// startPlainProducer starts a producer that reconnects if its channel closes or a confirm times out.
func (t *Traffic) startPlainProducer(ctx context.Context, path Path, queue string) {
	q := &pacedQueue{
		queue: queue, producer: "producer " + path.Name,
		due: time.Now(), interval: time.Duration(float64(time.Second) / t.config.Rate),
	}
	t.runWithReconnect(ctx, &t.producers, q.producer, path, func(conn *plainConn) error {
		if err := conn.Confirm(false); err != nil {
			return fmt.Errorf("enabling publisher confirms: %w", err)
		}
		return t.publishPaced(ctx, conn, path, q)
	})
}

// startPlainConsumer starts a consumer that reconnects only if its subscription ends.
func (t *Traffic) startPlainConsumer(path Path) {
	const prefetch = 10
	name := "consumer " + path.Name
	t.runWithReconnect(t.consumerCtx, &t.consumers, name, path, func(conn *plainConn) error {
		if err := conn.Qos(prefetch, 0, false); err != nil {
			return fmt.Errorf("setting the prefetch count: %w", err)
		}
		deliveries, err := conn.Consume(t.config.Queue, "", false, false, false, false, nil)
		if err != nil {
			return fmt.Errorf("subscribing to the queue: %w", err)
		}
		for d := range deliveries {
			t.recordDelivery(name, path, toDelivery(d), false)
			if err := d.Ack(false); err != nil {
				return fmt.Errorf("acknowledging a message: %w", err)
			}
		}
		return errDisconnected
	})
}
