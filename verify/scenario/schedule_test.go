package scenario

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"warren/verify/fault"
)

var testFaults = []fault.Fault{
	{Name: "node-killed", Overlap: fault.Overlap{
		OnNode: true, Shortest: 2 * time.Second, Longest: 20 * time.Second}},
	{Name: "node-cut", Overlap: fault.Overlap{
		OnNode: true, Group: "network", Shortest: 5 * time.Second, Longest: 20 * time.Second}},
	{Name: "packets-dropped", Overlap: fault.Overlap{
		Group: "network", Shortest: 5 * time.Second, Longest: 20 * time.Second}},
	{Name: "balancer-killed", Overlap: fault.Overlap{
		Group: "balancer", Shortest: time.Second, Longest: 9 * time.Second}},
}

// scheduleArgs contains the arguments of randomSchedule.
type scheduleArgs struct {
	nodes       []string
	maxImpaired int
	length      time.Duration
	seed        uint64
}

func genScheduleArgs(t *rapid.T) scheduleArgs {
	all := []string{"rabbit1", "rabbit2", "rabbit3", "rabbit4", "rabbit5"}
	return scheduleArgs{
		nodes:       all[:rapid.IntRange(1, 5).Draw(t, "nodes")],
		maxImpaired: rapid.IntRange(0, 3).Draw(t, "max impaired"),
		length:      time.Duration(rapid.IntRange(1, 3600).Draw(t, "seconds")) * time.Second,
		seed:        rapid.Uint64().Draw(t, "seed"),
	}
}

func TestSameSeedSamePlan(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		args := genScheduleArgs(t)
		assert.Equal(t, randomSchedule(testFaults, args.nodes, args.maxImpaired, args.length, args.seed),
			randomSchedule(testFaults, args.nodes, args.maxImpaired, args.length, args.seed))
	})
}

func TestPlansKeepTheirBounds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		args := genScheduleArgs(t)
		plan := randomSchedule(testFaults, args.nodes, args.maxImpaired, args.length, args.seed)
		assert.Empty(t, violatedBounds(plan, args))
	})
}

// violatedBounds returns a description of each bound that a schedule violates.
func violatedBounds(plan Schedule, args scheduleArgs) []string {
	overlaps := map[string]fault.Overlap{}
	for _, f := range testFaults {
		overlaps[f.Name] = f.Overlap
	}
	var problems []string
	addIf := func(violated bool, problem string) {
		if violated && !slices.Contains(problems, problem) {
			problems = append(problems, problem)
		}
	}
	for i, e := range plan {
		overlap := overlaps[e.Fault]
		addIf(e.To-e.From < overlap.Shortest || e.To-e.From > overlap.Longest, "a fault is too short or too long")
		addIf(e.To > args.length, "a fault ends after the plan")
		addIf(i > 0 && e.From < plan[i-1].From, "the faults are not ordered by start time")
		addIf(overlap.OnNode != (e.Node != ""), "a fault's node does not match OnNode")
		// Examine the moment at which e starts. A node counts as impaired until recoveryTime after its fault has
		// ended.
		impaired := map[string]bool{}
		for j, otherEntry := range plan {
			if otherEntry.Node != "" && otherEntry.From <= e.From && e.From < otherEntry.To+recoveryTime {
				addIf(j != i && otherEntry.Node == e.Node, "a node has two faults at once")
				impaired[otherEntry.Node] = true
			}
			otherOverlap := overlaps[otherEntry.Fault]
			addIf(j != i && overlap.Group != "" && overlap.Group == otherOverlap.Group && otherEntry.From <= e.From &&
				e.From < otherEntry.To,
				"two faults of a group at once")
		}
		addIf(len(impaired) > args.maxImpaired, "too many nodes are impaired at once")
	}
	return problems
}

