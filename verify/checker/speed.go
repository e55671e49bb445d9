package checker

import (
	"maps"
	"slices"
	"time"

	"warren/verify/history"
)

const (
	// referenceRestart is how long one node takes to restart on the reference machine, which has two mostly
	// idle cores. All limits are written for that machine.
	referenceRestart = 15 * time.Second
	// maxScale is the largest factor by which a limit is extended. A machine that is even slower cannot
	// demonstrate that a cluster stays available.
	maxScale = 10
)

// ScaleLimit converts a time limit for the reference machine into the limit for a machine of the given
// speed.
func ScaleLimit(base time.Duration, speed history.Speed) time.Duration {
	extra := time.Duration((slowdown(speed)-1)*float64(base)) + Slack(speed.Gap)
	return min(base+extra.Round(100*time.Millisecond), maxScale*base)
}

// slowdown returns how many times slower a machine is than the reference machine, between 1 and maxScale.
func slowdown(speed history.Speed) float64 {
	return min(max(1, float64(speed.Restart)/float64(referenceRestart)), maxScale)
}

// ScaleHold returns the hold time of a fault, which is how long the fault stays in effect, for a machine of
// the given speed. base is the hold time on the reference machine.
//
// When the outage limits are extended, the fault must last longer too. Otherwise the fault would be healed
// before a limit could be exceeded, and the run would fail to notice that a client never fails over, or
// that messages are still confirmed without a quorum. A fault that already outlasts the extended limits is
// not extended.
func (e Expectation) ScaleHold(base time.Duration, speed history.Speed) time.Duration {
	if !e.HasTimeLimits() {
		return base
	}
	// 30 s is many times Expectation.Grace, the time for which confirms may still arrive after a fault that
	// should stop them.
	sufficientHold := 30 * time.Second
	for _, limit := range e.MaxOutage {
		sufficientHold = max(sufficientHold, limit*3/2)
	}
	return max(base, time.Duration(slowdown(speed)*float64(min(base, sufficientHold))))
}

// ScaledTo returns the expectation with its limits extended for a machine of the given speed.
func (e Expectation) ScaledTo(speed history.Speed) Expectation {
	e.MaxOutage = maps.Clone(e.MaxOutage)
	for path, base := range e.MaxOutage {
		e.MaxOutage[path] = ScaleLimit(base, speed)
		if e.Unresponsive {
			e.MaxOutage[path] += speed.DetectionDelay
		}
	}
	e.RepairedWithin = ScaleLimit(e.RepairedWithin, speed)
	if e.NoConfirms {
		e.Grace = time.Duration(slowdown(speed) * float64(e.grace()))
	}
	return e
}

// Slack returns the extra outage time that is allowed on a machine that is so busy that even undisturbed
// traffic has gaps of typicalGap. A leader change takes several steps, and each can be delayed by such a
// gap.
func Slack(typicalGap time.Duration) time.Duration {
	// idleGap is the gap that is normal even on an idle machine. Only the time beyond it earns extra outage
	// time.
	const (
		leaderChangeSteps = 4
		idleGap           = 100 * time.Millisecond
	)
	return leaderChangeSteps * max(0, typicalGap-idleGap)
}

// TypicalGap estimates the gaps between confirms in undisturbed traffic. It takes the longest gap in each
// second, and returns the 90th percentile of these. That excludes the gaps caused by a fault, which last
// only a few seconds.
func TypicalGap(h history.History) time.Duration {
	longest := make([]time.Duration, max(1, int(h.Traffic.Length()/time.Second)))
	for _, gap := range findServiceGaps(h).confirms[""] {
		second := min(int((gap.To-h.Traffic.From)/time.Second), len(longest)-1)
		longest[second] = max(longest[second], gap.Length())
	}
	slices.Sort(longest)
	return longest[len(longest)*9/10]
}
