package transport

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// stallingProxy accepts connections, as a port published by Docker does. It never responds on the first few
// connections, and forwards the others to a broker.
type stallingProxy struct {
	listener            net.Listener
	accepted, abandoned atomic.Int32 // abandoned counts the stalled connections that the client has closed
}

// startStallingProxy starts a proxy that never responds on its first stallCount connections, and forwards
// all later connections to the address broker.
func startStallingProxy(t *testing.T, broker string, stallCount int32) *stallingProxy {
	t.Helper()
	proxy := &stallingProxy{listener: listen(t)}
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			client, err := proxy.listener.Accept()
			if err != nil {
				return
			}
			if proxy.accepted.Add(1) <= stallCount {
				serving.Go(func() {
					defer client.Close()
					_, _ = io.Copy(io.Discard, client)
					proxy.abandoned.Add(1)
				})
				continue
			}
			server, err := new(net.Dialer).DialContext(context.Background(), "tcp", broker)
			if err != nil {
				_ = client.Close()
				continue
			}
			for from, to := range map[net.Conn]net.Conn{client: server, server: client} {
				serving.Go(func() {
					_, _ = io.Copy(to, from)
					_ = to.Close()
				})
			}
		}
	})
	t.Cleanup(func() {
		_ = proxy.listener.Close()
		serving.Wait()
	})
	return proxy
}

// dial connects to the proxy. hedgeDelay is how long Dial waits for a silent endpoint before it starts a
// second, parallel attempt (a hedge).
func (proxy *stallingProxy) dial(ctx context.Context, t *testing.T, hedgeDelay time.Duration) (
	c *Conn, hedged, hedgeWon bool, err error,
) {
	t.Helper()
	endpoints, err := ParseEndpoints([]string{"amqp://user:password@" + proxy.listener.Addr().String() + "/"})
	require.NoError(t, err)
	return Dial(ctx, endpoints[0], Config{
		Name: "test", Heartbeat: time.Minute, Timeout: time.Second, HedgeDelay: hedgeDelay,
	})
}

// listen listens on a free port.
func listen(t testing.TB) net.Listener {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	return listener
}

// If an endpoint accepts the connection but sends nothing, Dial starts exactly one more attempt in parallel
// (a hedge).
func TestSilentEndpointIsHedgedOnce(t *testing.T) {
	// The proxy stalls far more connections than the test opens, so it needs no broker address.
	proxy := startStallingProxy(t, "", 1000)
	const timeout = Timeout(time.Second)
	_, hedged, hedgeWon, err := proxy.dial(t.Context(), t, time.Millisecond)
	require.ErrorIs(t, err, timeout, "the error must be the connect timeout")
	require.True(t, hedged)
	require.False(t, hedgeWon)
	require.EqualValues(t, 2, proxy.accepted.Load())
}

// Dial does not retry a refused connection. The caller does that, with a backoff.
func TestRefusedConnectIsNotRepeated(t *testing.T) {
	// Nothing listens on the target port, so the proxy closes every connection immediately.
	proxy := startStallingProxy(t, "127.0.0.1:1", 0)
	_, hedged, _, err := proxy.dial(t.Context(), t, time.Hour)
	require.Error(t, err)
	require.False(t, hedged)
	require.EqualValues(t, 1, proxy.accepted.Load())
}

// A broker that has sent any data is slow rather than unreachable, so Dial does not start a second attempt.
func TestSlowBrokerIsNotHedged(t *testing.T) {
	listener := listen(t)
	defer listener.Close()
	var accepted atomic.Int32
	var serving sync.WaitGroup
	defer serving.Wait()
	serving.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			accepted.Add(1)
			_, _ = conn.Write([]byte{1, 0, 0, 0}) // the beginning of a frame
			serving.Go(func() {
				_, _ = io.Copy(io.Discard, conn)
				_ = conn.Close()
			})
		}
	})
	// The proxy is not started. It only provides the dial method for this listener.
	proxy := &stallingProxy{listener: listener}
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	_, hedged, _, err := proxy.dial(ctx, t, 50*time.Millisecond)
	require.Error(t, err)
	require.False(t, hedged)
	require.EqualValues(t, 1, accepted.Load())
	_ = listener.Close()
}

// The connect timeout limits how long the broker may be silent, not the total duration, so Dial keeps
// waiting while the broker sends data.
func TestSlowStepsAreWaitedFor(t *testing.T) {
	listener := listen(t)
	defer listener.Close()
	const (
		pause   = 150 * time.Millisecond
		steps   = 3
		timeout = Timeout(250 * time.Millisecond)
	)
	var serving sync.WaitGroup
	defer serving.Wait()
	serving.Go(func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		for _, part := range [steps][]byte{{1, 0, 0, 0, 0, 0, 100}, {0, 10}, {0, 10}} { // parts of a frame
			time.Sleep(pause) // simulate a busy broker
			_, _ = conn.Write(part)
		}
		_, _ = io.Copy(io.Discard, conn)
		_ = conn.Close()
	})
	endpoints, err := ParseEndpoints([]string{"amqp://user:password@" + listener.Addr().String() + "/"})
	require.NoError(t, err)
	began := time.Now()
	_, _, _, err = Dial(t.Context(), endpoints[0], Config{
		Name: "test", Heartbeat: time.Minute, Timeout: time.Duration(timeout),
	})
	require.ErrorIs(t, err, timeout)
	// Dial must give up one timeout after the last part has arrived. Allow half a pause of tolerance.
	require.Greater(t, time.Since(began), steps*pause+time.Duration(timeout)-pause/2)
	_ = listener.Close()
}

func TestEndpointsHideTheirPasswords(t *testing.T) {
	endpoints, err := ParseEndpoints([]string{"amqp://user:s3cret@host:5673/shop", "amqps://user:s3cret@host"})
	require.NoError(t, err)
	require.Equal(t, "amqp://host:5673/shop", endpoints[0].String())
	require.Equal(t, "amqps://host:5671/", endpoints[1].String())
	printed := fmt.Sprintf("%v %+v %#v %s", endpoints[0], endpoints[0], endpoints[0], endpoints)
	require.NotContains(t, printed, "s3cret")

	_, err = ParseEndpoints([]string{
		"amqp://user:s3cret/x@host", "amqp://user:s3cret@host", "http://user:s3cret@host", "amqp://u:s3%zzcret@h",
	})
	require.Error(t, err)
	require.NotContains(t, err.Error(), "s3")
	for _, want := range []string{"endpoint 1 of 4", "endpoint 3 of 4", "endpoint 4 of 4"} {
		require.ErrorContains(t, err, want)
	}
	_, err = ParseEndpoints(nil)
	require.Error(t, err)
}
