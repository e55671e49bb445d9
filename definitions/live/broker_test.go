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

// broker is a node as far as changes need one. Its queues say over AMQP that they are empty and unused.
type broker struct {
	// answers are those to GET, by path. Everything else is not found.
	answers map[string]string
	// refuses lets it answer 401 to GET.
	refuses bool
	// withoutStatistics is for how many requests by GET it has no statistics of itself.
	withoutStatistics int32
	// before is called before a change is answered, if it is set. It returns the status.
	before func(r *http.Request, change string) int
	// reason is what refusals say.
	reason string

	// asked counts the requests by GET.
	asked atomic.Int32
	mutex sync.Mutex // guards changes
	// changes are the requests other than GET.
	changes []string
}

func (b *broker) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := strings.TrimPrefix(r.URL.EscapedPath(), "/api/")
	if r.Method == http.MethodGet {
		answer, there := b.answers[path]
		if b.asked.Add(1) <= b.withoutStatistics && strings.HasPrefix(path, "nodes/") {
			if answer = "[]"; strings.Contains(r.URL.Query().Get("columns"), "name") {
				answer = `{"name": "rabbit@rabbit1"}`
			}
		}
		if b.refuses {
			w.WriteHeader(http.StatusUnauthorized)
		} else if !there {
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
	_, _ = io.Copy(io.Discard, r.Body) // only then the server notices that a client gives up
	if b.before != nil {
		w.WriteHeader(b.before(r, change))
	}
	if b.reason != "" {
		_ = json.NewEncoder(w).Encode(map[string]string{"reason": b.reason})
	}
}

// state returns what a cluster of that node has, and of others if there are any.
func (b *broker) state(t *testing.T, actual *definitions.Application, others ...*broker) *State {
	t.Helper()
	outputs := topology.Outputs{
		Username: "admin", Password: "secret", AMQPURLs: []string{serveAMQP(t)},
		RabbitMQSeries: topology.NewestSeries.String(),
	}
	for i, node := range append([]*broker{b}, others...) {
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

// answers are AMQP's answers to the methods that asking a queue needs. Both begin with class and method.
var answers = map[string]string{
	"\x00\x0a\x00\x0b": "\x00\x0a\x00\x1e\x07\xff\x00\x02\x00\x00\x00\x00",           // start-ok: tune
	"\x00\x0a\x00\x28": "\x00\x0a\x00\x29\x00",                                       // connection.open
	"\x00\x0a\x00\x32": "\x00\x0a\x00\x33",                                           // connection.close
	"\x00\x14\x00\x0a": "\x00\x14\x00\x0b\x00\x00\x00\x00",                           // channel.open
	"\x00\x14\x00\x28": "\x00\x14\x00\x29",                                           // channel.close
	"\x00\x32\x00\x0a": "\x00\x32\x00\x0b\x01q\x00\x00\x00\x00" + "\x00\x00\x00\x00", // queue.declare
}

// serveAMQP answers clients until the test ends, and returns its address.
func serveAMQP(t *testing.T) string {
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
			go answerAMQP(client)
		}
	}()
	return "amqp://" + listener.Addr().String()
}

func answerAMQP(client net.Conn) {
	defer client.Close()
	in := bufio.NewReader(client)
	send := func(channel []byte, method string) {
		frame := append([]byte{1}, channel...)
		frame = binary.BigEndian.AppendUint32(frame, uint32(len(method)))
		_, _ = client.Write(append(append(frame, method...), 0xce))
	}
	if _, err := io.ReadFull(in, make([]byte, len("AMQP\x00\x00\x09\x01"))); err != nil {
		return
	}
	send([]byte{0, 0}, "\x00\x0a\x00\x0a\x00\x09\x00\x00\x00\x00\x00\x00\x00\x05PLAIN\x00\x00\x00\x05en_US")
	for {
		head := make([]byte, 7) // kind, channel and size of a frame
		if _, err := io.ReadFull(in, head); err != nil {
			return
		}
		payload := make([]byte, binary.BigEndian.Uint32(head[3:])+1)
		if _, err := io.ReadFull(in, payload); err != nil {
			return
		}
		if answer := answers[string(payload[:min(4, len(payload))])]; answer != "" {
			send(head[1:3], answer)
		}
	}
}
