package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"warren/internal/engine"
	"warren/internal/project"
	"warren/internal/tempnode"
	"warren/operate/cluster"
	"warren/topology"
)

// workbench is the project and the cluster on which the commands benchmark measures one size.
type workbench struct {
	installation
	bench *Bench
	size  commandSize
	app   teamDefinitions

	docker  *engine.Client
	cluster *cluster.Cluster
	// restarted contains the four sides of [workbench.restart], once they have run.
	restarted []execution
}

func (b *Bench) measureCommands(ctx context.Context, size commandSize) error {
	b.removeScratch(ctx) // The workbench has the name and the ports of the scratch stack.
	warren, err := newInstallation(ctx)
	if err != nil {
		return err
	}
	defer b.cleanUp(ctx, warren.remove)
	docker, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer docker.Close()
	warren.env = []string{project.ProgramVariable + "=" + warren.binary} // Pulumi runs it.
	w := &workbench{installation: warren, bench: b, size: size, docker: docker}
	defer func() {
		if w.cluster != nil {
			_ = w.cluster.Close() // Only idle connections remain.
		}
	}()
	return w.compareAll(ctx)
}

// compareAll deploys a cluster with Warren, declares the items, runs the comparisons that need a cluster, and
// deletes it. It then does the same by hand, without those comparisons.
func (w *workbench) compareAll(ctx context.Context) error {
	var up, declare, down timing
	var err error
	w.bench.logf("  deploying stack %s, and declaring %s", scratchName, ofItems.describe(w.size))
	if up.warren, err = w.deployNewCluster(ctx); err != nil {
		return err
	}
	copies, err := copyContainers(ctx, w.docker)
	if err != nil {
		return err
	}
	if declare.warren, err = w.declareItems(ctx); err != nil {
		return err
	}
	if err := w.compareOnCluster(ctx); err != nil {
		return err
	}
	if down.warren, err = w.warren(ctx, "down"); err != nil {
		return err
	}
	if err := checkNoScratchVolumes(ctx); err != nil {
		return err
	}

	isSelected := func(c comparison) bool { return c.isSelected(w.bench.Options) }
	if !slices.ContainsFunc([]comparison{upComparison, declareComparison, downComparison}, isSelected) {
		return nil
	}
	w.bench.logf("  creating the same cluster by hand")
	if up.plain, err = timed(func() error { return startByHand(ctx, w.docker, copies) }); err != nil {
		return err
	}
	for _, node := range w.cluster.Nodes() {
		if err := w.cluster.AwaitServing(ctx, node); err != nil {
			return err
		}
	}
	w.record(upComparison, up)
	if declare.plain, err = w.importItems(ctx); err != nil {
		return err
	}
	w.record(declareComparison, declare)
	if down.plain, err = timed(func() error { return removeByHand(ctx, w.docker, copies) }); err != nil {
		return err
	}
	w.record(downComparison, down)
	return checkNoScratchVolumes(ctx)
}

// deployNewCluster deploys a cluster without definitions, and connects to it.
func (w *workbench) deployNewCluster(ctx context.Context) (execution, error) {
	if err := w.writeDefinitions(); err != nil {
		return execution{}, err
	}
	if !w.size.isLarge {
		if err := tempnode.ForgetSelfTests(); err != nil {
			return execution{}, err
		}
	}
	up, err := w.warren(ctx, "up")
	if err != nil {
		return up, err
	}
	printed, err := w.warren(ctx, "output", "--json")
	if err != nil {
		return up, err
	}
	outputs, err := cluster.DecodeOutputs(strings.NewReader(printed.stdout))
	if err != nil {
		return up, err
	}
	w.bench.run.Series = outputs.RabbitMQSeries
	if w.cluster, err = cluster.Open(outputs); err != nil {
		return up, err
	}
	return up, waitRecovered(ctx, w.cluster)
}

