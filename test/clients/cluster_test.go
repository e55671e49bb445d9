//go:build cluster

package clients_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	. "warren/clients"
	"warren/internal/engine"
	"warren/topology"
)

// outputsVariable is the environment variable that contains the path to the JSON outputs of the stack under
// test.
const outputsVariable = "WARREN_TEST_OUTPUTS"

// testTimeout is the timeout for operations that should finish quickly. It is generous because the machine
// may be busy.
const testTimeout = 2 * time.Minute

func TestMain(m *testing.M) {
	// The Pulumi SDK imports glog, which starts a goroutine when the program is initialized.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/golang/glog.(*fileSink).flushDaemon"))
}

// readOutputs returns the outputs of the stack to test against. Their AMQP URLs log in as the
// administrator.
func readOutputs(t testing.TB) topology.Outputs {
	t.Helper()
	path := os.Getenv(outputsVariable)
	require.NotEmpty(t, path, "set %s to a file with the JSON outputs of a running stack", outputsVariable)
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	var outputs topology.Outputs
	require.NoError(t, json.Unmarshal(data, &outputs))
	return outputs.AsAdministrator()
}

// changeURI parses a URI, applies change to it, and returns the result.
func changeURI(t testing.TB, uri string, change func(*url.URL)) string {
	t.Helper()
	u, err := url.Parse(uri)
	require.NoError(t, err)
	change(u)
	return u.String()
}

// dialBroker opens a channel with plain amqp091-go, for test setup and assertions.
func dialBroker(t testing.TB, uri string) *amqp.Channel {
	t.Helper()
	conn, err := amqp.Dial(uri)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	ch, err := conn.Channel()
	require.NoError(t, err)
	return ch
}

// declareQueue declares a quorum queue with a unique name and deletes it when the test ends.
func declareQueue(t testing.TB, uri string, args amqp.Table) string {
	t.Helper()
	name := fmt.Sprintf("%s-%d", t.Name(), time.Now().UnixNano())
	declareNamedQueue(t, uri, name, args)
	t.Cleanup(func() {
		_, err := dialBroker(t, uri).QueueDelete(name, false, false, false)
		require.NoError(t, err)
	})
	return name
}

// declareNamedQueue declares a quorum queue with the given name. Unlike declareQueue, it registers no
// cleanup.
func declareNamedQueue(t testing.TB, uri, name string, args amqp.Table) {
	t.Helper()
	all := amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 3}
	maps.Copy(all, args)
	if all["x-queue-type"] != "quorum" {
		delete(all, "x-quorum-initial-group-size")
	}
	_, err := dialBroker(t, uri).QueueDeclare(name, true, false, false, false, all)
	require.NoError(t, err)
}

// newTestProducer creates a producer. When the test ends, it closes the producer and checks that no
// messages are unconfirmed.
func newTestProducer(t testing.TB, endpoints []string, opts ...ProducerOption) *Producer {
	t.Helper()
	p, err := NewProducer(endpoints, opts...)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
		defer cancel()
		require.NoError(t, p.Close(ctx))
	})
	return p
}

// startConsumer runs a consumer until the test ends or the returned function is called. That function
// returns the result of Run.
func startConsumer(t testing.TB, endpoints []string, queue string, h Handler,
	opts ...ConsumerOption) (*Consumer, func() error) {
	t.Helper()
	c, err := NewConsumer(endpoints, queue, h, opts...)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	runErr := make(chan error, 1)
	go func() { runErr <- c.Run(ctx) }()
	stop := sync.OnceValue(func() error {
		cancel()
		return <-runErr
	})
	t.Cleanup(func() { _ = stop() })
	return c, stop
}

// publishAll publishes messages with the given bodies to a queue.
func publishAll(t testing.TB, endpoint, queue string, bodies ...string) {
	t.Helper()
	p := newTestProducer(t, []string{endpoint})
	for _, body := range bodies {
		require.NoError(t, p.Publish(testContext(t, testTimeout), Message{RoutingKey: queue, Body: []byte(body)}))
	}
}

func testContext(t testing.TB, timeout time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	t.Cleanup(cancel)
	return ctx
}

