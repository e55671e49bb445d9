package bench

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	cerrdefs "github.com/containerd/errdefs"

	"warren/infra/deploy"
	"warren/internal/parallel"
	"warren/internal/project"
	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/topology"
	"warren/verify"
	"warren/verify/fault"
	"warren/verify/traffic"
)

const (
	// scratchName is the name of the temporary stack that the benchmarks deploy, change and delete. Its
	// settings are in Pulumi.bench.yaml.
	scratchName = "bench"
	// deployLog is the file in the report directory that receives the output of the scratch stack's
	// deployments.
	deployLog = "bench-deployments.log"
	// largeMemorySetting is the setting for stacks with thousands of queues or a large backlog.
	largeMemorySetting = "warren:memoryLimit=3GiB"
	// stallTimeout is how long to wait for a cluster or its clients when they make no progress.
	stallTimeout = 4 * time.Minute
)

// clusterUnderTest returns the cluster of the user's running stack. The first call heals any faults and
// deletes any queues that a killed run has left behind, because they would distort the measurements.
func (b *Bench) clusterUnderTest(ctx context.Context) (*cluster.Cluster, error) {
	if b.testedCluster != nil {
		return b.testedCluster, nil
	}
	outputs, err := b.Outputs(ctx)
	if err != nil {
		return nil, err
	}
	if outputs.Stack == scratchName {
		return nil, fmt.Errorf("stack %s is reserved, because the benchmarks deploy and delete it: measure "+
			"another stack, such as dev", scratchName)
	}
	b.testedCluster, err = verify.Open(ctx, outputs, func(line string) { b.logf("%s", line) })
	if err != nil {
		return nil, err
	}
	if err := b.prepareTestedCluster(ctx); err != nil {
		b.closeTestedCluster()
		return nil, err
	}
	b.run.Stack = b.testedCluster.Stack()
	b.run.Series = outputs.RabbitMQSeries
	return b.testedCluster, nil
}

func (b *Bench) prepareTestedCluster(ctx context.Context) error {
	c := b.testedCluster
	if err := checkRunsChosenImage(ctx, c); err != nil {
		return err
	}
	if err := deleteBenchmarkQueues(ctx, c); err != nil {
		return err
	}
	return waitRecovered(ctx, c)
}

// checkRunsChosenImage returns an error if the user has chosen an image that the cluster does not run,
// because one report would then mix the results of two images.
func checkRunsChosenImage(ctx context.Context, c *cluster.Cluster) error {
	if !testimage.IsChosen() {
		return nil
	}
	name := c.Outputs().Nodes[0].Container
	node, err := c.Inspect(ctx, name)
	if err != nil {
		return err
	}
	chosen, err := c.DockerOf(name).ImageInspect(ctx, testimage.Reference())
	if err != nil && !cerrdefs.IsNotFound(err) {
		return err
	}
	if chosen.ID != node.Image {
		return fmt.Errorf("%s is %s, but stack %s runs another image: measure a stack whose warren:image is %[2]s",
			testimage.Variable, testimage.Reference(), c.Stack())
	}
	return nil
}

func (b *Bench) closeTestedCluster() {
	if b.testedCluster != nil {
		_ = b.testedCluster.Close() // Only idle connections remain.
	}
	b.testedCluster = nil
}

// controlCluster returns a cluster that matches the stack under test, except that it uses the default
// failure detection of Erlang, RabbitMQ and HAProxy.
func (b *Bench) controlCluster(ctx context.Context) (*cluster.Cluster, error) {
	return b.clusterWith(ctx, detectionSetting(topology.DetectStock))
}

// clusterWith returns a cluster that matches the stack under test, except for one setting.
func (b *Bench) clusterWith(ctx context.Context, setting string) (*cluster.Cluster, error) {
	c, err := b.clusterUnderTest(ctx)
	if err != nil {
		return nil, err
	}
	settings, err := matchingSettings(ctx, c)
	if err != nil {
		return nil, err
	}
	s, err := b.ensureScratch(ctx, append(settings, setting)...)
	if err != nil {
		return nil, err
	}
	return s.cluster, nil
}

// detectionSetting returns the stack setting that selects the failure detection mode d.
func detectionSetting(d topology.FailureDetection) string {
	return "warren:failureDetection=" + string(d)
}

