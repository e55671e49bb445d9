package scenario

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
)

// historyDir is the subdirectory of the report that contains each scenario's history, which is the record
// of its publishes, deliveries and faults.
const historyDir = "history"

// Suite runs scenarios in sequence and writes a report of their results.
type Suite struct {
	Runner Runner
	// Run is the initial report, which describes the stack. The suite adds the scenarios to it.
	Run report.Run
	// Dir is the directory in which the report is written. If it is empty, no files are written.
	Dir string
	// Before is called before each scenario. It may be nil.
	Before func(context.Context) error
	// Done is called with the result of each scenario. It may be nil.
	Done func(report.Scenario)
	// Annotate is called before the report is written, to add information that does not belong to a scenario.
	// It may be nil.
	Annotate func(*report.Run)
	// Shrink enables shrinking. When a scenario with a [Plan] of overlapping faults fails, the suite runs
	// subsets of those faults to find the fewest that still make it fail.
	Shrink bool
}

// NewRun returns a report that describes the cluster, the queue and the traffic of a StackEnv, and has no
// scenarios yet. seed is the run's random seed.
func NewRun(env StackEnv, seed uint64) report.Run {
	outputs := env.Cluster.Outputs()
	run := report.Run{
		Stack: env.Cluster.Stack(), Series: outputs.RabbitMQSeries, Queue: env.queue("").String(),
		Traffic: env.Traffic.String(),
		Seed:    seed, Started: time.Now(),
	}
	for _, node := range outputs.Nodes {
		run.Nodes = append(run.Nodes, node.Name)
	}
	return run
}

// RunAll runs the scenarios in order and returns their results. After each scenario, it saves the history
// and rewrites the report, so that even an aborted run leaves a report. Canceling ctx interrupts the
// current scenario and ends the run.
//
// A failed scenario is recorded in the results, and is not an error. An error means that the report is
// incomplete, or that some scenarios were not run although none failed. verify.Run returns an error in
// all of these cases.
func (s Suite) RunAll(ctx context.Context, scenarios iter.Seq[Scenario]) (run report.Run, err error) {
	run = s.Run
	s.Runner.Seed = run.Seed
	// Faults that a killed run left behind would distort the results of this run.
	if err := s.Runner.healAll(ctx); err != nil {
		return run, fmt.Errorf("healing the faults left by an earlier run: %w", err)
	}
	if interrupted(ctx) {
		return run, fmt.Errorf("the run ended before its first scenario: %w", context.Cause(ctx))
	}
	// The final healing also takes the nodes off the faulty disks, on which disk faults are injected, and
	// removes the helper containers that faults have started.
	defer func() { err = errors.Join(err, s.Runner.healAll(ctx)) }()

	onFaultyDisks := false
	for scenario := range scenarios {
		completed := len(run.Scenarios)
		previousFailed := completed > 0 && run.Scenarios[completed-1].Error != ""
		if previousFailed && !interrupted(ctx) {
			// The failed scenario may have left faults behind. If they cannot be healed now, the next scenario fails
			// and reports the problem.
			_ = s.Runner.healAll(ctx)
		}
		if completed > 0 && interrupted(ctx) {
			if previousFailed {
				break // The report already explains why the run failed.
			}
			return run, fmt.Errorf("the run ended before %s: %w", scenario.Name, context.Cause(ctx))
		}

		if onFaultyDisks && !scenario.needsFaultyDisks() {
			if err := s.Runner.healAll(ctx); err != nil {
				return run, err
			}
		}
		onFaultyDisks = scenario.needsFaultyDisks()
		if s.Before != nil {
			if err := s.Before(ctx); err != nil {
				return run, err
			}
		}

		result, h := s.Runner.Run(ctx, scenario)
		if scenario.measuresSpeed {
			run.Speed = h.Speed
			s.Runner.Speed = h.Speed
		}
		planInjectedFaults := scenario.Plan != nil && len(h.Faults) > 0
		if s.Shrink && planInjectedFaults && result.Status() == report.Failed && !interrupted(ctx) {
			result.MinimalFailure = s.shrink(ctx, scenario, result)
		}

		if s.Dir != "" && result.Status() != report.Skipped {
			result.HistoryFile = filepath.Join(historyDir, scenario.Name+".jsonl.gz")
			if err := h.SaveIn(filepath.Clean(s.Dir), result.HistoryFile); err != nil {
				return run, err
			}
		}
		run.Scenarios = append(run.Scenarios, result)
		run.Duration = time.Since(run.Started)
		if s.Annotate != nil {
			s.Annotate(&run)
		}
		if s.Dir != "" {
			if err := report.Write(s.Dir, run); err != nil {
				return run, err
			}
		}
		if s.Done != nil {
			s.Done(result)
		}
	}
	return run, nil
}

