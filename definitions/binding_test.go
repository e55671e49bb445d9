package definitions

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestBindingCanBeCopiedToAnotherQueue(t *testing.T) {
	bindingTo := func(queue string) Item {
		return NewItem(Binding, map[string]any{
			"source": "e", "vhost": "v", "destination": queue, "routing_key": "k",
			"arguments": map[string]any{"x-match": "all", "n": int64(5)},
		})
	}
	binding := bindingTo("old")
	assert.Equal(t, bindingTo("new"), binding.WithDestination("new"))
	assert.Equal(t, "old", binding.Text("destination"), "the original binding must not change")
}
