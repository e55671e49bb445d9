package fault

import (
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/doctor"
	"warren/test/enginetest"
	"warren/topology"
)

// If the Docker engine is too busy to run a command in a node's container, `warren doctor` must not blame
// the node, for example by reporting that its Erlang cookie is unreadable.
func TestBusyEngineDoesNotMakeNodeLookBroken(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	// Imitate a healthy node, which greets each client with an AMQP connection.start frame.
	go func() {
		const connectionStart = "\x01\x00\x00\x00\x00\x00\x04\x00\x0a\x00\x0a\xce"
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			_, _ = io.WriteString(client, connectionStart)
			_, _ = io.Copy(io.Discard, client)
			_ = client.Close()
		}
	}()
	busy := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }
	engine := enginetest.Fake{Handlers: map[string]http.HandlerFunc{"POST /containers/{name}/exec": busy}}
	engine.Start(t)
	port := listener.Addr().(*net.TCPAddr).Port
	c := enginetest.Open(t, topology.Config{Ports: topology.PortsConfig{AMQP: port}})

	status, err := doctor.Observe(t.Context(), c)
	require.NoError(t, err)
	assert.True(t, status.Nodes[0].AMQP, "the node completes the AMQP greeting")
	for _, p := range status.Problems() {
		assert.NotEqual(t, "cookie-unreadable", p.Kind)
	}
}
