package bench

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"warren/infra/deploy"
	"warren/internal/project"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

const (
	// scratchName is the stack that the benchmarks deploy, change and delete. Pulumi.bench.yaml describes it.
	scratchName = "bench"
	// deployLog is the file in the report's folder that gets the output of its deployments.
	deployLog = "bench-deployments.log"
	// largeNodes is the setting of the stacks that carry thousands of queues, or a large backlog.
	largeNodes = "warren:memoryLimit=3GiB"
	// stallTimeout is how long a cluster or its clients may make no progress.
	stallTimeout = 4 * time.Minute
)

// underTest returns the running stack. At first it heals the faults and deletes the queues that a killed run
// has left there, for they would be measured as well.
func (b *Bench) underTest(ctx context.Context) (*cluster.Cluster, error) {
	if b.target != nil {
		return b.target, nil
	}
	outputs, err := b.Outputs(ctx)
	if err != nil {
		return nil, err
	}
	if b.target, err = cluster.Open(outputs); err != nil {
		return nil, err
	}
	if err := b.prepareTarget(ctx); err != nil {
		b.closeTarget()
		return nil, err
	}
	b.run.Stack, b.run.Series = b.target.Stack(), outputs.RabbitMQSeries
	return b.target, nil
}

func (b *Bench) prepareTarget(ctx context.Context) (err error) {
	c := b.target
	switch {
	case c.Stack() == scratchName:
		return fmt.Errorf("stack %s is the one that the benchmarks deploy and delete: measure another, such as dev",
			scratchName)
	case c.Outputs().Protected:
		return fmt.Errorf("stack %s is protected, and was left alone: the benchmarks would break it. To allow "+
			"that, write `warren:protect: false` into Pulumi.%[1]s.yaml, and run `warren up --stack %[1]s`", c.Stack())
	}
	if b.release, err = fault.Claim(ctx, c); err != nil {
		return err
	}
	if err := scenario.Heal(ctx, scenario.ClusterRig{Cluster: c}, scenario.DefaultLimits().Heal); err != nil {
		return fmt.Errorf("heal what an earlier run left behind: %w", err)
	}
	if err := sweepQueues(ctx, c); err != nil {
		return err
	}
	return waitRecovered(ctx, c)
}

func (b *Bench) closeTarget() {
	if b.release != nil {
		b.release()
	}
	if b.target != nil {
		_ = b.target.Close() // it has only idle connections
	}
	b.target, b.release = nil, nil
}

// control returns a stack like that under test, but which detects failures as Erlang, RabbitMQ and HAProxy do
// when left alone.
func (b *Bench) control(ctx context.Context) (*cluster.Cluster, error) {
	c, err := b.underTest(ctx)
	if err != nil {
		return nil, err
	}
	settings, err := settingsLike(ctx, c)
	if err != nil {
		return nil, err
	}
	s, err := b.scratchWith(ctx, append(settings, detecting(topology.DetectStock))...)
	if err != nil {
		return nil, err
	}
	return s.cluster, nil
}

// detecting returns the setting of a failure detection.
func detecting(d topology.FailureDetection) string { return "warren:failureDetection=" + string(d) }

// settingsLike returns the settings that make the same nodes from the same image as in a running stack.
func settingsLike(ctx context.Context, c *cluster.Cluster) ([]string, error) {
	outputs := c.Outputs()
	switch {
	case c.TLS() != nil:
		return nil, skipError("the control has no TLS: measure a stack with warren:tls off")
	case len(outputs.Hosts) > 0:
		return nil, skipError("the control is on one engine: measure a stack without warren:hosts")
	}
	first, err := c.Inspect(ctx, outputs.Nodes[0].Container)
	if err != nil {
		return nil, err
	}
	var nodes []map[string]any
	for _, node := range outputs.Nodes {
		nodes = append(nodes, map[string]any{"name": node.Name, "type": node.Type})
	}
	list, err := json.Marshal(nodes)
	return []string{
		"warren:image=" + first.Config.Image, "warren:series=" + outputs.RabbitMQSeries,
		"warren:nodes=" + string(list),
	}, err
}

// scratchStack is the stack that the benchmarks deploy, change and delete.
type scratchStack struct {
	root string // the project's folder
	// settings are those of every deployment, such as "warren:image=warren/rabbitmq:4.3".
	settings []string
	rolls    int
	log      string // the file that gets the output of deployments

	cluster *cluster.Cluster
}

