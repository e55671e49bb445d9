package scenario

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
)

// Limits contains the durations and timeouts of the phases of a scenario.
type Limits struct {
	// Healthy is the timeout for the cluster to become fully healthy, before and after a fault. It only
	// matters if the cluster's state keeps changing, because Environment.WaitHealthy gives up earlier on a
	// cluster that makes no progress.
	Healthy time.Duration
	// Flow is the timeout for traffic to start flowing on every path, that is, on every route by which clients
	// connect.
	Flow time.Duration
	// WarmUp and CoolDown are how long traffic runs undisturbed before the first fault and after the recovery.
	WarmUp, CoolDown time.Duration
	// Inject and Heal are the timeouts for injecting and healing a fault. Some faults, such as a rolling
	// restart, are a long sequence of steps. The whole sequence must complete within Inject, and the fault
	// applies its own timeout to each step.
	Inject, Heal time.Duration
	// Check is how long a fault's Check may keep failing after the fault has been held.
	Check time.Duration
	// Clear is the timeout for deleting the scenario's queues.
	Clear time.Duration
	// Settle is how long stopped producers wait for the outcome of the messages that they have published.
	Settle time.Duration
	// Drain is how long the consumers wait for another message at the end of a scenario, before the runner
	// gives up on the missing ones. RabbitMQ keeps messages assigned to a consumer until it detects that the
	// connection is dead, which takes several heartbeats. The workload's Guarantee.ExtraDeliveryPause is added
	// to this time.
	Drain time.Duration
}

// DefaultLimits returns limits that suit a cluster on one machine.
func DefaultLimits() Limits {
	return Limits{
		Healthy:  20 * time.Minute,
		Flow:     2 * time.Minute,
		WarmUp:   3 * time.Second,
		CoolDown: 2 * time.Second,
		Inject:   30 * time.Minute,
		Heal:     15 * time.Minute,
		Check:    30 * time.Second,
		Clear:    5 * time.Minute,
		Settle:   40 * time.Second,
		Drain:    2 * time.Minute,
	}
}

// scaledTo extends the timeouts for a machine of the given speed. It does not extend WarmUp, CoolDown,
// Settle and Drain, because a scenario may wait for these durations in full, so extending them would slow
// it down.
func (l Limits) scaledTo(speed history.Speed) Limits {
	l.Healthy = checker.ScaleLimit(l.Healthy, speed)
	l.Flow = checker.ScaleLimit(l.Flow, speed)
	l.Inject = checker.ScaleLimit(l.Inject, speed)
	l.Heal = checker.ScaleLimit(l.Heal, speed)
	l.Check = checker.ScaleLimit(l.Check, speed) + speed.DetectionDelay
	l.Clear = checker.ScaleLimit(l.Clear, speed)
	return l
}

// Runner runs scenarios against one cluster.
type Runner struct {
	// Cluster is the stack into which faults are injected. It is nil for a cluster that Warren did not create.
	Cluster *cluster.Cluster
	// Env manages the queues and the traffic, and checks the cluster's health.
	Env    Environment
	Limits Limits
	// Seed is the random seed of the run, from which the faults derive all their random choices.
	Seed uint64
	// Speed is the speed of the machine, which scales the outage limits. If it is zero, the standard limits
	// apply.
	Speed history.Speed
	// Progress is called at the start of each phase, and periodically in between. It may be nil.
	Progress func(Progress)
	// Alerts queries the alerts that fired. It is nil if the stack has no Prometheus.
	Alerts AlertSource
	// RequireAlerts keeps each fault in effect until its required alerts have fired or are overdue, and fails
	// a scenario if one does not fire.
	RequireAlerts bool
	// RequireRepairs applies the time limits for automatic repairs even if the stack has turned them off.
	RequireRepairs bool
}

