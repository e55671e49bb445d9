package backup

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
)

// When its node starts, a classic queue drops the messages over its length limit even if its overflow mode is
// reject-publish. A quorum queue drops them only if the mode is drop-head.
func TestQueueThatWouldOverflowAtBootNeedsHolding(t *testing.T) {
	classic := Queue{Type: plan.Classic, Messages: 20}
	quorum := Queue{Type: plan.Quorum, Messages: 20}

	assert.True(t, replica{Queue: classic, Held: true, OverLimit: true}.needsHolding())
	assert.True(t, replica{Queue: classic, Held: true, OverLimit: true, DropsHead: true}.needsHolding())
	assert.False(t, replica{Queue: classic, Held: true}.needsHolding())
	assert.False(t, replica{Queue: quorum, Held: true, OverLimit: true}.needsHolding())
	assert.True(t, replica{Queue: quorum, Held: true, OverLimit: true, DropsHead: true}.needsHolding())
}
