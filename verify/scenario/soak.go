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

// A soak test runs one plan of overlapping faults after another for a configurable time, and checks that
// the memory usage of the nodes and clients does not keep growing. The run of one plan is called a round. A
// long soak test ends with calm rounds, which still inject faults, but none that restart a container.

// SoakConfig configures a soak test.
type SoakConfig struct {
	// Env generates the traffic on the cluster.
	Env StackEnv
	// Workloads lists the workloads, which the rounds use in turn. If it is empty, all workloads that the
	// cluster's RabbitMQ series supports are used.
	Workloads []traffic.Workload
	// Suite runs the plans and writes the report.
	Suite Suite
	// Duration is how long to keep starting rounds. The last round always runs to completion.
	Duration time.Duration
	// Round is the length of each round.
	Round time.Duration
	// Seed is the seed of the first plan. It is incremented for each further plan.
	Seed uint64
	// MaxImpaired is the maximum number of nodes that may be impaired at once.
	MaxImpaired int
}

// Soak runs a soak test and returns its results. An error means that the report is incomplete. Failed
// scenarios are recorded in the results instead.
func Soak(ctx context.Context, cfg SoakConfig) (report.Run, error) {
	cluster := cfg.Env.Cluster
	// Fail early if no plan can be generated with this configuration.
	if _, err := Overlapping(ctx, cfg.Env, cfg.MaxImpaired, cfg.Round, cfg.Seed); err != nil {
		return report.Run{}, err
	}
	suite := cfg.Suite
	if len(cfg.Workloads) == 0 {
		cfg.Workloads = availableWorkloads(cluster.Outputs().RabbitMQSeries)
		suite.Run.Queue = "a different kind of queue in each round"
	}

	memory := watchMemory(ctx, cluster)
	defer memory.stop()
	suite.Annotate = func(run *report.Run) {
		dropDetails(run.Scenarios)
		run.Memory = memory.usage()
		run.Problems, run.Notes = checkMemory(run.Memory, calmTime(run.Scenarios) >= sufficientCalmTime)
	}

	var began time.Time // the start of the first round
	var planErr error
	generate := func(seed uint64) (Scenario, bool) {
		plan, err := Overlapping(ctx, cfg.Env, cfg.MaxImpaired, cfg.Round, seed)
		planErr = err
		return cfg.round(plan, seed, time.Since(began)), err == nil
	}
	run, err := suite.RunAll(ctx, func(yield func(Scenario) bool) {
		// The first scenario measures the speed of the machine, and does not count towards cfg.Duration.
		if yield(calibrationScenario()) {
			began = time.Now()
			rounds(began.Add(cfg.Duration), cfg.Seed, generate)(yield)
		}
	})
	if planErr != nil {
		planErr = fmt.Errorf("generating a plan: %w", planErr)
	}
	return run, errors.Join(err, planErr)
}

// availableWorkloads returns the workloads that a RabbitMQ series supports. The default workload is always
// included.
func availableWorkloads(series string) []traffic.Workload {
	return slices.DeleteFunc(traffic.Workloads(), func(w traffic.Workload) bool {
		return w.Name != traffic.DefaultWorkload().Name && w.CheckSupported(series) != nil
	})
}

// round returns the scenario for one round. elapsed is the time from the start of the soak test to the
// start of the round. The result is the given scenario with the next workload in turn, and with that
// workload's name appended to its name. The seed increases by one in each round, so it determines whose
// turn it is.
func (cfg SoakConfig) round(s Scenario, seed uint64, elapsed time.Duration) Scenario {
	if s.Plan != nil && cfg.isCalm(elapsed) {
		s = withoutRestarts(s)
	}
	workload := cfg.Workloads[(seed-cfg.Seed)%uint64(len(cfg.Workloads))]
	s.Name += "-" + workload.Name
	s.Description = workload.String() + " " + s.Description
	s.Env = cfg.Env.WithWorkload(workload)
	return s
}

// dropDetails removes the charts, events and logs from the rounds that passed. Otherwise, the memory usage
// of this process would grow without bound. The histories of these rounds are still saved.
func dropDetails(rounds []report.Scenario) {
	for i := range rounds {
		if rounds[i].Status() == report.Passed {
			rounds[i].Chart, rounds[i].Events, rounds[i].Logs = nil, nil, nil
		}
	}
}

// rounds yields scenarios with consecutive seeds until the end time has passed or generate returns false.
// It generates the first scenario even if the end time has already passed.
func rounds(
	end time.Time, seed uint64, generate func(uint64) (Scenario, bool),
) iter.Seq[Scenario] {
	return func(yield func(Scenario) bool) {
		for n := uint64(0); n == 0 || time.Now().Before(end); n++ {
			s, ok := generate(seed + n)
			if !ok || !yield(s) {
				return
			}
		}
	}
}

const (
	// minSoakForCalmRounds is the minimum duration of a soak test that ends with calm rounds, in which no
	// container is restarted.
	minSoakForCalmRounds = 30 * time.Minute
	// Calm rounds take up the last 1/calmDivisor of the soak test, but at least minCalmTime.
	minCalmTime = 15 * time.Minute
	calmDivisor = 4
	// sufficientCalmTime is how long calm rounds must last for the memory of every container to be checked. It
	// includes two minutes for a container that has just been restarted.
	sufficientCalmTime = minWatchTime + 2*time.Minute
)

// isCalm reports whether the round that starts at the given time is a calm round. Calm rounds are needed
// because a restart frees memory, which would hide a leak.
func (cfg SoakConfig) isCalm(elapsed time.Duration) bool {
	return cfg.Duration >= minSoakForCalmRounds &&
		elapsed >= cfg.Duration-max(cfg.Duration/calmDivisor, minCalmTime)
}

// calmPrefix starts the name of each calm round.
const calmPrefix = "calm-"

// calmTime returns the total duration of the calm rounds.
func calmTime(rounds []report.Scenario) time.Duration {
	isCalm := func(s report.Scenario) bool { return strings.HasPrefix(s.Name, calmPrefix) }
	first := slices.IndexFunc(rounds, isCalm)
	if first < 0 {
		return 0
	}
	last := rounds[len(rounds)-1]
	return last.Started.Add(last.Duration).Sub(rounds[first].Started)
}

// withoutRestarts returns a scenario in which each fault that restarts a container is replaced by one that
// does not. It modifies the schedule of s in place.
func withoutRestarts(s Scenario) Scenario {
	schedule := s.Plan.Schedule
	maxImpaired := s.Plan.MaxImpaired
	for i, entry := range schedule {
		if f, _ := fault.Find(entry.Fault); f.Overlap.WithoutRestart != "" {
			schedule[i].Fault = f.Overlap.WithoutRestart
		}
	}
	s = FromSchedule(calmPrefix+strings.TrimPrefix(s.Name, "overlap-"), schedule)
	s.Plan.MaxImpaired = maxImpaired
	return s
}
