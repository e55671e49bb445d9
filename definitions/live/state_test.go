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

func TestWhatIsExportedCanBeDeclared(t *testing.T) {
	actual := parse(t, `
users: [{name: guest}, {name: warren-migration}]
topic_permissions: [{user: guest, exchange: gone, read: a, write: a}]
queues: [{name: .., arguments: {x-ha-policy: all, x-dead-letter-exchange: gone}}]`)
	export, err := (&broker{}).state(t, actual).Export()
	require.NoError(t, err)
	b := &broker{}
	_, err = b.state(t, &definitions.Application{}).Apply(t.Context(), parse(t, string(export)),
		Options{Passwords: map[string]string{"guest": "generated"}})
	require.NoError(t, err)
	assert.Equal(t, []string{"PUT users/guest", "POST definitions", "POST definitions"}, b.changes[:3])
}

func TestWhatARestoreHasCreatedIsNotForeign(t *testing.T) {
	s := (&broker{}).state(t, parse(t, "{users: [{name: app}], queues: [{name: a}]}"))
	assert.Empty(t, s.Foreign(parse(t, "{users: [{name: app}], queues: [{name: a}, {name: b}]}")))
	assert.Equal(t, []string{"queue a in vhost /"}, s.Foreign(parse(t, "users: [{name: app}]")))
	assert.Len(t, s.Foreign(parse(t, "{users: [{name: app, tags: [management]}], queues: [{name: a}]}")), 1)
}
