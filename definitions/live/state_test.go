package live

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

// If the administrator's password was changed manually, Read is the first step of `make up` that fails, so
// its error must explain the cause.
func TestRejectedAdministratorIsReported(t *testing.T) {
	rejectingNode := &fakeBroker{unauthorized: true}
	_, err := Read(t.Context(), rejectingNode.startCluster(t, nil).cluster)
	assert.ErrorContains(t, err, "rabbit1 rejected the user name or password of the administrator admin")

	acceptingNode := &fakeBroker{responses: map[string]string{
		"definitions": "{}", "vhosts": "[]", "exchanges": "[]",
		"nodes/rabbit@rabbit2": `{"enabled_plugins": []}`,
	}}
	// This cluster has two nodes: rejectingNode is rabbit1, and acceptingNode is rabbit2.
	state, err := Read(t.Context(), rejectingNode.startCluster(t, nil, acceptingNode).cluster)
	require.NoError(t, err, "only one node rejects the credentials")
	assert.Equal(t, "rabbit2", state.node.Name)

	_, err = Read(t.Context(), (&fakeBroker{}).startCluster(t, nil).cluster)
	assert.ErrorContains(t, err, "reading the cluster's definitions",
		"other failures must not be reported as rejected credentials")
}

// `make up` applies the definitions files seconds after the nodes have started. At that time the nodes have
// not collected any statistics yet, so the management API does not list their plugins.
func TestReadWaitsUntilTheNodeReportsItsPlugins(t *testing.T) {
	b := &fakeBroker{
		responses: map[string]string{
			"definitions": "{}", "vhosts": "[]", "exchanges": "[]",
			"nodes/rabbit@rabbit1": `{"enabled_plugins": ["rabbitmq_shovel"]}`,
		},
		getsWithoutStatistics: 5,
	}
	state, err := Read(t.Context(), b.startCluster(t, nil).cluster)
	require.NoError(t, err)
	assert.Equal(t, []string{"rabbitmq_shovel"}, state.Plugins)
}

// An export must be valid as a definitions file even if the cluster has unusual definitions: the guest
// user, references to a missing exchange, and a queue named "..". The export must leave out
// warren-migration, the user that `warren migrate` creates for itself.
func TestExportCanBeDeclared(t *testing.T) {
	actual := parse(t, `
users: [{name: guest}, {name: warren-migration}]
topic_permissions: [{user: guest, exchange: gone, read: a, write: a}]
queues: [{name: .., arguments: {x-ha-policy: all, x-dead-letter-exchange: gone}}]`)
	export, err := (&fakeBroker{}).startCluster(t, actual).Export()
	require.NoError(t, err)
	b := &fakeBroker{}
	_, err = b.startCluster(t, &definitions.Application{}).Apply(t.Context(), parse(t, string(export)),
		Options{Passwords: map[string]string{"guest": "generated"}})
	require.NoError(t, err)
	// The topic permission and the queue can only be declared through the import endpoint, so each causes one
	// "POST definitions".
	assert.Equal(t, []string{"PUT users/guest", "POST definitions", "POST definitions"}, b.changes[2:5])
}

// ForeignDefinitions lists the cluster's definitions that the given file does not contain, or specifies
// differently. A cluster that has only a part of the file's definitions, as after an interrupted restore,
// therefore has no foreign ones.
func TestPartiallyRestoredDefinitionsAreNotForeign(t *testing.T) {
	s := (&fakeBroker{}).startCluster(t, parse(t, "{users: [{name: app}], queues: [{name: a}]}"))
	assert.Empty(t, s.ForeignDefinitions(parse(t, "{users: [{name: app}], queues: [{name: a}, {name: b}]}")))
	assert.Equal(t, []string{"queue a in vhost /"}, s.ForeignDefinitions(parse(t, "users: [{name: app}]")))
	assert.Len(t,
		s.ForeignDefinitions(parse(t, "{users: [{name: app, tags: [management]}], queues: [{name: a}]}")), 1)
}
