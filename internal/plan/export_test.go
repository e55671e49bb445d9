package plan

// PlanWithout returns a deliberately broken planner, called a mutant, that does not enforce the given rule.
// The tests use it to check that the simulated cluster in test/model detects violations of that rule.
func PlanWithout(rule Rule) func(State, Desired) Decision {
	return func(state State, d Desired) Decision { return planWith(allRules&^(1<<rule), state, d) }
}
