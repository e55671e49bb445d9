package checker

import (
	"maps"
	"slices"
	"time"

	"warren/verify/history"
)

const (
	// referenceRestart is how long one node takes to restart on the machine for which limits are written: two
	// cores with little else to do.
	referenceRestart = 15 * time.Second
	// mostStretch is how many times longer a limit gets at most. A machine that is slower still can't show that
	// a cluster serves.
	mostStretch = 10
)

// Limit is how long an outage may last on a machine of some speed, if it may last as long as usual on the one
// for which limits are written.
func Limit(usual time.Duration, on history.Speed) time.Duration {
	more := time.Duration((slower(on)-1)*float64(usual)) + Slack(on.Gap)
	return min(usual+more.Round(100*time.Millisecond), mostStretch*usual)
}

// slower is how many times slower a machine is.
func slower(on history.Speed) float64 {
	return min(max(1, float64(on.Restart)/float64(referenceRestart)), mostStretch)
}

// Hold is how long a fault stays on a machine of some speed. Where an outage may last longer, clients that
// never find another node must still be found out before the fault is healed. So must confirms that do not
// cease. A fault that outlasts all limits anyway is not stretched.
func (e Expectation) Hold(usual time.Duration, on history.Speed) time.Duration {
	if !e.Timed() {
		return usual
	}
	enough := 30 * time.Second // many times the grace of confirms
	for _, limit := range e.MaxOutage {
		enough = max(enough, limit*3/2)
	}
	return max(usual, time.Duration(slower(on)*float64(min(usual, enough))))
}

// On is what is expected on a machine of some speed.
func (e Expectation) On(speed history.Speed) Expectation {
	e.MaxOutage = maps.Clone(e.MaxOutage)
	for path, usual := range e.MaxOutage {
		e.MaxOutage[path] = Limit(usual, speed)
	}
	if e.NoConfirms {
		e.Grace = time.Duration(slower(speed) * float64(e.grace()))
	}
	return e
}

// Slack is what an outage may be longer on a machine that is so busy that traffic has gaps of its own: a
// change of leaders takes several steps, each of which waits for the machine.
func Slack(own time.Duration) time.Duration {
	const steps, usual = 4, 100 * time.Millisecond
	return steps * max(0, own-usual)
}

// UsualGap is the 90th percentile of the longest gap between two confirms in each second of traffic. Whatever
// is done to a cluster disturbs it for some seconds only.
func UsualGap(h history.History) time.Duration {
	longest := make([]time.Duration, max(1, int(h.Traffic.Length()/time.Second)))
	var confirmed []time.Duration
	for _, p := range h.Publishes {
		if p.Outcome == history.Confirmed && p.Path != history.Stored && p.Done >= h.Traffic.From &&
			p.Done <= h.Traffic.To {
			confirmed = append(confirmed, p.Done)
		}
	}
	last := h.Traffic.From
	for _, at := range append(slices.Sorted(slices.Values(confirmed)), h.Traffic.To) {
		second := min(int((at-h.Traffic.From)/time.Second), len(longest)-1)
		longest[second] = max(longest[second], at-last)
		last = at
	}
	slices.Sort(longest)
	return longest[len(longest)*9/10]
}