// Environment controls the cluster, the queues and the traffic of a scenario.
type Environment interface {
	// WaitHealthy waits until the cluster is healthy. The error describes the remaining problems.
	WaitHealthy(ctx context.Context) error
	// UseFaultyDisks puts the nodes on faulty disks, unless they already are. HealAll undoes this.
	UseFaultyDisks(ctx context.Context) error
	// Prepare creates the queues for a scenario, and returns the queue that carries most of the traffic.
	Prepare(ctx context.Context, scenario string) (fault.Target, error)
	// Clear deletes the queues that Prepare created.
	Clear(ctx context.Context, target fault.Target) error
	// Paths returns the names of the paths that the traffic uses.
	Paths() []string
	// Start starts the traffic through the target queue.
	Start(target fault.Target, recorder *history.Recorder) (RunningTraffic, error)
	// HealAll heals all faults in the cluster, including those injected by other processes.
	HealAll(ctx context.Context) error
	// Logs returns what the cluster's containers logged between two times.
	Logs(ctx context.Context, since, until time.Time) []report.Log
}

// RunningTraffic controls the producers and consumers of a scenario.
type RunningTraffic interface {
	// Ready waits until a message has been confirmed and delivered on every path. If ctx is done first, the
	// error lists the paths that are not ready.
	Ready(ctx context.Context) error
	// StopProducers stops publishing, and waits until the outcomes of all messages are known or ctx is done.
	// Consumers keep running.
	StopProducers(ctx context.Context) error
	// Drain waits until every confirmed message has been delivered, and returns the number that are still
	// missing. It gives up, without an error, when the timeout passes without any delivery.
	Drain(ctx context.Context, timeout time.Duration) (missing int, err error)
	// Close stops all remaining clients. It returns the errors of clients that had exited by themselves.
	Close(ctx context.Context) error
}

// Run runs a scenario and checks its history. Whatever happens, it heals the faults as far as possible
// before it returns, even if ctx is canceled. Errors are recorded in the result, so that they appear in the
// report.
func (r Runner) Run(ctx context.Context, s Scenario) (report.Scenario, history.History) {
	if s.Env != nil {
		r.Env = s.Env
	}
	if env, ok := r.Env.(StackEnv); ok && s.measuresSpeed {
		r.Env = env.withLightTraffic()
	}
	result := report.Scenario{Name: s.Name, Description: s.Description, Started: time.Now()}
	for _, step := range s.Steps {
		var availabilityErr error
		if env, ok := r.Env.(StackEnv); ok {
			availabilityErr = env.Available(step.Fault)
		} else {
			availabilityErr = step.Fault.Available(r.Cluster)
		}
		// If it is unknown whether the fault can be injected into this cluster, try it anyway.
		if availabilityErr != nil && !errors.Is(availabilityErr, fault.ErrAvailabilityUnknown) {
			result.Skipped = availabilityErr.Error()
			return result, history.History{}
		}
	}

	r.Limits = r.Limits.scaledTo(r.Speed)
	recorder := history.NewRecorder(s.Name, r.Env.Paths()...)
	e := &execution{Runner: r, scenario: s, recorder: recorder, result: &result}
	if err := e.run(fault.WithMachineSpeed(ctx, r.Speed)); err != nil {
		if interrupted(ctx) {
			err = fmt.Errorf("interrupted: %w", err)
		}
		result.Error = err.Error()
	}

	h := e.recorder.History()
	h.Overlapping = s.Plan != nil
	h.Speed = r.Speed
	if s.measuresSpeed {
		h.Speed = measuredSpeed(h)
	}
	result.Duration = time.Since(result.Started)
	if s.Plan != nil && s.Plan.ReplayCommand != "" && h.Workload != "" {
		result.Description += fmt.Sprintf(" To repeat this plan, run `%s --workload %s`.", s.Plan.ReplayCommand,
			h.Workload)
	}
	guarantee, _ := checker.GuaranteeOf(h.Workload) // The checker reports an unknown workload.
	result.Guarantee = s.describeGuarantees(guarantee, h.Speed)
	if len(h.Applications) > 0 {
		result.Guarantee += " " + s.describeApplicationLimits()
	}
	result.Verdict = checker.Check(h, s.expectations(r.checksRepairs()))
	result.Verdict.Violations = append(result.Verdict.Violations, e.violations...)
	r.checkAlerts(ctx, s, h, &result)
	result.Events = h.Events
	result.Chart = report.NewChart(h, result.Verdict)

	logsCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	result.Logs = r.Env.Logs(logsCtx, result.Started, time.Now())
	// Set h.Error only after checker.Check has run. The report already shows the error through result.Error,
	// and the checker would report it a second time, as a violation. The history records the error so that
	// checking the saved history fails too.
	h.Error = result.Error
	return result, h
}

