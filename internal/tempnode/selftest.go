package tempnode

import (
	"context"
	"errors"
	"fmt"

	"github.com/moby/moby/api/types/mount"

	"warren/internal/engine"
	"warren/internal/rabbitmq/erlang"
	"warren/topology"
	"warren/topology/render"
	"warren/topology/stackconfig"
)

// SelfTestOptions describes a self-test.
type SelfTestOptions struct {
	// Image must be on the engine, and Series is its RabbitMQ series.
	Image  string
	Series topology.Series
	// Cluster has the settings with which the image is tested. Nil selects the default settings.
	Cluster *topology.Cluster
	// RepeatsFailures ignores a cached result that has failures.
	RepeatsFailures bool
	// OnStart, if set, is called before a node is booted for the test, which takes several seconds.
	OnStart func()
}

// SelfTest tests Warren's Erlang modules against the RabbitMQ version in an image.
//
// The result depends only on the content of the image, the settings and the version of the modules. It is
// therefore stored in the user's cache directory, unless a test has run out of time.
//
// An error means that the test could not run. Features that do not work are listed in the result.
func SelfTest(ctx context.Context, docker *engine.Client, o SelfTestOptions) (topology.SelfTest, error) {
	fingerprint, err := docker.ImageFingerprint(ctx, o.Image)
	if err != nil {
		return topology.SelfTest{}, err
	}
	if o.Cluster == nil {
		// The defaults only depend on the series, which the tag determines.
		defaults := topology.Config{Image: "rabbitmq:" + o.Series.String()}
		o.Cluster, err = stackconfig.New(render.SelfTestNode, defaults)
		if err != nil {
			return topology.SelfTest{}, err
		}
	}
	cache := cacheFile(fingerprint, erlang.Version(), render.SelfTestFiles(o.Cluster))
	if result, found := readResult(cache); found && (len(result.Failures) == 0 || !o.RepeatsFailures) {
		return result, nil
	}
	if o.OnStart != nil {
		o.OnStart()
	}

	nodes := selfTestNodes{docker: docker, image: o.Image, cluster: o.Cluster}
	result, err := erlang.SelfTest(ctx, nodes.run, o.Series)
	if err != nil {
		return topology.SelfTest{}, err
	}
	result.Images = []string{fingerprint}
	if !result.RanOutOfTime() {
		writeResult(cache, result)
	}
	return result, nil
}

// selfTestNodes boots the nodes of one self-test.
type selfTestNodes struct {
	docker  *engine.Client
	image   string
	cluster *topology.Cluster
}

// run is an [erlang.NewNode]. It makes a second attempt, because rabbitmqctl can fail to connect to a booting
// node on an overloaded machine. That attempt leaves out the operator's own settings. They can need a plugin
// or a server, and a log that quotes them must not be shown. [Validate] reports what is wrong with them.
func (n *selfTestNodes) run(ctx context.Context, test func(context.Context, erlang.Evaluator) error) error {
	err := n.runOnce(ctx, test)
	if err == nil || ctx.Err() != nil {
		return err
	}
	plain := *n.cluster
	plain.RabbitMQConf, plain.AdvancedConfig, plain.Files = "", nil, nil
	n.cluster = &plain
	return n.runOnce(ctx, test)
}

func (n *selfTestNodes) runOnce(
	ctx context.Context, test func(context.Context, erlang.Evaluator) error,
) (err error) {
	// With its data in memory, the test does not wait for the disk, and does not fail if the disk is nearly
	// full. It is short, and a deployment waits for it, so it gets as much of the CPU as a cluster node.
	node, err := Create(ctx, n.docker, Options{
		Image: n.image, Name: render.SelfTestNode, Data: mount.Mount{Type: mount.TypeTmpfs}, IsUrgent: true,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, node.Close()) }()

	// Ignore the image's own configuration files, which may need the network or declare queues.
	options := BootOptions{Env: []string{"RABBITMQ_CONFIG_FILES=/absent"}}
	for path, content := range render.SelfTestFiles(n.cluster) {
		options.Files = append(options.Files, engine.File{Path: path, Content: content})
	}
	err = node.Boot(ctx, options, func(ctx context.Context) error {
		return test(ctx, n.docker.Evaluator(node.ID))
	})
	if err != nil {
		return fmt.Errorf("on a temporary node: %w", err)
	}
	return nil
}
