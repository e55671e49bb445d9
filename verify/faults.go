package verify

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"warren/internal/english"
	"warren/internal/observe"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/scenario"
)

// These are typical durations on two cores. They are only used to tell the user how long a run will take.
const (
	// scenarioOverhead is the time that a scenario takes in addition to holding its fault.
	scenarioOverhead = 30 * time.Second
	imageBuildTime   = time.Minute
)

// SelectedFaults returns the faults that the options select for a stack. With Random or Overlap, these are
// the faults from which the schedule is drawn.
func (o Options) SelectedFaults(outputs topology.Outputs) []fault.Fault {
	o = o.withDefaults()
	hasHosts := len(outputs.Hosts) > 0
	var faults []fault.Fault
	switch {
	case len(o.Faults) > 0:
		return o.Faults
	case o.Overlap != nil:
		return fault.Overlapping()
	case o.Set == Storage:
		faults = fault.Storage()
	case o.Set == All && hasHosts:
		faults = append(fault.Standard(), fault.HostFaults()...)
	case o.Set == All:
		faults = fault.Standard()
	default:
		faults = fault.Basic(outputs)
	}
	// A random schedule has no harmless faults, because one of them lasts ten minutes regardless of Duration.
	if o.Alerts && o.Random == 0 {
		return append(fault.Harmless(), faults...)
	}
	return faults
}

// prepareScenarios returns the scenarios that the options select, after it has obtained their images.
func (o Options) prepareScenarios(ctx context.Context, env scenario.StackEnv) ([]scenario.Scenario, error) {
	faults := o.SelectedFaults(env.Cluster.Outputs())
	if err := o.begin(ctx, env.Cluster, faults, o.estimate(faults)); err != nil {
		return nil, err
	}
	if o.Overlap != nil {
		s, err := scenario.Overlapping(ctx, env, *o.Overlap, o.Duration, o.Seed)
		return []scenario.Scenario{s}, err
	}

	var available []fault.Fault
	var err error
	for _, f := range faults {
		if reasonErr := env.Available(f); reasonErr != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", f.Name, reasonErr))
			continue
		}
		available = append(available, f)
	}
	switch {
	case errors.Is(err, fault.ErrAvailabilityUnknown):
		return nil, err
	case err != nil && o.Set != All:
		return nil, fmt.Errorf("%w, so select others with --fault or Options.Faults:\n%w", ErrUnavailable, err)
	case o.Random > 0:
		return []scenario.Scenario{scenario.Random(available, o.Random, o.Seed, o.Duration)}, nil
	}
	return scenario.OnePerFault(faults, o.Duration), nil // The report lists the skipped faults with the reasons.
}

// begin says how long the run will take, and obtains the images that the faults need. expected is the
// duration of the run without that of the image builds.
func (o Options) begin(
	ctx context.Context, c *cluster.Cluster, faults []fault.Fault, expected time.Duration,
) error {
	if c.HasMessagesAtRisk(ctx) {
		if err := c.AwaitNoLoss(ctx, observe.Restart{AcceptLoss: o.AcceptLoss, Warn: o.progress()}); err != nil {
			return fmt.Errorf("no fault was injected, because faults restart nodes: %w", err)
		}
	}
	missing := missingImages(c, faults)
	expected += time.Duration(len(missing)) * imageBuildTime
	o.progress().Printf("Verifying stack %s. This takes about %s.", c.Stack(),
		english.Plural(int(math.Ceil(expected.Minutes())), "minute"))
	if len(missing) == 0 {
		return nil
	}
	if err := obtainImages(ctx, c, missing, o.Progress); err != nil {
		return fmt.Errorf("getting %s for the faults: %w", english.List(missing), err)
	}
	return nil
}

// estimate returns roughly how long the scenarios for the given faults take.
func (o Options) estimate(faults []fault.Fault) time.Duration {
	var total time.Duration
	if o.Speed == (history.Speed{}) {
		total = scenarioOverhead // The first scenario measures the speed.
	}
	if o.Overlap != nil {
		return total + o.Duration + scenarioOverhead
	}
	scenarios := scenario.OnePerFault(faults, o.Duration)
	if o.Random > 0 {
		scenarios = []scenario.Scenario{scenario.Random(faults, o.Random, o.Seed, o.Duration)}
	}
	for _, s := range scenarios {
		for _, step := range s.Steps {
			hold := step.Hold
			if o.Alerts {
				hold = max(hold, step.Fault.Alerts.LongestDeadline())
			}
			total += step.Pause + hold + scenarioOverhead
		}
	}
	return total
}
