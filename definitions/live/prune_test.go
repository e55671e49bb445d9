package live

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/topology"
)

// removalsOf returns the changes that remove all definitions of an application except its virtual hosts.
func removalsOf(app *definitions.Application) []definitions.Change {
	var removals []definitions.Change
	for _, item := range app.Items {
		if item.Kind != definitions.VHost {
			removals = append(removals, definitions.Change{ID: item.ID, Verb: definitions.Remove})
		}
	}
	return removals
}

// countsAs makes a State receive the given answers, one after another, when it counts messages. Each answer
// is the JSON of the losses of a deletion, and the last answer is repeated.
func countsAs(s *State, answers ...string) *State {
	s.evaluate = func(_ context.Context, _ string) (string, error) {
		answer := `{"result": {"losses": [` + answers[0] + `]}}`
		if len(answers) > 1 {
			answers = answers[1:]
		}
		return "warren-answer:" + base64.StdEncoding.EncodeToString([]byte(answer)), nil
	}
	return s
}

// contents returns the answer for the queue q in the default virtual host.
func contents(messages, consumers int) string {
	return fmt.Sprintf(`{"vhost": "/", "name": "q", "cause": "deleted", "messages": %d, "consumers": %d}`,
		messages, consumers)
}

// ownAll records all definitions of the cluster as declared from files, so that they can be pruned.
func ownAll(s *State) *State {
	s.Owned = definitions.Owned{}
	for _, item := range s.Actual.Items {
		s.Owned.Add(item.ID, nil)
	}
	return s
}

func TestQueuesInUseAreNotPruned(t *testing.T) {
	const file = "queues: [{name: q, type: quorum}]\nbindings: [{source: amq.fanout, destination: q}]"
	for name, test := range map[string]struct {
		// answers are the results of the first count, and of the count before the deletion.
		answers    []string
		acceptLoss bool
		want       string
	}{
		"empty":              {[]string{""}, false, ""},
		"messages":           {[]string{contents(3, 0)}, false, "would discard 3 messages"},
		"without a leader":   {[]string{contents(-1, 0)}, false, "an unknown number of messages"},
		"a late message":     {[]string{"", contents(1, 0)}, false, "would discard 1 message"},
		"an accepted loss":   {[]string{contents(3, 0)}, true, ""},
		"a consumer remains": {[]string{contents(0, 1)}, true, "it has 1 consumer"},
	} {
		t.Run(name, func(t *testing.T) {
			b := &fakeBroker{}
			s := ownAll(countsAs(b.startCluster(t, parse(t, file)), test.answers...))
			options := Options{Prune: true, AcceptLoss: test.acceptLoss}
			_, err := s.Apply(t.Context(), &definitions.Application{}, options)
			if test.want == "" {
				require.NoError(t, err)
				assert.Equal(t, []string{"queue.delete", saveOwnedRequest}, b.changes)
				return
			}
			require.ErrorContains(t, err, test.want)
			assert.Empty(t, b.changes, "the queue must keep its binding")
		})
	}
}

// RabbitMQ refuses the conditional deletion of a classic queue, because a message has just arrived.
func TestAQueueThatCannotBeDeletedKeepsItsRoutes(t *testing.T) {
	b := &fakeBroker{onChange: func(*http.Request, string) int { return http.StatusBadRequest }}
	s := ownAll(countsAs(b.startCluster(t, parse(t, `
queues: [{name: q}, {name: dead}]
bindings: [{source: amq.fanout, destination: q}, {source: amq.topic, destination: dead, routing_key: '#'}]
policies: [{name: p, pattern: ^q$, definition: {dead-letter-exchange: amq.topic}}]`)), ""))
	_, err := s.Apply(t.Context(), &definitions.Application{}, Options{Prune: true})
	require.ErrorContains(t, err, "removing queue q")
	assert.Equal(t, []string{"DELETE queues/%2F/q?if-empty=true&if-unused=true"}, b.changes)
}

func TestAMessageThatArrivesAfterTheLastCheckFailsThePruning(t *testing.T) {
	b := &fakeBroker{lateMessages: 2}
	actual := parse(t, "queues: [{name: q, type: quorum}]")
	err := countsAs(b.startCluster(t, actual), "").Remove(t.Context(), []definitions.ID{actual.Items[0].ID})
	assert.ErrorContains(t, err, "deleted together with 2 messages")
}

func TestALimitIsOnlyRefusedIfItTruncatesAQueue(t *testing.T) {
	const queues = "queues: [{name: q, type: quorum}]"
	actual := parse(t, queues)
	desired := parse(t, queues+"\npolicies: [{name: p, pattern: q, definition: {max-length: 10}}]")
	check := func(messages int, options Options) error {
		s := countsAs((&fakeBroker{}).startCluster(t, actual), contents(messages, 1))
		return s.Check(t.Context(), desired, definitions.Diff(desired, actual, nil, nil), options)
	}
	require.NoError(t, check(10, Options{}))
	require.ErrorContains(t, check(25, Options{}), "would discard 15 messages over the length limit")
	require.ErrorContains(t, check(-1, Options{}), "an unknown number of messages")
	require.NoError(t, check(25, Options{AcceptLoss: true}))
}

