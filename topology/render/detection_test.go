package render_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/render"
	"warren/topology/stackconfig"
)

// longestPause is the longest pause of an Erlang virtual machine that must not be treated as a failure.
const longestPause = 2 * time.Second

func TestPausesAreNotTreatedAsFailures(t *testing.T) {
	for mode, d := range render.Detections {
		if d.NetTickTime > 0 {
			// Erlang considers a silent node to be down after three quarters of net_ticktime at the earliest.
			assert.Greater(t, d.NetTickTime*3/4, longestPause+time.Second,
				"%s: Erlang's lower bound must exceed the pause by a margin", mode)
			assert.Zero(t, d.NetTickTime%time.Second, "%s: net_ticktime is in whole seconds", mode)
		}
		// timeToMarkDown is how long HAProxy takes to mark a server as down if every check times out. That takes
		// Fall failed checks in a row, with a pause of FastInterval between them.
		timeToMarkDown := time.Duration(d.Fall)*d.CheckTimeout + time.Duration(d.Fall-1)*d.FastInterval
		assert.Greater(t, timeToMarkDown, longestPause+time.Second,
			"%s: HAProxy's checks must outlast the pause by a margin", mode)
	}
}

func TestFastDetectionIsFast(t *testing.T) {
	d := render.Detections[topology.DetectFast]
	assert.LessOrEqual(t, d.CheckInterval+time.Duration(d.Fall-1)*d.FastInterval, time.Second,
		"a dead node must be detected within a second")
	// On an idle connection, Erlang sends a tick every quarter of net_ticktime. The TCP timeout starts only
	// then.
	assert.LessOrEqual(t, d.UserTimeout+d.NetTickTime/4, 4*time.Second,
		"an isolated node must be detected within four seconds, even if only ticks are sent")
}

func TestRelaxedDetectionIsSlowerThroughout(t *testing.T) {
	fast, relaxed := render.Detections[topology.DetectFast], render.Detections[topology.DetectRelaxed]
	assert.Greater(t, relaxed.UserTimeout, fast.UserTimeout)
	assert.Greater(t, relaxed.NetTickTime, fast.NetTickTime)
	assert.Greater(t, relaxed.CheckInterval, fast.CheckInterval)
	assert.Greater(t, relaxed.CheckTimeout, fast.CheckTimeout)
	assert.Greater(t, relaxed.ConnectTimeout, fast.ConnectTimeout)
}

// Fast detection starts Raft elections as soon as a leader's node is down (the module prompt_election). The
// other modes keep Raft's random wait before an election, so that a node that returns quickly keeps its
// leaders.
func TestOnlyFastDetectionElectsPromptly(t *testing.T) {
	for mode, d := range render.Detections {
		assert.Equal(t, mode == topology.DetectFast, d.PromptElection, mode)
		cluster, err := stackconfig.New("test", topology.Config{FailureDetection: mode})
		require.NoError(t, err)
		modules := render.ErlangModules(cluster, topology.SelfTest{})
		assert.Equal(t, d.PromptElection, strings.Contains(modules, "prompt_election"), mode)
	}
}

func TestNodesDoNotStartModulesThatFailedTheSelfTest(t *testing.T) {
	cluster, err := stackconfig.New("test", topology.Config{})
	require.NoError(t, err)
	var selfTest topology.SelfTest
	// The JSON maps each of Warren's Erlang modules that a node starts to the module's argument. 15700 is the
	// agent's port, topology.AgentPort.
	assert.JSONEq(t, `{"quiet_logins": "warren-agent", "node_repair": "/dev/shm/warren-inspection.json",
		"replica_guard": "/var/lib/rabbitmq/warren-replicas",
		"node_pulse": 15700, "prompt_election": null, "channel_reserve": 10673, "default_limit": null,
		"peer_addresses": ["rabbit1", "rabbit2", "rabbit3"], "quick_shutdown": null,
		"consume_guard": null, "letter_tracker": null, "temp_queues": true,
		"burst_guard": {"highCredit": 400, "lowCredit": 41, "manyChannels": 52, "portion": 20}}`,
		render.ErlangModules(cluster, selfTest))
	selfTest.Fail(topology.FeatureFailure{Feature: topology.FeaturePromptElection})
	selfTest.Fail(topology.FeatureFailure{Feature: topology.FeatureQuickShutdown})
	selfTest.Fail(topology.FeatureFailure{Feature: topology.FeatureChannelReserve})
	selfTest.Fail(topology.FeatureFailure{Feature: topology.FeatureBurstGuard})
	selfTest.Fail(topology.FeatureFailure{Feature: topology.FeatureConsumeGuard})
	selfTest.Fail(topology.FeatureFailure{Feature: topology.FeatureDefaultLimit})
	selfTest.Fail(topology.FeatureFailure{Feature: topology.FeatureLetterTracker})
	selfTest.Fail(topology.FeatureFailure{Feature: topology.FeatureTempQueues})
	selfTest.Fail(topology.FeatureFailure{Feature: topology.FeaturePeerAddresses})
	assert.JSONEq(t, `{"quiet_logins": "warren-agent", "node_repair": "/dev/shm/warren-inspection.json",
		"replica_guard": "/var/lib/rabbitmq/warren-replicas",
		"node_pulse": 15700}`,
		render.ErlangModules(cluster, selfTest))
}
