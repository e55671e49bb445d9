package rabbitmq_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
)

// The answers are of three nodes, one of which was killed five seconds before.
func TestGroupsOfEverySeries(t *testing.T) {
	answers, err := filepath.Glob("testdata/groups-*.json")
	require.NoError(t, err)
	require.Len(t, answers, 3)
	for _, file := range answers {
		t.Run(filepath.Base(file), func(t *testing.T) {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			groups, _, err := printing(t, string(text)).QuorumGroups(t.Context(), node)
			require.NoError(t, err)
			group := groups[rabbitmq.QueueName{VHost: "/", Name: "q3"}]
			assert.EqualValues(t, 6, group.Committed)
			assert.False(t, group.Lags())
			leads := map[string]bool{}
			for _, r := range group.Replicas {
				leads[r.Node] = r.Leads()
				assert.True(t, r.Votes(), r.Node)
			}
			assert.Equal(t, map[string]bool{"rabbit@r1": true, "rabbit@r2": false}, leads)
		})
	}
	_, _, err = printing(t, "Error: undefined function").QuorumGroups(t.Context(), node)
	assert.Error(t, err)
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

func TestMessagesBesideGroups(t *testing.T) {
	const output = `[{"vhost":"/","name":"q","Node Name":"rabbit@rabbit1","Raft State":"leader"},
		{"vhost":"/","name":"q","messages":7},{"vhost":"/","name":"classic","messages":0}]`
	q := rabbitmq.QueueName{VHost: "/", Name: "q"}
	groups, messages, err := printing(t, output).QuorumGroups(t.Context(), node)
	require.NoError(t, err)
	assert.Equal(t, map[rabbitmq.QueueName]int{q: 7, {VHost: "/", Name: "classic"}: 0}, messages)
	assert.Len(t, groups, 1)
	assert.Len(t, groups[q].Replicas, 1)
}
