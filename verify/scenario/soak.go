package scenario

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"warren/verify/fault"
	"warren/verify/report"
	"warren/verify/traffic"
)

// A soak plays plans of overlapping faults, one after the other, for as long as somebody likes, and
// watches that the memory of nodes and clients does not grow.

// SoakConfig says how to soak a cluster.
type SoakConfig struct {
	// Rig makes the traffic on the cluster.
	Rig ClusterRig
	// Workloads are how the queues are used: each round takes the next one. None stands for all that the
	// cluster's series has.
	Workloads []traffic.Workload
	// Suite plays the plans and keeps the report.
	Suite Suite
	// For is how long to go on; the plan that is being played then is played to its end.
	For time.Duration
	// Round is how long each round takes.
	Round time.Duration
	// Seed is that of the first plan. Each next plan has the next number.
	Seed uint64
	// MaxImpaired is how many nodes may be impaired at once.
	MaxImpaired int
}

// Soak soaks a cluster. An error means that there is no complete report; how it went is in the run.
func Soak(ctx context.Context, cfg SoakConfig) (report.Run, error) {
	cluster := cfg.Rig.Cluster
	// What cannot be drawn at all is said at once.
	if _, err := Overlapping(ctx, cfg.Rig, cfg.MaxImpaired, cfg.Round, cfg.Seed); err != nil {
		return report.Run{}, err
	}
	suite := cfg.Suite
	if len(cfg.Workloads) == 0 {
		cfg.Workloads = availableWorkloads(cluster.Outputs().RabbitMQSeries)
		suite.Run.Queue = "a queue of another kind in each round"
	}
	memory := watchMemory(ctx, cluster)
	defer memory.stop()
	suite.Annotate = func(run *report.Run) {
		dropDetails(run.Scenarios)
		run.Memory = memory.usage()
		run.Problems, run.Notes = judgeMemory(run.Memory, calmTime(run.Scenarios) >= calmEnough)
	}
	var began time.Time // the first round
	var failure error
	draw := func(seed uint64) (Scenario, bool) {
		plan, err := Overlapping(ctx, cfg.Rig, cfg.MaxImpaired, cfg.Round, seed)
		failure = err
		return cfg.round(plan, seed, time.Since(began)), err == nil
	}
	run, err := suite.Play(ctx, func(yield func(Scenario) bool) {
		if yield(measurement()) {
			began = time.Now()
			rounds(began.Add(cfg.For), cfg.Seed, draw)(yield)
		}
	})
	if failure != nil {
		failure = fmt.Errorf("draw a plan: %w", failure)
	}
	return run, errors.Join(err, failure)
}

// availableWorkloads are the workloads that a series has. The usual one is in all of them.
func availableWorkloads(series string) []traffic.Workload {
	return slices.DeleteFunc(traffic.Workloads(), func(w traffic.Workload) bool {
		return w.Name != traffic.Usual().Name && w.Available(series) != nil
	})
}

// round is a plan with the workload whose turn it is, for a round that begins so long after the soak. Its
// name tells which.
func (cfg SoakConfig) round(plan Scenario, seed uint64, after time.Duration) Scenario {
	if plan.Plan != nil && cfg.calm(after) {
		plan = calmed(plan)
	}
	workload := cfg.Workloads[(seed-cfg.Seed)%uint64(len(cfg.Workloads))]
	plan.Name += "-" + workload.Name
	plan.Description = workload.String() + " " + plan.Description
	plan.Rig = cfg.Rig.Using(workload)
	return plan
}

// dropDetails leaves out of a report what it shows of rounds that have passed: with it, this process would
// grow all the time. Their histories are saved.
func dropDetails(rounds []report.Scenario) {
	for i := range rounds {
		if rounds[i].Status() == report.Passed {
			rounds[i].Chart, rounds[i].Events, rounds[i].Logs = nil, nil, nil
		}
	}
}

// rounds draws plans until it is late, the first in any case.
func rounds(
	end time.Time, seed uint64, draw func(uint64) (Scenario, bool),
) iter.Seq[Scenario] {
	return func(yield func(Scenario) bool) {
		for n := uint64(0); n == 0 || time.Now().Before(end); n++ {
			s, ok := draw(seed + n)
			if !ok || !yield(s) {
				return
			}
		}
	}
}

const (
	// calmFrom is how long a soak must be to end with calm rounds.
	calmFrom = 30 * time.Minute
	// Calm rounds take the last 1/calmShare of the soak, but at least calmLeast.
	calmLeast = 15 * time.Minute
	calmShare = 4
	// calmEnough is how long calm rounds must last before every container's memory can be judged, with two
	// minutes for one that was just restarted.
	calmEnough = minWatchTime + 2*time.Minute
)

// calm reports whether the round that begins so long after the soak is a calm one: a restart frees memory,
// and hides that it grows.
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

// calmed is a plan in which no fault restarts a container.
func calmed(s Scenario) Scenario {
	plan, most := s.Plan.Schedule, s.Plan.MaxImpaired
	for i, entry := range plan {
		if f, _ := fault.Find(entry.Fault); f.Overlap.Gentler != "" {
			plan[i].Fault = f.Overlap.Gentler
		}
	}
	s = Planned(calmPrefix+strings.TrimPrefix(s.Name, "overlap-"), plan)
	s.Plan.MaxImpaired = most
	return s
}
