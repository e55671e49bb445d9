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

// Plan is a plan of faults that overlap, and how each of them is injected.
type Plan struct {
	Schedule
	// MaxImpaired is how many nodes may be impaired at once; 0 leaves that to the plan.
	MaxImpaired int
	// Find returns how the fault of a name is injected; nil stands for fault.Find.
	Find func(name string) (fault.Fault, error)
	// Again is the command that plays the plan again, but for the workload; empty if there is none.
	Again string
}

// Overlapping is the scenario of a plan drawn for a rig's cluster: the faults that it can have, at most so
// many nodes impaired at once. The same seed and cluster give the same plan.
func Overlapping(
	ctx context.Context, rig ClusterRig, most int, length time.Duration, seed uint64,
) (Scenario, error) {
	c := rig.Cluster
	faults, err := possibleOverlapping(ctx, c)
	if err != nil {
		return Scenario{}, err
	}
	var nodes []string
	for _, node := range c.Nodes() {
		nodes = append(nodes, node.Name)
	}
	if most < 0 || most > len(nodes) {
		return Scenario{}, fmt.Errorf("at most %d nodes impaired at once: the stack has %d", most, len(nodes))
	}
	plan := drawSchedule(faults, nodes, most, length, seed)
	if len(plan) == 0 {
		return Scenario{}, fmt.Errorf("%s is too short for a fault", length)
	}
	s := Planned(fmt.Sprintf("overlap-%d", seed), plan)
	s.Plan.MaxImpaired = most
	s.Plan.Again = fmt.Sprintf("warren verify --stack %s --overlap %d --duration %s --seed %d --rate %g "+
		"--size %d", c.Stack(), most, length, seed, rig.Traffic.Rate, rig.Traffic.Size)
	if rig.Queue.Count > 0 {
		s.Plan.Again += fmt.Sprintf(" --queues %d", rig.Queue.Count)
	}
	return s, nil
}

// possibleOverlapping are those of the faults that a cluster can have. An engine that does not answer is
// asked again: without what it has not told of, the same seed would give another plan.
func possibleOverlapping(ctx context.Context, c *cluster.Cluster) (possible []fault.Fault, err error) {
	const timeout = time.Minute
	for _, f := range fault.Overlapping() {
		err := wait.Within(ctx, timeout, time.Second, "an answer of the engine",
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
			return nil, fmt.Errorf("whether the cluster can have %s: %w", f.Name, err)
		}
	}
	return possible, nil
}

// Planned is the scenario of a plan.
func Planned(name string, plan Schedule) Scenario {
	return Scenario{
		Name:        name,
		Description: fmt.Sprintf("%d faults that overlap: %s.", len(plan), plan),
		Plan:        &Plan{Schedule: plan},
	}
}

// overlap plays a plan: each fault begins and ends at its time, whatever the others do.
func (p *play) overlap(ctx context.Context) error {
	p.phase("overlap")
	o := overlap{play: p, began: time.Now(), inUse: map[string]chan struct{}{}}
	if most := p.scenario.Plan.MaxImpaired; most > 0 {
		o.inUse[impaired] = make(chan struct{}, most)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	for _, entry := range p.scenario.Plan.Schedule {
		o.running.Go(func() {
			if err := o.entry(ctx, entry); err != nil {
				o.mu.Lock()
				o.failures = append(o.failures, err)
				o.mu.Unlock()
				cancel(err) // the others heal as well
			}
		})
	}
	o.running.Wait()
	err := errors.Join(o.failures...)
	switch {
	case err != nil:
	case interrupted(ctx): // also while a fault was being injected
		err = context.Cause(ctx)
	case o.effective == 0:
		err = errors.New("none of the faults took effect")
	}
	if err != nil { // nobody knows what is left
		p.phase("heal")
		failure := p.healAll(ctx)
		p.unhealed.Store(failure != nil)
		return errors.Join(err, failure)
	}
	return p.recover(ctx, "the faults")
}

// overlap is a plan being played.
type overlap struct {
	*play
	began   time.Time
	running sync.WaitGroup

	mu        sync.Mutex
	inUse     map[string]chan struct{} // by what faults use; holds an element for each that uses it
	failures  []error
	effective int // how many faults took effect
}

// entry plays one fault of the plan. One that does not take effect is told, and no failure: another fault may
// be in its way, such as a node that is down.
func (o *overlap) entry(ctx context.Context, entry Entry) (err error) {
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
		if node, err = o.Cluster.Node(entry.Node); err != nil {
			return err
		}
	}
	if wait.Sleep(ctx, time.Until(o.began.Add(entry.From))) != nil {
		return nil // somebody else says why
	}
	// A plan knows when a fault is to be healed, not how long that takes, and how long a node then needs.
	for _, what := range o.uses(entry, f) {
		release, err := o.reserve(ctx, what)
		if err != nil {
			return nil // somebody else says why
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
	inject, cancel := context.WithTimeout(ctx, o.Limits.Inject)
	defer cancel()
	window := o.recorder.FaultBegins(name)
	injection, err := f.Inject(inject, o.Cluster, fault.Target{Node: node})
	if errors.Is(err, fault.ErrNotHealed) {
		return fmt.Errorf("inject %s: %w", name, err)
	}
	if err != nil {
		window.Healed() // by Inject
		o.record(name, "did not take effect: "+err.Error())
		return nil
	}
	window.Injected()
	o.record(name, injection.What)
	o.mu.Lock()
	o.effective++
	o.mu.Unlock()

	// It stays for as long as planned, however long it took to inject.
	_ = wait.Sleep(ctx, entry.To-entry.From) // an interrupt heals
	window.Healing()
	heal, cancelHeal := context.WithTimeout(context.WithoutCancel(ctx), o.Limits.Heal)
	defer cancelHeal()
	err = injection.Heal(heal)
	if injection.Aftermath != "" {
		o.record(name, injection.Aftermath)
	}
	if err != nil {
		return fmt.Errorf("heal %s: %w", name, err)
	}
	window.Healed()
	o.recorder.Event(history.Fault, name, "healed")
	return nil
}

// impaired is what faults of nodes use for themselves: so many may be impaired at once.
const impaired = "a node's turn"

// uses are what a fault uses for itself. All faults reserve in this order, so that none waits for ever.
func (o *overlap) uses(entry Entry, f fault.Fault) []string {
	var uses []string
	if entry.Node != "" {
		uses = append(uses, entry.Node)
		if o.scenario.Plan.MaxImpaired > 0 {
			uses = append(uses, impaired)
		}
	}
	if f.Overlap.Group != "" {
		uses = append(uses, f.Overlap.Group)
	}
	return uses
}

// awaitServing waits until a node that was healed takes clients: it counts as impaired until then, however
// long it boots.
func (o *overlap) awaitServing(ctx context.Context, node topology.NodeOutput) error {
	const interval = 200 * time.Millisecond
	err := wait.Progress(ctx, recoveryStall, interval, node.Name+" to take clients",
		func(ctx context.Context) error { return o.Cluster.Greet(ctx, node) })
	if ctx.Err() != nil {
		err = nil // somebody else says why
	}
	return err
}

// reserve waits until no other fault uses something, and returns what gives it back.
func (o *overlap) reserve(ctx context.Context, what string) (release func(), err error) {
	o.mu.Lock()
	if o.inUse[what] == nil {
		o.inUse[what] = make(chan struct{}, 1)
	}
	use := o.inUse[what]
	o.mu.Unlock()
	select {
	case use <- struct{}{}:
		return func() { <-use }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
