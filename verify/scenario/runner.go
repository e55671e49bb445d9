package scenario

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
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

// Limits are the times that a scenario takes and may take.
type Limits struct {
	// Healthy bounds how long the cluster may take to become fully healthy, before and after a fault. It is
	// for one that changes for ever: a cluster that does not change is given up by its rig.
	Healthy time.Duration
	// Flow bounds how long traffic may take to flow over every path.
	Flow time.Duration
	// WarmUp and CoolDown are how long traffic runs undisturbed before the first fault and after the recovery.
	WarmUp, CoolDown time.Duration
	// Inject and Heal bound those steps. Faults that are a long action, such as a rolling restart, happen
	// within Inject, and bound each of their own steps.
	Inject, Heal time.Duration
	// Clear bounds how long deleting the scenario's queues may take.
	Clear time.Duration
	// Settle bounds how long producers wait for the outcome of what they published, once they have stopped.
	Settle time.Duration
	// Drain is how long a drain waits for the next message before it gives up on those that are missing.
	// RabbitMQ holds what it has sent to a consumer until it notices that the connection is dead, which takes it
	// several heartbeats. Dead letters get longer.
	Drain time.Duration
}

// DefaultLimits suit a cluster on one machine.
func DefaultLimits() Limits {
	return Limits{
		Healthy:  20 * time.Minute,
		Flow:     2 * time.Minute,
		WarmUp:   3 * time.Second,
		CoolDown: 2 * time.Second,
		Inject:   30 * time.Minute,
		Heal:     15 * time.Minute,
		Clear:    5 * time.Minute,
		Settle:   40 * time.Second,
		Drain:    2 * time.Minute,
	}
}

// on stretches the limits that only bound a wait, for a machine of some speed. The others are spent in full.
func (l Limits) on(speed history.Speed) Limits {
	for _, bound := range []*time.Duration{&l.Healthy, &l.Flow, &l.Inject, &l.Heal, &l.Clear} {
		*bound = checker.Limit(*bound, speed)
	}
	return l
}

// Runner plays scenarios against one cluster.
type Runner struct {
	Cluster *cluster.Cluster
	Rig     Rig
	Limits  Limits
	// Seed is that of the run: what is random about a fault follows from it.
	Seed uint64
	// Speed is that of the machine, from which the limits of outages follow; zero for the usual limits.
	Speed history.Speed
	// Progress is called with every step and, while traffic runs, of its counts. It may be nil.
	Progress func(Progress)
	// Alerts is nil if the stack has no Prometheus.
	Alerts AlertSource
	// MustAlert holds faults until their alerts fire or are overdue, and fails a scenario in which one did not
	// fire.
	MustAlert bool
}

// Rig is what a scenario needs of the world.
type Rig interface {
	// WaitHealthy waits until nothing is wrong with the cluster; the error says what still is.
	WaitHealthy(ctx context.Context) error
	// UseFaultyDisks puts the nodes on faulty disks, if they are not on such disks yet. HealAll
	// undoes it.
	UseFaultyDisks(ctx context.Context) error
	// Prepare creates the queues for a scenario, and Clear deletes them. The target is that which most traffic
	// uses.
	Prepare(ctx context.Context, scenario string) (fault.Target, error)
	Clear(ctx context.Context, target fault.Target) error
	// Paths are the names of the paths that traffic takes.
	Paths() []string
	// Start starts traffic through the queue.
	Start(target fault.Target, recorder *history.Recorder) (RunningTraffic, error)
	// HealAll heals whatever faults are in the cluster, whoever put them there.
	HealAll(ctx context.Context) error
	// Logs returns what the cluster's containers logged between two instants.
	Logs(ctx context.Context, since, until time.Time) []report.Log
}

// RunningTraffic are the producers and consumers of a scenario.
type RunningTraffic interface {
	// Ready waits until a message was confirmed and delivered over every path. If ctx ends first, the error
	// says over which paths none was.
	Ready(ctx context.Context) error
	// StopProducers stops publishing, and waits until the outcomes of all messages are known or ctx ends.
	// Consumers go on.
	StopProducers(ctx context.Context) error
	// Drain waits until every confirmed message was delivered, and returns how many are missing. It gives up,
	// without an error, when nothing has been delivered for the timeout. Every delivery starts that
	// time again.
	Drain(ctx context.Context, timeout time.Duration) (missing int, err error)
	// Close stops everything that still runs. The error is of clients that had ended by themselves.
	Close(ctx context.Context) error
}

