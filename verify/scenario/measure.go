package scenario

import (
	"slices"

	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
)

// Measured puts Measurement before the first scenario whose limits follow from it. Workloads that nobody is
// served with while a node is down have no such limits. With many queues, a restart measures their number
// and not the machine.
func Measured(scenarios []Scenario, workload string) []Scenario {
	first := slices.IndexFunc(scenarios, Scenario.timed)
	if g, _ := checker.GuaranteeOf(workload); first < 0 || g.Unreplicated || g.EachQueue {
		return scenarios
	}
	return slices.Insert(slices.Clone(scenarios), first, Measurement())
}

// Measurement is the scenario by which a Suite learns how fast the machine is.
func Measurement() Scenario {
	s := Single(fault.Restart(), 0)
	s.measures = true
	return s
}

// timed tells whether a scenario depends on the machine's speed. The faults of a plan slow each other down.
func (s Scenario) timed() bool {
	return s.Plan != nil ||
		slices.ContainsFunc(s.Steps, func(step Step) bool { return step.Fault.Expect.Timed() })
}

// speedOf is how fast the machine was in the history of a scenario that measures it; zero if the node did not
// come back.
func speedOf(h history.History) history.Speed {
	if len(h.Faults) == 0 || h.Faults[0].Injected == 0 {
		return history.Speed{}
	}
	return history.Speed{Restart: h.Faults[0].Injected - h.Faults[0].Begun, Gap: checker.UsualGap(h)}
}