// execution is the state of a scenario that is being run.
type execution struct {
	Runner
	scenario Scenario
	recorder *history.Recorder
	result   *report.Scenario
	// unhealed is true if a fault could not be healed.
	unhealed atomic.Bool
	// faultsBegan is true once the first step has started to inject its fault.
	faultsBegan bool
	// violations lists the violations that concern automatic repairs, which the history does not show.
	violations []checker.Violation

	mu           sync.Mutex // guards currentPhase and result.Injected
	currentPhase string
}

// run runs all phases of the scenario, starting and ending with a healthy cluster. The phases are shown in
// the report's plot.
func (e *execution) run(ctx context.Context) (err error) {
	if err := fault.CheckUnprotected(ctx, e.Cluster); err != nil {
		return err
	}
	stopTicker := e.startProgressTicker()
	defer stopTicker()

	if e.scenario.needsFaultyDisks() {
		e.startPhase("disks")
		if err := wait.WithTimeout(ctx, e.Limits.Inject, e.Env.UseFaultyDisks); err != nil {
			return fmt.Errorf("putting the nodes on faulty disks: %w", err)
		}
	}
	e.startPhase("check")
	if err := e.waitHealthy(ctx); err != nil {
		return fmt.Errorf("the cluster was not healthy before the fault: %w", err)
	}
	target, err := e.Env.Prepare(ctx, e.scenario.Name)
	defer func() { // This also cleans up if Prepare created only some of the queues.
		clearCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), e.Limits.Clear)
		defer cancel()
		err = errors.Join(err, e.Env.Clear(clearCtx, target))
	}()
	if err != nil {
		return fmt.Errorf("creating the queues: %w", err)
	}

	e.startPhase("connect")
	running, err := e.Env.Start(target, e.recorder)
	if err != nil {
		return fmt.Errorf("starting the traffic: %w", err)
	}
	defer func() {
		closeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), e.Limits.Settle)
		defer cancel()
		err = errors.Join(err, running.Close(closeCtx))
	}()
	if err := wait.WithTimeout(ctx, e.Limits.Flow, running.Ready); err != nil {
		return err
	}
	e.recorder.TrafficStarts()
	// This records the end of the traffic if the scenario is interrupted. Normally, the finish method records
	// it earlier.
	defer e.recorder.TrafficStops()

	err = e.runFaults(ctx, target)
	// Confirmed messages that are missing at the end count as lost only if all nodes are back.
	recovered := !errors.Is(err, errNotRecovered) && !e.unhealed.Load()
	if err != nil && ctx.Err() == nil && recovered {
		recoverErr := e.awaitRecovery(ctx, "the failed scenario")
		recovered = recoverErr == nil
		err = errors.Join(err, recoverErr)
	}
	if ctx.Err() != nil {
		return err
	}
	return errors.Join(err, e.finish(ctx, running, recovered))
}

// runFaults runs the measured part of the scenario: the warm-up, the faults, and the cool-down.
func (e *execution) runFaults(ctx context.Context, target fault.Target) error {
	e.startPhase("warm-up")
	if err := wait.Sleep(ctx, e.Limits.WarmUp); err != nil {
		return err
	}
	if e.scenario.Plan != nil {
		err := e.recordRepairs(ctx, e.scenario.Name, false, func() error { return e.runPlan(ctx) })
		if err != nil {
			return err
		}
	}
	for i, step := range e.scenario.Steps {
		target.Seed = e.seed(i)
		if err := e.runStep(ctx, step, target); err != nil {
			return err
		}
	}
	e.startPhase("cool-down")
	if err := wait.Sleep(ctx, e.coolDown(e.scenario)); err != nil {
		return err
	}
	return e.awaitApplications(ctx)
}