// stateLog records state changes.
type stateLog struct {
	mu      sync.Mutex
	changes []StateChange
}

func (l *stateLog) record(c StateChange) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changes = append(l.changes, c)
}

// count returns the number of transitions to the given state.
func (l *stateLog) count(to State) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.changes {
		if c.To == to {
			n++
		}
	}
	return n
}

// lastError returns the error from the most recent transition to the state Disconnected.
func (l *stateLog) lastError() (err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.changes {
		if c.To == Disconnected {
			err = c.Err
		}
	}
	return err
}

// eventually waits up to testTimeout for condition to become true.
func eventually(t testing.TB, condition func() bool, message string) {
	t.Helper()
	require.Eventually(t, condition, testTimeout, 20*time.Millisecond, message)
}

// testEngine is the Docker engine that the stack's containers run on.
type testEngine struct {
	t      testing.TB
	client *engine.Client
}

func newEngine(t testing.TB) *testEngine {
	t.Helper()
	docker, err := engine.Connect(topology.Host{})
	require.NoError(t, err)
	t.Cleanup(func() { _ = docker.Close() })
	return &testEngine{t: t, client: docker}
}

func (e *testEngine) kill(name string) {
	e.t.Helper()
	require.NoError(e.t, e.client.Kill(context.Background(), name, "KILL"))
}

func (e *testEngine) start(name string) {
	e.t.Helper()
	require.NoError(e.t, e.client.Start(context.Background(), name))
}

func (e *testEngine) restart(name string) {
	e.t.Helper()
	require.NoError(e.t, e.client.Stop(context.Background(), name))
	e.start(name)
}

// exec runs a command in a container and returns its standard output.
func (e *testEngine) exec(name string, command ...string) string {
	e.t.Helper()
	result, err := e.client.Exec(testContext(e.t, testTimeout), name, command...)
	require.NoError(e.t, err)
	require.Zero(e.t, result.ExitCode, "%s: %v: %s", name, command, result.Stderr)
	return strings.TrimSpace(result.Stdout)
}

// onlineReplicas returns the number of online replicas of a queue, or 0 if no node responds.
func onlineReplicas(outputs topology.Outputs, queue string) int {
	var info struct {
		Online []string `json:"online"`
	}
	_ = getFromAPI(context.Background(), outputs, "queues/%2F/"+url.PathEscape(queue), &info)
	return len(info.Online)
}

// leaderLocator returns a Locator that looks up the leader of a queue.
func leaderLocator(outputs topology.Outputs, queue string) Locator {
	return func(ctx context.Context) (string, error) {
		var info struct {
			Leader string `json:"leader"`
		}
		err := getFromAPI(ctx, outputs, "queues/%2F/"+url.PathEscape(queue), &info)
		return info.Leader, err
	}
}

// connectedNodes returns, in sorted order, the name of the node of each connection that has the given
// connection name. It returns nil if no node responds.
func connectedNodes(outputs topology.Outputs, name string) (nodes []string) {
	var connections []struct {
		Node string `json:"node"`
		Name string `json:"user_provided_name"`
	}
	_ = getFromAPI(context.Background(), outputs, "connections?columns=node,user_provided_name", &connections)
	for _, c := range connections {
		if c.Name == name {
			nodes = append(nodes, c.Node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// getFromAPI sends GET /api/{path} to each node in turn, and decodes the first successful response into
// result.
func getFromAPI(ctx context.Context, outputs topology.Outputs, path string, result any) (err error) {
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	for _, node := range outputs.Nodes {
		uri := fmt.Sprintf("http://127.0.0.1:%d/api/%s", node.ManagementPort, path)
		var request *http.Request
		if request, err = http.NewRequestWithContext(ctx, http.MethodGet, uri, http.NoBody); err != nil {
			return err
		}
		request.SetBasicAuth(outputs.Username, outputs.Password)
		var response *http.Response
		if response, err = client.Do(request); err != nil {
			continue
		}
		err = json.NewDecoder(response.Body).Decode(result)
		_ = response.Body.Close()
		if err == nil && response.StatusCode == http.StatusOK {
			return nil
		}
	}
	return fmt.Errorf("no node responded: %w", err)
}
