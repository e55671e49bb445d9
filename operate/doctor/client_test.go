package doctor

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// scriptedBroker returns the URL of a server that responds to the protocol header, and to each frame after
// it, with the next method. An empty method means no response.
func scriptedBroker(t *testing.T, methods ...string) string {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	serve := func(conn net.Conn) {
		defer conn.Close()
		header := make([]byte, 8)
		_, _ = io.ReadFull(conn, header)
		for _, method := range methods {
			if method != "" {
				frame := binary.BigEndian.AppendUint32([]byte{1, 0, 0}, uint32(len(method)))
				_, _ = conn.Write(append(frame, method+"\xce"...))
			}
			_, _ = io.ReadFull(conn, header)
			_, _ = io.CopyN(io.Discard, conn, int64(binary.BigEndian.Uint32(header[3:])))
		}
		_, _ = io.Copy(io.Discard, conn)
	}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go serve(conn)
		}
	}()
	return "amqp://user:secret@" + listener.Addr().String()
}

func TestRefusalHasTheReasonOfRabbitMQ(t *testing.T) {
	const (
		start   = "\x00\x0a\x00\x0a\x00\x09\x00\x00\x00\x00\x00\x00\x00\x05PLAIN\x00\x00\x00\x05en_US"
		tune    = "\x00\x0a\x00\x1e\x07\xff\x00\x02\x00\x00\x00\x3c"
		refusal = "\x00\x0a\x00\x32\x02\x1d\x11vhost '/' is down\x00\x0a\x00\x28"
	)
	endpoints := []endpoint{{name: "rabbit1", url: scriptedBroker(t, start, tune, "", refusal)}}
	assert.Equal(t, []clientFailure{{"rabbit1", "app", "/", "cannot log in: vhost '/' is down"}},
		tryClients(t.Context(), nil, endpoints, []login{{user: "app", password: "secret", vhost: "/"}}))
}

func TestSilentEndpointIsTriedOnce(t *testing.T) {
	ctx, cancel := context.WithTimeoutCause(t.Context(), 200*time.Millisecond, errNoResponse)
	defer cancel()
	failures := tryClients(ctx, nil, []endpoint{{url: scriptedBroker(t)}}, make([]login, 3))
	require.Len(t, failures, 1)
	assert.Contains(t, failures[0].reason, "no response")
}

func TestLoginsCoverEveryUserAndVirtualHostWithoutALimit(t *testing.T) {
	type permissions = []struct{ VHost string }
	accounts := []account{
		{name: "admin", permissions: permissions{{"/"}, {"shop"}, {"small"}}},
		{name: "app", url: "amqp://host/shop", permissions: permissions{{"billing"}}},
		{name: "viewer", url: "amqp://host/%2F", Tags: []string{"monitoring"}},
		{name: "single", url: "amqp://host/%2F", Limits: limits{"max-connections": 1}},
		{name: "tenant", url: "amqp://host/small"},
	}
	vhostLimits := map[string]limits{"small": {"max-connections": 5}, "billing": {"max-connections": -1}}
	assert.Equal(t,
		[]login{{user: "admin", vhost: "/"}, {user: "app", vhost: "shop"}, {user: "app", vhost: "billing"}},
		addLogins([]login{{user: "admin", vhost: "/"}}, accounts, vhostLimits))
}

func TestLimitedLoginUsesOneConnectionAtATime(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	var open atomic.Int32
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			assert.EqualValues(t, 1, open.Add(1))
			time.AfterFunc(30*time.Millisecond, func() {
				open.Add(-1)
				_ = conn.Close()
			})
		}
	}()
	e := endpoint{url: "amqp://" + listener.Addr().String()}
	assert.Len(t, tryClients(t.Context(), nil, []endpoint{e, e, e}, []login{{isLimited: true}}), 3)
}
