package messages

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestOnlyKeysThatAreNotVisibleCountAsBCC(t *testing.T) {
	copied := map[string]any{"headers": map[string]any{"CC": []any{"cc"}}}
	assert.False(t, Message{}.HasBCC())
	assert.False(t, Message{RoutingKeys: []string{"key", "cc"}, Properties: copied}.HasBCC())
	assert.True(t, Message{RoutingKeys: []string{"key", "cc", "bcc"}, Properties: copied}.HasBCC())
	assert.True(t, Message{RoutingKeys: []string{"key", "bcc"}}.HasBCC())
}
