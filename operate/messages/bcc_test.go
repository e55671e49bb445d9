package messages

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

// A message's routing keys are its own key, followed by its CC and BCC keys. RabbitMQ removes the BCC
// header, so a BCC key is recognized as an additional key that the CC header does not list.
func TestOnlyHiddenRoutingKeysCountAsBCC(t *testing.T) {
	withCC := map[string]any{"headers": map[string]any{"CC": []any{"cc"}}}
	assert.False(t, Message{}.HasBCC())
	assert.False(t, Message{RoutingKeys: []string{"key", "cc"}, Properties: withCC}.HasBCC())
	assert.True(t, Message{RoutingKeys: []string{"key", "cc", "bcc"}, Properties: withCC}.HasBCC())
	assert.True(t, Message{RoutingKeys: []string{"key", "bcc"}}.HasBCC())
}
