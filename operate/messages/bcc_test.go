package messages

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestOnlyHiddenRoutingKeysCountAsBCC(t *testing.T) {
	withCC := map[string]any{"headers": map[string]any{"CC": []any{"cc"}}}
	assert.False(t, Message{}.HasBCC())
	assert.False(t, Message{RoutingKeys: []string{"key", "cc"}, Properties: withCC}.HasBCC())
	assert.True(t, Message{RoutingKeys: []string{"key", "cc", "bcc"}, Properties: withCC}.HasBCC())
	assert.True(t, Message{RoutingKeys: []string{"key", "bcc"}}.HasBCC())
}