// seed returns the seed for a step. It depends on the scenario's name, so a repeated scenario, which has a
// different name, gets different seeds.
func (e *execution) seed(step int) uint64 {
	nameHash := fnv.New64a()
	_, _ = nameHash.Write([]byte(e.scenario.Name)) // Writing to a hash never fails.
	return e.Seed + nameHash.Sum64() + uint64(step)
}

// runStep injects one fault, holds it, heals it, and waits until the cluster has recovered.
func (e *execution) runStep(ctx context.Context, step Step, target fault.Target) error {
	if err := wait.Sleep(ctx, step.Pause); err != nil {
		return err
	}
	if err := e.awaitApplications(ctx); err != nil {
		return err
	}
	e.faultsBegan = true
	return e.recordRepairs(ctx, step.Fault.Name, step.Fault.NoRepairs, func() error {
		if err := e.injectAndHeal(ctx, step, target); err != nil {
			return err
		}
		return e.awaitRecovery(ctx, step.Fault.Name)
	})
}

var errNotRecovered = errors.New("the cluster did not recover")

// awaitRecovery waits until the cluster has recovered after healing. If it does not, the error matches
// errNotRecovered.
func (e *execution) awaitRecovery(ctx context.Context, cause string) error {
	e.startPhase("recover")
	healed := time.Now()
	if err := e.waitHealthy(ctx); err != nil {
		return fmt.Errorf("%w from %s: %w", errNotRecovered, cause, err)
	}
	e.result.Recovery = max(e.result.Recovery, time.Since(healed))
	return nil
}

// injectAndHeal injects one fault, holds it and heals it. It always heals the fault, even after a panic.
func (e *execution) injectAndHeal(ctx context.Context, step Step, target fault.Target) (err error) {
	name := step.Fault.Name
	// A user's own fault or command does not have to go through fault.Inject, which checks this too.
	if err := fault.CheckAllowed(ctx, e.Cluster); err != nil {
		return fmt.Errorf("injecting %s: %w", name, err)
	}
	e.startPhase("inject")
	window := e.recorder.FaultBegins(name)
	injectCtx, cancel := context.WithTimeout(ctx, e.Limits.Inject)
	defer cancel()

	var injection *fault.Injection
	defer func() {
		e.startPhase("heal")
		window.Healing()
		healCtx := context.WithoutCancel(ctx)
		var healErr error
		if injection != nil {
			healErr = wait.WithTimeout(healCtx, e.Limits.Heal, injection.Heal)
			if injection.HealingNote != "" {
				e.record(name, injection.HealingNote)
			}
		}
		if injection == nil || err != nil || healErr != nil { // Parts of the fault may still be in effect.
			healErr = errors.Join(healErr, e.healAll(healCtx))
		}
		if healErr != nil {
			e.unhealed.Store(true)
			err = errors.Join(err, fmt.Errorf("healing %s: %w", name, healErr))
			return
		}
		window.Healed()
		e.recorder.Event(history.Fault, name, "healed")
	}()

	injection, err = step.Fault.Inject(injectCtx, e.Cluster, target)
	if err != nil {
		return fmt.Errorf("injecting %s: %w", name, err)
	}
	if injection == nil {
		return fmt.Errorf("the fault %s does not say how to heal it: return the result of fault.Inject", name)
	}
	window.Injected()
	if len(injection.Nodes) == 1 {
		window.OnNode(injection.Nodes[0].Name)
	}
	e.record(name, injection.Description)

	e.startPhase("hold")
	injected := e.recorder.Now()
	if err := e.holdOrAwaitRepair(ctx, step); err != nil {
		return err
	}
	if err := e.awaitConfirms(ctx, step.Fault.Expect, injected); err != nil {
		return err
	}
	if err := e.awaitApplicationsDuringFault(ctx, step.Fault.Expect, injected); err != nil {
		return err
	}
	if step.Fault.Check == nil {
		return nil
	}
	return wait.Within(ctx, e.Limits.Check, checkInterval, "the check of "+name+" to pass",
		func(ctx context.Context) error { return step.Fault.Check(ctx, e.Cluster, injection) })
}

