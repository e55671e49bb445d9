//go:build cluster

package firstrun

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/tempnode"
	"warren/internal/testimage"
	"warren/test/livestack"
	"warren/topology"
	"warren/topology/stackconfig"
)

// These are internals of RabbitMQ that Warren depends on. The self-test boots a temporary node from an
// image to check that they work. testdata/broken.Dockerfile renames the internals that its RENAME argument
// lists, to produce images on which the self-test must fail.
const (
	neededForDeployments = "rabbit_quorum_queue:transfer_leadership"
	neededForRestores    = "ra_server_proc:force_shrink_members_to_current_member"
	// Prompt elections are Warren's feature that starts a queue's leader election as soon as the leader's node
	// is lost.
	neededForElections = "ra_server_proc:ping"
	neededForLossCheck = "rabbit_fifo:peek"
	// This is not a function, but a key in the state of a quorum queue.
	neededForMessages = "rabbit_fifo:num_ready_messages"
)

// failedFeatures runs the self-test, and returns the features that have failed.
func failedFeatures(t *testing.T, o tempnode.SelfTestOptions) (features []topology.Feature) {
	t.Helper()
	client, err := engine.Connect(topology.Host{})
	require.NoError(t, err)
	defer client.Close()
	start := time.Now()
	result, err := tempnode.SelfTest(t.Context(), client, o)
	require.NoError(t, err)
	t.Logf("RabbitMQ %s on OTP %d: %d ms after booting, %.1f s in total. Failures: %v", result.RabbitMQ,
		result.OTP, result.Milliseconds, time.Since(start).Seconds(), result.Failures)
	for _, failure := range result.Failures {
		features = append(features, failure.Feature)
	}
	return features
}

func TestNoFeatureDependsOnADefaultOfTheImage(t *testing.T) {
	o := tempnode.SelfTestOptions{
		Image: buildImage(t, "denying", testimage.Reference()), Series: testimage.Series(),
	}
	assert.Empty(t, failedFeatures(t, o))

	var err error
	o.Cluster, err = stackconfig.New("prod", topology.Config{
		Image:        "rabbitmq:" + o.Series.String(),
		RabbitMQConf: "default_queue_type = quorum\ndeprecated_features.permit.transient_nonexcl_queues = false",
	})
	require.NoError(t, err)
	assert.Empty(t, failedFeatures(t, o), "with the operator's own settings")
}

//cluster:long
func TestSelfTest(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	for _, tag := range []string{"3.10", "4.0"} {
		series, _ := topology.SeriesOfTag(tag)
		assert.Empty(t, failedFeatures(t, tempnode.SelfTestOptions{Image: testimage.Of(tag), Series: series}))
	}

	for name, want := range map[string][]topology.Feature{
		"":                   nil,
		neededForMessages:    {topology.FeatureMessages, topology.FeatureBackup},
		neededForDeployments: {topology.FeatureDeployment},
		neededForRestores:    {topology.FeatureBackup},
		neededForElections:   {topology.FeaturePromptElection},
		neededForLossCheck:   {topology.FeatureLossCheck},
	} {
		o := tempnode.SelfTestOptions{
			Image: buildImage(t, "broken", testimage.Reference(), "RENAME="+name), Series: testimage.Series(),
		}
		assert.Equal(t, want, failedFeatures(t, o), name)
		o.OnStart = func() { t.Error("the result for", name, "was not cached") }
		assert.Equal(t, want, failedFeatures(t, o), name)
	}
}

//cluster:long
func TestImagesWithBrokenInternals(t *testing.T) {
	unusable := buildImage(t, "broken", testimage.Reference(), "RENAME="+neededForDeployments)
	degraded := buildImage(t, "broken", testimage.Reference(),
		"RENAME="+neededForRestores+" "+neededForElections+" "+neededForLossCheck)
	const refusal = "rabbit_quorum_queue:transfer_leadership/2 is missing"

	t.Log("a first deployment is refused before anything is created")
	s := livestack.New(t, map[string]any{"warren:image": unusable})
	_, err := s.Up(t.Context())
	require.ErrorContains(t, err, refusal)
	s.AssertNothingLeft()

	t.Log("a feature that protects messages is only turned off once that has been accepted")
	s.Configure(map[string]any{"warren:image": degraded})
	preview, err := s.Warren("preview").CombinedOutput()
	require.Error(t, err)
	assert.Contains(t, string(preview), `the feature "loss check" does not work`)
	assert.Contains(t, string(preview), `warren:acceptLostFeatures: ["loss check","backup"]`)
	_, err = s.Up(t.Context())
	require.ErrorContains(t, err, "warren:acceptLostFeatures")
	s.AssertNothingLeft()
	s.Configure(map[string]any{"warren:acceptLostFeatures": []string{"loss check", "backup"}})
	result, err := s.Up(t.Context())
	require.NoError(t, err)
	assert.Contains(t, result.StdOut, `warning: the feature "prompt elections" does not work`)
	// Check two of the Erlang modules that Warren runs in each node. node_pulse, which reports the node's
	// health to Warren's agent, must still run. prompt_election needs the renamed function, so it must not
	// run.
	running, err := s.Shell("docker exec warren-prod-rabbit1 rabbitmqctl eval " +
		"'[is_pid(whereis(Module)) || Module <- [node_pulse, prompt_election]].'")
	require.NoError(t, err)
	assert.Contains(t, running, "[true,false]")
	for _, command := range []string{"status", "doctor"} {
		output, _ := s.Warren(command).CombinedOutput() // The exit status depends on other findings.
		assert.Contains(t, string(output), "prompt elections: is disabled", command)
	}

	t.Log("without the loss check, the loss of a restart is unknown")
	_, err = s.Shell("docker exec warren-prod-rabbit1 rabbitmqctl eval 'rabbit_amqqueue:declare(" +
		`rabbit_misc:r(<<"/">>, queue, <<"local">>), true, false, ` +
		`[{<<"x-queue-leader-locator">>, longstr, <<"client-local">>}], none, <<"test">>).'`)
	require.NoError(t, err)
	stop, err := s.Warren("stop", "rabbit1", "--yes").CombinedOutput()
	require.Error(t, err)
	assert.Contains(t, string(stop), "--accept-loss")

	t.Log("neither a refused backup nor a refused upgrade touches a node")
	const inspectStartTimes = "docker inspect --format '{{.Id}} {{.State.StartedAt}}' warren-prod-rabbit{1,2,3}"
	before, err := s.Shell(inspectStartTimes)
	require.NoError(t, err)
	dir := t.TempDir()
	output, err := s.Warren("backup", filepath.Join(dir, "backup"), "--key", filepath.Join(dir, "key"), "--yes").
		CombinedOutput()
	require.Error(t, err)
	assert.Contains(t, string(output),
		"`warren backup` is unavailable, because the backup could not be restored")
	s.Configure(map[string]any{"warren:image": unusable})
	_, err = s.Up(t.Context())
	require.ErrorContains(t, err, refusal)
	after, err := s.Shell(inspectStartTimes)
	require.NoError(t, err)
	assert.Equal(t, before, after)
}
