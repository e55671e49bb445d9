package live

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

// removalsOf are the changes that remove all of an application but its virtual hosts.
func removalsOf(app *definitions.Application) []definitions.Change {
	var removals []definitions.Change
	for _, item := range app.Items {
		if item.Kind != definitions.VHost {
			removals = append(removals, definitions.Change{ID: item.ID, Verb: definitions.Remove})
		}
	}
	return removals
}

// TestQueuesThatCannotCountAreNotTakenForEmpty has queues as RabbitMQ shows them that have no leader. Over
// AMQP all say that they are empty.
func TestQueuesThatCannotCountAreNotTakenForEmpty(t *testing.T) {
	for name, test := range map[string]struct {
		queue string
		empty bool
	}{
		"all well":                 {`{"type":"quorum","state":"running","messages":0,"consumers":0}`, true},
		"most replicas are away":   {`{"type":"quorum","state":"minority"}`, false},
		"the leader has just died": {`{"type":"quorum","state":"down","messages":0}`, false},
		"the next leader is new":   {`{"type":"quorum","state":"running"}`, false},
		"stream without a leader":  {`{"type":"stream","state":"down"}`, false},
		"new classic queue":        {`{"type":"classic","state":"running"}`, true},
	} {
		t.Run(name, func(t *testing.T) {
			b := &broker{answers: map[string]string{"queues/%2F/q": test.queue}}
			actual := parse(t, "queues: [{name: q, type: quorum}]")
			s, removals := b.state(t, actual), removalsOf(actual)
			refusals, err := s.uses(t.Context(), removals, idsOf(removals))
			require.NoError(t, err)
			// Right before the removal it is looked into again.
			err = (&run{state: s}).removeAll(t.Context(), removals)
			if test.empty {
				assert.Empty(t, refusals)
				require.NoError(t, err)
				assert.Equal(t, []string{"DELETE queues/%2F/q"}, b.changes)
				return
			}
			require.Len(t, refusals, 1)
			require.ErrorContains(t, refusals[0], "queue q in vhost / is not removed: it may hold messages")
			require.ErrorContains(t, err, "queue q in vhost / is not removed: it may hold messages")
			assert.Empty(t, b.changes)
		})
	}
}

// TestOnlyTheNamedTopicPermissionIsRemoved because others may be new, and not in what the cluster had. A user
// without topic permissions may use all topics.
func TestOnlyTheNamedTopicPermissionIsRemoved(t *testing.T) {
	actual := parse(t, `
users: [{name: u}]
exchanges: [{name: old, type: topic}]
topic_permissions:
  - {user: u, exchange: old, write: a, read: a}
  - {user: u, exchange: '', write: a, read: a}`)
	b := &broker{}
	s := b.state(t, actual)
	for _, permission := range actual.Of(definitions.TopicPermission) {
		require.NoError(t, s.remove(t.Context(), permission, nil))
	}
	assert.Equal(t, []string{"DELETE topic-permissions/%2F/u/amq.default", "DELETE topic-permissions/%2F/u/old"},
		b.changes)
}

func TestWhatFilesNeverNamedKeepsExchangesAndVirtualHosts(t *testing.T) {
	actual := parse(t, `
vhosts: [{name: v}]
exchanges: [{name: e, vhost: v, type: topic}]
queues: [{name: mine, vhost: v}, {name: theirs, vhost: v}]
bindings: [{source: e, vhost: v, destination: mine}, {source: e, vhost: v, destination: theirs}]`)
	b := &broker{answers: map[string]string{"exchanges/v/e/bindings/source": "[{},{}]",
		"queues/v": `[{"name":"mine"},{"name":"theirs"}]`}}
	s := b.state(t, actual)
	vhost := definitions.ID{Kind: definitions.VHost, Name: "v"}
	exchange := definitions.ID{Kind: definitions.Exchange, VHost: "v", Name: "e"}
	going := map[definitions.ID]bool{vhost: true, exchange: true}
	uses := func() (ofExchange, ofVHost []string) {
		ofExchange, err := s.usesOfExchange(t.Context(), exchange, going)
		require.NoError(t, err)
		ofVHost, err = s.usesOfVHost(t.Context(), vhost, going)
		require.NoError(t, err)
		return ofExchange, ofVHost
	}
	for _, item := range actual.Items {
		going[item.ID] = item.Name != "theirs" && item.Properties["destination"] != "theirs"
	}
	ofExchange, ofVHost := uses()
	assert.Equal(t, []string{"has 1 binding that the files never named"}, ofExchange)
	assert.Equal(t, []string{"has 1 queue that the files never named",
		"has 1 binding that the files never named"}, ofVHost)
	for id := range going {
		going[id] = true
	}
	ofExchange, ofVHost = uses()
	assert.Empty(t, ofExchange)
	assert.Empty(t, ofVHost)
}