// interrupted reports whether ctx has been canceled.
func interrupted(ctx context.Context) bool { return ctx.Err() != nil }

// shrink finds the fewest faults of a failed plan that still fail in the same way, and describes them.
func (s Suite) shrink(ctx context.Context, failed Scenario, original report.Scenario) string {
	modes := failureModes(original)
	if len(modes) == 0 {
		return "the plan was not shrunk, because it caused no violation"
	}

	attempts := 0
	smallest, err := shrinkSchedule(failed.Plan.Schedule, func(part Schedule) (bool, error) {
		attempts++
		subset := FromSchedule(fmt.Sprintf("%s-part-%d", failed.Name, attempts), part)
		subset.Plan.MaxImpaired = failed.Plan.MaxImpaired
		subset.Plan.Find = failed.Plan.Find
		subset.Env = failed.Env
		if err := s.Runner.healAll(ctx); err != nil {
			return false, err
		}
		result, h := s.Runner.Run(ctx, subset)
		if interrupted(ctx) {
			return false, context.Cause(ctx)
		}
		if s.Done != nil {
			s.Done(result)
		}
		if len(h.Faults) == 0 {
			return false, errors.New(result.Error)
		}
		matchesOriginal := func(mode string) bool { return slices.Contains(modes, mode) }
		return slices.ContainsFunc(failureModes(result), matchesOriginal), nil
	})
	text := fmt.Sprintf("%d of %d faults still fail (%d attempts): %s", len(smallest), len(failed.Plan.Schedule),
		attempts, smallest)
	if err != nil {
		text += fmt.Sprintf(" (shrinking stopped early: %v)", err)
	}
	return text
}

// failureModes returns the ways in which a scenario failed: the kinds of its violations, and the part of
// its error before the first colon. For the error "healing node-paused rabbit2: it is still paused", that
// is "healing node-paused rabbit2". Inconclusive is omitted, because it can be a consequence of any other
// failure.
func failureModes(s report.Scenario) []string {
	var modes []string
	for _, v := range s.Verdict.Violations {
		if v.Kind != checker.Inconclusive {
			modes = append(modes, string(v.Kind))
		}
	}
	if s.Error != "" {
		modes = append(modes, s.Error[:strings.IndexAny(s.Error+":", ":\n")])
	}
	return modes
}

// WithCalibration inserts a scenario that measures the machine's speed before the first scenario whose time
// limits depend on that speed. Two kinds of workload get no such scenario: an unreplicated workload has no
// time limits of that kind, and with many queues, the restart time depends on the number of queues rather
// than on the machine.
func WithCalibration(scenarios []Scenario, workload string) []Scenario {
	first := slices.IndexFunc(scenarios, Scenario.dependsOnSpeed)
	guarantee, _ := checker.GuaranteeOf(workload)
	if first < 0 || guarantee.Unreplicated || guarantee.PerQueueLimits {
		return scenarios
	}
	return slices.Insert(slices.Clone(scenarios), first, calibrationScenario())
}

// calibrationScenario returns the scenario that a Suite uses to measure the machine's speed.
func calibrationScenario() Scenario {
	s := Single(fault.Restart(), 0)
	s.measuresSpeed = true
	return s
}

// dependsOnSpeed reports whether a scenario's time limits depend on the machine's speed. That is always
// true for a scenario with a [Plan], because its overlapping faults slow each other down.
func (s Scenario) dependsOnSpeed() bool {
	return s.Plan != nil ||
		slices.ContainsFunc(s.Steps, func(step Step) bool { return step.Fault.Expect.HasTimeLimits() })
}

// measuredSpeed returns the machine's speed from the history of the calibration scenario. That scenario's
// only fault is a restart, which counts as injected once the node is back. Nothing is measured if the node
// did not come back.
func measuredSpeed(h history.History) history.Speed {
	speed := h.Speed
	if len(h.Faults) > 0 && h.Faults[0].Injected != 0 {
		speed.Restart = h.Faults[0].Injected - h.Faults[0].Started
		speed.Gap = checker.TypicalGap(h)
	}
	return speed
}
