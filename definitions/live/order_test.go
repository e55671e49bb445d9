package live

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/definitions"
)

// TestChangesComeInASafeOrder because messages flow, and a declaration may end between any two changes.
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
	for _, group := range inOrder(changes, func(c definitions.Change) definitions.Item { return c.Want }) {
		var names []string
		for _, change := range group {
			names = append(names, string(change.Kind)+" "+change.Name)
		}
		order = append(order, names)
	}
	assert.Equal(t, [][]string{
		{"exchange in", "exchange middle", "exchange out"},
		{"policy orders"}, {"policy all"}, {"operator policy most"},
		{"queue copies", "queue orders"},
		{"binding out -> queue orders"}, {"binding middle -> exchange out"}, {"binding in -> exchange middle"},
		{"parameter shovel copy"},
	}, order)
}

func TestBindingsMayGoInACircle(t *testing.T) {
	assert.Equal(t, 3, lengths(map[string][]string{"a": {"b"}, "b": {"a"}}, 3)["a"])
}

// TestManyBindingsBetweenExchangesAreOrderedAtOnce because there are more ways through them than can be
// followed.
func TestManyBindingsBetweenExchangesAreOrderedAtOnce(t *testing.T) {
	onward := map[string][]string{}
	for from := range 50 {
		for to := range 50 {
			onward[strconv.Itoa(from)] = append(onward[strconv.Itoa(from)], strconv.Itoa(to))
		}
	}
	assert.Equal(t, 50, lengths(onward, 50)["0"])
}
