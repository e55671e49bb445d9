package scenario

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"warren/verify/fault"
)

// Entry is one fault of a plan. The times count from the beginning of the plan.
type Entry struct {
	Fault string `json:"fault"`
	// Node is the node that it impairs; empty if none.
	Node string        `json:"node,omitempty"`
	From time.Duration `json:"from"`
	To   time.Duration `json:"to"`
	// group is that of its f.Overlap.
	group string
}

// String is a line for people, such as "12s to 31s: node-killed on rabbit2".
func (e Entry) String() string {
	what := e.Fault
	if e.Node != "" {
		what += " on " + e.Node
	}
	const step = 100 * time.Millisecond
	return fmt.Sprintf("%s to %s: %s", e.From.Round(step), e.To.Round(step), what)
}

// Schedule lists faults that overlap, in the order in which they begin.
type Schedule []Entry

// String lists the faults.
func (p Schedule) String() string {
	lines := make([]string, len(p))
	for i, e := range p {
		lines[i] = e.String()
	}
	return strings.Join(lines, "; ")
}

// recoveryTime is how long a node counts as impaired after it was healed: it boots, and catches up. Who plays
// a plan waits longer on a slower machine.
const recoveryTime = 20 * time.Second

// Bounds on the time between the beginnings of two faults.
const shortestGap, longestGap = time.Second, 8 * time.Second

// drawSchedule draws a plan of a length in which at most so many nodes are impaired at once. A node has one
// fault at a time.
func drawSchedule(
	faults []fault.Fault, nodes []string, most int, length time.Duration, seed uint64,
) Schedule {
	random := rand.New(rand.NewPCG(seed, 0))
	between := func(low, high time.Duration) time.Duration {
		return low + time.Duration(random.Int64N(int64(max(high-low, 1))))
	}
	var plan Schedule
	for now := between(0, longestGap); now < length; now += between(shortestGap, longestGap) {
		impaired, busy := plan.at(now)
		free := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
			return slices.Contains(impaired, node)
		})
		possible := slices.DeleteFunc(slices.Clone(faults), func(f fault.Fault) bool {
			k := f.Overlap
			return slices.Contains(busy, k.Group) || k.OnNode && (len(impaired) >= most || len(free) == 0) ||
				now+k.Shortest > length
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
		plan = append(plan, e)
	}
	return plan
}

// at are the nodes that are impaired at a moment, or recovering, and the groups that are in use.
func (p Schedule) at(now time.Duration) (impaired, busy []string) {
	for _, e := range p {
		if e.Node != "" && now < e.To+recoveryTime {
			impaired = append(impaired, e.Node)
		}
		if e.group != "" && now < e.To {
			busy = append(busy, e.group)
		}
	}
	return impaired, busy
}

// sooner is the plan without the time before its first fault.
func (p Schedule) sooner() Schedule {
	if len(p) == 0 {
		return p
	}
	earliest := p[0].From
	moved := slices.Clone(p)
	for i := range moved {
		moved[i].From -= earliest
		moved[i].To -= earliest
	}
	return moved
}

// shrinkSchedule looks for the fewest faults of a failing plan that still fail. It plays parts of the plan,
// each of which leaves some faults out, and goes on with one that fails; it ends when no single fault of what
// is left can be left out. An error of fails ends it with the smallest plan so far.
//
// A plan that fails only now and then may be given up too early, never too late: what is returned has failed.
func shrinkSchedule(failing Schedule, fails func(Schedule) (bool, error)) (Schedule, error) {
	smallest := failing
	for parts := 2; len(smallest) > 1; {
		found, err := smallerFailing(smallest, parts, fails)
		if err != nil {
			return smallest, err
		}
		switch {
		case found != nil:
			smallest = found
			parts = max(2, min(parts-1, len(smallest)))
		case parts >= len(smallest):
			return smallest, nil
		default:
			parts = min(2*parts, len(smallest))
		}
	}
	return smallest, nil
}

// smallerFailing looks for a part of a plan that fails: first one of so many parts by itself, then all but
// one. It returns nil if none does.
func smallerFailing(plan Schedule, parts int, fails func(Schedule) (bool, error)) (Schedule, error) {
	var candidates []Schedule
	var complements []Schedule
	for i := range parts {
		from, to := i*len(plan)/parts, (i+1)*len(plan)/parts
		candidates = append(candidates, plan[from:to])
		if parts > 2 { // of two, each is the complement of the other
			complements = append(complements, slices.Concat(plan[:from], plan[to:]))
		}
	}
	for _, candidate := range append(candidates, complements...) {
		candidate = candidate.sooner()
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