// checkInterval is the time between two calls of a fault's Check.
const checkInterval = 500 * time.Millisecond

// confirmPollInterval is how often awaitConfirms checks for new confirms.
const confirmPollInterval = 50 * time.Millisecond

// awaitConfirms waits until each path that has an outage limit has either received a new confirm or exceeded
// its limit. It is called while the fault is still in effect. Many faults are held for less time than their
// limits, so healing would otherwise end the pause of a client that never fails over, and hide that defect.
//
// Exceeding a limit is not an error here, because the checker finds the pause in the history.
func (e *execution) awaitConfirms(
	ctx context.Context, expect checker.Expectation, injected time.Duration,
) error {
	guarantee, _ := checker.GuaranteeOf(e.recorder.Workload()) // The checker reports an unknown workload.
	if guarantee.Unreplicated || guarantee.PerQueueLimits {    // These workloads have no limits for paths.
		return nil
	}
	holdEnded := e.recorder.Now()
	for path, limit := range expect.ScaledTo(e.Speed).MaxOutage {
		if path != "" && !slices.Contains(e.Env.Paths(), path) { // For example, there is no virtual address.
			continue
		}
		for {
			lastConfirm := e.recorder.LastConfirm(path)
			// The time before the injection is left out, because the checker does not always count it.
			pause := e.recorder.Now() - max(lastConfirm, injected)
			if lastConfirm >= holdEnded || pause > limit {
				break
			}
			if err := wait.Sleep(ctx, confirmPollInterval); err != nil {
				return err
			}
		}
	}
	return nil
}

// record adds an event about a fault to the history and the report. If the scenario runs a Plan, whose
// faults can overlap, the text in the report starts with the name of the fault.
func (e *execution) record(fault, text string) {
	e.recorder.Event(history.Fault, fault, text)
	if e.scenario.Plan != nil {
		text = fault + ": " + text
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.result.Injected = append(e.result.Injected, text)
}

// healAll heals all faults in the runner's cluster. See Heal.
func (r Runner) healAll(ctx context.Context) error { return Heal(ctx, r.Env, r.Limits.Heal) }

// finish stops the producers and drains the queues. If the cluster has not recovered, missing messages may
// be on the disk of a node that is still down, so they are not counted as lost.
func (e *execution) finish(ctx context.Context, running RunningTraffic, recovered bool) error {
	e.startPhase("drain")
	e.recorder.TrafficStops()
	if err := wait.WithTimeout(ctx, e.Limits.Settle, running.StopProducers); err != nil {
		return fmt.Errorf("stopping the producers: %w", err)
	}
	missing, err := running.Drain(ctx, e.Limits.Drain)
	if err != nil {
		return err
	}
	if missing > 0 {
		e.recorder.Event(history.Note, "drain", fmt.Sprintf(
			"gave up: %d confirmed messages were not delivered, and nothing has arrived for %s or longer", missing,
			e.Limits.Drain))
	}
	if missing == 0 || recovered {
		e.recorder.Drained()
	}
	e.startPhase("end")
	return nil
}

// startPhase records the start of a phase and reports it as progress.
func (e *execution) startPhase(name string) {
	e.recorder.Event(history.Phase, "", name)
	e.mu.Lock()
	e.currentPhase = name
	e.mu.Unlock()
	e.reportProgress(true)
}

func (e *execution) waitHealthy(ctx context.Context) error {
	return wait.WithTimeout(ctx, e.Limits.Healthy, e.Env.WaitHealthy)
}
