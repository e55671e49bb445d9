package plan_test

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
	"warren/test/model"
)

// late is a schedule in which seeds miss each other, so that nodes are reset, and calls hang and take effect
// later. Meanwhile somebody stops RabbitMQ on nodes, without which no reset is possible.
type late struct{ *rand.Rand }

func (l late) Choose(what string, n int) int {
	switch what {
	case "missed":
		return n - 1
	case "loop", "discovers", "victim":
		return l.IntN(n)
	case "step":
		return []int{0, 0, 10}[l.IntN(3)] // 10 is a fault
	case "fault":
		return []int{0, 0, 0, 0, 0, 0, 0, 6}[l.IntN(8)] // what hung takes effect, or RabbitMQ is stopped
	case "outcome":
		return []int{0, n - 1}[l.IntN(2)] // the last one hangs
	default:
		return 0
	}
}

func TestAResetThatComesLateHarmsNobody(t *testing.T) {
	resets := 0
	for seed := range uint64(600) {
		r := model.Run(late{rand.New(rand.NewPCG(seed, 0))}, plan.Plan)
		assert.Empty(t, r.Violation, "%s", r)
		resets += strings.Count(r.String(), "takes effect: reset")
	}
	t.Logf("%d resets came late", resets)
	assert.Positive(t, resets, "resets have come late")
}