// compareOnCluster measures the selected comparisons whose sides share the running cluster. It continues
// after a comparison has failed, unless that has left the cluster unhealthy.
func (w *workbench) compareOnCluster(ctx context.Context) error {
	for _, c := range comparisons() {
		if c.name == stopCommand && w.size.isLarge { // This is the first command that restarts an agent.
			if err := w.recordAgentMemory(ctx); err != nil {
				return err
			}
		}
		if c.measure == nil || !c.isSelected(w.bench.Options) {
			continue
		}
		if err := w.measure(ctx, c); err != nil {
			if healthErr := waitRecovered(ctx, w.cluster); healthErr != nil {
				return fmt.Errorf("%s: %w", c.row(w.size), errors.Join(err, healthErr))
			}
			w.bench.recordFailure(c.row(w.size), err)
		}
	}
	return nil
}

func (w *workbench) measure(ctx context.Context, c comparison) error {
	rounds := 1
	if c.isRepeated {
		rounds = repeatedRounds
	}
	for range rounds {
		t, err := c.measure(w, ctx)
		if err != nil {
			return err
		}
		w.record(c, t)
	}
	return nil
}

func (w *workbench) record(c comparison, t timing) {
	if c.isSelected(w.bench.Options) {
		w.bench.record(c.sample(w.size, t))
	}
}

// recordAgentMemory records the highest peak memory of an agent, which is the first process of its container.
func (w *workbench) recordAgentMemory(ctx context.Context) error {
	var peak float64
	for _, node := range w.cluster.Nodes() {
		status, err := w.cluster.Run(ctx, node.Container, "grep", "VmHWM", "/proc/1/status")
		if err != nil {
			return fmt.Errorf("reading the memory usage of the agent in %s: %w", node.Container, err)
		}
		peak = max(peak, peakInStatus(status))
	}
	row := rowAgent + ", " + ofItems.describe(w.size)
	w.bench.record(Sample{Row: row, Values: map[string]float64{peakMemory.Name: peak}})
	return nil
}

func (w *workbench) warren(ctx context.Context, args ...string) (execution, error) {
	return w.execute(ctx, w.binary, args...)
}

// inNode runs a program in the first node's container.
func (w *workbench) inNode(ctx context.Context, command ...string) (execution, error) {
	return w.execute(ctx, "docker", slices.Concat([]string{"exec", w.cluster.Nodes()[0].Container}, command)...)
}

// dockerStep returns a step for [timed] that runs the docker program.
func (w *workbench) dockerStep(ctx context.Context, args ...string) func() error {
	return func() error {
		_, err := w.execute(ctx, "docker", args...)
		return err
	}
}

// side runs one side of a comparison, and checks its work.
type side func() (execution, error)

// expecting returns a side that runs a program whose output must contain a text a number of times.
func expecting(text string, times int, run side) side {
	return func() (execution, error) {
		e, err := run()
		if err != nil {
			return e, err
		}
		return e, e.expect(text, times)
	}
}

// thenCheck returns a side that calls check afterwards, which does not count towards its time.
func thenCheck(check func() error, run side) side {
	return func() (execution, error) {
		e, err := run()
		if err != nil {
			return e, err
		}
		return e, check()
	}
}

// inSteps returns a side that consists of several steps.
func inSteps(steps ...func() error) side {
	return func() (execution, error) {
		took, err := timed(steps...)
		return execution{took: took}, err
	}
}

// compare runs Warren's side, and then the plain side.
func compare(warren, plain side) (timing, error) {
	ours, err := warren()
	if err != nil {
		return timing{}, err
	}
	theirs, err := plain()
	if err != nil {
		return timing{}, errors.Join(errors.New("the plain alternative has failed"), err)
	}
	return timing{warren: ours, plain: theirs.took}, nil
}

// warrenSide returns a side that runs warren.
func (w *workbench) warrenSide(ctx context.Context, args ...string) side {
	return func() (execution, error) { return w.warren(ctx, args...) }
}

// nodeSide returns a side that runs a program in the first node's container.
func (w *workbench) nodeSide(ctx context.Context, command ...string) side {
	return func() (execution, error) { return w.inNode(ctx, command...) }
}
