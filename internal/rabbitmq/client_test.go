package rabbitmq_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
	"warren/topology"
)

const (
	node   = "rabbit@rabbit1"
	cookie = "COOKIE"
)

// fakeAPI is a fake management API that accepts a single user and stores global parameters.
type fakeAPI struct {
	mu         sync.Mutex
	password   string
	parameters map[string]json.RawMessage
	// grantPaths records the paths of the requests that granted permissions.
	grantPaths []string
	// requests records the method and path of each management API request.
	requests []string
	// detailedMetrics, aggregatedMetrics and users are the responses for /metrics/detailed, /metrics and
	// /api/users.
	detailedMetrics   string
	aggregatedMetrics string
	usersJSON         string
	// imported records the definitions that were imported.
	imported []string
}

func (s *fakeAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	metrics := map[string]string{"/metrics": s.aggregatedMetrics, "/metrics/detailed": s.detailedMetrics}
	if text, has := metrics[r.URL.Path]; has {
		fmt.Fprint(w, text)
		return
	}
	s.requests = append(s.requests, r.Method+" "+r.URL.EscapedPath())
	if user, password, _ := r.BasicAuth(); user != topology.AgentUsername || password != s.password {
		http.Error(w, `{"error":"not_authorized"}`, http.StatusUnauthorized)
		return
	}
	name := strings.TrimPrefix(r.URL.Path, "/api/global-parameters/")
	switch {
	case r.URL.Path == "/api/whoami":
	case r.URL.Path == "/api/users":
		fmt.Fprint(w, s.usersJSON)
	case r.URL.Path == "/api/definitions":
		text, _ := io.ReadAll(r.Body)
		s.imported = append(s.imported, string(text))
	case r.URL.Path == "/api/vhosts":
		fmt.Fprint(w, `[{"name":"/"},{"name":"a b/c"}]`)
	case r.URL.Path == "/api/users/warren-agent/permissions":
		fmt.Fprint(w, `[{"vhost":"/","configure":".*","write":".*","read":".*"}]`)
	case strings.HasPrefix(r.URL.Path, "/api/permissions/"):
		s.grantPaths = append(s.grantPaths, r.URL.Path)
	case r.URL.Path == "/api/global-parameters":
		var list []map[string]any
		for name, value := range s.parameters {
			list = append(list, map[string]any{"name": name, "value": value})
		}
		_ = json.NewEncoder(w).Encode(list)
	case r.Method == http.MethodPut:
		var body struct{ Value json.RawMessage }
		text, _ := io.ReadAll(r.Body)
		_ = json.Unmarshal(text, &body)
		s.parameters[name] = body.Value
	case r.Method == http.MethodDelete:
		delete(s.parameters, name)
	default:
		http.NotFound(w, r)
	}
}

// fakeTools is a fake of RabbitMQ's CLI tools. It records commands. If a command has input, it treats that
// input as a new password, and makes the fake management API accept it.
type fakeTools struct {
	server   *fakeAPI
	commands []rabbitmq.Command
	// failingCommand is the name of a command that fails, such as "add_user".
	failingCommand string
	// output is what every successful command prints.
	output string
}

func (t *fakeTools) Run(_ context.Context, command rabbitmq.Command) (string, error) {
	t.commands = append(t.commands, command)
	if command.Args[0] == t.failingCommand {
		return "", &rabbitmq.ToolError{Command: command, Err: errors.New("exit status 70")}
	}
	if command.Input != "" && t.server != nil {
		t.server.mu.Lock()
		t.server.password = command.Input
		t.server.mu.Unlock()
	}
	return t.output, nil
}

// newTestClient starts the fake management API and returns a client for it.
func newTestClient(t *testing.T, s *fakeAPI) (*rabbitmq.Client, *fakeTools) {
	t.Helper()
	if s.parameters == nil {
		s.parameters = map[string]json.RawMessage{}
	}
	httpServer := httptest.NewServer(s)
	t.Cleanup(httpServer.Close)
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, httpServer.Listener.Addr().String())
	}
	tools := &fakeTools{server: s}
	return rabbitmq.ForAgent(cookie, tools, dial), tools
}

func TestRejectedUserIsRestoredAndRequestRetried(t *testing.T) {
	for name, exists := range map[string]bool{"the user was deleted": false, "the password was changed": true} {
		t.Run(name, func(t *testing.T) {
			client, tools := newTestClient(t, &fakeAPI{password: "another"})
			if exists {
				tools.failingCommand = "add_user"
			}
			_, err := client.LostReplicas(t.Context(), node)
			require.NoError(t, err)
			password := topology.Secrets{ErlangCookie: cookie}.AgentPassword()
			for _, command := range tools.commands {
				assert.NotContains(t, strings.Join(command.Args, " "), password,
					"the password would be visible in the process list")
			}
			last := tools.commands[len(tools.commands)-1]
			assert.Equal(t, []string{"set_user_tags", "warren-agent", "administrator", "warren"}, last.Args)
		})
	}
}

