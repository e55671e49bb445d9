//go:build cluster

package repair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/test/livetest"
)

// TestAMajorityThatDoesNotRespond leaves no node serving clients. The agents must restart the nodes whose
// Erlang VM is frozen, and no other node.
//
//cluster:long
func TestAMajorityThatDoesNotRespond(t *testing.T) {
	_, c := deploy(t, nil)
	fillQueue(t, c, "frozen")
	fillQueue(t, c, "paused")
	majority, remaining := c.Nodes()[:2], c.Nodes()[2]

	t.Run("frozen", func(t *testing.T) {
		before := startTimes(t, c)
		for _, node := range majority {
			_, err := c.DockerOn(node.Host).RunAsRabbitMQ(t.Context(), node.Container, "",
				"bash", "-c", "kill -STOP $(pidof beam.smp)")
			require.NoError(t, err)
		}
		for _, node := range majority {
			awaitReport(t, c, node, 2*frozenVMTime, node.Name+" to serve again", func(report peer.Node) bool {
				return report.Repairs[peer.VMFrozen] == 1 && report.Serving
			})
		}
		livetest.WaitHealthy(t, c)
		assert.Equal(t, before[remaining.Name], startTimes(t, c)[remaining.Name])
		requireAllMessages(t, c, majority[0], "frozen")
	})
	t.Run("paused", func(t *testing.T) {
		assertNoRepairs := watchRepairs(t, c)
		for _, node := range majority {
			require.NoError(t, c.Pause(t.Context(), node.Container))
		}
		time.Sleep(frozenVMTime)
		for _, node := range majority {
			require.NoError(t, c.Unpause(t.Context(), node.Container))
		}
		// Their agents were paused too, so they can only act now.
		time.Sleep(quickRepairTime)
		livetest.WaitHealthy(t, c)
		assertNoRepairs()
		requireAllMessages(t, c, majority[1], "paused")
	})
}
