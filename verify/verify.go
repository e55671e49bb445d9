// Package verify checks that a deployed cluster keeps its guarantees when things fail. It declares quorum
// queues, sends messages through them, injects and heals one fault after another, and reports whether a
// confirmed message was lost and how long clients had to wait.
//
// [Run] needs only the stack outputs, which come from [StackOutputs], [DecodeOutputs] or [AutomationOutputs],
// and access to the stack's Docker engines. Package verifytest runs each fault as a Go subtest.
//
// The faults disrupt every client of the cluster, so a protected stack is refused.
//
// This package is part of Warren's supported API (see docs/compatibility.md).
package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"warren/operate/cluster"
	"warren/operate/prometheus"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// Errors that callers may want to distinguish.
var (
	// ErrFailed means that a scenario has failed or was inconclusive. The report contains the details.
	ErrFailed = errors.New("verification failed")
	// ErrProtected means that the stack is protected by warren:protect, and that nothing was changed.
	ErrProtected = fault.ErrProtected
	// ErrUnavailable means that the stack does not support a fault, for example because it has too few nodes.
	ErrUnavailable = errors.New("these faults are not available on this cluster")
)

// Run verifies the stack that outputs describe. With the zero Options, it stops a follower, kills the leader
// and partitions the leader, and checks that the load balancer routes around each of them.
//
// The error is nil only if every scenario has passed. Even with an error, the report contains the scenarios
// that have run. Run holds the stack's lock, builds the container images that the faults need, and heals the
// cluster before it returns, even if ctx is canceled. If it loses the lock, it fails, and only undoes its
// current fault, as far as that stops no node.
func Run(ctx context.Context, outputs topology.Outputs, opts Options) (report.Run, error) {
	return withStack(ctx, outputs, opts,
		func(opts Options, env scenario.StackEnv, suite scenario.Suite) (report.Run, error) {
			scenarios, err := opts.prepareScenarios(ctx, env)
			if err != nil {
				return report.Run{}, err
			}
			if opts.Speed == (history.Speed{}) {
				scenarios = scenario.WithCalibration(scenarios, env.Traffic.Workload.Name)
			}
			return opts.withPrinter(suite, len(scenarios)).RunAll(ctx, slices.Values(scenarios))
		})
}

// Soak is like [Run], but runs rounds of overlapping faults until total has passed, and also fails if the
// memory usage of a container or of the clients keeps growing. opts.Duration is the length of a round, and
// opts.Overlap defaults to 1. Without opts.Workload, each round uses another workload.
func Soak(
	ctx context.Context, outputs topology.Outputs, total time.Duration, opts Options,
) (report.Run, error) {
	opts.Overlap = cmp.Or(opts.Overlap, new(1))
	return withStack(ctx, outputs, opts,
		func(opts Options, env scenario.StackEnv, suite scenario.Suite) (report.Run, error) {
			faults := opts.SelectedFaults(outputs)
			if err := opts.begin(ctx, env.Cluster, faults, total+scenarioOverhead); err != nil {
				return report.Run{}, err
			}
			config := scenario.SoakConfig{
				Env: env, Suite: opts.withPrinter(suite, 0),
				Duration: total, Round: opts.Duration, Seed: opts.Seed, MaxImpaired: *opts.Overlap,
			}
			if opts.Workload != "" {
				config.Workloads = []traffic.Workload{env.Traffic.Workload}
			}
			return scenario.Soak(ctx, config)
		})
}

// withStack validates the options, opens the stack, and calls runSuite while it holds the stack's lock.
// runSuite receives the options with their defaults.
func withStack(
	ctx context.Context, outputs topology.Outputs, opts Options,
	runSuite func(Options, scenario.StackEnv, scenario.Suite) (report.Run, error),
) (report.Run, error) {
	if err := opts.Validate(); err != nil {
		return report.Run{}, err
	}
	opts = opts.withDefaults()
	c, err := Open(ctx, outputs, opts.progress())
	if err != nil {
		return report.Run{}, err
	}
	defer c.Close()

	env, suite, err := opts.newSuite(c)
	if err != nil {
		return report.Run{}, err
	}
	run, err := runSuite(opts, env, suite)
	return run, conclude(ctx, run, err)
}

