//go:build cluster

package daytwo

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/livestack"
)

// The tests in this file repeatedly kill Pulumi in the middle of a deployment.
const (
	// minKills is the minimum number of kills for each kind of deployment.
	minKills = 10
	// killsPerRound is the number of consecutive kills after which a deployment is allowed to finish.
	killsPerRound = 5
	// seedVariable is the environment variable that sets the random seed.
	seedVariable = "WARREN_SEED"
)

// newRandom returns a random source and logs its seed, so that a failure can be reproduced.
func newRandom(t *testing.T) *rand.Rand {
	t.Helper()
	seed := uint64(time.Now().UnixNano())
	if text := os.Getenv(seedVariable); text != "" {
		var err error
		seed, err = strconv.ParseUint(text, 10, 64)
		require.NoError(t, err)
	}
	t.Logf("random seed: %s=%d", seedVariable, seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// killDeployments runs a deployment repeatedly and kills it at a random time, until a run finishes. After
// killsPerRound kills, it lets the deployment finish. It returns the number of kills.
//
// usualDuration is about how long an uninterrupted deployment takes. Each run is killed within the first
// third of that time. The later stages of the deployment are still reached, because each run resumes where
// the previous run was killed.
func killDeployments(
	t *testing.T, s *livestack.Stack, random *rand.Rand, usualDuration time.Duration,
) (killed int) {
	t.Helper()
	for ; killed < killsPerRound; killed++ {
		if !s.UpAndKill(time.Duration(random.Int64N(int64(usualDuration / 3)))) {
			return killed
		}
	}
	s.WarrenUp()
	return killed
}

// TestKilledRollingRestarts kills Pulumi at random times during rolling restarts. The next deployment must
// resume the restart, and two nodes must never be down at the same time.
//
//cluster:long
func TestKilledRollingRestarts(t *testing.T) {
	random := newRandom(t)
	s := livestack.New(t, nil)
	c := openHealthy(t, s.MustUp())
	underTraffic(t, c, "killed restarts", maxRestartGap, func() {
		s.Configure(map[string]any{"warren:heartbeatSeconds": 20})
		// A rolling restart replaces seven resources: three nodes, their join jobs, and the node template.
		usualDuration := requireUpReplaces(t, s, 7)
		for killed, round := 0, 1; killed < minKills; round++ {
			s.Configure(map[string]any{"warren:heartbeatSeconds": 20 + round})
			killed += killDeployments(t, s, random, usualDuration)
			requireHealthy(t, c)
			requireHeartbeat(t, c, 20+round)
		}
	})
	requireHealthy(t, c)
	s.Destroy()
}

// requireHeartbeat requires that every node runs with the given heartbeat setting.
func requireHeartbeat(t *testing.T, c *cluster.Cluster, heartbeat int) {
	t.Helper()
	for _, node := range c.Nodes() {
		output, err := c.Run(t.Context(), node.Container, "rabbitmqctl", "eval",
			"{ok, S} = application:get_env(rabbit, heartbeat), S.")
		require.NoError(t, err)
		require.Equal(t, fmt.Sprint(heartbeat), output, node.Name)
	}
}

// TestKilledScaleIns kills Pulumi at random times during scale-ins. The next deployment must complete them.
//
//cluster:long
func TestKilledScaleIns(t *testing.T) {
	random := newRandom(t)
	s := livestack.New(t, nil)
	c := openHealthy(t, s.MustUp())
	// The queue asks for four replicas, so it has one on every node, whether there are three nodes or four.
	declareQuorumQueue(t, c, "asks-for-four", 4)
	underTraffic(t, c, "killed scale-ins", maxScaleGap, func() {
		for killed := 0; killed < minKills; {
			s.Configure(map[string]any{"warren:nodes": 4})
			start := time.Now()
			s.MustUp()
			// The duration of the scale-out serves as an estimate for the scale-in.
			usualDuration := time.Since(start)
			requireMembers(t, c, "asks-for-four", 4)
			s.Configure(map[string]any{"warren:nodes": 3})
			killed += killDeployments(t, s, random, usualDuration)
			requireNoTrace(t, s, c, "rabbit4")
			requireMembers(t, c, "asks-for-four", 3)
		}
	})
	requireHealthy(t, c)
	s.Destroy()
}

// TestKilledScaleInIsReverted kills Pulumi in the middle of a scale-in, and then adds the node again. A job
// that the killed deployment left running must not go on to remove the node.
//
//cluster:long
func TestKilledScaleInIsReverted(t *testing.T) {
	random := newRandom(t)
	s := livestack.New(t, map[string]any{"warren:nodes": 4})
	c := openHealthy(t, s.MustUp())
	declareQuorumQueue(t, c, "asks-for-four", 4)
	underTraffic(t, c, "a reverted scale-in", maxScaleGap, func() {
		const times = 3
		for range times {
			s.Configure(map[string]any{"warren:nodes": 3})
			require.True(t, s.UpAndKillDuringReconcile(time.Duration(random.Int64N(int64(5*time.Second)))))
			s.Configure(map[string]any{"warren:nodes": 4})
			s.WarrenUp()
			requireHealthy(t, c)
			requireMembers(t, c, "asks-for-four", 4)
		}
	})
	s.Destroy()
}
