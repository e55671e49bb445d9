package plan_test

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/agent/plan"
	"warren/agent/plan/model"
)

func TestAQueueThatFailsHoldsUpNoOther(t *testing.T) {
	giveUp := func(plan.Action, []plan.Action) []plan.Action { return nil }
	for seed := range uint64(4) {
		r := model.RunWithFailingQueue(dice{rand.New(rand.NewPCG(seed, 0))}, plan.Plan, plan.AfterFailure)
		assert.Empty(t, r.Broken, "%s", r)
		r = model.RunWithFailingQueue(dice{rand.New(rand.NewPCG(seed, 0))}, plan.Plan, giveUp)
		assert.Contains(t, r.Broken, "has 2 of 3 replicas", "a loop that gives up at the first failure")
	}
}