// CheckHistories checks the history files that an earlier run has saved, and returns a report with a scenario
// for each. It needs no cluster. It checks the messages and the time limits of the built-in faults, but
// neither alerts nor automatic repairs. The error is nil only if every history has passed.
func CheckHistories(files ...string) (report.Run, error) {
	expectations := map[string]checker.Expectation{}
	for _, f := range fault.All() {
		f.Expect.RepairedWithin = 0 // A history does not show whether this limit was met.
		expectations[f.Name] = f.Expect
	}
	var run report.Run
	for _, file := range files {
		h, err := history.Load(file)
		if err != nil {
			return report.Run{}, err
		}
		run.Scenarios = append(run.Scenarios, report.Scenario{
			Name: h.Scenario, Started: h.Started, Duration: h.End(), Verdict: checker.Check(h, expectations),
		})
	}
	return run, verdict(run)
}

// verdict returns nil if a run has passed. Otherwise, the error matches [ErrFailed] and lists the failures.
func verdict(run report.Run) error {
	switch run.Status() {
	case report.Passed:
		return nil
	case report.Skipped:
		return fmt.Errorf("%w: no scenario was run", ErrFailed)
	}
	var failures []string
	for _, s := range run.Scenarios {
		for _, failure := range s.Failures() {
			failures = append(failures, s.Name+": "+failure)
		}
	}
	return fmt.Errorf("%w:\n  %s", ErrFailed, strings.Join(append(failures, run.Problems...), "\n  "))
}

// conclude returns the error of a whole run. err is the error that ended the run early, if any.
func conclude(ctx context.Context, run report.Run, err error) error {
	if err == nil || len(run.Scenarios) > 0 {
		err = errors.Join(err, verdict(run))
	}
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("interrupted (%w): %w", ctx.Err(), err)
	}
	return err
}

// detectionDelays contains how much longer than by default the nodes may take to detect an unresponsive peer.
// They need up to 1.25 times Erlang's net_ticktime, which is 20 s or 60 s instead of 5 s.
var detectionDelays = map[topology.FailureDetection]time.Duration{
	topology.DetectRelaxed: 20 * time.Second,
	topology.DetectStock:   70 * time.Second,
}

// runsApplications reports whether applications with temporary queues run beside the workload. With stock
// failure detection, nothing removes the temporary queues of a lost node, so they cannot be served.
func (o Options) runsApplications(outputs topology.Outputs) bool {
	isDefault := o.Workload == "" || o.Workload == traffic.DefaultWorkload().Name
	return isDefault && o.Overlap == nil && outputs.FailureDetection != topology.DetectStock
}

// newSuite returns the queues and the traffic that the options describe, and a suite that uses them.
func (o Options) newSuite(c *cluster.Cluster) (env scenario.StackEnv, suite scenario.Suite, err error) {
	workload, err := o.workload()
	if err != nil {
		return env, suite, err
	}
	if err := workload.CheckSupported(c.Outputs().RabbitMQSeries); err != nil {
		return env, suite, err
	}
	config := traffic.Config{
		Paths: traffic.Paths(c.Outputs()), Rate: o.Rate, Size: o.Size,
		Applications: o.runsApplications(c.Outputs()),
	}
	env = scenario.StackEnv{Cluster: c, Traffic: config}.WithWorkload(workload)

	runner := scenario.Runner{
		Cluster: c, Env: env, Limits: env.Limits(), Speed: o.Speed, RequireAlerts: o.Alerts,
	}
	runner.Speed.DetectionDelay = detectionDelays[c.Outputs().FailureDetection]
	runner.Limits.Drain = o.DrainTimeout
	client, err := prometheus.NewClient(c.Outputs())
	switch {
	case err == nil:
		runner.Alerts = scenario.AlertsFrom(client, c.Stack())
	case o.Alerts:
		return env, suite, fmt.Errorf("the alerts cannot be checked: %w", err)
	}
	run := scenario.NewRun(env, o.Seed)
	run.Speed = o.Speed
	suite = scenario.Suite{Runner: runner, Run: run, Dir: o.ReportDir, Before: env.Sweep, Shrink: o.Shrink}
	return env, suite, nil
}
