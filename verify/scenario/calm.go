package scenario

import (
	"slices"
	"strings"
	"time"

	"warren/verify/report"
)

const (
	// calmFrom is how long a soak must be to end with calm rounds.
	calmFrom = 30 * time.Minute
	// Calm rounds take the last 1/calmShare of the soak, but at least calmLeast.
	calmLeast = 15 * time.Minute
	calmShare = 4
	// calmEnough is how long calm rounds must last before every container's memory can be judged, with two
	// minutes for one that was just restarted.
	calmEnough = enough + 2*time.Minute
)

// calm tells whether the round that begins so long after the soak is a calm one: a restart frees memory, and
// hides that it grows.
func (cfg SoakConfig) calm(after time.Duration) bool {
	return cfg.For >= calmFrom && after >= cfg.For-max(cfg.For/calmShare, calmLeast)
}

// calmPrefix is what the names of calm rounds begin with.
const calmPrefix = "calm-"

// calmTime is how long calm rounds have taken together.
func calmTime(rounds []report.Scenario) time.Duration {
	isCalm := func(s report.Scenario) bool { return strings.HasPrefix(s.Name, calmPrefix) }
	first := slices.IndexFunc(rounds, isCalm)
	if first < 0 {
		return 0
	}
	last := rounds[len(rounds)-1]
	return last.Started.Add(last.Took).Sub(rounds[first].Started)
}

// gentler are the faults that take the place of those that restart a container.
var gentler = map[string]string{
	"node-killed":          "node-paused",
	"node-out-of-memory":   "node-starved",
	"load-balancer-killed": "load-balancer-paused",
}

// calmed is a plan in which no fault restarts a container.
func calmed(s Scenario) Scenario {
	plan, most := s.Plan.Plan, s.Plan.Most
	for i, entry := range plan {
		if instead, ok := gentler[entry.Fault]; ok {
			plan[i].Fault = instead
		}
	}
	s = Planned(calmPrefix+strings.TrimPrefix(s.Name, "overlap-"), plan)
	s.Plan.Most = most
	return s
}
