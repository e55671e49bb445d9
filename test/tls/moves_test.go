//go:build cluster

package tls

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// TestARunningStackMovesToTLS moves a stack from plain text to TLS and back while messages flow, as clients
// would: they change in `optional`, where both are served. The protocols of plugins move with it.
func TestARunningStackMovesToTLS(t *testing.T) {
	s := livestack.New(t, map[string]any{
		"warren:plugins": []string{"rabbitmq_mqtt", "rabbitmq_stomp", "rabbitmq_stream"},
	})
	plain := s.MustUp()
	before := livetest.Connect(t, plain)
	livetest.HealthyWithin(t, before, patience)
	requireProtocols(t, plain, plain)

	var secure topology.Outputs
	after := before
	for _, step := range []struct {
		to string
		// over says whose clients are at work: those in plain text, or those that have changed.
		over *cluster.Cluster
	}{{"optional", before}, {"required", nil}, {"optional", nil}, {"off", before}} {
		over := step.over
		if over == nil {
			over = after
		}
		t.Log("to", step.to)
		verdict := underTraffic(t, over, func() {
			s.Configure(map[string]any{"warren:tls": step.to})
			secure = s.MustUp()
		})
		assert.Zero(t, verdict.Lost.Count, step.to)
		after = livetest.Connect(t, secure)
		livetest.HealthyWithin(t, after, patience)
		requireProtocols(t, secure, plain)
		for name, ports := range plain.ProtocolPorts {
			_, err := answer(t, nil, ports[0], greetings(secure)[name])
			assert.Equal(t, step.to == "required", err != nil, "%s in plain text: %v", name, err)
		}
	}
	s.Destroy()
	s.NothingLeft()
}

// greetings are what clients say first, by the protocol. One of streams asks for nothing but the properties
// of its peer.
func greetings(out topology.Outputs) map[string]string {
	text := func(s string) string { return string([]byte{byte(len(s) >> 8), byte(len(s))}) + s }
	connect := text("MQTT") + "\x04\xc2\x00\x3c" + text("test") + text(out.Username) + text(out.Password)
	return map[string]string{
		"mqtt": "\x10" + string([]byte{byte(len(connect))}) + connect,
		"stomp": fmt.Sprintf("CONNECT\naccept-version:1.2\nhost:/\nlogin:%s\npasscode:%s\n\n\x00", out.Username,
			out.Password),
		"stream": "\x00\x00\x00\x0c\x00\x11\x00\x01\x00\x00\x00\x01\x00\x00\x00\x00",
	}
}

// requireProtocols requires that every node and the load balancer answer clients of MQTT, STOMP and streams
// at the ports of the outputs.
func requireProtocols(t *testing.T, out, first topology.Outputs) {
	t.Helper()
	require.Len(t, out.ProtocolPorts, 3)
	var config *tls.Config
	if out.HasTLS() {
		config = tlsConfig(t, out)
	}
	for name, says := range map[string]string{
		"mqtt": "\x20\x02\x00\x00", "stomp": "CONNECTED", "stream": "\x80\x11",
	} {
		require.Len(t, out.ProtocolPorts[name], len(first.Nodes), name)
		for _, port := range append(out.ProtocolPorts[name], out.LoadBalancer.ProtocolPorts[name]) {
			said, err := answer(t, config, port, greetings(out)[name])
			assert.NoError(t, err, "%s at %d", name, port)
			assert.Truef(t, strings.Contains(said, says), "%s at %d: %q", name, port, said)
		}
	}
}

// answer connects to a port, over TLS if config is not nil, says something and returns the answer.
func answer(t *testing.T, config *tls.Config, port int, says string) (string, error) {
	t.Helper()
	address := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	conn, err := net.DialTimeout("tcp", address, answerTimeout)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(answerTimeout)); err != nil {
		return "", err
	}
	if config != nil {
		config = config.Clone()
		config.ServerName = "127.0.0.1"
		conn = tls.Client(conn, config)
	}
	if _, err := io.WriteString(conn, says); err != nil {
		return "", err
	}
	said := make([]byte, 64)
	n, err := conn.Read(said)
	return string(said[:n]), err
}
