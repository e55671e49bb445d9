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

// historyFolder is where the histories are, in the folder of the report.
const historyFolder = "history"

// Suite plays scenarios one after the other, and keeps a report of them.
type Suite struct {
	Runner Runner
	// Run is what the report says of the stack; the suite adds the scenarios.
	Run report.Run
	// Dir is the folder of the report.
	Dir string
	// Before is called before each scenario. It may be nil.
	Before func(context.Context) error
	// Done is called with the result of each scenario. It may be nil.
	Done func(report.Scenario)
	// Annotate adds to the run, before it is written, what is no scenario's. It may be nil.
	Annotate func(*report.Run)
	// Shrink has a plan of overlapping faults that fails played in parts, to find the fewest faults that still
	// fail.
	Shrink bool
}

// NewRun describes a rig for a report.
func NewRun(rig ClusterRig, seed uint64) report.Run {
	outputs := rig.Cluster.Outputs()
	run := report.Run{
		Stack: rig.Cluster.Stack(), Series: outputs.RabbitMQSeries, Queue: rig.queue("").String(),
		Traffic: rig.Traffic.String(),
		Seed:    seed, Started: time.Now(),
	}
	for _, node := range outputs.Nodes {
		run.Nodes = append(run.Nodes, node.Name)
	}
	return run
}

// Play plays the scenarios. It writes the report, and the history of the scenario beside it, after each of
// them, so that a run that is cut short leaves one. The end of ctx ends the run after the scenario that is
// being played, which is interrupted. An error means that there is no complete report, or that scenarios are
// missing in it though none failed; how the scenarios ended is in the run.
func (s Suite) Play(ctx context.Context, scenarios iter.Seq[Scenario]) (run report.Run, err error) {
	run = s.Run
	s.Runner.Seed = run.Seed
	// What an earlier run left behind when it was killed would spoil this one.
	if err := s.Runner.healAll(ctx); err != nil {
		return run, fmt.Errorf("heal what an earlier run left behind: %w", err)
	}
	if interrupted(ctx) {
		return run, fmt.Errorf("the run ended before its first scenario: %w", context.Cause(ctx))
	}
	defer func() { err = errors.Join(err, s.Runner.healAll(ctx)) }() // also disks and sidecars
	faulty := false                                                  // the nodes may be on faulty disks
	for scenario := range scenarios {
		played := len(run.Scenarios)
		failed := played > 0 && run.Scenarios[played-1].Error != ""
		if failed && !interrupted(ctx) {
			// Nobody knows what is left of it. What cannot be healed now is what the next scenario fails with.
			_ = s.Runner.healAll(ctx)
		}
		if played > 0 && interrupted(ctx) {
			if failed {
				break // the run has failed, and says why
			}
			return run, fmt.Errorf("the run ended before %s: %w", scenario.Name, context.Cause(ctx))
		}
		if faulty && !scenario.needsFaultyDisks() {
			if err := s.Runner.healAll(ctx); err != nil {
				return run, err
			}
		}
		faulty = scenario.needsFaultyDisks()
		if s.Before != nil {
			if err := s.Before(ctx); err != nil {
				return run, err
			}
		}
		result, h := s.Runner.Play(ctx, scenario)
		if scenario.measures {
			run.Speed = h.Speed
			s.Runner.Speed = h.Speed
		}
		injected := scenario.Plan != nil && len(h.Faults) > 0
		if s.Shrink && injected && result.Status() == report.Failed && !interrupted(ctx) {
			result.Smallest = s.shrink(ctx, scenario, result)
		}
		if result.Status() != report.Skipped {
			result.HistoryFile = filepath.Join(historyFolder, scenario.Name+".jsonl.gz")
			if err := h.Save(filepath.Join(s.Dir, result.HistoryFile)); err != nil {
				return run, err
			}
		}
		run.Scenarios = append(run.Scenarios, result)
		run.Took = time.Since(run.Started)
		if s.Annotate != nil {
			s.Annotate(&run)
		}
		if err := report.Write(s.Dir, run); err != nil {
			return run, err
		}
		if s.Done != nil {
			s.Done(result)
		}
	}
	return run, nil
}

// interrupted reports whether somebody wants to end it.
func interrupted(ctx context.Context) bool { return ctx.Err() != nil }

// shrink says which are the fewest faults of a failed plan that still fail in a way in which the plan did.
func (s Suite) shrink(ctx context.Context, failed Scenario, how report.Scenario) string {
	tries, ways := 0, waysToFail(how)
	if len(ways) == 0 {
		return "the plan was not shrunk, because it broke no promise"
	}
	smallest, err := shrinkSchedule(failed.Plan.Schedule, func(part Schedule) (bool, error) {
		tries++
		again := Planned(fmt.Sprintf("%s-part-%d", failed.Name, tries), part)
		again.Plan.MaxImpaired, again.Plan.Find, again.Rig = failed.Plan.MaxImpaired, failed.Plan.Find, failed.Rig
		if err := s.Runner.healAll(ctx); err != nil {
			return false, err
		}
		result, h := s.Runner.Play(ctx, again)
		if interrupted(ctx) {
			return false, context.Cause(ctx)
		}
		if s.Done != nil {
			s.Done(result)
		}
		if len(h.Faults) == 0 {
			return false, errors.New(result.Error)
		}
		same := func(way string) bool { return slices.Contains(ways, way) }
		return slices.ContainsFunc(waysToFail(result), same), nil
	})
	text := fmt.Sprintf("%d of %d faults still fail (%d tries): %s", len(smallest), len(failed.Plan.Schedule),
		tries, smallest)
	if err != nil {
		text += fmt.Sprintf(" (not shrunk to the end: %v)", err)
	}
	return text
}

// waysToFail are the kinds of promises that a scenario has broken, and what went wrong with the run itself.
// Its error begins with that, as in "heal node-paused rabbit2: it is still paused". That a run is
// inconclusive is no way to fail: it may follow from any other.
func waysToFail(s report.Scenario) []string {
	var ways []string
	for _, v := range s.Verdict.Violations {
		if v.Kind != checker.Inconclusive {
			ways = append(ways, string(v.Kind))
		}
	}
	if s.Error != "" {
		ways = append(ways, s.Error[:strings.IndexAny(s.Error+":", ":\n")])
	}
	return ways
}

// Measured puts Measurement before the first scenario whose limits follow from it. Workloads that nobody is
// served with while a node is down have no such limits. With many queues, a restart measures their number
// and not the machine.
func Measured(scenarios []Scenario, workload string) []Scenario {
	first := slices.IndexFunc(scenarios, Scenario.timed)
	if g, _ := checker.GuaranteeOf(workload); first < 0 || g.Unreplicated || g.EachQueue {
		return scenarios
	}
	return slices.Insert(slices.Clone(scenarios), first, measurement())
}

// measurement is the scenario by which a Suite learns how fast the machine is.
func measurement() Scenario {
	s := Single(fault.Restart(), 0)
	s.measures = true
	return s
}

// timed reports whether a scenario depends on the machine's speed. The faults of a plan slow each other down.
func (s Scenario) timed() bool {
	return s.Plan != nil ||
		slices.ContainsFunc(s.Steps, func(step Step) bool { return step.Fault.Expect.Timed() })
}

// speedOf is how fast the machine was in the history of a scenario that measures it; zero if the node did not
// come back.
func speedOf(h history.History) history.Speed {
	if len(h.Faults) == 0 || h.Faults[0].Injected == 0 {
		return history.Speed{}
	}
	return history.Speed{Restart: h.Faults[0].Injected - h.Faults[0].Begun, Gap: checker.UsualGap(h)}
}
