package httpserver

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestBodiesAndLargeHeadersAreRefusedWhileConnectionsAreHeld(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	go func() { _ = Serve(t.Context(), l, http.NotFoundHandler()) }()
	send := func(text string) net.Conn {
		c, err := net.Dial("tcp", l.Addr().String())
		require.NoError(t, err)
		t.Cleanup(func() { c.Close() })
		require.NoError(t, c.SetDeadline(time.Now().Add(time.Minute)))
		fmt.Fprint(c, text)
		return c
	}
	// Open more connections than the limit allows, and hold them open with an incomplete request.
	for range 2 * maxConnections {
		send("GET /")
	}
	// Once this request has completed, the server has accepted all earlier connections.
	_, _ = io.ReadAll(send("GET / HTTP/1.0\r\n\r\n"))
	// Wait until the held connections are old enough to be evicted.
	time.Sleep(evictionGracePeriod)
	// Send a request with each of these headers, and expect the given status. 404 comes from the handler, so
	// the request was served. 413 rejects a body, and 431 rejects an oversized header.
	for header, status := range map[string]string{
		"Connection: close": "404", "Content-Length: 1": "413", "Transfer-Encoding: chunked": "413",
		"X: " + strings.Repeat("x", 2*maxHeaderBytes): "431",
	} {
		response, err := io.ReadAll(send("GET / HTTP/1.1\r\nHost: a\r\n" + header + "\r\n\r\n"))
		assert.Contains(t, string(response), "HTTP/1.1 "+status)
		if status != "431" { // A 431 response may end with a connection reset.
			assert.NoError(t, err, "the server closes the connection")
		}
	}
}

// Each case fills the listener with two connections from unrelated clients, followed by connections from
// addressOf(i). One more connection must then evict the connection at evictedIndex.
func TestBusiestAddressLosesItsOldestConnection(t *testing.T) {
	for name, test := range map[string]struct {
		addressOf    func(i int) netip.Addr
		evictedIndex int
	}{
		"one flooding address": {func(int) netip.Addr { return netip.MustParseAddr("192.0.2.2") }, 2},
		"many addresses":       {func(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}) }, 0},
	} {
		l := &evictingListener{countByIP: map[netip.Addr]int{}}
		l.add(&conn{remoteIP: ipOf("127.0.0.1:1")})
		l.add(&conn{remoteIP: ipOf("192.0.2.1:1")})
		for i := range maxConnections - 2 {
			require.Nil(t, l.add(&conn{remoteIP: test.addressOf(i)}))
		}
		assert.Same(t, l.open[test.evictedIndex],
			l.add(&conn{remoteIP: test.addressOf(255), acceptedAt: time.Now()}),
			name)
		// This connection's acceptedAt is zero, like that of the earlier connections, so it arrives within their
		// grace period. The listener must then close the new connection instead of evicting an old one.
		reconnect := &conn{remoteIP: test.addressOf(0)}
		assert.Same(t, reconnect, l.add(reconnect), "%s: a client that reconnects immediately must be dropped",
			name)
	}
}
