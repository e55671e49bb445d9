package fault

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/checker"
)

func TestFaultsAreComplete(t *testing.T) {
	seen := map[string]bool{}
	for _, f := range All() {
		t.Run(f.Name, func(t *testing.T) {
			assert.Regexp(t, `^[a-z]+(-[a-z0-9]+)*$`, f.Name)
			assert.False(t, seen[f.Name], "duplicate name")
			assert.True(t, strings.HasSuffix(f.Description, "."), "the description must be a sentence")
			assert.NotNil(t, f.Inject)
			for path, bound := range f.Expect.MaxOutage {
				assert.Positive(t, bound, "limit for path %q", path)
			}
			seen[f.Name] = true
		})
	}
}

// The checker allows a classic queue to lose messages unless the fault declares, in Expect.Spares, that it
// does not affect the queue's node. A missing declaration would therefore hide lost messages.
func TestFaultsSpareWhatTheyDoNotTouch(t *testing.T) {
	// These faults affect only a node that does not lead the queue, and therefore spare the queue's own node.
	// The faults of the load balancer spare all nodes.
	followerFaults := regexp.MustCompile(
		`^(follower-(killed|stopped)|node-reset|volume-lost|clock-.*|(wal|segment|snapshot|metadata)-corrupted)$`)
	for _, f := range All() {
		var want checker.Spared
		switch {
		case strings.Contains(f.Name, "load-balancer"):
			want = checker.AllNodes
		case followerFaults.MatchString(f.Name):
			want = checker.QueueNode
		}
		assert.Equal(t, want, f.Expect.Spares, f.Name)
	}
}

func TestFindReportsUnknownFault(t *testing.T) {
	f, err := Find("pair-partitioned")
	require.NoError(t, err)
	assert.Equal(t, "pair-partitioned", f.Name)
	_, err = Find("earthquake")
	assert.ErrorContains(t, err, `unknown fault "earthquake"`)
}

// The raft-chaos fault uses RabbitMQ's built-in chaos testing, and is not available on release series 4.2.
func TestRaftChaosNeedsItsSeries(t *testing.T) {
	f, err := Find("raft-chaos")
	require.NoError(t, err)
	for series, wantErr := range map[string]string{
		"4.3": "", "4.2": "the stack runs 4.2", "?": "not a RabbitMQ series",
	} {
		c, err := cluster.Open(topology.Outputs{ManagementURL: "http://127.0.0.1:15671", RabbitMQSeries: series})
		require.NoError(t, err)
		defer c.Close()
		if wantErr == "" {
			assert.NoError(t, f.Available(c))
		} else {
			assert.ErrorContains(t, f.Available(c), wantErr)
		}
	}
}

func TestFaultsThatNeedMoreNodesAreNotAvailable(t *testing.T) {
	c, err := cluster.Open(topology.Outputs{
		ManagementURL: "http://127.0.0.1:15671", Nodes: []topology.NodeOutput{{Name: "rabbit1"}, {Name: "rabbit2"}},
	})
	require.NoError(t, err)
	defer c.Close()
	for _, name := range []string{"majority-killed", "leader-partitioned", "pair-partitioned", "node-reset",
		"rolling-restart"} {
		f, err := Find(name)
		require.NoError(t, err)
		assert.EqualError(t, f.Available(c), "needs 3 nodes, but the stack has 2", name)
	}
	f, err := Find("majorities-ring")
	require.NoError(t, err)
	assert.EqualError(t, f.Available(c), "needs 5 nodes, but the stack has 2")
}

func TestFaultsRefuseAProtectedStack(t *testing.T) {
	c, err := cluster.Open(topology.Outputs{ManagementURL: "http://127.0.0.1:1", Protected: true})
	require.NoError(t, err)
	defer c.Close()
	for _, name := range []string{
		"all-nodes-killed", "all-nodes-paused-2s", "all-nodes-cpu-throttled", "raft-chaos", "all-nodes-power-lost",
		"load-balancer-reloading", "host-packets-delayed-5ms",
	} {
		f, err := Find(name)
		require.NoError(t, err)
		_, err = f.Inject(t.Context(), c, Target{})
		require.ErrorIs(t, err, ErrProtected, name)
	}
	assert.ErrorIs(t, UseFaultyDisks(t.Context(), c), ErrProtected)
}
