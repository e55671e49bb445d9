//go:build cluster

package daytwo

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// A node's new container only has the plugins in the stack's settings.
//
//cluster:long
func TestADeploymentKeepsThePluginsThatAreInUse(t *testing.T) {
	const hashExchange = "rabbitmq_consistent_hash_exchange"
	configured := []string{
		"rabbitmq_shovel_management", "rabbitmq_federation", "rabbitmq_event_exchange", "rabbitmq_stomp",
		"rabbitmq_web_mqtt",
	}
	s := livestack.New(t, map[string]any{"warren:plugins": configured})
	c := livetest.Connect(t, s.MustUp())
	nodeIDs := s.NodeIDs()
	send := func(method, path string, body any) {
		t.Helper()
		require.NoError(t, c.Send(t.Context(), c.Nodes()[0], time.Minute, method, path, body))
	}
	refusal := func() string {
		t.Helper()
		_, err := s.Pulumi.Preview(t.Context())
		require.ErrorContains(t, err, "would lose plugins that are in use")
		return err.Error()
	}

	t.Log("a plugin that was enabled by hand does not matter while no node is replaced")
	for _, node := range c.Nodes() {
		s.Run(node.Name, "rabbitmq-plugins", "enable", hashExchange, "rabbitmq_random_exchange")
	}
	send(http.MethodPut, "exchanges/%2F/hashed", map[string]any{"type": "x-consistent-hash", "durable": true})
	s.MustUp()

	t.Log("an unrelated change would take it away")
	s.Configure(map[string]any{"warren:logLevel": "warning"})
	text := refusal()
	assert.Contains(t, text, hashExchange+` is used by 1 exchange: "hashed" in virtual host "/"`)
	assert.NotContains(t, text, "rabbitmq_random_exchange")
	_, err := s.Up(t.Context())
	require.ErrorContains(t, err, "so add "+hashExchange+" there")
	assert.Equal(t, nodeIDs, s.NodeIDs())

	t.Log("plugins that are removed from the settings")
	s.Configure(map[string]any{"warren:plugins": []string{hashExchange}})
	objects := map[string]map[string]any{
		"parameters/shovel/%2F/moving": {"value": map[string]any{
			"src-uri": "amqp://user:shovel-secret@localhost:1", "src-queue": "a",
			"dest-uri": "amqp://", "dest-queue": "b",
		}},
		"policies/%2F/federated": {
			"pattern": "^federated$", "definition": map[string]any{"federation-upstream-set": "all"},
		},
		"queues/%2F/events": {"durable": true},
	}
	for path, body := range objects {
		send(http.MethodPut, path, body)
	}
	send(http.MethodPost, "bindings/%2F/e/amq.rabbitmq.event/q/events", map[string]any{"routing_key": "user.#"})
	stomp := connectSTOMP(t, c.Outputs(), 0)
	text = refusal()
	for _, use := range []string{
		`rabbitmq_shovel_management is used by 1 parameter: "moving"`,
		`rabbitmq_federation is used by 1 policy: "federated"`,
		`rabbitmq_event_exchange is used by 1 exchange: "amq.rabbitmq.event"`,
		`rabbitmq_stomp is used by 1 connection to rabbit1: user "admin"`,
	} {
		assert.Contains(t, text, use)
	}
	assert.NotContains(t, text, "shovel-secret")
	assert.NotContains(t, text, "rabbitmq_web_mqtt is used")

	t.Log("a client of the last node keeps the first node from being changed")
	for path := range objects {
		send(http.MethodDelete, path, nil)
	}
	require.NoError(t, stomp.Close())
	mqtt := connectWebMQTT(t, c.Outputs(), 2)
	_, err = s.Up(t.Context())
	require.ErrorContains(t, err, "rabbitmq_web_mqtt is used by 1 connection to rabbit3")
	assert.Equal(t, nodeIDs, s.NodeIDs())

	t.Log("plugins that nothing uses are removed")
	require.NoError(t, mqtt.Close())
	s.MustUp()
	for _, node := range c.Nodes() {
		enabled, err := c.Run(t.Context(), node.Container, "cat", topology.EnabledPluginsPath)
		require.NoError(t, err)
		assert.Contains(t, enabled, "["+hashExchange+",rabbitmq_management,rabbitmq_prometheus]")
	}

	t.Log("a plugin that is in use can be removed after it has been disabled by hand")
	s.Configure(map[string]any{"warren:plugins": nil})
	refusal()
	for _, node := range c.Nodes() {
		s.Run(node.Name, "rabbitmq-plugins", "disable", hashExchange)
	}
	_, err = s.Pulumi.Preview(t.Context())
	require.NoError(t, err)
}

// connectSTOMP logs in to a node with STOMP.
func connectSTOMP(t *testing.T, out topology.Outputs, node int) io.Closer {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp",
		fmt.Sprintf("127.0.0.1:%d", out.ProtocolPorts["stomp"][node]))
	require.NoError(t, err)
	logIn(t, conn, fmt.Sprintf("CONNECT\nlogin:%s\npasscode:%s\n\n\x00", out.Username, out.Password),
		"CONNECTED")
	return conn
}

// connectWebMQTT logs in to a node with MQTT 3.1.1 over a WebSocket.
func connectWebMQTT(t *testing.T, out topology.Outputs, node int) io.Closer {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet,
		fmt.Sprintf("http://127.0.0.1:%d/ws", out.ProtocolPorts["web_mqtt"][node]), nil)
	require.NoError(t, err)
	request.Header = http.Header{
		"Connection": {"Upgrade"}, "Upgrade": {"websocket"}, "Sec-Websocket-Version": {"13"},
		"Sec-Websocket-Key": {"AAAAAAAAAAAAAAAAAAAAAA=="}, "Sec-Websocket-Protocol": {"mqtt"},
	}
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	require.Equal(t, http.StatusSwitchingProtocols, response.StatusCode)

	length := func(s string) string { return string([]byte{byte(len(s))}) }
	field := func(s string) string { return "\x00" + length(s) + s }
	// The CONNECT packet has a user name, a password and no keep-alive. It is sent in a binary WebSocket frame
	// whose mask is zero. The answer is a frame with a successful CONNACK packet.
	body := field("MQTT") + "\x04\xc2\x00\x00" + field("test") + field(out.Username) + field(out.Password)
	packet := "\x10" + length(body) + body
	frame := string([]byte{0x82, 0x80 | byte(len(packet)), 0, 0, 0, 0}) + packet
	logIn(t, response.Body.(io.ReadWriter), frame, "\x82\x04\x20\x02\x00\x00")
	return response.Body
}

// logIn sends a greeting, and requires the answer to begin with want.
func logIn(t *testing.T, conn io.ReadWriter, greeting, want string) {
	t.Helper()
	_, err := io.WriteString(conn, greeting)
	require.NoError(t, err)
	answer := make([]byte, len(want))
	_, err = io.ReadFull(conn, answer)
	require.NoError(t, err)
	require.Equal(t, want, string(answer))
}
