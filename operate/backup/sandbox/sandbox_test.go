package sandbox

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
	"warren/operate/backup/archive"
)

// When its node starts, a classic queue drops the messages over its length limit even if its overflow mode is
// reject-publish. A quorum queue drops them only if the mode is drop-head.
func TestQueueThatWouldOverflowAtBootNeedsHolding(t *testing.T) {
	classic := archive.Queue{Type: plan.Classic, Messages: 20}
	quorum := archive.Queue{Type: plan.Quorum, Messages: 20}

	assert.True(t, Replica{Queue: classic, Held: true, OverLimit: true}.NeedsHolding())
	assert.True(t, Replica{Queue: classic, Held: true, OverLimit: true, DropsHead: true}.NeedsHolding())
	assert.False(t, Replica{Queue: classic, Held: true}.NeedsHolding())
	assert.False(t, Replica{Queue: quorum, Held: true, OverLimit: true}.NeedsHolding())
	assert.True(t, Replica{Queue: quorum, Held: true, OverLimit: true, DropsHead: true}.NeedsHolding())
}
