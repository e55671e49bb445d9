// Package scenario injects faults into a cluster while traffic is running. A scenario waits until the
// cluster is healthy, starts the traffic, injects a fault, holds it, heals it, and waits until the cluster
// is healthy again. It then checks what happened to the messages.
package scenario

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"warren/internal/suggest"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
)

// defaultHold is how long a fault stays in effect, unless its Fault.Hold asks for longer. This time is
// enough for clients to give up on an unresponsive node and fail over.
const defaultHold = 6 * time.Second

// Scenario is a sequence of one or more faults, or a plan of overlapping faults.
type Scenario struct {
	Name        string
	Description string
	Steps       []Step
	// Plan, if set, is run instead of Steps.
	Plan *Plan
	// Env is the environment in which the scenario runs, including its queues and traffic. If it is nil, the
	// runner's Env is used.
	Env Environment
	// measuresSpeed is true if the scenario measures the speed of the machine. See WithCalibration.
	measuresSpeed bool
}

// Step is one fault of a scenario.
type Step struct {
	Fault fault.Fault
	// Pause is how long the cluster runs undisturbed before the fault.
	Pause time.Duration
	// Hold is how long the fault stays in effect.
	Hold time.Duration
}

// Single returns a scenario with one fault. If hold is 0, the default hold time is used.
func Single(f fault.Fault, hold time.Duration) Scenario {
	if hold == 0 {
		hold = max(defaultHold, f.Hold)
	}
	return Scenario{Name: f.Name, Description: f.Description, Steps: []Step{{Fault: f, Hold: hold}}}
}

// OnePerFault returns one scenario for each fault, in order. If a fault is repeated, its later scenarios
// get a numeric suffix.
func OnePerFault(faults []fault.Fault, hold time.Duration) []Scenario {
	scenarios := make([]Scenario, len(faults))
	counts := map[string]int{}
	for i, f := range faults {
		scenarios[i] = Single(f, hold)
		counts[f.Name]++
		if counts[f.Name] > 1 {
			scenarios[i].Name += fmt.Sprintf("-%d", counts[f.Name])
		}
	}
	return scenarios
}

// Select returns the faults with the given names, in the order of the names. The error lists every unknown
// name.
func Select(faults []fault.Fault, names []string) ([]fault.Fault, error) {
	var selected []fault.Fault
	var problems []error
	for _, name := range names {
		i := slices.IndexFunc(faults, func(f fault.Fault) bool { return f.Name == name })
		if i < 0 {
			problems = append(problems, fmt.Errorf("unknown fault %q%s (--list shows all faults)",
				name, suggest.DidYouMean(name, fault.Names(faults))))
			continue
		}
		selected = append(selected, faults[i])
	}
	return selected, errors.Join(problems...)
}

// These are the ranges from which Random draws hold times and pauses, before it scales them to the
// requested length.
const (
	shortestHold, longestHold   = 2 * time.Second, 12 * time.Second
	shortestPause, longestPause = 500 * time.Millisecond, 5 * time.Second
)

// Random returns a scenario of n random faults in sequence. No fault occurs twice in a row, unless faults
// has only one element. The same seed and faults give the same scenario. If length is not 0, the pauses and
// hold times are scaled so that they add up to length, not counting the time for recovery. A fault is never
// held for less than its own Fault.Hold.
func Random(faults []fault.Fault, n int, seed uint64, length time.Duration) Scenario {
	random := rand.New(rand.NewPCG(seed, 0))
	between := func(low, high time.Duration) time.Duration {
		return low + time.Duration(random.Int64N(int64(high-low)))
	}

	steps := make([]Step, n)
	var total time.Duration
	last := -1
	for i := range steps {
		next := random.IntN(len(faults))
		if next == last && len(faults) > 1 {
			next = (next + 1 + random.IntN(len(faults)-1)) % len(faults)
		}
		last = next
		f := faults[next]
		steps[i] = Step{Fault: f, Pause: between(shortestPause, longestPause),
			Hold: between(shortestHold, longestHold)}
		total += steps[i].Pause + steps[i].Hold
	}
	names := make([]string, n)
	for i := range steps {
		if length > 0 {
			stretch := float64(length) / float64(total)
			steps[i].Pause = time.Duration(float64(steps[i].Pause) * stretch)
			steps[i].Hold = time.Duration(float64(steps[i].Hold) * stretch)
		}
		steps[i].Hold = max(steps[i].Hold, steps[i].Fault.Hold)
		names[i] = steps[i].Fault.Name
	}
	return Scenario{
		Name: fmt.Sprintf("random-%d", seed),
		Description: fmt.Sprintf("A schedule of %d faults drawn at random with seed %d: %s.", n, seed,
			strings.Join(names, ", ")),
		Steps: steps,
	}
}

// needsFaultyDisks reports whether one of the faults needs the nodes' volumes to be on simulated disks that
// can fail.
func (s Scenario) needsFaultyDisks() bool {
	return slices.ContainsFunc(s.Steps, func(step Step) bool { return step.Fault.FaultyDisks })
}

// expectations returns the expectations of the scenario's faults by name, for the checker. They only
// contain the time limits for repairs if the runner checks those.
func (s Scenario) expectations(checksRepairs bool) map[string]checker.Expectation {
	expectations := map[string]checker.Expectation{}
	for _, step := range s.Steps {
		if !checksRepairs {
			step.Fault.Expect.RepairedWithin = 0
		}
		expectations[step.Fault.Name] = step.Fault.Expect
	}
	return expectations
}

// describeGuarantees describes in plain English what the cluster must provide during the scenario, on a
// machine of the given speed.
func (s Scenario) describeGuarantees(g checker.Guarantee, speed history.Speed) string {
	switch {
	case s.Plan == nil && len(s.Steps) == 1:
		return g.Describe(s.Steps[0].Fault.Expect.ScaledTo(speed))
	case s.Plan == nil && !g.Unreplicated:
		return g.String() + " In addition, the limits of each individual fault apply."
	}
	return g.String()
}

// describeApplicationLimits describes in plain English what the applications with temporary queues can rely
// on during the scenario.
func (s Scenario) describeApplicationLimits() string {
	const afterwards = "Every application with temporary queues is served again once the cluster has recovered."
	if len(s.Steps) == 1 && s.Steps[0].Fault.Expect.ServesApplications {
		return afterwards + " Through the load balancer, it pauses for no longer than confirms may."
	}
	return afterwards
}
