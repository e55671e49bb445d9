package rabbitmq_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
)

func TestQuorumGroups(t *testing.T) {
	output, err := json.Marshal(map[string]string{"json": `{
		"queues":[{"vhost":"/","name":"a"},{"vhost":"/","name":"b"}],
		"first":[{"node":"r1","commit_index":[6,2],"term":[1,3]},{"node":"r2","commit_index":[5,""],"term":[1,""]}],
		"second":[{"node":"r1","commit_index":[8,2],"term":[1,4],"state":["leader","candidate"],
			"membership":["voter","voter"],"last_written_index":[8,2],"snapshot_index":[-1,"undefined"]},
			{"node":"r2","commit_index":[6,""],"term":[1,""],"state":["follower","noproc"],
			"membership":["promotable",""],"last_written_index":[6,""],"snapshot_index":[4,""]}],
		"counts":[{"vhost":"/","name":"a","messages":7},{"vhost":"/","name":"a","messages":0},
			{"vhost":"/","name":"classic","messages":0}]}`})
	require.NoError(t, err)
	groups, messages, err := printing(t, string(output)).QuorumGroups(t.Context(), node)
	require.NoError(t, err)
	a, b := rabbitmq.QueueName{VHost: "/", Name: "a"}, rabbitmq.QueueName{VHost: "/", Name: "b"}
	assert.Equal(t, map[rabbitmq.QueueName]int{a: 7, {VHost: "/", Name: "classic"}: 0}, messages)
	assert.Equal(t, rabbitmq.Group{Committed: 6, Term: 1, Replicas: []rabbitmq.Replica{
		{Node: "r1", State: "leader", Membership: "voter", LastWritten: 8, SnapshotIndex: -1, CommitIndex: 8,
			Term: 1},
		{Node: "r2", State: "follower", Membership: "promotable", LastWritten: 6, SnapshotIndex: 4, CommitIndex: 6,
			Term: 1},
	}}, groups[a])
	assert.True(t, groups[b].Elects())
	assert.EqualValues(t, -1, groups[b].Replicas[1].Stored())

	for _, output := range []string{"Error: undefined function", `{"json":"[]"}`} {
		_, _, err = printing(t, output).QuorumGroups(t.Context(), node)
		assert.Error(t, err, output)
	}
}

func TestStreams(t *testing.T) {
	streams, err := printing(t, `{"node":"rabbit@r1","result":"ok","value":[
		{"name":"s3","node":"rabbit@r3","offset":-1,"vhost":"/","leads":false,"answers":true,"runs":false,"committed":-1},
		{"name":"s3","node":"rabbit@r2","offset":7,"vhost":"/","leads":true,"answers":true,"runs":true,"committed":5}]}`,
	).Streams(t.Context(), node)
	require.NoError(t, err)
	assert.Equal(t, map[rabbitmq.QueueName][]rabbitmq.StreamReplica{{VHost: "/", Name: "s3"}: {
		{Node: "rabbit@r3", Answers: true, Offset: -1, Committed: -1},
		{Node: "rabbit@r2", Leads: true, Answers: true, Runs: true, Offset: 7, Committed: 5},
	}}, streams)
	_, err = printing(t, "no JSON").Streams(t.Context(), node)
	assert.Error(t, err)
}

// RabbitMQ 4.3 wraps what eval returns, and older series may not.
func TestValueOfEvalInEitherForm(t *testing.T) {
	for _, output := range []string{`{"members":2}`, `{"node":"rabbit@a","result":"ok","value":{"members":2}}`} {
		report, err := printing(t, output).SelfReport(t.Context(), node)
		require.NoError(t, err, output)
		assert.Equal(t, 2, report.Members)
	}
}

// printing returns a client whose tools print something.
func printing(t *testing.T, output string) *rabbitmq.Client {
	t.Helper()
	return rabbitmq.New(rabbitmq.Config{Tools: &tools{output: output}})
}
