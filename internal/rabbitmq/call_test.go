package rabbitmq_test

import (
	"encoding/base64"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
)

func TestQuorumGroups(t *testing.T) {
	// The result of quorum_groups in warren_node.erl. "first" and "second" are two successive queries of the
	// nodes r1 and r2. Each of their arrays has one element for each entry of "queues".
	const result = `{
		"queues":[{"vhost":"/","name":"a"},{"vhost":"/","name":"b"}],
		"first":[{"node":"r1","commit_index":[6,2],"term":[1,3]},{"node":"r2","commit_index":[5,""],"term":[1,""]}],
		"second":[{"node":"r1","commit_index":[8,2],"term":[1,4],"state":["leader","candidate"],
			"membership":["voter","voter"],"last_written_index":[8,2],"snapshot_index":[-1,"undefined"]},
			{"node":"r2","commit_index":[6,""],"term":[1,""],"state":["follower","noproc"],
			"membership":["promotable",""],"last_written_index":[6,""],"snapshot_index":[4,""]}],
		"counts":[{"vhost":"/","name":"a","messages":7},{"vhost":"/","name":"a","messages":0},
			{"vhost":"/","name":"classic","messages":0}]}`
	groups, messages, err := clientReturning(result).QuorumGroups(t.Context(), node)
	require.NoError(t, err)
	a, b := rabbitmq.QueueName{VHost: "/", Name: "a"}, rabbitmq.QueueName{VHost: "/", Name: "b"}
	assert.Equal(t, map[rabbitmq.QueueName]int{a: 7, {VHost: "/", Name: "classic"}: 0}, messages)
	assert.Equal(t, rabbitmq.Group{Committed: 6, Term: 1, Replicas: []rabbitmq.Replica{
		{Node: "r1", State: "leader", Membership: "voter", LastWritten: 8, SnapshotIndex: -1, CommitIndex: 8,
			Term: 1},
		{Node: "r2", State: "follower", Membership: "promotable", LastWritten: 6, SnapshotIndex: 4, CommitIndex: 6,
			Term: 1},
	}}, groups[a])
	// The term of queue b rose from 3 to 4 between the two queries. Its replica on r2 is not running, so the
	// position of its log is unknown, which is represented by -1.
	assert.True(t, groups[b].HasNewTerm())
	assert.EqualValues(t, -1, groups[b].Replicas[1].Stored())

	_, _, err = clientReturning("[]").QuorumGroups(t.Context(), node)
	assert.Error(t, err)
}

func TestStreams(t *testing.T) {
	streams, err := clientReturning(`[
		{"name":"s3","node":"rabbit@r3","offset":-1,"vhost":"/","leads":false,"answers":true,"runs":false,"committed":-1},
		{"name":"s3","node":"rabbit@r2","offset":7,"vhost":"/","leads":true,"answers":true,"runs":true,"committed":5}]`,
	).Streams(t.Context(), node)
	require.NoError(t, err)
	assert.Equal(t, map[rabbitmq.QueueName][]rabbitmq.StreamReplica{{VHost: "/", Name: "s3"}: {
		{Node: "rabbit@r3", NodeResponded: true, Offset: -1, Committed: -1},
		{Node: "rabbit@r2", IsLeader: true, NodeResponded: true, Running: true, Offset: 7, Committed: 5},
	}}, streams)
	_, err = clientReturning("no JSON").Streams(t.Context(), node)
	assert.Error(t, err)
}

func TestTransfersThatFailAreReported(t *testing.T) {
	transfers := []rabbitmq.Transfer{{Queue: rabbitmq.QueueName{VHost: "/", Name: "q"}, To: "rabbit@rabbit2"}}
	require.NoError(t, clientReturning("[]").TransferLeadership(t.Context(), node, transfers))
	failing := clientReturning(`["{error,not_up_to_date}", "late"]`)
	assert.EqualError(t, failing.TransferLeadership(t.Context(), node, transfers),
		"some leadership transfers failed: {error,not_up_to_date}, late")
}

// Regression: restoring the agent's user failed, because a command-line tool of RabbitMQ 4.3 does not read
// its standard input if the command line contains options.
func TestACommandWithInputHasNoOptions(t *testing.T) {
	command := rabbitmq.Command{Tool: rabbitmq.CTL, Node: node, Args: []string{"add_user", "a"}, Input: "secret"}
	assert.Equal(t, []string{"env", "RABBITMQ_NODENAME=" + node, rabbitmq.CTL, "add_user", "a"},
		command.CommandLine())
}

// clientReturning returns a client for which every Erlang function returns the given JSON.
func clientReturning(result string) *rabbitmq.Client {
	answer := base64.StdEncoding.EncodeToString([]byte(`{"result":` + result + "}"))
	return rabbitmq.New(rabbitmq.Config{Tools: &fakeTools{output: "warren-answer:" + answer + "\nok\n"}})
}
