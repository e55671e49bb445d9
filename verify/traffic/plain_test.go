package traffic

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// answering lets nobody in: it closes each connection after a time. It counts them.
func answering(t *testing.T, after time.Duration) (path Path, connections *atomic.Int64) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	connections = new(atomic.Int64)
	go func() {
		for {
			connection, err := listener.Accept()
			if err != nil {
				return
			}
			connections.Add(1)
			time.AfterFunc(after, func() { _ = connection.Close() })
		}
	}()
	return Path{Name: "far away", Endpoints: []string{"amqp://" + listener.Addr().String()}}, connections
}

// A handshake with TLS, or over a long way, takes several round trips.
func TestSlowHandshakeIsWaitedFor(t *testing.T) {
	path, _ := answering(t, 1200*time.Millisecond)
	_, err := dialPlain(path, path.Endpoints[0], nil)
	require.Error(t, err)
	assert.NotContains(t, err.Error(), "timeout")
}

func TestWhatWasDeclaredIsDeletedPatiently(t *testing.T) {
	path, connections := answering(t, 0)
	traffic := Traffic{
		config:        Config{Paths: []Path{path}, Workload: Workload{Declaring: true}},
		stopProducers: func() {}, publishers: []publisher{},
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*retryInterval)
	defer cancel()
	assert.ErrorContains(t, traffic.StopProducers(ctx), "delete what clients have declared")
	assert.Greater(t, connections.Load(), int64(1))
}