// Play plays a scenario. Whatever happens, the cluster is left without faults, as far as that can be done; an
// interrupt (the end of ctx) heals first. What went wrong is in the result, and so in the report.
func (r Runner) Play(ctx context.Context, s Scenario) (report.Scenario, history.History) {
	if s.Rig != nil {
		r.Rig = s.Rig
	}
	result := report.Scenario{Name: s.Name, Description: s.Description, Started: time.Now()}
	for _, step := range s.Steps {
		reason := step.Fault.Available(r.Cluster)
		if reason != nil && !errors.Is(reason, fault.ErrUnknown) { // what is not known is tried
			result.Skipped = reason.Error()
			return result, history.History{}
		}
	}

	r.Limits = r.Limits.on(r.Speed)
	p := &play{Runner: r, scenario: s, recorder: history.NewRecorder(s.Name, r.Rig.Paths()...), result: &result}
	if err := p.run(fault.OnMachine(ctx, r.Speed)); err != nil {
		if interrupted(ctx) {
			err = fmt.Errorf("interrupted: %w", err)
		}
		result.Error = err.Error()
	}

	h := p.recorder.History()
	h.Overlapping, h.Speed = s.Plan != nil, r.Speed
	if s.measures {
		h.Speed = speedOf(h)
	}
	result.Took = time.Since(result.Started)
	if s.Plan != nil && s.Plan.Again != "" && h.Workload != "" {
		result.Description += fmt.Sprintf(" To play it again, run `%s --workload %s`.", s.Plan.Again, h.Workload)
	}
	guarantee, _ := checker.GuaranteeOf(h.Workload) // the checker says if it is not known
	result.Promise = s.promise(guarantee, h.Speed)
	result.Verdict = checker.Check(h, s.promises())
	r.judgeAlerts(ctx, s, h, &result)
	result.Events = h.Events
	result.Chart = report.NewChart(h, result.Verdict)
	logs, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	result.Logs = r.Rig.Logs(logs, result.Started, time.Now())
	h.Error = result.Error // the result tells it already; whoever judges the history again must know as well
	return result, h
}

// play is one scenario being played.
type play struct {
	Runner
	scenario Scenario
	recorder *history.Recorder
	result   *report.Scenario
	// unhealed reports that a fault could not be healed.
	unhealed atomic.Bool

	mu      sync.Mutex // guards current, and result.Injected
	current string     // the phase
}

// run is the scenario from one healthy moment to the next. The phases are the rows of the plot.
func (p *play) run(ctx context.Context) (err error) {
	defer p.tick()()
	if p.scenario.needsFaultyDisks() {
		p.phase("disks")
		if err := wait.AtMost(ctx, p.Limits.Inject, p.Rig.UseFaultyDisks); err != nil {
			return fmt.Errorf("put the nodes on faulty disks: %w", err)
		}
	}
	p.phase("check")
	if err := p.waitHealthy(ctx); err != nil {
		return fmt.Errorf("the cluster was not healthy before the fault: %w", err)
	}
	target, err := p.Rig.Prepare(ctx, p.scenario.Name)
	defer func() { // also of queues that were prepared only in part
		clean, cancel := context.WithTimeout(context.WithoutCancel(ctx), p.Limits.Clear)
		defer cancel()
		err = errors.Join(err, p.Rig.Clear(clean, target))
	}()
	if err != nil {
		return fmt.Errorf("prepare the queue: %w", err)
	}

	p.phase("connect")
	flow, err := p.Rig.Start(target, p.recorder)
	if err != nil {
		return fmt.Errorf("start traffic: %w", err)
	}
	defer func() {
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), p.Limits.Settle)
		defer cancel()
		err = errors.Join(err, flow.Close(end))
	}()
	if err := wait.AtMost(ctx, p.Limits.Flow, flow.Ready); err != nil {
		return err
	}
	p.recorder.TrafficStarts()
	defer p.recorder.TrafficStops() // in case of an interrupt; finish says so earlier
	err = p.judged(ctx, target)
	// What was confirmed and is missing in the end counts as lost only if all nodes are back.
	recovered := !errors.Is(err, errNotRecovered) && !p.unhealed.Load()
	if err != nil && ctx.Err() == nil && recovered {
		failure := p.recover(ctx, "that")
		recovered, err = failure == nil, errors.Join(err, failure)
	}
	if ctx.Err() != nil {
		return err
	}
	return errors.Join(err, p.finish(ctx, flow, recovered))
}

// judged is the part of the scenario that is judged: undisturbed traffic, the faults, undisturbed traffic.
func (p *play) judged(ctx context.Context, target fault.Target) error {
	p.phase("warm-up")
	if err := wait.Sleep(ctx, p.Limits.WarmUp); err != nil {
		return err
	}
	if p.scenario.Plan != nil {
		if err := p.overlap(ctx); err != nil {
			return err
		}
	}
	for i, step := range p.scenario.Steps {
		target.Seed = p.seed(i)
		if err := p.step(ctx, step, target); err != nil {
			return err
		}
	}
	p.phase("cool-down")
	return wait.Sleep(ctx, p.coolDown(p.scenario))
}

