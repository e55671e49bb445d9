package live

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

// `make up` declares the application, and so tells what somebody did to the administrator.
func TestAnAdministratorThatWasChangedByHandIsTold(t *testing.T) {
	refusing := &broker{refuses: true}
	_, err := Read(t.Context(), refusing.state(t, nil).cluster)
	assert.ErrorContains(t, err, "rabbit1 refuses the name or the password of the administrator admin")

	accepting := &broker{answers: map[string]string{
		"definitions": "{}", "vhosts": "[]", "exchanges": "[]",
		"nodes/rabbit@rabbit2": `{"enabled_plugins": []}`,
	}}
	state, err := Read(t.Context(), refusing.state(t, nil, accepting).cluster)
	require.NoError(t, err, "only one node refuses it")
	assert.Equal(t, "rabbit2", state.node.Name)

	_, err = Read(t.Context(), (&broker{}).state(t, nil).cluster)
	assert.ErrorContains(t, err, "read what the cluster has", "other failures are not taken for that")
}

// `make up` declares the application seconds after the nodes have started.
func TestPluginsThatANodeDoesNotTellYetAreWaitedFor(t *testing.T) {
	b := &broker{
		answers: map[string]string{
			"definitions": "{}", "vhosts": "[]", "exchanges": "[]",
			"nodes/rabbit@rabbit1": `{"enabled_plugins": ["rabbitmq_shovel"]}`,
		},
		withoutStatistics: 5,
	}
	state, err := Read(t.Context(), b.state(t, nil).cluster)
	require.NoError(t, err)
	assert.Equal(t, []string{"rabbitmq_shovel"}, state.Plugins)
}

func TestExportsTellWhatCannotBeDeclared(t *testing.T) {
	s := (&broker{}).state(t, &definitions.Application{Items: parse(t, "queues: [{name: q}]").Items})
	s.Actual.Items[0].Properties["arguments"] = map[string]any{"x-dead-letter-exchange": "gone"}
	export, err := s.Export()
	require.NoError(t, err)
	mistakes, err := s.Problems(export)
	require.NoError(t, err)
	require.Len(t, mistakes, 1, "%s", export)
	assert.Contains(t, mistakes[0].String(),
		`queue q in vhost / dead-letters to the exchange "gone", which is not in the files`)

	mistakes, err = s.Problems([]byte("queues: [{name: q}]"))
	require.NoError(t, err)
	assert.Empty(t, mistakes)
}

func TestWhatARestoreHasCreatedIsNotForeign(t *testing.T) {
	s := (&broker{}).state(t, parse(t, "{users: [{name: app}], queues: [{name: a}]}"))
	assert.Empty(t, s.Foreign(parse(t, "{users: [{name: app}], queues: [{name: a}, {name: b}]}")))
	assert.Equal(t, []string{"queue a in vhost /"}, s.Foreign(parse(t, "users: [{name: app}]")))
	assert.Len(t, s.Foreign(parse(t, "{users: [{name: app, tags: [management]}], queues: [{name: a}]}")), 1)
}
