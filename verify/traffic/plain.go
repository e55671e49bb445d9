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
	// ConnectTimeout is how long a cluster far away may take to let somebody in.
	ConnectTimeout = 10 * time.Second
	// closeTimeout bounds closing where nothing else does.
	closeTimeout = time.Second
	// retryInterval is the time between attempts to connect.
	retryInterval = 100 * time.Millisecond
)

// plainConn is a connection with one channel of a client that does nothing for its application: it tries
// nothing again, and does not notice that a queue has gone silent.
type plainConn struct {
	*amqp.Channel
	connection *amqp.Connection
	socket     net.Conn
}

func dialPlain(path Path, endpoint string, config *tls.Config) (*plainConn, error) {
	b := &plainConn{}
	dial := amqp.DefaultDial(ConnectTimeout)
	connection, err := amqp.DialConfig(endpoint, amqp.Config{
		Heartbeat:       5 * time.Second,
		TLSClientConfig: config,
		Dial: func(network, address string) (net.Conn, error) {
			var err error
			b.socket, err = dial(network, address)
			return b.socket, err
		},
	})
	if err != nil {
		return nil, fmt.Errorf("connect over %s: %w", path.Name, err)
	}
	b.connection = connection
	if b.Channel, err = connection.Channel(); err != nil {
		b.close()
		return nil, fmt.Errorf("open channel over %s: %w", path.Name, err)
	}
	return b, nil
}

// close closes the connection, if the broker answers.
func (b *plainConn) close() { _ = b.connection.CloseDeadline(time.Now().Add(closeTimeout)) }

// vanish ends the connection without a word, as a client does that is killed.
func (b *plainConn) vanish() {
	_ = b.socket.Close()
	b.close() // the library's own part
}

// reconnect works over one endpoint of a path after the other until ctx ends: with the next one when work
// returns. The connection is closed when ctx ends, which ends whatever waits for an answer.
func (t *Traffic) reconnect(
	ctx context.Context, running *sync.WaitGroup, name string, path Path, work func(*plainConn) error,
) {
	state := t.stateChange(name)
	once := func(endpoint string) error {
		b, err := dialPlain(path, endpoint, t.config.TLS)
		if err != nil {
			return err
		}
		defer b.close()
		defer context.AfterFunc(ctx, b.close)()
		state("connected", nil)
		return work(b)
	}
	running.Go(func() {
		for next := 0; ctx.Err() == nil; next++ {
			err := once(path.Endpoints[next%len(path.Endpoints)])
			if ctx.Err() == nil {
				state("disconnected", err)
				_ = wait.Sleep(ctx, retryInterval) // the end is seen above
			}
		}
	})
}

// errDisconnected says that a connection has ended, and nobody why.
var errDisconnected = errors.New("disconnected")

// each calls take with each message of a queue until the connection ends, or take returns false.
func (b *plainConn) each(queue string, acknowledged bool, take func(amqp.Delivery) bool) error {
	broken := b.connection.NotifyClose(make(chan *amqp.Error, 1))
	deliveries, err := b.Consume(queue, "", acknowledged, false, false, false, nil)
	if err != nil {
		return fmt.Errorf("consume: %w", err)
	}
	for {
		select {
		case reason := <-broken: // what was received and not taken goes with it
			if reason == nil {
				return errDisconnected
			}
			return reason
		case d, ok := <-deliveries:
			if !ok {
				deliveries = nil
				continue
			}
			if !take(d) {
				return nil
			}
		}
	}
}
