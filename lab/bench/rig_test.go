package bench

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
	"warren/verify/history"
)

// Draining a full queue may take longer than the timeout of Drain, because that timeout limits only the
// time since the last delivery.
func TestDrainContinuesWhileMessagesArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 10 * time.Second
		recorder := history.NewRecorder("drain", "path")
		for _, id := range []string{"a", "b", "c", "lost"} {
			recorder.Attempt("producer", "path", id).Done(history.Confirmed, nil)
		}
		go func() {
			for _, id := range []string{"a", "b", "c"} {
				time.Sleep(timeout - time.Second)
				recorder.Received(history.Delivery{ID: id, Consumer: "consumer", Path: "path"})
			}
		}()
		began := time.Now()
		missing, err := (&runningClients{recorder: recorder}).Drain(t.Context(), timeout)
		assert.NoError(t, err)
		assert.Equal(t, 1, missing)
		// Drain waits for the three deliveries, and then for one full timeout for the lost message.
		assert.InDelta(t, (3*(timeout-time.Second) + timeout).Seconds(), time.Since(began).Seconds(), 0.3)
	})
}

// handshakeWith returns a function that starts an AMQP handshake with the listener.
func handshakeWith(l net.Listener) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		return rabbitmq.CheckAMQP(ctx, new(net.Dialer).DialContext, l.Addr().String())
	}
}

// A handshake can hang if it reaches a load balancer that is still starting. This must not delay later
// attempts.
func TestWaitForHandshakeIgnoresHangingAttempts(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	var conns atomic.Int64
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			defer conn.Close()
			// Respond only on the third connection, so that the first two handshakes hang.
			if conns.Add(1) == 3 {
				_, _ = conn.Write([]byte{1, 0, 0}) // the beginning of a method frame
			}
		}
	}()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	require.NoError(t, waitForHandshake(ctx, handshakeWith(listener)))
	require.GreaterOrEqual(t, conns.Load(), int64(3))
}

// If no broker responds, waitForHandshake waits until its context is done.
func TestWaitForHandshakeStopsWithContext(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, listener.Close())
	ctx, cancel := context.WithTimeout(t.Context(), 5*probeInterval)
	defer cancel()
	require.Error(t, waitForHandshake(ctx, handshakeWith(listener)))
}
