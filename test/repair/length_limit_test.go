//go:build cluster

package repair

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/test/livetest"
	"warren/topology"
)

// TestRestartsOfClassicQueuesOverTheirLimit checks that a restart either waits and names its override, or
// names the queues that lose messages.
//
//cluster:long
func TestRestartsOfClassicQueuesOverTheirLimit(t *testing.T) {
	s, c := deploy(t, nil)
	rabbit2, rabbit3 := c.Nodes()[1], c.Nodes()[2]
	fillQueue(t, c, "kept")
	for _, node := range c.Nodes() {
		fillClassicQueue(t, c, node, "full-"+node.Name, 1)
	}

	t.Run("a stopped virtual host", func(t *testing.T) {
		fillClassicQueue(t, c, rabbit2, "in-vhost", 2)
		since := time.Now()
		eval(t, c, rabbit2, crashVHost)
		awaitReport(t, c, rabbit2, timeout, "the repair", func(report peer.Node) bool {
			return report.Repairs[peer.VHostStopped] > 0 && len(report.Problems) == 0
		})
		log, err := c.Logs(t.Context(), rabbit2.Container, since, time.Now())
		require.NoError(t, err)
		assert.Regexp(t, `messages may be dropped.*in-vhost`, log)
		assert.NotRegexp(t, `messages may be dropped.*full-rabbit3`, log)
	})

	t.Run("two stopped Raft systems", func(t *testing.T) {
		started := startTimes(t, c)
		for _, node := range []topology.NodeOutput{rabbit2, rabbit3} {
			fillClassicQueue(t, c, node, "over-"+node.Name, 2)
			eval(t, c, node, stopRaftSystem)
		}
		for _, node := range []topology.NodeOutput{rabbit2, rabbit3} {
			awaitReport(t, c, node, timeout, "the obstacle", func(report peer.Node) bool {
				return slices.ContainsFunc(report.Problems, func(p peer.Problem) bool {
					return p.WouldDiscard && strings.Contains(p.Obstacle, "over-"+node.Name) &&
						!strings.Contains(p.Obstacle, "full-")
				})
			})
		}
		output, err := s.Warren("up").CombinedOutput()
		require.Error(t, err, "%s", output)
		assert.Regexp(t, `1 message over the length limit of "over-rabbit.*--accept-loss`, string(output))
		require.Equal(t, started, startTimes(t, c), "no container may be restarted without the override")

		diagnoses := livetest.Diagnoses(t, c)
		i := slices.IndexFunc(diagnoses, func(d doctor.Diagnosis) bool {
			return d.Name == string(doctor.RaftSystemStopped)
		})
		require.GreaterOrEqual(t, i, 0, "%v", diagnoses)
		advice, err := s.Shell(diagnoses[i].Fix...)
		require.NoError(t, err, advice)
		livetest.WaitHealthy(t, c)
		requireAllMessages(t, c, rabbit2, "kept")
	})

	t.Run("a planned stop", func(t *testing.T) {
		fillClassicQueue(t, c, rabbit3, "planned", 2)
		output, err := s.Warren("stop", "--all", "--yes").CombinedOutput()
		require.Error(t, err, "%s", output)
		assert.Regexp(t, `over the length limit of "planned" in virtual host "/"\..*--accept-loss`, string(output))

		output, err = s.Warren("stop", rabbit3.Name, "--yes", "--accept-loss").CombinedOutput()
		require.NoError(t, err, "%s", output)
		assert.Regexp(t, `discards 1 message over the length limit of "planned"`, string(output))
		require.NoError(t, c.Start(t.Context(), rabbit3.Container))
		livetest.WaitHealthy(t, c)
	})

	t.Run("a backup", func(t *testing.T) {
		fillClassicQueue(t, c, rabbit3, "saved", 2)
		dir := t.TempDir()
		output, err := s.Warren("backup", filepath.Join(dir, "archive"), "--key", filepath.Join(dir, "key"),
			"--yes", "--accept-loss").CombinedOutput()
		require.NoError(t, err, "%s", output)
		assert.Regexp(t, `discards 1 message over the length limit of "saved"`, string(output))
	})
}

// fillClassicQueue declares a classic queue on a node that rejects messages beyond a length of 1. It leaves
// one message ready, and all others unacknowledged.
func fillClassicQueue(t *testing.T, c *cluster.Cluster, node topology.NodeOutput, name string, messages int) {
	t.Helper()
	channel := connect(t, endpointOf(c, node))
	require.NoError(t, channel.Confirm(false))
	_, err := channel.QueueDeclare(name, true, false, false, false, amqp.Table{
		"x-queue-type": "classic", "x-queue-leader-locator": "client-local",
		"x-max-length": 1, "x-overflow": "reject-publish",
	})
	require.NoError(t, err)
	for i := range messages {
		if i > 0 {
			_, found, err := channel.Get(name, false)
			require.NoError(t, err)
			require.True(t, found)
		}
		confirmation, err := channel.PublishWithDeferredConfirm("", name, false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent})
		require.NoError(t, err)
		require.True(t, confirmation.Wait())
	}
}
