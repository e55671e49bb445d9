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

// startClosingServer starts a server that never responds and closes each connection after the given delay.
// It returns a Path whose only endpoint is that server, and a connection counter.
func startClosingServer(t *testing.T, after time.Duration) (path Path, connections *atomic.Int64) {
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

// A handshake takes several round trips, which can be slow with TLS or a high network latency. The server
// in this test stays silent for 1.2 s and then closes the connection. The client must not time out before
// that.
func TestSlowHandshakeIsWaitedFor(t *testing.T) {
	path, _ := startClosingServer(t, 1200*time.Millisecond)
	_, err := dialPlain(path, path.Endpoints[0], nil)
	require.Error(t, err)
	assert.NotContains(t, err.Error(), "timeout")
}

func TestDeletingDeclaredResourcesIsRetried(t *testing.T) {
	path, connections := startClosingServer(t, 0)
	traffic := Traffic{
		// With Declaring set, StopProducers must delete the resources that the workload has declared. The server
		// closes every connection, so each attempt fails, and a second connection proves that there was a retry.
		config: Config{Paths: []Path{path}, Workload: Workload{Declaring: true}},
		// StopProducers deletes the declared resources only if publishers is not nil.
		stopProducers: func() {}, publishers: []publisher{},
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*retryInterval)
	defer cancel()
	assert.ErrorContains(t, traffic.StopProducers(ctx), "deleting the declared resources")
	assert.Greater(t, connections.Load(), int64(1))
}