// matchingSettings returns the settings for a stack with the same nodes and image as c. It returns a
// skipError if c uses TLS or several hosts.
func matchingSettings(ctx context.Context, c *cluster.Cluster) ([]string, error) {
	outputs := c.Outputs()
	switch {
	case c.TLS() != nil:
		return nil, skipError("the control cluster does not support TLS: measure a stack with warren:tls off")
	case len(outputs.Hosts) > 0:
		return nil,
			skipError("the control cluster runs on a single Docker engine: measure a stack without warren:hosts")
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
	if err != nil {
		return nil, err
	}
	return []string{
		"warren:image=" + first.Config.Image, "warren:series=" + outputs.RabbitMQSeries,
		"warren:nodes=" + string(list),
	}, nil
}

// scratchStack is the temporary stack that the benchmarks deploy, change and delete.
type scratchStack struct {
	root string // the project directory
	// settings apply to every deployment, for example "warren:image=warren/rabbitmq:4.3".
	settings     []string
	restartCount int    // the number of rolling restarts so far; see config
	logPath      string // the file that receives the output of deployments

	cluster *cluster.Cluster
}

// ensureScratch returns a scratch stack with the given settings. It reuses the running scratch stack if the
// settings match, and deploys a new stack otherwise.
func (b *Bench) ensureScratch(ctx context.Context, settings ...string) (*scratchStack, error) {
	if b.scratch != nil && slices.Equal(b.scratch.settings, settings) {
		return b.scratch, nil
	}
	return b.newScratch(ctx, settings...)
}

// newScratch removes any existing scratch stack and deploys a new one.
func (b *Bench) newScratch(ctx context.Context, settings ...string) (*scratchStack, error) {
	b.removeScratch(ctx)
	root, err := project.Find(".")
	if err != nil {
		return nil, err
	}
	b.logf("  deploying stack %s %s", scratchName, strings.Join(settings, " "))
	s := &scratchStack{root: root, settings: settings, logPath: filepath.Join(b.ReportDir, deployLog)}
	b.scratch = s
	// Start with Down, because a killed run may have left the stack behind.
	err = s.runSteps(ctx, (*deploy.Stack).Down)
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
	// The report names the user's stack if a benchmark has used it, and the scratch stack otherwise.
	if b.testedCluster == nil {
		b.run.Stack = scratchName
		b.run.Series = cmp.Or(b.run.Series, outputs.RabbitMQSeries)
	}
	// verify.Open would keep the stack's lock, for which the benchmarks' own deployments would then wait.
	s.cluster, err = cluster.Open(outputs)
	if err != nil {
		return nil, err
	}
	return s, fault.CheckUnprotected(ctx, s.cluster)
}

// unmountFaultyDisks takes all nodes off their faulty disks, even if ctx has been cancelled.
func (b *Bench) unmountFaultyDisks(ctx context.Context) {
	b.cleanUp(ctx, func(ctx context.Context) error {
		return parallel.Each(b.onFaultyDisks, func(c *cluster.Cluster) error {
			if err := fault.HealAll(ctx, c); err != nil {
				return err
			}
			return waitRecovered(ctx, c)
		})
	})
	b.onFaultyDisks = nil
}

// removeScratch deletes the scratch stack if it was deployed, even if ctx has been cancelled.
func (b *Bench) removeScratch(ctx context.Context) {
	s := b.scratch
	if s == nil {
		return
	}
	b.unmountFaultyDisks(ctx) // A volume cannot be deleted while a disk is mounted on it.
	b.scratch = nil
	if s.cluster != nil {
		_ = s.cluster.Close() // Only idle connections remain.
	}
	b.cleanUp(ctx, func(ctx context.Context) error { return s.runSteps(ctx, (*deploy.Stack).Down) })
}

func (s *scratchStack) up(ctx context.Context) error { return s.runSteps(ctx, (*deploy.Stack).Up) }

// rollingRestart causes a rolling restart by deploying a new heartbeat setting to all nodes.
func (s *scratchStack) rollingRestart(ctx context.Context) error {
	s.restartCount++
	return s.up(ctx)
}

// config returns the settings of the next deployment. Each rolling restart uses
// a heartbeat that differs from the previous one: 31 s, 32 s and so on.
func (s *scratchStack) config() []string {
	if s.restartCount == 0 {
		return s.settings
	}
	return append(slices.Clone(s.settings), fmt.Sprintf("warren:heartbeatSeconds=%d", 30+s.restartCount))
}

// runSteps opens the stack with its current settings and runs steps such as [deploy.Stack.Up] in order.
func (s *scratchStack) runSteps(
	ctx context.Context, steps ...func(*deploy.Stack, context.Context) error,
) error {
	log, err := os.OpenFile(s.logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	// If a setting occurs twice, its last value is used.
	config := append([]string{"warren:image=" + testimage.Reference()}, s.config()...)
	d, err := deploy.Open(ctx, s.root, scratchName, deploy.Options{Config: config, Stdout: log, Stderr: log})
	if err != nil {
		return err
	}
	for _, step := range steps {
		if err := step(d, ctx); err != nil {
			return fmt.Errorf("stack %s (see %s): %w", scratchName, s.logPath, err)
		}
	}
	return nil
}

// replaceVolume removes a node's container and volume, and deploys the stack to recreate them.
func (s *scratchStack) replaceVolume(ctx context.Context, node topology.NodeOutput) error {
	engine := s.cluster.DockerOf(node.Container)
	if err := engine.Remove(ctx, node.Container); err != nil {
		return err
	}
	if err := engine.RemoveVolume(ctx, node.Container+topology.VolumeSuffix); err != nil {
		return err
	}
	return s.up(ctx)
}

// waitRecovered waits until the cluster is healthy. It fails if the cluster makes no progress for
// stallTimeout.
func waitRecovered(ctx context.Context, c *cluster.Cluster) error {
	return doctor.WaitRecovered(ctx, c, stallTimeout)
}

// injectAndHeal injects the named fault on the leader of queue, heals it after hold, and waits until the
// cluster has recovered. It returns the time at which the healing started.
func injectAndHeal(
	ctx context.Context, c *cluster.Cluster, name, queue string, hold time.Duration,
) (healingStartedAt time.Time, err error) {
	f, err := fault.Find(name)
	if err != nil {
		return healingStartedAt, err
	}
	injection, err := f.Inject(ctx, c, fault.Target{VHost: traffic.VHost, Queue: queue})
	if err != nil {
		return healingStartedAt, err
	}
	_ = wait.Sleep(ctx, hold) // waitRecovered reports a cancelled ctx.
	healingStartedAt = time.Now()
	if err := injection.Heal(context.WithoutCancel(ctx)); err != nil {
		return healingStartedAt, err
	}
	return healingStartedAt, waitRecovered(ctx, c)
}