func TestViolatedBoundsAreFound(t *testing.T) {
	args := scheduleArgs{maxImpaired: 1, length: time.Minute}
	entry := func(fault, node string, from, to int) Entry {
		return Entry{Fault: fault, Node: node, From: time.Duration(from) * time.Second,
			To: time.Duration(to) * time.Second}
	}
	for want, plan := range map[string]Schedule{
		"a fault is too short or too long": {entry("node-killed", "rabbit1", 1, 40)},
		"a fault ends after the plan":      {entry("node-killed", "rabbit1", 50, 65)},
		"the faults are not ordered by start time": {entry("balancer-killed", "", 9, 12),
			entry("packets-dropped", "", 2, 8)},
		// The faults do not overlap, but the second starts within recoveryTime of the end of the first.
		"a node has two faults at once": {entry("node-killed", "rabbit1", 1, 5),
			entry("node-cut", "rabbit1", 12, 18)},
		"two faults of a group at once": {entry("node-cut", "rabbit1", 1, 9),
			entry("packets-dropped", "", 5, 12)},
		"too many nodes are impaired at once": {entry("node-killed", "rabbit1", 1, 9),
			entry("node-killed", "rabbit2", 5, 9)},
		"a fault's node does not match OnNode": {entry("packets-dropped", "rabbit1", 1, 9)},
	} {
		assert.Equal(t, []string{want}, violatedBounds(plan, args), "%s", plan)
	}
}

func TestPlansOverlap(t *testing.T) {
	// At most two nodes are impaired at once, and 7 is an arbitrary seed.
	plan := randomSchedule(testFaults, []string{"rabbit1", "rabbit2", "rabbit3"}, 2, 10*time.Minute, 7)
	require.Greater(t, len(plan), 20)
	overlappingPairs := 0
	for i, e := range plan {
		for _, o := range plan[:i] {
			if e.From < o.To {
				overlappingPairs++
			}
		}
	}
	assert.Greater(t, overlappingPairs, 10, "%s", plan)
}

// Shrinking reruns subsets of a failing schedule. If the failure needs a particular set of faults, the
// schedule is shrunk to exactly that set.
func TestShrinkFindsTheCause(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		args := genScheduleArgs(t)
		args.maxImpaired, args.length = 2, max(args.length, 2*time.Minute)
		plan := randomSchedule(testFaults, args.nodes, args.maxImpaired, args.length, args.seed)
		if len(plan) == 0 {
			return
		}
		// Choose about one in ten faults as causes. A schedule fails if it contains all of them.
		var causes []Entry
		for _, e := range plan {
			if rapid.IntRange(0, 9).Draw(t, "a cause") == 0 {
				causes = append(causes, Entry{Fault: e.Fault, Node: e.Node})
			}
		}
		tries := 0
		fails := func(p Schedule) (bool, error) {
			tries++
			missingCauses := slices.Clone(causes)
			for _, e := range p {
				if i := slices.Index(missingCauses, Entry{Fault: e.Fault, Node: e.Node}); i >= 0 {
					missingCauses = slices.Delete(missingCauses, i, i+1)
				}
			}
			return len(missingCauses) == 0, nil
		}
		smallest, err := shrinkSchedule(plan, fails)
		require.NoError(t, err)
		assert.Len(t, smallest, max(len(causes), 1), "%s", smallest)
		failed, _ := fails(smallest)
		assert.True(t, failed)
		// The minimum is zero if the shrunk schedule starts at time 0, or if no fault was removed from the
		// original.
		assert.Zero(t, min(smallest[0].From, time.Duration(len(plan)-len(smallest))),
			"a shrunk schedule starts immediately")
		// The number of attempts is at most quadratic in the number of faults.
		assert.LessOrEqual(t, tries, len(plan)*len(plan)+3*len(plan)+2)
	})
}

func TestShrinkEndsWithTheSmallestSoFar(t *testing.T) {
	// At most one node is impaired at once, and 7 is an arbitrary seed.
	plan := randomSchedule(testFaults, []string{"rabbit1", "rabbit2", "rabbit3"}, 1, 10*time.Minute, 7)
	tries := 0
	errInterrupted := errors.New("interrupted")
	smallest, err := shrinkSchedule(plan, func(Schedule) (bool, error) {
		tries++
		if tries > 1 {
			return false, errInterrupted
		}
		return true, nil
	})
	assert.ErrorIs(t, err, errInterrupted)
	// Only the first subset, which is half of the plan, was tested before the interrupt.
	assert.Len(t, smallest, len(plan)/2)
}
