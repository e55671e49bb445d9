package cluster

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// clusterWithQueue returns a cluster whose management API serves record, a JSON description of the queue
// "q" in the virtual host "/", and 404 for everything else.
func clusterWithQueue(t *testing.T, record string) (*Cluster, topology.NodeOutput) {
	t.Helper()
	return clusterWithHandler(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/api/queues///q" {
			http.NotFound(w, r)
			return
		}
		fmt.Fprint(w, record)
	})
}

// decodeQueue returns the result of Cluster.Queue when the management API responds with record.
func decodeQueue(t *testing.T, record string) rabbitmq.Queue {
	t.Helper()
	c, _ := clusterWithQueue(t, record)
	queue, err := c.Queue(t.Context(), "/", "q")
	require.NoError(t, err)
	return queue
}

func TestQuorumQueueFromTheManagementAPI(t *testing.T) {
	queue := decodeQueue(t,
		`{"name":"ha_queue","vhost":"/","type":"quorum","state":"running","exclusive":null,"leader":"rabbit@b",
		"members":["rabbit@c","rabbit@b","rabbit@a"],"online":["rabbit@c","rabbit@b"],"messages":7,
		"arguments":{"x-quorum-initial-group-size":5}}`)
	assert.Equal(t, []string{"rabbit@a", "rabbit@b", "rabbit@c"}, queue.Members)
	assert.Equal(t, []string{"rabbit@b", "rabbit@c"}, queue.Online)
	assert.Equal(t, 5, queue.RequestedReplicas())
	assert.Equal(t, 7, queue.Messages)
}

func TestTargetGroupSize(t *testing.T) {
	for text, want := range map[string]int{
		`{"type":"quorum"}`:                     3,
		`{"type":"stream","leader":"rabbit@a"}`: 3,
		`{"type":"stream","leader":"rabbit@a","arguments":{"x-initial-cluster-size":2}}`:                 2,
		`{"type":"quorum","arguments":{"x-quorum-initial-group-size":3,"x-quorum-target-group-size":5}}`: 5,
		`{"type":"quorum","arguments":{"x-quorum-initial-group-size":3},
			"effective_policy_definition":{"target-group-size":7}}`: 7,
	} {
		c, node := clusterWithQueue(t, text)
		queue, err := observe.Queue(t.Context(), c.RabbitMQ(), node.NodeName, plan.QueueID{VHost: "/", Name: "q"})
		require.NoError(t, err)
		assert.Equal(t, want, queue.GroupSize(), text)
	}
}

func TestClassicQueueIsLedByItsNode(t *testing.T) {
	queue := decodeQueue(t, `{"type":"classic","node":"rabbit@b","state":"down","online":null}`)
	assert.Equal(t, "rabbit@b", queue.Leader)
	assert.Equal(t, []string{"rabbit@b"}, queue.Members)
	assert.Empty(t, queue.Online)
}

// RabbitMQ 3.10 reports a stream's leader in the "node" field, as it does for a classic queue.
func TestStreamIsLedByItsNode(t *testing.T) {
	queue := decodeQueue(t, `{"type":"stream","node":"rabbit@b","members":["rabbit@b","rabbit@a"],"online":["rabbit@b"]}`)
	assert.Equal(t, "rabbit@b", queue.Leader)
	assert.Equal(t, []string{"rabbit@a", "rabbit@b"}, queue.Members)
}

func TestMajorityLeader(t *testing.T) {
	type Queue = rabbitmq.Queue
	a, b, none := Queue{Leader: "rabbit@a"}, Queue{Leader: "rabbit@b"}, Queue{}
	for _, test := range []struct {
		// records contains the queue as each node reports it.
		records []Queue
		want    string
	}{
		{[]Queue{a, a, a}, "rabbit@a"},
		// Node a is partitioned and still reports itself as the leader.
		{[]Queue{a, b, b}, "rabbit@b"},
		{[]Queue{b, none, b}, "rabbit@b"},
		{[]Queue{a, b, none}, ""},
		{[]Queue{none, none, none}, ""},
		{[]Queue{a, b, a, b}, ""},
		{[]Queue{a}, "rabbit@a"},
		{nil, ""},
	} {
		assert.Equal(t, test.want, majorityLeader(test.records), test.records)
	}
}