// scratchWith returns the scratch stack with settings. It is deployed from nothing, unless it runs with them.
func (b *Bench) scratchWith(ctx context.Context, settings ...string) (*scratchStack, error) {
	if b.scratch != nil && slices.Equal(b.scratch.settings, settings) {
		return b.scratch, nil
	}
	return b.newScratch(ctx, settings...)
}

// newScratch deploys the scratch stack from nothing.
func (b *Bench) newScratch(ctx context.Context, settings ...string) (*scratchStack, error) {
	b.removeScratch(ctx)
	root, err := project.Find(".")
	if err != nil {
		return nil, err
	}
	b.logf("  deploying stack %s %s", scratchName, strings.Join(settings, " "))
	s := &scratchStack{root: root, settings: settings, log: filepath.Join(b.Report, deployLog)}
	b.scratch = s
	// A run that was killed may have left the stack.
	err = s.do(ctx, (*deploy.Stack).Down, (*deploy.Stack).Images, (*deploy.Stack).Init)
	if err != nil {
		return nil, err
	}
	if err := s.up(ctx); err != nil {
		return nil, err
	}
	outputs, err := cluster.StackOutputs(ctx, root, scratchName, "")
	if err != nil {
		return nil, err
	}
	if b.target == nil {
		b.run.Stack, b.run.Series = scratchName, cmp.Or(b.run.Series, outputs.RabbitMQSeries)
	}
	s.cluster, err = cluster.Open(outputs)
	return s, err
}

// removeScratch deletes the scratch stack if it was deployed, also when ctx has ended.
func (b *Bench) removeScratch(ctx context.Context) {
	s := b.scratch
	if s == nil {
		return
	}
	b.scratch = nil
	if s.cluster != nil {
		_ = s.cluster.Close() // it has only idle connections
	}
	b.cleanUp(ctx, func(ctx context.Context) error { return s.do(ctx, (*deploy.Stack).Down) })
}

func (s *scratchStack) up(ctx context.Context) error { return s.do(ctx, (*deploy.Stack).Up) }

// roll deploys a change of a setting of all nodes.
func (s *scratchStack) roll(ctx context.Context) error {
	s.rolls++
	return s.up(ctx)
}

// config returns the settings of the next deployment.
func (s *scratchStack) config() []string {
	if s.rolls == 0 {
		return s.settings
	}
	return append(slices.Clone(s.settings), fmt.Sprintf("warren:heartbeatSeconds=%d", 30+s.rolls))
}

// do works on the stack with its settings, in steps such as [deploy.Stack.Up].
func (s *scratchStack) do(ctx context.Context, steps ...func(*deploy.Stack, context.Context) error) error {
	log, err := os.OpenFile(s.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	d, err := deploy.Open(ctx, s.root, scratchName, deploy.Options{Config: s.config(), Stdout: log, Stderr: log})
	if err != nil {
		return err
	}
	for _, step := range steps {
		if err := step(d, ctx); err != nil {
			return fmt.Errorf("stack %s (see %s): %w", scratchName, s.log, err)
		}
	}
	return nil
}

// replaceVolume removes a node with its volume, and deploys the stack to get a new one.
func (s *scratchStack) replaceVolume(ctx context.Context, node topology.NodeOutput) error {
	engine := s.cluster.DockerOf(node.Container)
	err := errors.Join(
		engine.Remove(ctx, node.Container),
		engine.RemoveVolume(ctx, node.Container+topology.VolumeSuffix),
	)
	if err != nil {
		return err
	}
	return s.up(ctx)
}

// waitRecovered waits until a cluster is healthy, as long as it makes progress.
func waitRecovered(ctx context.Context, c *cluster.Cluster) error {
	return doctor.WaitRecovered(ctx, c, stallTimeout)
}

// injectFor lets a fault strike the leader of a queue, heals it after a while, and waits until the cluster
// has recovered. It returns when the healing began.
func injectFor(
	ctx context.Context, c *cluster.Cluster, name, queue string, hold time.Duration,
) (healed time.Time, err error) {
	f, err := fault.Find(name)
	if err != nil {
		return healed, err
	}
	injection, err := f.Inject(ctx, c, fault.Target{VHost: traffic.VHost, Queue: queue})
	if err != nil {
		return healed, err
	}
	_ = wait.Sleep(ctx, hold) // the end of ctx is seen below
	healed = time.Now()
	if err := injection.Heal(context.WithoutCancel(ctx)); err != nil {
		return healed, err
	}
	return healed, waitRecovered(ctx, c)
}
