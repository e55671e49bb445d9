package definitions

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestBindingCanBeCopiedToAnotherQueue(t *testing.T) {
	apiBindings := func(queue string) []map[string]any {
		return []map[string]any{
			{"source": "", "vhost": "v", "destination": queue, "destination_type": "queue", "routing_key": queue},
			{"source": "e", "vhost": "v", "destination": queue, "destination_type": "queue", "routing_key": "k",
				"arguments": map[string]any{"x-match": "all", "n": 5.0}, "properties_key": "k~x"},
		}
	}
	bindings := BindingsOf(apiBindings("old"))
	require.Len(t, bindings, 1, "the implicit binding to the default exchange must be omitted")
	assert.Equal(t, BindingsOf(apiBindings("new"))[0], bindings[0].WithDestination("new"))
	assert.Equal(t, "old", bindings[0].Text("destination"), "the original binding must not change")
}