func TestQueueWithoutAMajorityDoesNotCountAsEmpty(t *testing.T) {
	type Queue = plan.Queue
	on, off := plan.Replica{Online: plan.Known(true)}, plan.Replica{Online: plan.Known(false)}
	healthy := Queue{Group: plan.Group{Replicas: []plan.Replica{on, on, on}}, Messages: plan.Known(50)}
	minority := Queue{Group: plan.Group{Replicas: []plan.Replica{on, off, off}}, Messages: plan.Known(0)}
	assert.Equal(t, "its 100 messages", describeMessageCount([]Queue{healthy, healthy}))
	assert.Equal(t, "its messages (1 of 2 queues cannot report their message count)",
		describeMessageCount([]Queue{healthy, minority}))
}

// runningReplica returns the management API's JSON for a running replica. written is the index of the last
// entry in its Raft log, and commit is its commit index.
func runningReplica(node, state, membership string, written, commit int) string {
	return fmt.Sprintf(`{"Node Name":"rabbit@%s","Raft State":"%s","Membership":"%s","Last Written":%d,"Commit Index":%d}`,
		node, state, membership, written, commit)
}

// stoppedReplica returns the management API's JSON for a replica that is not running.
func stoppedReplica(node string) string {
	return fmt.Sprintf(`{"Node Name":"rabbit@%s","Raft State":"noproc","Membership":"","Last Written":"","Commit Index":""}`, node)
}

type nodeNames = []plan.NodeName

func TestReplicaStates(t *testing.T) {
	type group struct {
		Leader            plan.NodeName
		Online, NonVoters nodeNames
		// Lag is the number of committed log entries that the replica on node b is missing.
		Lag int64
	}
	for _, test := range []struct {
		name     string
		replicas []string
		want     group
	}{
		{"all replicas are healthy", []string{
			runningReplica("a", "leader", "voter", 9, 9), runningReplica("b", "follower", "voter", 9, 8),
			runningReplica("c", "follower", "voter", 9, 9),
		}, group{Leader: "rabbit@a", Online: nodeNames{"rabbit@a", "rabbit@b", "rabbit@c"}}},
		{"a replica has received only a snapshot", []string{
			runningReplica("a", "leader", "voter", 9, 9), runningReplica("b", "follower", "voter", 9, 9),
			`{"Node Name":"rabbit@c","Raft State":"follower","Membership":"voter","Last Written":5,"Snapshot Index":9,"Commit Index":9}`,
		}, group{Leader: "rabbit@a", Online: nodeNames{"rabbit@a", "rabbit@b", "rabbit@c"}}},
		{"half deleted", []string{stoppedReplica("a"), stoppedReplica("b"), stoppedReplica("c")}, group{}},
		{"a node is down", []string{runningReplica("a", "leader", "voter", 9, 9), stoppedReplica("b")},
			group{Leader: "rabbit@a", Online: nodeNames{"rabbit@a"}}},
		{"a new replica", []string{runningReplica("a", "leader", "voter", 900, 900),
			runningReplica("b", "follower", "promotable", 100, 90)}, group{
			Leader: "rabbit@a", Online: nodeNames{"rabbit@a", "rabbit@b"}, NonVoters: nodeNames{"rabbit@b"},
			Lag: 800,
		}},
		{"an election", []string{runningReplica("a", "candidate", "voter", 9, 9),
			runningReplica("b", "follower", "voter", 9, 9)},
			group{Online: nodeNames{"rabbit@a", "rabbit@b"}}},
	} {
		t.Run(test.name, func(t *testing.T) {
			c, node := clusterWithHandler(t, func(w http.ResponseWriter, r *http.Request) {
				if strings.HasSuffix(r.URL.Path, "/status") {
					fmt.Fprintf(w, "[%s]", strings.Join(test.replicas, ","))
					return
				}
				// The queue's record is stale. The status of the replicas must take precedence over it.
				fmt.Fprint(w, `{"type":"quorum","members":["rabbit@a","rabbit@b","rabbit@c"],"leader":"rabbit@c",
					"online":["rabbit@c"]}`)
			})
			q, err := observe.Queue(t.Context(), c.RabbitMQ(), node.NodeName, plan.QueueID{VHost: "/", Name: "q"})
			require.NoError(t, err)
			assert.Equal(t, test.want, group{q.Leader, q.Online(), q.NonVoters(), q.Replicas[1].Lag})
		})
	}
}

