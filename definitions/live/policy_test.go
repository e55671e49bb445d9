package live

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/definitions"
)

// TestAClassicQueueRejectsBeforeItHasALimit because it would drop what is over the limit.
func TestAClassicQueueRejectsBeforeItHasALimit(t *testing.T) {
	policy := func(definitions string) definitions.Item {
		return parse(t, `policies: [{name: p, pattern: '.*', definition: `+definitions+`}]`).Items[0]
	}
	full := policy("{max-length: 9, overflow: reject-publish, message-ttl: 1}")
	requests := putPolicy(full, definitions.Item{}, true)
	assert.Len(t, requests, 2)
	assert.Equal(t, map[string]any{"overflow": "reject-publish", "message-ttl": int64(1)},
		requests[0].body.(map[string]any)["definition"])
	assert.Equal(t, full.Object("definition"), requests[1].body.(map[string]any)["definition"])
	assert.Equal(t, rejecting, requests[1].after)

	assert.Len(t, putPolicy(full, definitions.Item{}, false), 1, "quorum queues apply both at once")
	assert.Len(t, putPolicy(full, policy("{overflow: reject-publish}"), true), 1, "it rejects already")
	assert.Len(t, putPolicy(policy("{max-length: 9}"), definitions.Item{}, true), 1, "it is to drop messages")
}
