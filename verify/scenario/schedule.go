package scenario

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"warren/verify/fault"
)

// Entry is one fault in a schedule. Its times are relative to the start of the schedule.
type Entry struct {
	Fault string `json:"fault"`
	// Node is the name of the node that the fault impairs, if any.
	Node string        `json:"node,omitempty"`
	From time.Duration `json:"from"`
	To   time.Duration `json:"to"`
	// group is the fault's Overlap.Group, a resource that only one fault can use at a time.
	group string
}

// String formats the entry, for example as "12s to 31s: node-killed on rabbit2".
func (e Entry) String() string {
	description := e.Fault
	if e.Node != "" {
		description += " on " + e.Node
	}
	const step = 100 * time.Millisecond
	return fmt.Sprintf("%s to %s: %s", e.From.Round(step), e.To.Round(step), description)
}

// Schedule is a list of overlapping faults, ordered by start time.
type Schedule []Entry

// String lists the faults.
func (s Schedule) String() string {
	lines := make([]string, len(s))
	for i, e := range s {
		lines[i] = e.String()
	}
	return strings.Join(lines, "; ")
}

// recoveryTime is how long a node still counts as impaired after its fault has ended, to let it boot and
// catch up. This is only an estimate for building a schedule. When the schedule is run, the runner waits
// longer if the node needs more time.
const recoveryTime = 20 * time.Second

// These are the bounds on the time between the starts of two faults.
const shortestGap, longestGap = time.Second, 8 * time.Second

// randomSchedule returns a random schedule of the given length, in which at most maxImpaired nodes are
// impaired at once. Each node has at most one fault at a time.
func randomSchedule(
	faults []fault.Fault, nodes []string, maxImpaired int, length time.Duration, seed uint64,
) Schedule {
	random := rand.New(rand.NewPCG(seed, 0))
	between := func(low, high time.Duration) time.Duration {
		return low + time.Duration(random.Int64N(int64(max(high-low, 1))))
	}
	var schedule Schedule
	for now := between(0, longestGap); now < length; now += between(shortestGap, longestGap) {
		impaired, busyGroups := schedule.inUseAt(now)
		free := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
			return slices.Contains(impaired, node)
		})
		canImpairNode := len(impaired) < maxImpaired && len(free) > 0
		possible := slices.DeleteFunc(slices.Clone(faults), func(f fault.Fault) bool {
			groupIsBusy := slices.Contains(busyGroups, f.Overlap.Group)
			endsTooLate := now+f.Overlap.Shortest > length
			return groupIsBusy || endsTooLate || (f.Overlap.OnNode && !canImpairNode)
		})
		if len(possible) == 0 {
			continue
		}
		f := possible[random.IntN(len(possible))]
		e := Entry{Fault: f.Name, From: now, group: f.Overlap.Group}
		e.To = min(now+between(f.Overlap.Shortest, f.Overlap.Longest), length)
		if f.Overlap.OnNode {
			e.Node = free[random.IntN(len(free))]
		}
		schedule = append(schedule, e)
	}
	return schedule
}

// inUseAt returns the nodes that are impaired or recovering at a given time, and the exclusive resources
// (see Entry.group) that faults are using then. All entries of s must start at or before that time.
func (s Schedule) inUseAt(now time.Duration) (impaired, busyGroups []string) {
	for _, e := range s {
		if e.Node != "" && now < e.To+recoveryTime {
			impaired = append(impaired, e.Node)
		}
		if e.group != "" && now < e.To {
			busyGroups = append(busyGroups, e.group)
		}
	}
	return impaired, busyGroups
}

// startingAtZero returns a copy of the schedule, shifted so that its first fault starts immediately.
func (s Schedule) startingAtZero() Schedule {
	if len(s) == 0 {
		return s
	}
	earliest := s[0].From
	moved := slices.Clone(s)
	for i := range moved {
		moved[i].From -= earliest
		moved[i].To -= earliest
	}
	return moved
}

// shrinkSchedule searches for a minimal subset of a failing schedule that still fails, using delta
// debugging. It tests subsets with the fails function, and continues with any subset that fails. It stops
// when no single fault can be removed. If fails returns an error, shrinkSchedule returns that error
// together with the smallest failing schedule found so far.
//
// If the failure is intermittent, the result may not be minimal, but it has always failed at least once.
func shrinkSchedule(failing Schedule, fails func(Schedule) (bool, error)) (Schedule, error) {
	smallest := failing
	for parts := 2; len(smallest) > 1; {
		subset, err := findFailingSubset(smallest, parts, fails)
		if err != nil {
			return smallest, err
		}
		switch {
		case subset != nil:
			smallest = subset
			parts = max(2, min(parts-1, len(smallest)))
		case parts >= len(smallest):
			return smallest, nil
		default:
			parts = min(2*parts, len(smallest))
		}
	}
	return smallest, nil
}

// findFailingSubset splits a schedule into the given number of parts, and returns a smaller schedule that
// fails. It tries each part by itself, and then the schedule without each part. It returns nil if none of
// these fails.
func findFailingSubset(schedule Schedule, parts int, fails func(Schedule) (bool, error)) (Schedule, error) {
	var candidates []Schedule
	var complements []Schedule
	for i := range parts {
		from, to := i*len(schedule)/parts, (i+1)*len(schedule)/parts
		candidates = append(candidates, schedule[from:to])
		if parts > 2 { // With two parts, each is already the complement of the other.
			complements = append(complements, slices.Concat(schedule[:from], schedule[to:]))
		}
	}
	for _, candidate := range append(candidates, complements...) {
		candidate = candidate.startingAtZero()
		failed, err := fails(candidate)
		if err != nil {
			return nil, err
		}
		if failed {
			return candidate, nil
		}
	}
	return nil, nil
}
