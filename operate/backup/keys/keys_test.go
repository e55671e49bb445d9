package keys

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestKeyIsReadFromTheDefinitions(t *testing.T) {
	key := Set{"age1first": "secret"}.With(Set{"age1second": ""})
	// A stack stores its Set in the tags of the RabbitMQ user warren-backup-key.
	got, err := Stored(fmt.Appendf(nil,
		`{"users": [{"name": "other", "tags": ["management"]}, {"name": "warren-backup-key", "tags": [%q, %q]}]}`,
		key.Encode()[0], key.Encode()[1]))
	require.NoError(t, err)
	assert.Equal(t, key, got)
}