// The route of q moves from the queue old to the queue new, and must lead to one of them at all times.
func TestARouteWorksWhileItMoves(t *testing.T) {
	const file = `
exchanges: [{name: X, type: fanout}]
queues: [{name: q}, {name: X}]
bindings: [{source: X, destination: X}]
policies: [{name: X, pattern: ^q$, definition: {dead-letter-exchange: X}}]`
	actual := parse(t, strings.ReplaceAll(file, "X", "old"))
	desired := parse(t, strings.ReplaceAll(file, "X", "new"))
	changes := definitions.Diff(desired, actual, ownAll(&State{Actual: actual}).Owned, nil)
	s := newSchedule(actual, desired, changes, true)
	var order []string
	for _, change := range s.changes() {
		order = append(order, string(change.Kind)+" "+change.Name)
	}
	assert.Empty(t, s.routes.Broken)
	assert.Equal(t, []string{
		"exchange new", "queue new", "binding new -> queue new", "policy new",
		"policy old", "queue old", "binding old -> queue old", "exchange old",
	}, order)
}

// The DELETE request must name the exchange, or RabbitMQ would delete all of the user's topic permissions
// in the virtual host, including any that were added since the state was read. That would be dangerous,
// because a user without topic permissions may use all topics.
func TestOnlyTheNamedTopicPermissionIsRemoved(t *testing.T) {
	actual := parse(t, `
users: [{name: u}]
exchanges: [{name: old, type: topic}]
topic_permissions:
  - {user: u, exchange: old, write: a, read: a}
  - {user: u, exchange: '', write: a, read: a}`)
	b := &fakeBroker{}
	s := b.startCluster(t, actual)
	for _, permission := range actual.OfKind(definitions.TopicPermission) {
		require.NoError(t, s.remove(t.Context(), permission, nil, false))
	}
	// In the paths of the management API, amq.default stands for the exchange with the empty name.
	assert.Equal(t, []string{"DELETE topic-permissions/%2F/u/amq.default", "DELETE topic-permissions/%2F/u/old"},
		b.changes)
}

func TestUnownedDefinitionsPreventPruning(t *testing.T) {
	actual := parse(t, `
vhosts: [{name: v}]
exchanges: [{name: e, vhost: v, type: topic}]
queues: [{name: mine, vhost: v}, {name: theirs, vhost: v}]
bindings: [{source: e, vhost: v, destination: mine}, {source: e, vhost: v, destination: theirs}]`)
	b := &fakeBroker{responses: map[string]string{"exchanges/v/e/bindings/source": "[{},{}]",
		"queues/v": `[{"name":"mine"},{"name":"theirs"}]`}}
	s := b.startCluster(t, actual)
	vhost := definitions.ID{Kind: definitions.VHost, Name: "v"}
	exchange := definitions.ID{Kind: definitions.Exchange, VHost: "v", Name: "e"}
	removing := map[definitions.ID]bool{vhost: true, exchange: true}
	uses := func() (ofExchange, ofVHost []string) {
		ofExchange, err := s.usesOfExchange(t.Context(), exchange, removing)
		require.NoError(t, err)
		ofVHost, err = s.usesOfVHost(t.Context(), vhost, removing)
		require.NoError(t, err)
		return ofExchange, ofVHost
	}
	// First mark everything for removal except the queue "theirs" and its binding. These two represent unowned
	// definitions, which were never in the definitions files.
	for _, item := range actual.Items {
		removing[item.ID] = item.Name != "theirs" && item.Properties["destination"] != "theirs"
	}
	ofExchange, ofVHost := uses()
	assert.Equal(t, []string{"has 1 binding not declared by the definitions files"}, ofExchange)
	assert.Equal(t, []string{"has 1 queue not declared by the definitions files",
		"has 1 binding not declared by the definitions files"}, ofVHost)
	// Once they are removed too, nothing prevents the removal of the exchange and the virtual host.
	for id := range removing {
		removing[id] = true
	}
	ofExchange, ofVHost = uses()
	assert.Empty(t, ofExchange)
	assert.Empty(t, ofVHost)
}