func TestFailedUserRestoreIsAnError(t *testing.T) {
	s := &fakeAPI{password: "another"}
	client, tools := newTestClient(t, s)
	tools.failingCommand = "set_user_tags"
	_, err := client.LostReplicas(t.Context(), node)
	require.True(t, rabbitmq.IsUnauthorized(err), err)
	assert.ErrorContains(t, err, "set_user_tags")
	assert.NotContains(t, err.Error(), topology.Secrets{ErlangCookie: cookie}.AgentPassword())
}

// A deployment logs in as the agent without having the command-line tools. Its password is wrong if the
// Erlang cookie has been changed.
func TestARejectedUserIsAnErrorWithoutTools(t *testing.T) {
	server := httptest.NewServer(&fakeAPI{password: "another"})
	defer server.Close()
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}
	_, err := rabbitmq.ForAgent(cookie, nil, dial).LostReplicas(t.Context(), node)
	assert.True(t, rabbitmq.IsUnauthorized(err), err)
}

func TestTheAgentGetsPermissionsInEveryVirtualHost(t *testing.T) {
	s := &fakeAPI{password: topology.Secrets{ErlangCookie: cookie}.AgentPassword()}
	client, _ := newTestClient(t, s)
	require.NoError(t, client.GrantPermissions(t.Context(), node))
	// The agent already has permissions in "/", so only the other virtual host needs a request.
	assert.Equal(t, []string{"/api/permissions/a b/c/warren-agent"}, s.grantPaths)
}

func TestLostReplicasOfAnyNumberAreKept(t *testing.T) {
	s := &fakeAPI{password: topology.Secrets{ErlangCookie: cookie}.AgentPassword()}
	client, _ := newTestClient(t, s)
	var queues []rabbitmq.QueueName
	// 3,000 queues do not fit into one global parameter, which holds 2,000. The names contain characters that
	// need escaping in JSON.
	for i := range 3000 {
		queues = append(queues, rabbitmq.QueueName{VHost: "/", Name: fmt.Sprintf("%036d\t\"\n", i)})
	}
	require.NoError(t, client.SetLostReplicas(t.Context(), node, "rabbit@rabbit2", queues))
	require.NoError(t, client.SetLostReplicas(t.Context(), node, "rabbit@rabbit3", queues[:1]))
	lost, err := client.LostReplicas(t.Context(), node)
	require.NoError(t, err)
	assert.ElementsMatch(t, queues, lost["rabbit@rabbit2"])

	require.NoError(t, client.SetLostReplicas(t.Context(), node, "rabbit@rabbit2", queues[:2]))
	lost, err = client.LostReplicas(t.Context(), node)
	require.NoError(t, err)
	assert.Equal(t, queues[:2], lost["rabbit@rabbit2"])
	assert.Equal(t, queues[:1], lost["rabbit@rabbit3"], "the record of another node must not change")

	require.NoError(t, client.SetLostReplicas(t.Context(), node, "rabbit@rabbit2", nil))
	lost, err = client.LostReplicas(t.Context(), node)
	require.NoError(t, err)
	assert.NotContains(t, lost, "rabbit@rabbit2")
}

func TestUnreadableLostReplicasAreAnError(t *testing.T) {
	s := &fakeAPI{
		password:   topology.Secrets{ErlangCookie: cookie}.AgentPassword(),
		parameters: map[string]json.RawMessage{"warren_lost_replicas.0.rabbit@rabbit2": json.RawMessage(`"?"`)},
	}
	client, _ := newTestClient(t, s)
	_, err := client.LostReplicas(t.Context(), node)
	assert.ErrorContains(t, err, "warren_lost_replicas.0.rabbit@rabbit2")
}

func TestAnUnreadableTaskIsAnErrorThatHidesNoOtherTask(t *testing.T) {
	s := &fakeAPI{
		password: topology.Secrets{ErlangCookie: cookie}.AgentPassword(),
		parameters: map[string]json.RawMessage{
			"warren_task.backup":    json.RawMessage(`{"format": 2}`),
			"warren_task.renew":     json.RawMessage(`{"due": "2027-01-01T00:00:00Z"}`),
			"warren_task.receipt.1": json.RawMessage(`{}`),
		},
	}
	client, _ := newTestClient(t, s)
	records, err := client.Tasks(t.Context(), node)
	assert.ErrorContains(t, err, "warren_task.backup cannot be read: it has format version 2")
	assert.Len(t, records, 1)
	assert.Equal(t, 2027, records[topology.TaskRenew].Due.Year())
}

