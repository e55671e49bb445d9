package plan

// PlanWithout plans without one rule: a planner that the proof must catch.
func PlanWithout(rule Rule) func(State, Desired) Decision {
	return func(v State, d Desired) Decision { return planWith(allRules&^(1<<rule), v, d) }
}
