package scenario

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/history"
)

// Plan is a schedule of overlapping faults, together with the settings for running it.
type Plan struct {
	Schedule
	// MaxImpaired is the maximum number of nodes that may be impaired at once. If it is 0, only the schedule
	// limits that number.
	MaxImpaired int
	// Find looks up a fault by name. If it is nil, fault.Find is used.
	Find func(name string) (fault.Fault, error)
	// ReplayCommand is the command that runs the same plan again, without the --workload flag. It may be
	// empty.
	ReplayCommand string
}

// Overlapping returns a scenario with a random plan of overlapping faults. The plan uses the faults that
// are available on the rig's cluster, and impairs at most maxImpaired nodes at once. The same seed and
// cluster give the same plan.
func Overlapping(
	ctx context.Context, rig ClusterRig, maxImpaired int, length time.Duration, seed uint64,
) (Scenario, error) {
	c := rig.Cluster
	faults, err := availableOverlappingFaults(ctx, c)
	if err != nil {
		return Scenario{}, err
	}
	var nodes []string
	for _, node := range c.Nodes() {
		nodes = append(nodes, node.Name)
	}
	if maxImpaired < 0 || maxImpaired > len(nodes) {
		return Scenario{},
			fmt.Errorf("cannot impair %d nodes at once: the stack has %d nodes", maxImpaired, len(nodes))
	}
	plan := randomSchedule(faults, nodes, maxImpaired, length, seed)
	if len(plan) == 0 {
		return Scenario{}, fmt.Errorf("%s is too short for a fault", length)
	}
	s := Planned(fmt.Sprintf("overlap-%d", seed), plan)
	s.Plan.MaxImpaired = maxImpaired
	s.Plan.ReplayCommand = fmt.Sprintf("warren verify --stack %s --overlap %d --duration %s --seed %d --rate "+
		"%g "+
		"--size %d", c.Stack(), maxImpaired, length, seed, rig.Traffic.Rate, rig.Traffic.Size)
	if rig.Queue.Count > 0 {
		s.Plan.ReplayCommand += fmt.Sprintf(" --queues %d", rig.Queue.Count)
	}
	return s, nil
}

// availableOverlappingFaults returns the overlapping faults that are available on a cluster. It retries if
// the Docker engine does not respond, because omitting a fault would make the same seed give a different
// plan.
func availableOverlappingFaults(ctx context.Context, c *cluster.Cluster) (possible []fault.Fault, err error) {
	const timeout = time.Minute
	for _, f := range fault.Overlapping() {
		err := wait.Within(ctx, timeout, time.Second, "a response from the Docker engine",
			func(context.Context) error {
				err := f.Available(c)
				if err == nil {
					possible = append(possible, f)
				}
				if errors.Is(err, fault.ErrUnknown) {
					return err
				}
				return nil
			})
		if err != nil {
			return nil, fmt.Errorf("checking whether the fault %s is available: %w", f.Name, err)
		}
	}
	return possible, nil
}

// FromSchedule returns a scenario that runs a schedule of overlapping faults.
func Planned(name string, plan Schedule) Scenario {
	return Scenario{
		Name:        name,
		Description: fmt.Sprintf("%d overlapping faults: %s.", len(plan), plan),
		Plan:        &Plan{Schedule: plan},
	}
}