// Clients have declared a server-named queue and an exclusive queue in the virtual host. The exported
// definitions omit the exclusive queue and its binding, but both queues must prevent pruning.
func TestClientQueuesPreventPruning(t *testing.T) {
	actual := parse(t, "vhosts: [{name: v}]\nexchanges: [{name: e, vhost: v, type: topic}]")
	b := &fakeBroker{responses: map[string]string{
		"exchanges/v/e/bindings/source": `[{"source":"e","destination":"theirs","destination_type":"queue"}]`,
		"queues/v":                      `[{"name":"theirs","exclusive":true},{"name":"amq.gen-1","exclusive":false}]`,
	}}
	s := b.startCluster(t, actual)
	exchange := actual.OfKind(definitions.Exchange)[0]
	removals := []definitions.Change{{ID: exchange.ID}, {ID: actual.OfKind(definitions.VHost)[0].ID}}
	refusals, _, err := s.findInUse(t.Context(), removals, idsOf(removals))
	require.NoError(t, err)
	require.Len(t, refusals, 2)
	require.EqualError(t, refusals[0],
		"exchange e in vhost v cannot be removed: it has 1 binding not declared by the definitions files")
	require.EqualError(t, refusals[1], "vhost v cannot be removed: it has 1 exclusive queue owned by connected "+
		"clients, and has 1 queue not declared by the definitions files")

	// The DELETE request must be conditional, because a client may create a binding between the check and the
	// removal.
	require.NoError(t, s.remove(t.Context(), exchange, nil, false))
	assert.Equal(t, []string{"DELETE exchanges/v/e?if-unused=true"}, b.changes)
}

// A client redeclares a queue after the queue has been pruned, but before its virtual host is deleted. The
// virtual host must not be deleted while the queue exists.
func TestNewQueuePreventsPruningItsVirtualHost(t *testing.T) {
	actual := parse(t, "vhosts: [{name: v}]\nqueues: [{name: q, vhost: v}]")
	b := &fakeBroker{responses: map[string]string{"queues/v": `[{"name":"q"}]`}}
	vhost := actual.OfKind(definitions.VHost)[0]
	removing := map[definitions.ID]bool{vhost.ID: true, actual.OfKind(definitions.Queue)[0].ID: true}
	s := b.startCluster(t, actual)
	err := s.remove(t.Context(), vhost, removing, false)
	require.EqualError(t, err, "vhost v cannot be removed: it has 1 queue created in the meantime")
	assert.Empty(t, b.changes)

	b.responses["queues/v"] = "[]"
	require.NoError(t, s.remove(t.Context(), vhost, removing, false))
	assert.Equal(t, []string{"DELETE vhosts/v"}, b.changes)
}

func TestProtectedVirtualHostsAreNotPruned(t *testing.T) {
	actual := parse(t, "vhosts: [{name: v, protected_from_deletion: true}]\nqueues: [{name: q, vhost: v}]")
	b := &fakeBroker{responses: map[string]string{"queues/v": `[{"name":"q"}]`}}
	s := ownAll(countsAs(b.startCluster(t, actual), ""))
	_, err := s.Apply(t.Context(), &definitions.Application{}, Options{Prune: true})
	require.ErrorContains(t, err, "vhost v cannot be removed: it is protected from deletion until you run "+
		"`rabbitmqctl disable_vhost_deletion_protection v`")
	assert.NotContains(t, b.changes, "DELETE queues/v/q?if-empty=true&if-unused=true")
}

func TestPrunedShovelsDoNotCountAsConsumers(t *testing.T) {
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
	shovel := actual.OfKind(definitions.Parameter)[0].ID
	assert.Equal(t, 1, s.countRemovedShovels(from, map[definitions.ID]bool{from: true, shovel: true}))
	assert.Zero(t, s.countRemovedShovels(to, map[definitions.ID]bool{to: true, shovel: true}))
	assert.Zero(t, s.countRemovedShovels(from, map[definitions.ID]bool{from: true}),
		"a shovel that is kept must count as a consumer")
}

// Each shovel reads from a queue with the same name as the pruned queue, but possibly in another virtual
// host or cluster. Only a shovel that is certain to read from the pruned queue may be subtracted from its
// consumer count.
func TestOnlyShovelsWithALocalSourceAreDiscounted(t *testing.T) {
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
		queue := actual.OfKind(definitions.Queue)[0].ID
		assert.Equal(t, want, (&State{Actual: actual}).countRemovedShovels(queue, idsOf(removalsOf(actual))), uri)
	}
	// A URI without a host or a path refers to the default virtual host of the shovel's own cluster.
	assert.True(t, isLocalSource("amqp://", "/"))
}

// The order of the files, and whether their paths are relative or absolute, do not matter.
func TestPruningNeedsAllDefinitionsOfTheStack(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	outputs := topology.Outputs{Application: []string{"app.yaml", "reports.yaml"}}
	prune := func(files ...string) error {
		s := &State{Actual: &definitions.Application{}, cluster: remoteCluster{outputs: outputs}}
		_, err := s.Apply(t.Context(), &definitions.Application{}, Options{Prune: true, Files: files})
		return err
	}
	require.ErrorContains(t, prune(), "everything that app.yaml declares")
	require.ErrorContains(t, prune("app.yaml"), "everything that reports.yaml declares")
	require.NoError(t, prune("./reports.yaml", "other.yaml", filepath.Join(dir, "app.yaml")))

	outputs.Application = nil
	require.NoError(t, prune("other.yaml"), "the stack declares nothing")
	outputs.InlineDefinitions = true
	require.ErrorContains(t, prune("other.yaml"), "that the Pulumi program defines")
	require.NoError(t, Options{Prune: true, WholeStack: true}.checkWholeStack(outputs))
}
