package live

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/topology"
)

var migrated = Move{VHost: "/"}.ID("q")

// migrating returns a look at one queue with messages, which both clusters have.
func migrating(change func(from, to *queueState, seen *migrationState)) migrationState {
	from := queueState{there: true, Queue: rabbitmq.Queue{VHost: "/", Name: "q", State: "running"}}
	to, seen := from, migrationState{links: map[definitions.ID]link{}}
	from.Messages = 10
	change(&from, &to, &seen)
	seen.old.queues = map[definitions.ID]queueState{migrated: from}
	seen.new.queues = map[definitions.ID]queueState{}
	if to.there {
		seen.new.queues[migrated] = to
	}
	return seen
}

func oldURIs(string) []any { return []any{"amqp://old"} }

func TestLinksAndNextStepsOfAMigration(t *testing.T) {
	const shovel, federation = "shovel warren-migration q", "federation-upstream warren-migration"
	retries := map[string]any{"x-message-ttl": 9, "x-dead-letter-exchange": "e"}
	for name, test := range map[string]struct {
		change     func(from, to *queueState, seen *migrationState)
		link, toDo string
	}{
		"no consumers": {func(_, _ *queueState, _ *migrationState) {}, shovel, "it has no link"},
		"consumers": {func(from, _ *queueState, seen *migrationState) {
			from.Consumers, seen.links[migrated] = 1, link{kind: "federation"}
		}, federation, "move its consumers"},
		"consumers that have ended": {func(_, _ *queueState, seen *migrationState) {
			seen.links[migrated] = link{kind: "federation"}
		}, shovel, "nobody consumes from it"},
		"only producers": {func(from, _ *queueState, seen *migrationState) {
			from.Messages, from.Stats.Published.Rate, seen.links[migrated] = 0, 1, link{kind: "shovel"}
		}, shovel, "move its producers"},
		"a broken link": {func(_, _ *queueState, seen *migrationState) {
			seen.links[migrated] = link{"shovel", "refused"}
		}, shovel, "its link does not run: refused"},
		"retries": {func(from, _ *queueState, seen *migrationState) {
			from.Arguments, seen.old.clients = retries, []Client{{VHost: "/"}}
		}, federation, "no link"},
		"retries that nobody waits for": {func(from, _ *queueState, _ *migrationState) {
			from.Arguments = retries
		}, shovel, "no link"},
		"a new queue that would drop": {func(_, to *queueState, _ *migrationState) {
			to.Arguments = map[string]any{"x-max-length": 9}
		}, federation, "no link"},
		"a new queue that expires": {func(_, to *queueState, _ *migrationState) {
			to.Policy = map[string]any{"expires": 9}
		}, federation, "no link"},
		"unknown is not empty": {func(from, _ *queueState, _ *migrationState) {
			from.Messages = unknown
		}, shovel, "can't count"},
		"not declared": {func(_, to *queueState, _ *migrationState) { to.there = false }, "", "not in the stack"},
		"a stream":     {func(from, _ *queueState, _ *migrationState) { from.Type = topology.StreamQueue }, "", ""},
		"moved":        {func(from, _ *queueState, _ *migrationState) { from.Messages = 0 }, shovel, ""},
	} {
		seen := migrating(test.change)
		links := definitions.New(slices.Values(seen.forward(parse(t, ""), topology.NewestSeries, oldURIs)))
		var link string
		for _, parameter := range links.Of(definitions.Parameter) {
			link += parameter.Name
		}
		assert.Equal(t, test.link, link, name)
		obstacles := seen.status().Obstacles()
		assert.Contains(t, fmt.Sprint(obstacles), test.toDo, name)
		assert.Equal(t, test.toDo == "", len(obstacles) == 0, "%s: %s", name, obstacles)
	}
}

func TestAFederatedQueueKeepsItsPolicy(t *testing.T) {
	actual := parse(t, `
policies:
  - {name: own one, pattern: q, priority: 7, definition: {expires: 9, federation-upstream-set: all}}
  - {name: warren-migration-3 own one, pattern: q, priority: 8, definition: {expires: 1}}`)
	for _, applies := range []string{"own one", "warren-migration-3 own one"} {
		links := migrating(func(from, to *queueState, _ *migrationState) {
			from.Consumers, to.PolicyName = 1, applies
		}).forward(actual, topology.NewestSeries, oldURIs)
		assert.Equal(t, parse(t, `policies: [{name: warren-migration-1 own one, pattern: "^(?:q)$", priority: 8,
  apply-to: queues, definition: {expires: 9, federation-upstream: warren-migration}}]`).Items[0].Properties,
			links[0].Properties)
	}
}

func TestNothingGoesBackToAQueueThatIsDown(t *testing.T) {
	for state, shovels := range map[rabbitmq.State]int{"running": 1, "down": 0} {
		seen := migrating(func(from, to *queueState, _ *migrationState) { from.State, to.Messages = state, 1 })
		assert.Len(t, seen.back(topology.NewestSeries, oldURIs), shovels)
	}
}

func TestNothingGoesBackToAQueueThatWouldDropIt(t *testing.T) {
	seen := migrating(func(from, to *queueState, _ *migrationState) {
		from.Arguments, to.Messages = map[string]any{"x-max-length": 10}, 1
	})
	assert.Empty(t, seen.back(topology.NewestSeries, oldURIs))
}

func TestWhatDoesNotGoWithTheLinks(t *testing.T) {
	old := parse(t, `
vhosts: [{name: /, limits: {max-connections: 0}}]
queues: [{name: q, type: quorum, arguments: {x-dead-letter-exchange: amq.topic}}]
bindings: [{source: amq.topic, destination: q}]
policies: [{name: p, pattern: e, definition: {federation-upstream-set: all}}]`)
	seen := migrating(func(_, _ *queueState, _ *migrationState) {})
	assert.Len(t, conflicts(old, old, seen.status()), 2)
	plan := planMigration(old, parse(t, ""), definitions.Target{Series: topology.NewestSeries}, seen)
	assert.Empty(t, plan.Of(definitions.Policy))
	assert.Contains(t, fmt.Sprint(plan.Notes), "dead-letters by a message's routing key")
	assert.Contains(t, fmt.Sprint(plan.Status.Obstacles()), "binding amq.topic -> queue q in vhost / is not")
}

func TestAPlanSaysWhatCannotBeMoved(t *testing.T) {
	old := parse(t, `
exchanges: [{name: later, type: x-delayed-message}]
queues: [{name: q, auto_delete: true}]
bindings: [{source: later, destination: q}]
parameters: [{component: shovel, name: s, value: {}}]`)
	plan := planMigration(old, parse(t, ""), definitions.Target{Series: topology.NewestSeries},
		migrating(func(from, _ *queueState, seen *migrationState) {
			from.AutoDelete, seen.old.clients = true, []Client{{User: "u", Protocol: "Web MQTT 3.1.1"}}
		}))
	assert.Equal(t, map[definitions.Kind]int{definitions.Exchange: 1}, plan.Declares)
	assert.Regexp(t, "one client.*delayed messages.*shovel s.*add rabbitmq_web_mqtt", fmt.Sprint(plan.Notes))
}
