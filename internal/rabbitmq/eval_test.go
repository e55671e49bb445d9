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
			groups, err := rabbitmq.ParseGroups(string(text))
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
	_, err = rabbitmq.ParseGroups("Error: undefined function")
	assert.Error(t, err)
}

func TestStreams(t *testing.T) {
	streams, err := rabbitmq.ParseStreams(`{"node":"rabbit@r1","result":"ok","value":[
		{"name":"s3","node":"rabbit@r3","offset":-1,"vhost":"/","leads":false,"answers":true,"runs":false,"committed":-1},
		{"name":"s3","node":"rabbit@r2","offset":7,"vhost":"/","leads":true,"answers":true,"runs":true,"committed":5}]}`)
	require.NoError(t, err)
	assert.Equal(t, map[rabbitmq.QueueName][]rabbitmq.StreamReplica{{VHost: "/", Name: "s3"}: {
		{Node: "rabbit@r3", Answers: true, Offset: -1, Committed: -1},
		{Node: "rabbit@r2", Leads: true, Answers: true, Runs: true, Offset: 7, Committed: 5},
	}}, streams)
	_, err = rabbitmq.ParseStreams("no JSON")
	assert.Error(t, err)
}

// RabbitMQ 4.3 wraps what eval returns, and older series may not.
func TestValueOfEvalInEitherForm(t *testing.T) {
	for _, output := range []string{`[1,2]`, `{"node":"rabbit@a","result":"ok","value":[1,2]}`} {
		var list []int
		require.NoError(t, rabbitmq.ParseValue(output, &list), output)
		assert.Equal(t, []int{1, 2}, list)
	}
	var list []int
	assert.Error(t, rabbitmq.ParseValue("no JSON", &list))
}

func TestMessagesBesideGroups(t *testing.T) {
	const output = `[{"vhost":"/","name":"q","Node Name":"rabbit@rabbit1","Raft State":"leader"},
		{"vhost":"/","name":"q","messages":7},{"vhost":"/","name":"classic","messages":0}]`
	q := rabbitmq.QueueName{VHost: "/", Name: "q"}
	messages, err := rabbitmq.ParseMessages(output)
	require.NoError(t, err)
	assert.Equal(t, map[rabbitmq.QueueName]int{q: 7, {VHost: "/", Name: "classic"}: 0}, messages)
	groups, err := rabbitmq.ParseGroups(output)
	require.NoError(t, err)
	assert.Len(t, groups, 1)
	assert.Len(t, groups[q].Replicas, 1)
}
