package plan_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
	"warren/test/model"
)

// randomChooser makes random but reproducible choices for one run of the simulated cluster in test/model.
// Such a run, with its configuration changes, faults and interruptions, is called a schedule.
type randomChooser struct{ *rand.Rand }

func (c randomChooser) Choose(_ string, n int) int { return c.IntN(n) }

func runSchedule(seed uint64, planner model.Planner) model.Result {
	return model.Run(randomChooser{rand.New(rand.NewPCG(seed, 0))}, planner)
}

// TestEveryRuleIsNeeded disables each of the planner's rules in turn. A planner with a disabled rule is
// called a mutant. The simulated cluster must catch each mutant violating that rule within mutantSchedules
// random schedules.
func TestEveryRuleIsNeeded(t *testing.T) {
	for rule, name := range map[plan.Rule]string{
		plan.RuleMajority: "majority", plan.RuleReplicas: "replicas", plan.RuleDurableQueues: "durable",
		plan.RuleOneAtATime: "one at a time", plan.RuleOnlyCopy: "only copy", plan.RuleRecordLost: "record lost",
		plan.RuleRefusal: "refusal", plan.RuleOwner: "owner", plan.RuleRestartFirst: "restart first",
	} {
		t.Run(fmt.Sprintf("%d, %s", rule, name), func(t *testing.T) {
			t.Parallel()
			prefix := fmt.Sprintf("rule %d: ", rule)
			for seed := range uint64(mutantSchedules) {
				mutantResult := runSchedule(seed, plan.PlanWithout(rule))
				if !strings.HasPrefix(mutantResult.Violation, prefix) {
					continue
				}
				t.Logf("caught by schedule %d: %s", seed, mutantResult.Violation)
				assert.Empty(t, runSchedule(seed, plan.Plan).Violation,
					"the unmodified planner must pass the same schedule")
				return
			}
			assert.Failf(t, "the mutant was not caught", "no violation in %d schedules", mutantSchedules)
		})
	}
}