// seed is that of a step. A scenario that repeats another one has a different name.
func (p *play) seed(step int) uint64 {
	name := fnv.New64a()
	_, _ = name.Write([]byte(p.scenario.Name)) // it never fails
	return p.Seed + name.Sum64() + uint64(step)
}

// step injects one fault, holds it, heals it, and waits until the cluster has recovered.
func (p *play) step(ctx context.Context, step Step, target fault.Target) error {
	if err := wait.Sleep(ctx, step.Pause); err != nil {
		return err
	}
	if err := p.injectAndHeal(ctx, step, target); err != nil {
		return err
	}
	return p.recover(ctx, step.Fault.Name)
}

var errNotRecovered = errors.New("the cluster did not recover")

// recover waits until the cluster has recovered from what was healed. If not, the error is errNotRecovered.
func (p *play) recover(ctx context.Context, from string) error {
	p.phase("recover")
	healed := time.Now()
	if err := p.waitHealthy(ctx); err != nil {
		return fmt.Errorf("%w from %s: %w", errNotRecovered, from, err)
	}
	p.result.Recovery = max(p.result.Recovery, time.Since(healed))
	return nil
}

// injectAndHeal injects one fault, holds it and heals it. It heals on every way out, a panic included.
func (p *play) injectAndHeal(ctx context.Context, step Step, target fault.Target) (err error) {
	name := step.Fault.Name
	p.phase("inject")
	window := p.recorder.FaultBegins(name)
	inject, cancel := context.WithTimeout(ctx, p.Limits.Inject)
	defer cancel()
	injection, err := step.Fault.Inject(inject, p.Cluster, target)

	defer func() {
		p.phase("heal")
		window.Healing()
		healing := context.WithoutCancel(ctx)
		var failure error
		if injection != nil {
			failure = wait.AtMost(healing, p.Limits.Heal, injection.Heal)
			if injection.Aftermath != "" {
				p.record(name, injection.Aftermath)
			}
		}
		if err != nil || failure != nil { // nobody knows what is left of it
			failure = errors.Join(failure, p.healAll(healing))
		}
		if failure != nil {
			p.unhealed.Store(true)
			err = errors.Join(err, fmt.Errorf("heal %s: %w", name, failure))
			return
		}
		window.Healed()
		p.recorder.Event(history.Fault, name, "healed")
	}()

	if err != nil {
		return fmt.Errorf("inject %s: %w", name, err)
	}
	window.Injected()
	p.record(name, injection.What)

	p.phase("hold")
	return p.hold(ctx, step)
}

// record puts what became of a fault into the history and the report. In a plan, the report names the fault.
func (p *play) record(fault, text string) {
	p.recorder.Event(history.Fault, fault, text)
	if p.scenario.Plan != nil {
		text = fault + ": " + text
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.result.Injected = append(p.result.Injected, text)
}

// healAll is Heal of the runner's cluster.
func (r Runner) healAll(ctx context.Context) error { return Heal(ctx, r.Rig, r.Limits.Heal) }

// finish stops the producers and collects what is still in the queue. In a cluster that has not recovered,
// what is missing may be on the disk of a node that is not back: nobody can say that it is lost.
func (p *play) finish(ctx context.Context, flow RunningTraffic, recovered bool) error {
	p.phase("drain")
	p.recorder.TrafficStops()
	if err := wait.AtMost(ctx, p.Limits.Settle, flow.StopProducers); err != nil {
		return fmt.Errorf("stop producers: %w", err)
	}
	missing, err := flow.Drain(ctx, p.Limits.Drain)
	if err != nil {
		return err
	}
	if missing > 0 {
		p.recorder.Event(history.Note, "drain", fmt.Sprintf(
			"given up: %d confirmed messages were not delivered, and nothing has arrived for %s or longer", missing,
			p.Limits.Drain))
	}
	if missing == 0 || recovered {
		p.recorder.Drained()
	}
	p.phase("end")
	return nil
}

// phase records that a part of the scenario begins.
func (p *play) phase(name string) {
	p.recorder.Event(history.Phase, "", name)
	p.mu.Lock()
	p.current = name
	p.mu.Unlock()
	p.reportProgress(true)
}

func (p *play) waitHealthy(ctx context.Context) error {
	return wait.AtMost(ctx, p.Limits.Healthy, p.Rig.WaitHealthy)
}
