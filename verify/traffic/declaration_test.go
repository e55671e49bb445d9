package traffic

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/history"
)

func TestAnswerOfTheBroker(t *testing.T) {
	for _, c := range []struct {
		err  error
		want history.Answer
	}{
		{nil, history.Done},
		{&amqp.Error{Server: true, Code: amqp.NotFound, Reason: "NOT_FOUND - no queue 'q' in vhost '/'"},
			history.NotFound},
		{&amqp.Error{Server: true, Code: amqp.NotFound, Reason: "NOT_FOUND - home node 'rabbit@a' of durable " +
			"queue 'q' in vhost '/' is down or inaccessible"}, history.NoAnswer},
		{&amqp.Error{Server: true, Code: amqp.PreconditionFailed}, history.Differs},
		{&amqp.Error{Code: amqp.PreconditionFailed}, history.NoAnswer}, // made up by the client
		{errors.New("broken pipe"), history.NoAnswer},
	} {
		got, err := answerOf(c.err)
		assert.Equal(t, c.want, got, "%v", c.err)
		assert.Equal(t, c.err, err)
	}
}

// A management API that keeps one policy, until it breaks.
func TestPolicyIsDeclaredOverTheManagementAPI(t *testing.T) {
	stored, broken := "", false
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, "/api/policies/%2F/p", r.URL.EscapedPath())
		switch {
		case broken:
			w.WriteHeader(http.StatusServiceUnavailable)
		case r.Method == http.MethodPut:
			body, err := io.ReadAll(r.Body)
			assert.NoError(t, err)
			stored = string(body)
			w.WriteHeader(http.StatusCreated)
		case stored == "":
			w.WriteHeader(http.StatusNotFound)
		case r.Method == http.MethodDelete:
			stored = ""
			w.WriteHeader(http.StatusNoContent)
		default:
			_, _ = io.WriteString(w, stored)
		}
	}))
	defer server.Close()
	port := server.Listener.Addr().(*net.TCPAddr).Port
	c, err := cluster.Open(topology.Outputs{ManagementURL: server.URL,
		Nodes: []topology.NodeOutput{{Name: "rabbit1", ManagementPort: port}}})
	require.NoError(t, err)
	defer c.Close()

	traffic := &Traffic{config: Config{Cluster: c}}
	call := func(call history.Call, kind string) (history.Answer, string, error) {
		return traffic.declarePolicy(t.Context(), Path{Name: "rabbit1"},
			history.Declaration{Name: "p", Call: call, Type: kind})
	}
	for _, step := range []struct {
		call   history.Call
		kind   string
		answer history.Answer
		found  string
	}{
		{history.Inspect, "", history.NotFound, ""},
		{history.Declare, "3", history.Done, ""},
		{history.Declare, "4", history.Done, ""},
		{history.Inspect, "", history.Done, "4"},
		{history.Delete, "", history.Done, ""},
		{history.Delete, "", history.Done, ""},
		{history.Inspect, "", history.NotFound, ""},
	} {
		answer, found, err := call(step.call, step.kind)
		require.NoError(t, err)
		assert.Equal(t, step.answer, answer, step.call)
		assert.Equal(t, step.found, found, step.call)
	}
	broken = true
	for _, what := range []history.Call{history.Declare, history.Inspect, history.Delete} {
		answer, _, err := call(what, "1")
		assert.Error(t, err, what)
		assert.Equal(t, history.NoAnswer, answer, what)
	}
}

// balancer leads each connection to another node. That says that all is done, and ends the connection after
// some calls.
type balancer struct {
	mu    sync.Mutex
	nodes map[string]map[int]bool // by the name of what was declared, looked for or deleted
}

// callsOfNode is how many calls a node of the balancer answers.
const callsOfNode = 12

// The methods of AMQP 0-9-1 that a node understands, as class<<16 | method. All but the first are answered by
// the next one.
const (
	connectionStartOk = 10<<16 | 11
	connectionTuneOk  = 10<<16 | 31
	connectionOpen    = 10<<16 | 40
	channelOpen       = 20<<16 | 10
	exchangeDeclare   = 40<<16 | 10
	exchangeDelete    = 40<<16 | 20
	queueDeclare      = 50<<16 | 10
	queueDelete       = 50<<16 | 40
)

func (l *balancer) serve(connection net.Conn, node int) {
	defer connection.Close()
	send := func(channel []byte, method uint32, arguments string) {
		frame := append([]byte{1}, channel...)
		frame = binary.BigEndian.AppendUint32(frame, uint32(4+len(arguments)))
		frame = binary.BigEndian.AppendUint32(frame, method)
		_, _ = connection.Write(append(append(frame, arguments...), 0xCE))
	}
	if _, err := io.ReadFull(connection, make([]byte, len("AMQP0091"))); err != nil {
		return
	}
	send([]byte{0, 0}, 10<<16|10, "\x00\x09\x00\x00\x00\x00\x00\x00\x00\x05PLAIN\x00\x00\x00\x05en_US")
	for calls := 0; calls < callsOfNode; {
		header := make([]byte, 7)
		if _, err := io.ReadFull(connection, header); err != nil {
			return
		}
		body := make([]byte, binary.BigEndian.Uint32(header[3:])+1)
		if _, err := io.ReadFull(connection, body); err != nil {
			return
		}
		if header[0] != 1 { // a heartbeat
			continue
		}
		answer := ""
		method := binary.BigEndian.Uint32(body)
		switch method {
		case connectionStartOk:
			send([]byte{0, 0}, 10<<16|30, "\x00\x00\x00\x00\x00\x00\x00\x00")
			continue
		case connectionTuneOk:
			continue
		case connectionOpen:
			answer = "\x00"
		case channelOpen:
			answer = "\x00\x00\x00\x00"
		case queueDeclare:
			answer = "\x00" + "\x00\x00\x00\x00" + "\x00\x00\x00\x00"
		case queueDelete:
			answer = "\x00\x00\x00\x00"
		}
		if slices.Contains([]uint32{exchangeDeclare, exchangeDelete, queueDeclare, queueDelete}, method) {
			calls++
			name := string(body[7 : 7+body[6]])
			l.mu.Lock()
			if l.nodes[name] == nil {
				l.nodes[name] = map[int]bool{}
			}
			l.nodes[name][node] = true
			l.mu.Unlock()
		}
		send(header[1:3], method+1, answer)
	}
}

// Each node answers by its own copy of what was declared, and an address may be that of a load balancer. So
// what clients contest is declared on one node only, also after a lost connection.
func TestContestedThingsAreDeclaredOnOneNode(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	l := &balancer{nodes: map[string]map[int]bool{}}
	go func() {
		for node := 1; ; node++ {
			connection, err := listener.Accept()
			if err != nil {
				return
			}
			go l.serve(connection, node)
		}
	}()

	path := Path{Name: "balancer:5672", Endpoints: []string{"amqp://" + listener.Addr().String()}}
	recorder := history.NewRecorder("test", path.Name)
	flow := &Traffic{recorder: recorder, config: Config{Queue: "q", Paths: []Path{path}}}
	producing, stop := context.WithCancel(t.Context())
	defer stop()
	flow.startDeclaring(producing, path)
	assert.Eventually(t, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.nodes) >= 4 // an exchange and a queue of two connections
	}, 20*time.Second, 20*time.Millisecond)
	stop()
	flow.producers.Wait()

	clients := map[string]bool{}
	for _, d := range recorder.History().Declarations {
		clients[d.Client] = true
	}
	assert.Len(t, clients, contenders)
	for name, nodes := range l.nodes {
		assert.Len(t, nodes, 1, name)
	}
}
