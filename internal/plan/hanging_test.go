package plan_test

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
	"warren/test/model"
)

// hangingCalls makes the choices for a run of the simulated cluster in test/model. Its aim is to provoke
// node resets that take effect late, which needs three things. First, seed nodes (the nodes that may form a
// new cluster) fail to find each other and form separate clusters, so that the planner resets them. Second,
// the calls that carry out the planner's actions often hang and take effect later. Third, RabbitMQ is
// stopped on random nodes, because a hanging reset can only take effect on a stopped node.
type hangingCalls struct{ *rand.Rand }

// Choose picks one of n options for the simulation's decision that label names. A value that is repeated in
// a list below is picked more often.
func (c hangingCalls) Choose(label string, n int) int {
	switch label {
	// The last option makes a seed node fail to find the running cluster.
	case "missed":
		return n - 1
	// The control loop that runs next, the speed of peer discovery and the node that a fault hits are random.
	case "loop", "discovers", "victim":
		return c.IntN(n)
	case "step":
		return []int{0, 0, 10}[c.IntN(3)] // 0 runs a control loop, and 10 injects a fault.
	case "fault":
		return []int{0, 0, 0, 0, 0, 0, 0, 6}[c.IntN(8)] // 0 completes a hanging call, and 6 stops RabbitMQ.
	case "outcome":
		return []int{0, n - 1}[c.IntN(2)] // 0 is a normal call, and the last option is a hanging call.
	default:
		return 0
	}
}

func TestDelayedResetIsHarmless(t *testing.T) {
	resets := 0
	for randomSeed := range uint64(600) {
		r := model.Run(hangingCalls{rand.New(rand.NewPCG(randomSeed, 0))}, plan.Plan)
		assert.Empty(t, r.Violation, "%s", r)
		resets += strings.Count(r.String(), "takes effect: reset")
	}
	t.Logf("%d resets took effect late", resets)
	assert.Positive(t, resets, "at least one reset must take effect late")
}
