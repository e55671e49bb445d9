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

// A full queue may take longer to empty than the timeout: it ends only when nothing arrives.
func TestDrainGoesOnWhileMessagesArrive(t *testing.T) {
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
		assert.InDelta(t, (3*(timeout-time.Second) + timeout).Seconds(), time.Since(began).Seconds(), 0.3)
	})
}

// greeting greets the broker at a listener.
func greeting(l net.Listener) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		return rabbitmq.Greet(ctx, new(net.Dialer).DialContext, l.Addr().String())
	}
}

// A greeting that hangs, as one does that reaches a load balancer while it starts, does not hold up those
// after it.
func TestFirstGreeting(t *testing.T) {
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
			if conns.Add(1) == 3 {
				_, _ = conn.Write([]byte{1, 0, 0}) // the beginning of a method frame
			}
		}
	}()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	require.NoError(t, firstGreeting(ctx, greeting(listener)))
	require.GreaterOrEqual(t, conns.Load(), int64(3))
}

// Without an answer, it waits until it is told to stop.
func TestNoGreeting(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, listener.Close())
	ctx, cancel := context.WithTimeout(t.Context(), 5*probeInterval)
	defer cancel()
	require.Error(t, firstGreeting(ctx, greeting(listener)))
}
