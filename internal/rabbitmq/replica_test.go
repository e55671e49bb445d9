package rabbitmq_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
)

// When the management API of RabbitMQ 3.x lists queues without their statistics, it reports the state
// "live" instead of "running".
func TestStatesOfListsWithoutStatistics(t *testing.T) {
	for text, wantRunning := range map[string]bool{
		`{"state":"live"}`: true, `{"state":"running"}`: true, `{"state":"down"}`: false,
		`{"state":"stopped"}`: false, `{"state":null}`: false, `{}`: false,
	} {
		var q rabbitmq.Queue
		require.NoError(t, json.Unmarshal([]byte(text), &q))
		assert.Equal(t, wantRunning, q.State.IsRunning(), text)
	}
}

func TestUnknownIndexIsDecodedAsMinusOne(t *testing.T) {
	var r rabbitmq.Replica
	require.NoError(t, json.Unmarshal(
		[]byte(`{"Node Name":"n","Raft State":"noproc","Last Written":"","Commit Index":4}`), &r))
	assert.EqualValues(t, -1, r.LastWritten)
	assert.EqualValues(t, 4, r.CommitIndex)
}

func TestReplicaOnline(t *testing.T) {
	// Each Raft state maps to the expected results of Online: {online, known}.
	for state, want := range map[string][2]bool{
		"leader": {true, true}, "follower": {true, true}, "pre_vote": {true, true},
		"noproc": {false, true}, "recover": {false, false}, "recovered": {false, false},
		"nodedown": {false, false}, "unknown": {false, false}, "": {false, false},
	} {
		online, known := rabbitmq.Replica{State: state}.Online()
		assert.Equal(t, want, [2]bool{online, known}, state)
	}
}

// A queue's replicas can be queried twice: NewGroup takes the first result, and WithReplicas the second.
// Lag is measured against the commit index from the first query, because later entries are still in flight.
func TestReplicaLag(t *testing.T) {
	follower := func(written, snapshot rabbitmq.Index) rabbitmq.Replica {
		return rabbitmq.Replica{State: "follower", LastWritten: written, SnapshotIndex: snapshot,
			CommitIndex: written}
	}
	leader := rabbitmq.Replica{State: "leader", LastWritten: 9, CommitIndex: 9}
	first := rabbitmq.NewGroup([]rabbitmq.Replica{leader, follower(5, 0)})
	assert.True(t, first.HasLaggingReplica())
	assert.EqualValues(t, 4, first.Replicas[1].MissingEntries(first.Committed))
	// By the second query, the leader has moved on to 90. The follower has reached 9, the commit index of the
	// first query, so it is not lagging.
	assert.False(t, first.WithReplicas([]rabbitmq.Replica{
		{State: "leader", LastWritten: 90, CommitIndex: 90}, follower(9, 0),
	}).HasLaggingReplica())
	assert.False(t, first.WithReplicas([]rabbitmq.Replica{follower(5, 9)}).HasLaggingReplica(),
		"a replica with an up-to-date snapshot is not lagging")
	assert.True(t,
		first.WithReplicas([]rabbitmq.Replica{{State: "receive_snapshot", LastWritten: 9}}).HasLaggingReplica())
	assert.False(t,
		first.WithReplicas([]rabbitmq.Replica{{State: "noproc", LastWritten: -1}}).HasLaggingReplica(),
		"a stopped replica is not lagging")
}

func TestAReplicaThatIsStillSyncingIsNotLagging(t *testing.T) {
	const syncTime = 100 * time.Millisecond
	firstQuery := sync.OnceValue(time.Now)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		written := 7
		if strings.Contains(r.URL.Path, "syncing") && time.Since(firstQuery()) > syncTime {
			written = 9
		}
		fmt.Fprintf(w, `[{"Raft State":"follower","Last Written":%d,"Commit Index":9}]`, written)
	}))
	defer server.Close()
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}
	client := rabbitmq.ForAgent(cookie, &fakeTools{}, dial)
	syncing := rabbitmq.QueueName{VHost: "/", Name: "syncing"}
	stuck := rabbitmq.QueueName{VHost: "/", Name: "stuck"}

	groups, err := client.QuorumStatuses(t.Context(), node, []rabbitmq.QueueName{syncing, stuck})
	require.NoError(t, err)
	assert.False(t, groups[syncing].HasLaggingReplica())
	assert.True(t, groups[stuck].HasLaggingReplica())
}
