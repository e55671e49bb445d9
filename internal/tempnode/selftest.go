package tempnode

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/moby/api/types/mount"

	"warren/internal/engine"
	"warren/internal/rabbitmq/erlang"
	"warren/topology"
)

// selfTestConf is the rabbitmq.conf of the self-test's node. It makes the node log only errors, because if
// RabbitMQ exits, [Node.Boot] reports only the beginning of the log, which must therefore show the cause.
const selfTestConf = "log.console = true\nlog.console.level = error\nlog.file = false\n"

// SelfTest tests Warren's Erlang modules against the RabbitMQ version in an image, which must be on the
// engine. It calls onStart before it boots a node for the test, which takes several seconds.
//
// The result depends only on the content of the image and on the version of the modules. A result without
// failures is therefore stored in the user's cache directory, and the test is not repeated. A feature only
// counts as failed if it fails twice, because a single failure may be caused by an overloaded machine.
//
// An error means that the test could not run. Features that do not work are listed in the result.
func SelfTest(
	ctx context.Context, docker *engine.Client, image string, series topology.Series, onStart func(),
) (topology.SelfTest, error) {
	fingerprint, err := docker.ImageFingerprint(ctx, image)
	if err != nil {
		return topology.SelfTest{}, err
	}
	cache := cacheFile(fmt.Sprintf("%s-%s-%s.json", fingerprint, series, erlang.Version()))
	if result, found := readResult(cache); found {
		return result, nil
	}
	onStart()
	result, err := runSelfTest(ctx, docker, image, series)
	if err != nil && ctx.Err() == nil {
		// On an overloaded machine, rabbitmqctl can fail to connect to the booting node.
		result, err = runSelfTest(ctx, docker, image, series)
	}
	if err != nil {
		return topology.SelfTest{}, err
	}
	if len(result.Failures) > 0 {
		second, err := runSelfTest(ctx, docker, image, series)
		if err != nil {
			return topology.SelfTest{}, err
		}
		result.Failures = slices.DeleteFunc(result.Failures, func(f topology.FeatureFailure) bool {
			return second.Check(f.Feature) == nil
		})
	}
	result.Images = []string{fingerprint}
	if len(result.Failures) == 0 {
		writeResult(cache, result)
	}
	return result, nil
}

// runSelfTest boots a temporary node and runs the test on it once, without using the cache.
func runSelfTest(
	ctx context.Context, docker *engine.Client, image string, series topology.Series,
) (result topology.SelfTest, err error) {
	// With its data in memory, the test does not wait for the disk, and does not fail if the disk is nearly
	// full.
	inMemory := mount.Mount{Type: mount.TypeTmpfs}
	node, err := Create(ctx, docker, Options{Image: image, Name: "selftest", Data: inMemory})
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, node.Close()) }()
	files := []engine.File{
		{Path: topology.RabbitMQConfPath, Content: selfTestConf},
		{Path: topology.EnabledPluginsPath, Content: "[].\n"},
	}
	// Ignore the image's own configuration files, which may need the network or declare queues.
	env := []string{"RABBITMQ_CONFIG_FILES=/absent", "RABBITMQ_ADVANCED_CONFIG_FILE=/absent"}
	err = node.Boot(ctx, BootOptions{Files: files, Env: env}, func(ctx context.Context) (err error) {
		result, err = erlang.SelfTest(ctx, docker.Evaluator(node.ID), series)
		return err
	})
	return result, err
}

// ForgetSelfTests removes all results from the cache, so that every image is tested again.
func ForgetSelfTests() error { return os.RemoveAll(cacheFile("")) }

// cacheFile returns the path of a file in the cache, or of the cache's directory if name is empty. It
// returns "" if the user has no cache directory.
func cacheFile(name string) string {
	directory, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	return filepath.Join(directory, "warren", "self-tests", name)
}

func readResult(file string) (result topology.SelfTest, found bool) {
	text, err := os.ReadFile(file)
	if err != nil {
		return topology.SelfTest{}, false
	}
	// A file that cannot be parsed counts as missing, because another process may still be writing it.
	if err := json.Unmarshal(text, &result); err != nil {
		return topology.SelfTest{}, false
	}
	return result, result.HasRun()
}

// writeResult stores a result in the cache. It ignores errors, because their only effect is that the test
// runs again.
func writeResult(file string, result topology.SelfTest) {
	text, err := json.Marshal(result)
	if file == "" || err != nil {
		return
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return
	}
	_ = os.WriteFile(file, text, 0o600)
}
