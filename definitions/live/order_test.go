package live

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/definitions"
)

// The order matters because messages keep flowing, and a declaration can be interrupted between any two
// changes.
func TestChangesComeInASafeOrder(t *testing.T) {
	app := parse(t, `
exchanges: [{name: in, type: topic}, {name: middle, type: topic}, {name: out, type: topic}]
queues: [{name: orders}, {name: copies}]
bindings:
  - {source: in, destination_type: exchange, destination: middle}
  - {source: middle, destination_type: exchange, destination: out}
  - {source: out, destination: orders}
policies:
  - {name: all, pattern: '.*', definition: {max-length: 10}}
  - {name: orders, pattern: '^orders$', priority: 1, definition: {max-length: 1000}}
operator_policies:
  - {name: most, pattern: '.*', definition: {max-length: 2000}}
parameters:
  - component: shovel
    name: copy
    value: {src-uri: 'amqp://', src-queue: orders, dest-uri: 'amqp://', dest-queue: copies}`)
	var changes []definitions.Change
	for _, item := range app.Items {
		changes = append(changes, definitions.Change{ID: item.ID, Verb: definitions.Create, Want: item})
	}
	var order [][]string
	wantedItem := func(c definitions.Change) definitions.Item { return c.Want }
	for _, group := range groupInSafeOrder(changes, wantedItem) {
		var names []string
		for _, change := range group {
			names = append(names, string(change.Kind)+" "+change.Name)
		}
		order = append(order, names)
	}
	// Each inner list is a group of changes that may be applied concurrently. A policy precedes those with a
	// lower priority, a chain of bindings is built backwards from its queue, and the shovel comes last. See
	// groupInSafeOrder for the reasons.
	assert.Equal(t, [][]string{
		{"exchange in", "exchange middle", "exchange out"},
		{"policy orders"}, {"policy all"}, {"operator policy most"},
		{"queue copies", "queue orders"},
		{"binding out -> queue orders"}, {"binding middle -> exchange out"}, {"binding in -> exchange middle"},
		{"parameter shovel copy"},
	}, order)
}

func TestBindingsMayFormACycle(t *testing.T) {
	// Exchanges a and b are bound to each other, so the chain is endless. Its length is capped at the limit,
	// 3.
	assert.Equal(t, 3, chainLengths(map[string][]string{"a": {"b"}, "b": {"a"}}, 3)["a"])
}

// Fifty exchanges that are all bound to each other form far too many chains of bindings to enumerate. The
// test would time out if chainLengths tried to.
func TestDenselyBoundExchangesAreOrderedQuickly(t *testing.T) {
	destinations := map[string][]string{}
	for from := range 50 {
		for to := range 50 {
			destinations[strconv.Itoa(from)] = append(destinations[strconv.Itoa(from)], strconv.Itoa(to))
		}
	}
	assert.Equal(t, 50, chainLengths(destinations, 50)["0"])
}
