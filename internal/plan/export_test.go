package plan

// PlanWithout returns a mutant planner that does not enforce the given rule. The model must catch it.
func PlanWithout(rule Rule) func(State, Desired) Decision {
	return func(state State, d Desired) Decision { return planWith(allRules&^(1<<rule), state, d) }
}
