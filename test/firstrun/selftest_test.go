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
	"warren/test/livestack"
	"warren/topology"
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
	// This is not a function, but a key in the state of a quorum queue.
	neededForMessages = "rabbit_fifo:num_ready_messages"
)

//cluster:long
func TestSelfTest(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	client, err := engine.Connect(topology.Host{})
	require.NoError(t, err)
	defer client.Close()
	failedFeatures := func(image, tag string) []topology.Feature {
		series, _ := topology.SeriesOfTag(tag)
		start := time.Now()
		result, err := tempnode.SelfTest(t.Context(), client, image, series, func() {})
		require.NoError(t, err)
		t.Logf("RabbitMQ %s on OTP %d: %d ms after booting, %.1f s in total. Failures: %v", result.RabbitMQ,
			result.OTP, result.Milliseconds, time.Since(start).Seconds(), result.Failures)
		var features []topology.Feature
		for _, failure := range result.Failures {
			features = append(features, failure.Feature)
		}
		return features
	}

	for _, tag := range []string{"3.10", "4.0", "4.3"} {
		assert.Empty(t, failedFeatures("warren/rabbitmq:"+tag, tag), tag)
	}
	// The default image has passed in the loop above, so its result is cached. SelfTest calls the function
	// only if it starts a test.
	_, err = tempnode.SelfTest(t.Context(), client, topology.LocalImage, topology.NewestSeries, func() {
		t.Error("an image that has passed was tested again")
	})
	require.NoError(t, err)

	wantFailuresByInternal := map[string][]topology.Feature{
		neededForMessages:    {topology.FeatureMessages, topology.FeatureBackup},
		neededForDeployments: {topology.FeatureDeployment},
		neededForRestores:    {topology.FeatureBackup},
		neededForElections:   {topology.FeaturePromptElection},
	}
	for name, want := range wantFailuresByInternal {
		image := buildImage(t, "broken", topology.LocalImage, "RENAME="+name)
		assert.Equal(t, want, failedFeatures(image, "4.3"), name)
	}
}

//cluster:long
func TestImagesWithBrokenInternals(t *testing.T) {
	unusable := buildImage(t, "broken", topology.LocalImage, "RENAME="+neededForDeployments)
	degraded := buildImage(t, "broken", topology.LocalImage,
		"RENAME="+neededForRestores+" "+neededForElections)
	const refusal = "rabbit_quorum_queue:transfer_leadership/2 is missing"

	t.Log("a first deployment is refused before anything is created")
	s := livestack.New(t, map[string]any{"warren:image": unusable})
	_, err := s.Up(t.Context())
	require.ErrorContains(t, err, refusal)
	s.AssertNothingLeft()

	t.Log("optional features are turned off with a warning")
	s.Configure(map[string]any{"warren:image": degraded})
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
