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

// TestARunningStackMovesToTLS switches a stack from plain text to TLS and back while messages flow. Like
// real clients, the test's clients switch over while warren:tls is "optional", the mode in which the stack
// accepts both plain text and TLS. The MQTT, STOMP and stream ports must switch as well.
//
//cluster:long
func TestARunningStackMovesToTLS(t *testing.T) {
	s := livestack.New(t, map[string]any{
		"warren:plugins": []string{"rabbitmq_mqtt", "rabbitmq_stomp", "rabbitmq_stream"},
	})
	plainOutputs := s.MustUp()
	plainCluster := livetest.Connect(t, plainOutputs)
	livetest.WaitHealthyWithin(t, plainCluster, settleTimeout)
	requireProtocols(t, plainOutputs, plainOutputs)

	var outputs topology.Outputs
	currentCluster := plainCluster
	for _, step := range []struct {
		// to is the value of warren:tls that the step deploys.
		to string
		// clients is the cluster handle whose endpoints carry the traffic during the step. If it is nil, the
		// traffic uses the endpoints that the previous step produced.
		clients *cluster.Cluster
	}{{"optional", plainCluster}, {"required", nil}, {"optional", nil}, {"off", plainCluster}} {
		clients := step.clients
		if clients == nil {
			clients = currentCluster
		}
		t.Log("setting warren:tls to", step.to)
		verdict := underTraffic(t, clients, func() {
			s.Configure(map[string]any{"warren:tls": step.to})
			outputs = s.MustUp()
		})
		assert.Zero(t, verdict.Lost.Count, step.to)
		currentCluster = livetest.Connect(t, outputs)
		livetest.WaitHealthyWithin(t, currentCluster, settleTimeout)
		requireProtocols(t, outputs, plainOutputs)
		for name, ports := range plainOutputs.ProtocolPorts {
			_, err := sendGreeting(t, nil, ports[0], greetings(outputs)[name])
			assert.Equal(t, step.to == "required", err != nil, "%s in plain text: %v", name, err)
		}
	}
	s.Destroy()
	s.AssertNothingLeft()
}

// greetings returns the first message that a client sends in each protocol. The stream client only requests
// the server's peer properties.
func greetings(out topology.Outputs) map[string]string {
	mqttString := func(s string) string { return string([]byte{byte(len(s) >> 8), byte(len(s))}) + s }
	// This is the body of an MQTT 3.1.1 CONNECT packet with a user name, a password and a keep-alive of 60 s.
	connect := mqttString("MQTT") + "\x04\xc2\x00\x3c" + mqttString("test") + mqttString(out.Username) +
		mqttString(out.Password)
	return map[string]string{
		"mqtt": "\x10" + string([]byte{byte(len(connect))}) + connect,
		"stomp": fmt.Sprintf("CONNECT\naccept-version:1.2\nhost:/\nlogin:%s\npasscode:%s\n\n\x00", out.Username,
			out.Password),
		"stream": "\x00\x00\x00\x0c\x00\x11\x00\x01\x00\x00\x00\x01\x00\x00\x00\x00",
	}
}

// requireProtocols requires that every node and the load balancer respond to MQTT, STOMP and stream clients
// on the ports in out. initial contains the outputs of the first deployment, which give the expected number
// of nodes.
func requireProtocols(t *testing.T, out, initial topology.Outputs) {
	t.Helper()
	require.Len(t, out.ProtocolPorts, 3)
	var config *tls.Config
	if out.HasTLS() {
		config = tlsConfig(t, out)
	}
	// The expected responses are an MQTT CONNACK, a STOMP CONNECTED frame, and the stream protocol's response
	// to the request for peer properties.
	for name, want := range map[string]string{
		"mqtt": "\x20\x02\x00\x00", "stomp": "CONNECTED", "stream": "\x80\x11",
	} {
		require.Len(t, out.ProtocolPorts[name], len(initial.Nodes), name)
		for _, port := range append(out.ProtocolPorts[name], out.LoadBalancer.ProtocolPorts[name]) {
			response, err := sendGreeting(t, config, port, greetings(out)[name])
			assert.NoError(t, err, "%s at %d", name, port)
			assert.Truef(t, strings.Contains(response, want), "%s at %d: %q", name, port, response)
		}
	}
}

// sendGreeting connects to a local port, over TLS if config is not nil, sends a greeting and returns the
// start of the response.
func sendGreeting(t *testing.T, config *tls.Config, port int, greeting string) (string, error) {
	t.Helper()
	address := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	conn, err := net.DialTimeout("tcp", address, responseTimeout)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(responseTimeout)); err != nil {
		return "", err
	}
	if config != nil {
		config = config.Clone()
		config.ServerName = "127.0.0.1"
		conn = tls.Client(conn, config)
	}
	if _, err := io.WriteString(conn, greeting); err != nil {
		return "", err
	}
	response := make([]byte, 64)
	n, err := conn.Read(response)
	return string(response[:n]), err
}
