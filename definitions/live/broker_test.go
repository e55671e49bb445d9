package live

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/operate/cluster"
	"warren/topology"
)

// fakeBroker simulates as much of a node as is needed to apply changes. Over AMQP, it reports every queue
// as empty and unused.
type fakeBroker struct {
	// responses contains the response bodies for GET requests, by path. Other paths return 404.
	responses map[string]string
	// unauthorized makes every GET request return 401.
	unauthorized bool
	// getsWithoutStatistics is the number of initial GET requests, to any path, during which a request for
	// "nodes/..." is answered as if the node had not collected any statistics yet.
	getsWithoutStatistics int32
	// onChange, if set, is called for every request other than GET, and returns the response status. Its
	// change argument is the request's method and path, such as "PUT queues/%2F/q".
	onChange func(r *http.Request, change string) int
	// onRecord takes the place of onChange for the record of owned definitions. If it is nil, the broker
	// accepts the record.
	onRecord func(definitions.Owned) int
	// errorReason, if set, is sent as the "reason" in the response to every request other than GET.
	errorReason string
	// lateMessages is the number of messages that a queue contains when it is deleted over AMQP.
	lateMessages uint32

	// getCount is the number of GET requests received.
	getCount atomic.Int32
	mutex    sync.Mutex // guards changes
	// changes records the requests other than GET as a method and a path, such as "PUT queues/%2F/q". It
	// records the deletion of a queue over AMQP as "queue.delete".
	changes []string
}

func (b *fakeBroker) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := strings.TrimPrefix(r.URL.EscapedPath(), "/api/")
	if r.Method == http.MethodGet {
		answer, exists := b.responses[path]
		if !exists && strings.HasPrefix(path, "connections/username/") {
			answer, exists = "[]", true
		}
		count := b.getCount.Add(1)
		if count <= b.getsWithoutStatistics && strings.HasPrefix(path, "nodes/") {
			// Without statistics, only the node's name is known. RabbitMQ encodes an object without fields as [].
			answer = "[]"
			if strings.Contains(r.URL.Query().Get("columns"), "name") {
				answer = `{"name": "rabbit@rabbit1"}`
			}
		}
		if b.unauthorized {
			w.WriteHeader(http.StatusUnauthorized)
		} else if !exists {
			w.WriteHeader(http.StatusNotFound)
		}
		_, _ = io.WriteString(w, answer)
		return
	}
	change := r.Method + " " + path
	if r.URL.RawQuery != "" {
		change += "?" + r.URL.RawQuery
	}
	b.mutex.Lock()
	b.changes = append(b.changes, change)
	b.mutex.Unlock()
	if change == saveOwnedRequest {
		var parameter struct{ Value definitions.Owned }
		if err := json.NewDecoder(r.Body).Decode(&parameter); err != nil {
			w.WriteHeader(http.StatusBadRequest)
		} else if b.onRecord != nil {
			w.WriteHeader(b.onRecord(parameter.Value))
		}
		return
	}
	// Read the body, because net/http cancels the context of an abandoned request only after its body has been
	// read.
	_, _ = io.Copy(io.Discard, r.Body)
	if b.onChange != nil {
		w.WriteHeader(b.onChange(r, change))
	}
	if b.errorReason != "" {
		_ = json.NewEncoder(w).Encode(map[string]string{"reason": b.errorReason})
	}
}

// startCluster starts b and the other brokers, and returns a State for the cluster that they form. The
// State sends its requests to b, and contains the given definitions as if it had read them from the
// cluster.
func (b *fakeBroker) startCluster(
	t *testing.T, actual *definitions.Application, others ...*fakeBroker,
) *State {
	t.Helper()
	outputs := topology.Outputs{
		Username: "admin", Password: "secret", AMQPURLs: []string{b.serveAMQP(t)},
		RabbitMQSeries: topology.NewestSeries.String(),
	}
	for i, node := range append([]*fakeBroker{b}, others...) {
		server := httptest.NewServer(node)
		t.Cleanup(server.Close)
		address, err := url.Parse(server.URL)
		require.NoError(t, err)
		port, err := strconv.Atoi(address.Port())
		require.NoError(t, err)
		name := "rabbit" + strconv.Itoa(i+1)
		outputs.Nodes = append(outputs.Nodes,
			topology.NodeOutput{Name: name, NodeName: "rabbit@" + name, ManagementPort: port})
		outputs.ManagementURL = server.URL
	}
	c, err := cluster.Open(outputs)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close()) })
	return &State{Actual: actual, cluster: c, node: outputs.Nodes[0]}
}

// amqpReplies maps the AMQP methods that a client sends in order to inspect a queue to the server's
// replies. A key is a class ID followed by a method ID, two bytes each. A value is the same for the reply,
// followed by the reply's arguments. The comment on each line names the client's method.
var amqpReplies = map[string]string{
	"\x00\x0a\x00\x0b": "\x00\x0a\x00\x1e\x07\xff\x00\x02\x00\x00\x00\x00",           // connection.start-ok
	"\x00\x0a\x00\x28": "\x00\x0a\x00\x29\x00",                                       // connection.open
	"\x00\x0a\x00\x32": "\x00\x0a\x00\x33",                                           // connection.close
	"\x00\x14\x00\x0a": "\x00\x14\x00\x0b\x00\x00\x00\x00",                           // channel.open
	"\x00\x14\x00\x28": "\x00\x14\x00\x29",                                           // channel.close
	"\x00\x32\x00\x0a": "\x00\x32\x00\x0b\x01q\x00\x00\x00\x00" + "\x00\x00\x00\x00", // queue.declare
}

// serveAMQP runs a minimal AMQP server until the test ends, and returns its URL.
func (b *fakeBroker) serveAMQP(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go b.handleAMQP(client)
		}
	}()
	return "amqp://" + listener.Addr().String()
}

// handleAMQP performs the server's side of the AMQP handshake, and then responds to the methods in
// amqpReplies and to queue.delete. It ignores all other frames.
func (b *fakeBroker) handleAMQP(client net.Conn) {
	defer client.Close()
	in := bufio.NewReader(client)
	send := func(channel []byte, method string) {
		// A frame consists of its type (1 for a method), the channel, the size, the payload and the end marker
		// 0xce.
		frame := append([]byte{1}, channel...)
		frame = binary.BigEndian.AppendUint32(frame, uint32(len(method)))
		_, _ = client.Write(append(append(frame, method...), 0xce))
	}
	if _, err := io.ReadFull(in, make([]byte, len("AMQP\x00\x00\x09\x01"))); err != nil {
		return
	}
	// Send connection.start.
	send([]byte{0, 0}, "\x00\x0a\x00\x0a\x00\x09\x00\x00\x00\x00\x00\x00\x00\x05PLAIN\x00\x00\x00\x05en_US")
	for {
		head := make([]byte, 7) // the frame's type, channel and size
		if _, err := io.ReadFull(in, head); err != nil {
			return
		}
		// Read one more byte for the end marker.
		payload := make([]byte, binary.BigEndian.Uint32(head[3:])+1)
		if _, err := io.ReadFull(in, payload); err != nil {
			return
		}
		method := string(payload[:min(4, len(payload))])
		if answer := amqpReplies[method]; answer != "" {
			send(head[1:3], answer)
		}
		if method == "\x00\x32\x00\x28" {
			b.mutex.Lock()
			b.changes = append(b.changes, "queue.delete")
			b.mutex.Unlock()
			send(head[1:3], string(binary.BigEndian.AppendUint32([]byte("\x00\x32\x00\x29"), b.lateMessages)))
		}
	}
}