// clusterWithHandler returns a single-node cluster whose management API is served by handler.
func clusterWithHandler(t *testing.T, handler http.HandlerFunc) (*Cluster, topology.NodeOutput) {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	serverURL, err := url.Parse(server.URL)
	require.NoError(t, err)
	_, port, err := net.SplitHostPort(serverURL.Host)
	require.NoError(t, err)
	node := topology.NodeOutput{Name: "a", NodeName: "rabbit@a"}
	node.ManagementPort, err = strconv.Atoi(port)
	require.NoError(t, err)
	c, err := Open(topology.Outputs{ManagementURL: server.URL, Nodes: []topology.NodeOutput{node}})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close()) })
	return c, node
}

// The test lists one queue of each type, and an exclusive queue that must be left out. The quorum queue is
// busy, so its follower is always a few entries behind. By the second status request, the follower has
// everything that was committed at the first request, so it must not be reported as lagging.
func TestQueuesAreQueriedIndividuallyOnlyForReplicaState(t *testing.T) {
	requests := map[string]int{}
	var mu sync.Mutex // guards requests
	c, node := clusterWithHandler(t, func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		path := r.URL.EscapedPath()
		requests[path]++
		switch path {
		case "/api/queues":
			assert.Equal(t, "true", r.URL.Query().Get("disable_stats"))
			if r.URL.Query().Has("enable_queue_totals") {
				fmt.Fprint(w, `[{"vhost":"b","name":"q/1","messages":7},{"vhost":"/","name":"c","messages":0},
					{"vhost":"/","name":"s","type":"stream","messages":0}]`)
				return
			}
			fmt.Fprint(w,
				`[{"vhost":"b","name":"q/1","type":"quorum","leader":"rabbit@a","members":["rabbit@a","rabbit@b"]},
				{"vhost":"/","name":"c","type":"classic","node":"rabbit@a","state":"running"},
				{"vhost":"/","name":"mine","type":"classic","exclusive":true},
				{"vhost":"/","name":"s","type":"stream","leader":"rabbit@a","members":["rabbit@a","rabbit@b"],
				 "online":["rabbit@a"]}]`)
		case "/api/overview":
			fmt.Fprint(w, `{"object_totals":{"queues":4}}`)
		case "/api/queues/%2F/s":
			fmt.Fprint(w, `{"messages":3}`)
		case "/api/queues/quorum/b/q%2F1/status":
			commit := 10 * requests[path]
			fmt.Fprintf(w, "[%s,%s]", runningReplica("a", "leader", "voter", commit, commit),
				runningReplica("b", "follower", "voter", commit-5, 0))
		default:
			t.Errorf("unexpected request for %s", path)
		}
	})
	queues, err := c.Queues(t.Context(), node)
	require.NoError(t, err)
	require.Len(t, queues, 3)
	assert.Equal(t, []string{"c", "s", "q/1"}, []string{queues[0].Name, queues[1].Name, queues[2].Name})
	assert.EqualValues(t, "rabbit@a", queues[1].Leader)
	assert.Equal(t, nodeNames{"rabbit@a", "rabbit@b"}, queues[1].Members())
	assert.Equal(t, plan.Known(3), queues[1].Messages, "the list with totals reports 0 for a stream")
	assert.Equal(t, nodeNames{"rabbit@a", "rabbit@b"}, queues[2].Online())
	assert.Zero(t, queues[2].Replicas[1].Lag)
	assert.Equal(t, plan.Known(7), queues[2].Messages)
	assert.Equal(t, 2, requests["/api/queues/quorum/b/q%2F1/status"])
}