func TestIdentity(t *testing.T) {
	s := &fakeAPI{detailedMetrics: `# TYPE rabbitmq_build_info untyped
rabbitmq_build_info{rabbitmq_version="4.3.6",erlang_version="29.1.1"} 1
rabbitmq_identity_info{rabbitmq_node="rabbit@rabbit1",rabbitmq_cluster_permanent_id="id-1"} 1
`}
	client, _ := newTestClient(t, s)
	id, err := client.Identity(t.Context(), node)
	require.NoError(t, err)
	assert.Equal(t, rabbitmq.Identity{ClusterID: "id-1", Version: "4.3.6"}, id)

	s.detailedMetrics = `rabbitmq_build_info{rabbitmq_version="4.3.6"} 1` + "\n"
	_, err = client.Identity(t.Context(), node)
	assert.ErrorContains(t, err, "has not reported its cluster yet")
}

// The Raft metrics have a different prefix in different RabbitMQ versions. The test also checks that an
// invalid line is skipped, and that special characters in a queue name are decoded.
func TestRaftSupportsBothMetricNames(t *testing.T) {
	const name = `queue \"q\\1\"\n, x=}{`
	for _, prefix := range []string{"rabbitmq_detailed_raft_", "rabbitmq_detailed_raft_log_"} {
		s := &fakeAPI{detailedMetrics: "broken_index{queue=\"\n" +
			prefix + `commit_index{vhost="/",queue="` + name + `"} 12.0` + "\n" +
			prefix + `snapshot_index{queue="` + name + `",vhost="/"} 13.0` + "\n" +
			prefix + `last_written_index{queue="` + name + `",vhost="/"} 11.0` + "\n" +
			prefix + `commit_index{module="rabbit_khepri",ra_system="coordination"} 7.0` + "\n"}
		client, _ := newTestClient(t, s)
		groups, err := client.Raft(t.Context(), node)
		require.NoError(t, err)
		queue := rabbitmq.QueueName{VHost: "/", Name: "queue \"q\\1\"\n, x=}{"}
		// Stored is the higher of the snapshot index (13) and the last written index (11).
		assert.Equal(t, map[rabbitmq.QueueName]rabbitmq.RaftGroup{queue: {Stored: 13, CommitIndex: 12}},
			groups.Queues)
		require.NotNil(t, groups.Khepri)
		assert.EqualValues(t, 7, groups.Khepri.CommitIndex)
	}
}

// If the aggregated metrics include Khepri, the detailed metrics must not be read. They are invalid here,
// so reading them would cause an error.
func TestKhepriIsReadWithoutAllQueues(t *testing.T) {
	client, _ := newTestClient(t, &fakeAPI{detailedMetrics: "not_to_be_read_index{\n",
		aggregatedMetrics: `rabbitmq_raft_commit_index{module="rabbit_khepri",ra_system="coordination"} 54.0` + "\n"})
	groups, err := client.Raft(t.Context(), node)
	require.NoError(t, err)
	assert.Equal(t, &rabbitmq.RaftGroup{CommitIndex: 54}, groups.Khepri)
}

func TestInvalidMetricsAreAnError(t *testing.T) {
	for _, line := range []string{`m_index{a="b`, `m_index{a} 1`, `m_index{a="b"} x`} {
		client, _ := newTestClient(t, &fakeAPI{detailedMetrics: line + "\n"})
		_, err := client.Raft(t.Context(), node)
		assert.Errorf(t, err, "%s", line)
	}
}

func TestSpeaksAMQP(t *testing.T) {
	for name, test := range map[string]struct {
		// answer is the server's response to the protocol header.
		answer string
		want   bool
	}{
		"a broker's method frame":   {"\x01\x00\x00", true},
		"protocol version rejected": {"AMQP\x00\x00\x09\x01", false},
		"connection closed":         {"", false},
	} {
		t.Run(name, func(t *testing.T) {
			dial := func(context.Context, string, string) (net.Conn, error) {
				ours, theirs := net.Pipe()
				go func() {
					defer theirs.Close()
					_, _ = io.ReadFull(theirs, make([]byte, len("AMQP\x00\x00\x09\x01")))
					_, _ = io.WriteString(theirs, test.answer)
				}()
				return ours, nil
			}
			client := rabbitmq.ForAgent(cookie, &fakeTools{}, dial)
			assert.Equal(t, test.want, client.SpeaksAMQP(t.Context(), node, topology.AMQPPort))
		})
	}
}

func TestALocalToolIsKilledWithWhatItStarted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := rabbitmq.LocalTools{}.Run(ctx, rabbitmq.Command{Tool: "sh", Node: node})
	assert.ErrorIs(t, err, context.Canceled)
}