// runPlan runs the scenario's plan. Each fault starts and ends at its scheduled time, independently of the
// others.
func (p *execution) runPlan(ctx context.Context) error {
	p.startPhase("overlap")
	o := planExecution{execution: p, began: time.Now(), inUse: map[string]chan struct{}{}}
	if maxImpaired := p.scenario.Plan.MaxImpaired; maxImpaired > 0 {
		o.inUse[impairedSlot] = make(chan struct{}, maxImpaired)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	for _, entry := range p.scenario.Plan.Schedule {
		o.running.Go(func() {
			if err := o.runEntry(ctx, entry); err != nil {
				o.mu.Lock()
				o.failures = append(o.failures, err)
				o.mu.Unlock()
				cancel(err) // This makes the other faults heal too.
			}
		})
	}
	o.running.Wait()
	err := errors.Join(o.failures...)
	switch {
	case err != nil:
	case interrupted(ctx): // The interrupt may have arrived during an injection.
		err = context.Cause(ctx)
	case o.effective == 0:
		err = errors.New("none of the faults took effect")
	}
	if err != nil { // It is unknown which faults are still in effect.
		p.startPhase("heal")
		healErr := p.healAll(ctx)
		p.unhealed.Store(healErr != nil)
		return errors.Join(err, healErr)
	}
	return p.awaitRecovery(ctx, "the faults")
}

// planExecution is the state of a plan that is being run.
type planExecution struct {
	*execution
	began   time.Time
	running sync.WaitGroup

	mu        sync.Mutex
	inUse     map[string]chan struct{} // a semaphore for each resource that faults reserve
	failures  []error
	effective int // how many faults took effect
}

// runEntry injects, holds and heals one fault of the plan. A fault that does not take effect is recorded,
// but is not an error, because another fault may have prevented it, for example by killing its node.
func (o *planExecution) runEntry(ctx context.Context, entry Entry) (err error) {
	find := fault.Find
	if o.scenario.Plan.Find != nil {
		find = o.scenario.Plan.Find
	}
	f, err := find(entry.Fault)
	if err != nil {
		return err
	}
	name := entry.Fault
	var node topology.NodeOutput
	if entry.Node != "" {
		name += " " + entry.Node
		node, err = o.Cluster.Node(entry.Node)
		if err != nil {
			return err
		}
	}

	if err := wait.Sleep(ctx, time.Until(o.began.Add(entry.From))); err != nil {
		return nil //nolint:nilerr // runPlan reports why the plan was canceled.
	}
	// The schedule does not account for how long healing and restarting take, so wait until the fault's
	// resources are really free.
	for _, resource := range o.resourcesFor(entry, f) {
		release, err := o.reserve(ctx, resource)
		if err != nil {
			return nil //nolint:nilerr // runPlan reports why the plan was canceled.
		}
		defer release()
	}
	if entry.Node != "" {
		defer func() {
			if err == nil {
				err = o.awaitServing(ctx, node)
			}
		}()
	}

	injectCtx, cancel := context.WithTimeout(ctx, o.Limits.Inject)
	defer cancel()
	window := o.recorder.FaultBegins(name)
	injection, err := f.Inject(injectCtx, o.Cluster, fault.Target{Node: node})
	if errors.Is(err, fault.ErrNotHealed) {
		return fmt.Errorf("injecting %s: %w", name, err)
	}
	if err != nil {
		window.Healed() // Inject has undone its changes.
		o.record(name, "did not take effect: "+err.Error())
		return nil
	}
	window.Injected()
	o.record(name, injection.What)
	o.mu.Lock()
	o.effective++
	o.mu.Unlock()

	// The fault stays in effect for its planned duration, however long it took to inject.
	_ = wait.Sleep(ctx, entry.To-entry.From) // An interrupt only ends the wait early.
	window.Healing()
	healCtx, cancelHeal := context.WithTimeout(context.WithoutCancel(ctx), o.Limits.Heal)
	defer cancelHeal()
	err = injection.Heal(healCtx)
	if injection.HealingNote != "" {
		o.record(name, injection.HealingNote)
	}
	if err != nil {
		return fmt.Errorf("healing %s: %w", name, err)
	}
	window.Healed()
	o.recorder.Event(history.Fault, name, "healed")
	return nil
}

// impairedSlot is the resource that limits how many nodes are impaired at once. Every fault on a node
// reserves one slot.
const impairedSlot = "a slot for an impaired node"

// resourcesFor returns the resources that a fault must reserve. All faults reserve them in the same order,
// which prevents deadlocks.
func (o *planExecution) resourcesFor(entry Entry, f fault.Fault) []string {
	var resources []string
	if entry.Node != "" {
		resources = append(resources, entry.Node)
		if o.scenario.Plan.MaxImpaired > 0 {
			resources = append(resources, impairedSlot)
		}
	}
	if f.Overlap.Group != "" {
		resources = append(resources, f.Overlap.Group)
	}
	return resources
}

// awaitServing waits until a healed node accepts clients. The node counts as impaired until then, however
// long it takes to boot.
func (o *planExecution) awaitServing(ctx context.Context, node topology.NodeOutput) error {
	const interval = 200 * time.Millisecond
	err := wait.Progress(ctx, recoveryStallTimeout, interval, node.Name+" to accept clients",
		func(ctx context.Context) error { return o.Cluster.Greet(ctx, node) })
	if ctx.Err() != nil {
		return nil //nolint:nilerr // runPlan reports why the plan was canceled.
	}
	return err
}

// reserve waits until a resource is free, reserves it, and returns a function that releases it.
func (o *planExecution) reserve(ctx context.Context, resource string) (release func(), err error) {
	o.mu.Lock()
	if o.inUse[resource] == nil {
		o.inUse[resource] = make(chan struct{}, 1)
	}
	semaphore := o.inUse[resource]
	o.mu.Unlock()
	select {
	case semaphore <- struct{}{}:
		return func() { <-semaphore }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