func TestQueueDeletedAfterListingKeepsItsListedState(t *testing.T) {
	c, node := clusterWithHandler(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/api/queues":
			fmt.Fprint(w,
				`[{"vhost":"/","name":"q","type":"quorum","leader":"rabbit@a","members":["rabbit@a"],"online":["rabbit@a"]}]`)
		default:
			http.Error(w, `{"error":"Object Not Found"}`, http.StatusNotFound)
		}
	})
	queues, err := c.Queues(t.Context(), node)
	require.NoError(t, err)
	assert.EqualValues(t, "rabbit@a", queues[0].Leader)
}

func TestManyQueuesAreQueriedInBulk(t *testing.T) {
	c, node := clusterWithHandler(t, func(w http.ResponseWriter, r *http.Request) {
		assert.NotContains(t, r.URL.Path, "/status")
		switch r.URL.Path {
		case "/api/overview":
			fmt.Fprint(w, `{"object_totals":{"queues":2000}}`)
		case "/api/queues":
			fmt.Fprint(w, `[{"vhost":"/","name":"q","type":"quorum"}]`)
		default:
			fmt.Fprint(w, "[]")
		}
	})
	// The bulk query runs rabbitmqctl in the node's container. This cluster has no container, so the error
	// shows that the bulk query was attempted.
	_, err := c.Queues(t.Context(), node)
	require.ErrorContains(t, err, "rabbitmqctl")
}

// RabbitMQ 4.3 omits queues that are not running if the list is requested with message totals
// (enable_queue_totals). Here, three queues are not running: a classic queue whose node is down, and a
// quorum queue and a stream that have each lost two of their three nodes.
func TestQueuesThatDoNotRunAreListed(t *testing.T) {
	c, node := clusterWithHandler(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Query().Has("enable_queue_totals"):
			fmt.Fprint(w, `[{"messages":4,"name":"runs","vhost":"/"}]`)
		case r.URL.Path == "/api/queues":
			fmt.Fprint(w, `[
{"durable":true,"exclusive":false,"name":"classic","node":"rabbit@c","state":"down","type":"classic","vhost":"/"},
{"durable":true,"exclusive":false,"leader":"rabbit@b","members":["rabbit@a","rabbit@b","rabbit@c"],"name":"quorum",
 "node":"rabbit@b","online":["rabbit@a"],"state":"minority","type":"quorum","vhost":"/"},
{"durable":true,"exclusive":false,"name":"runs","node":"rabbit@a","state":"running","type":"classic","vhost":"/"},
{"durable":true,"exclusive":false,"leader":"rabbit@b","members":["rabbit@a","rabbit@b","rabbit@c"],"name":"stream",
 "node":"rabbit@b","online":["rabbit@a"],"state":"minority","type":"stream","vhost":"/"}]`)
		case r.URL.Path == "/api/queues/quorum///quorum/status":
			fmt.Fprintf(w, `[%s,
{"Node Name":"rabbit@b","Raft State":"noconnection","Membership":"","Last Written":"","Commit Index":""},
{"Node Name":"rabbit@c","Raft State":"noconnection","Membership":"","Last Written":"","Commit Index":""}]`,
				runningReplica("a", "pre_vote", "voter", 6, 6))
		default:
			fmt.Fprint(w, "[]")
		}
	})
	queues, err := c.Queues(t.Context(), node)
	require.NoError(t, err)
	require.Len(t, queues, 4)
	classic, quorum, running, stream := queues[0], queues[1], queues[2], queues[3]
	assert.True(t, classic.Down())
	assert.Zero(t, classic.Messages)
	assert.Empty(t, quorum.Leader)
	assert.Equal(t, nodeNames{"rabbit@a"}, quorum.Online())
	assert.Equal(t, plan.Known(4), running.Messages)
	assert.Equal(t, nodeNames{"rabbit@a"}, stream.Online())
}