// TestQueuesOfClientsKeepExchangesAndVirtualHosts has an exclusive queue, which the definitions leave out,
// and one with a name that RabbitMQ gave it.
func TestQueuesOfClientsKeepExchangesAndVirtualHosts(t *testing.T) {
	actual := parse(t, "vhosts: [{name: v}]\nexchanges: [{name: e, vhost: v, type: topic}]")
	b := &broker{answers: map[string]string{
		"exchanges/v/e/bindings/source": `[{"source":"e","destination":"theirs","destination_type":"queue"}]`,
		"queues/v":                      `[{"name":"theirs","exclusive":true},{"name":"amq.gen-1","exclusive":false}]`,
	}}
	s := b.state(t, actual)
	exchange := actual.Of(definitions.Exchange)[0]
	removals := []definitions.Change{{ID: exchange.ID}, {ID: actual.Of(definitions.VHost)[0].ID}}
	refusals, err := s.uses(t.Context(), removals, idsOf(removals))
	require.NoError(t, err)
	require.Len(t, refusals, 2)
	require.EqualError(t, refusals[0],
		"exchange e in vhost v is not removed: it has 1 binding that the files never named")
	require.EqualError(t, refusals[1], "vhost v is not removed: it has 1 exclusive queue of connected "+
		"clients, and has 1 queue that the files never named")

	// A client may come between the check and the removal.
	require.NoError(t, s.remove(t.Context(), exchange, nil))
	assert.Equal(t, []string{"DELETE exchanges/v/e?if-unused=true"}, b.changes)
}

// TestAQueueThatComesKeepsItsVirtualHost has a client that declares a queue again once it was removed.
func TestAQueueThatComesKeepsItsVirtualHost(t *testing.T) {
	actual := parse(t, "vhosts: [{name: v}]\nqueues: [{name: q, vhost: v}]")
	b := &broker{answers: map[string]string{"queues/v": `[{"name":"q"}]`}}
	vhost := actual.Of(definitions.VHost)[0]
	going := map[definitions.ID]bool{vhost.ID: true, actual.Of(definitions.Queue)[0].ID: true}
	s := b.state(t, actual)
	err := s.remove(t.Context(), vhost, going)
	require.EqualError(t, err, "vhost v is not removed: it has 1 queue that came in the meantime")
	assert.Empty(t, b.changes)

	b.answers["queues/v"] = "[]"
	require.NoError(t, s.remove(t.Context(), vhost, going))
	assert.Equal(t, []string{"DELETE vhosts/v"}, b.changes)
}

func TestProtectedVirtualHostsStay(t *testing.T) {
	actual := parse(t, "vhosts: [{name: v, protected_from_deletion: true}]\nqueues: [{name: q, vhost: v}]")
	b := &broker{answers: map[string]string{"queues/v": `[{"name":"q"}]`}}
	s := b.state(t, actual)
	s.Owned = definitions.Owned{}
	for _, item := range actual.Items {
		s.Owned.Add(item.ID, nil)
	}
	_, err := s.Apply(t.Context(), &definitions.Application{}, Options{Prune: true})
	require.ErrorContains(t, err, "vhost v is not removed: it is protected from deletion, until you run "+
		"`rabbitmqctl disable_vhost_deletion_protection v`")
	assert.NotContains(t, b.changes, "DELETE queues/v/q?if-empty=true&if-unused=true")
}

func TestShovelsThatGoAreNoConsumersThatStay(t *testing.T) {
	actual := parse(t, `
vhosts: [{name: v}]
queues: [{name: from, vhost: v}, {name: to, vhost: v}]
parameters:
  - component: shovel
    vhost: v
    name: move
    value: {src-uri: 'amqp:///v', src-queue: from, dest-uri: 'amqp:///v', dest-queue: to}`)
	s := &State{Actual: actual}
	from := definitions.ID{Kind: definitions.Queue, VHost: "v", Name: "from"}
	to := definitions.ID{Kind: definitions.Queue, VHost: "v", Name: "to"}
	shovel := actual.Of(definitions.Parameter)[0].ID
	assert.Equal(t, 1, s.shovelsFrom(from, map[definitions.ID]bool{from: true, shovel: true}))
	assert.Zero(t, s.shovelsFrom(to, map[definitions.ID]bool{to: true, shovel: true}))
	assert.Zero(t, s.shovelsFrom(from, map[definitions.ID]bool{from: true}), "a shovel that stays is a consumer")
}

// TestShovelsFromElsewhereAreNoConsumers has shovels whose source has the same name as the queue that goes.
func TestShovelsFromElsewhereAreNoConsumers(t *testing.T) {
	for uri, want := range map[string]int{
		"'amqp:///v'": 1, "amqp:///other": 0, "'amqp://'": 0, "amqp://north/v": 0, "amqp://u@north:5672/v": 0,
		"['amqp:///v', 'amqp://north/v']": 0,
	} {
		actual := parse(t, `
vhosts: [{name: v}]
queues: [{name: q, vhost: v}]
parameters:
  - component: shovel
    vhost: v
    name: s
    value: {src-uri: `+uri+`, src-queue: q, dest-uri: 'amqp://', dest-queue: d}`)
		queue := actual.Of(definitions.Queue)[0].ID
		assert.Equal(t, want, (&State{Actual: actual}).shovelsFrom(queue, idsOf(removalsOf(actual))), uri)
	}
	assert.True(t, readsHere("amqp://", "/"))
}
