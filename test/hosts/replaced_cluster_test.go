//go:build cluster

package hosts

import (
	"context"
	"errors"
	"os/exec"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/doctor"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// TestAnOldHostCannotTakeItsReplacementsPlace replaces the host of rabbit3, and brings the old host back at
// the worst moment: the replacement is down, rabbit2 lacks the latest messages, and no node is running. The
// old node and rabbit2 would be a majority.
//
//cluster:long
func TestAnOldHostCannotTakeItsReplacementsPlace(t *testing.T) {
	const messages = 50
	l, hosts := newLab(t, "replaced", 4)
	s := livestack.New(t, map[string]any{"warren:hosts": hosts[:3], "warren:ports": nil})
	c := livetest.Connect(t, s.MustUp())
	require.NoError(t, publishConfirmed(t.Context(), c.Outputs().AMQPURLs[0]))

	oldHost := l.Hosts[2]
	require.NoError(t, l.PowerOff(t.Context(), oldHost))
	hosts[3].Zone = hosts[2].Zone
	s.Configure(map[string]any{"warren:hosts": []topology.Host{hosts[0], hosts[1], hosts[3]}})
	s.WarrenUp()
	c = livetest.Connect(t, s.Outputs())
	nodes, url := c.Nodes(), c.Outputs().AMQPURLs[0]

	runDockerOn(t, l.Hosts[1], "kill", nodes[1].Container)
	for range messages - 1 {
		require.NoError(t, publishConfirmed(t.Context(), url))
	}
	runDockerOn(t, l.Hosts[0], "kill", nodes[0].Container)
	runDockerOn(t, l.Hosts[3], "kill", nodes[2].Container)

	awaitOldNode := func(text string, count int) {
		t.Helper()
		require.NoError(t, wait.Within(t.Context(), detectionTimeout, time.Second, "the old node to log "+text,
			func(ctx context.Context) error {
				log, err := exec.CommandContext(ctx, "docker", "--host", oldHost.Engine, "logs", nodes[2].Container).
					CombinedOutput()
				if err == nil && strings.Count(string(log), text) < count {
					return errors.New("it has not")
				}
				return err
			}))
	}
	const staysOut = "so it stays out of the cluster"
	require.NoError(t, l.PowerOn(t.Context(), oldHost))
	time.Sleep(30 * time.Second) // The old node cannot ask anyone, so it begins to boot.
	runDockerOn(t, l.Hosts[1], "start", nodes[1].Container)
	awaitOldNode(staysOut, 1)

	t.Log("the old node also stays out after a restart, and while the replacement is the only node that is down")
	runDockerOn(t, l.Hosts[0], "start", nodes[0].Container)
	runDockerOn(t, oldHost, "restart", nodes[2].Container)
	awaitOldNode(staysOut, 2)
	require.NoError(t, wait.Within(t.Context(), recoveryStallTimeout, time.Second, "a majority",
		func(ctx context.Context) error { return publishConfirmedTo(ctx, url, "later", "quorum") }))
	_, err := c.Run(t.Context(), nodes[0].Container, "rabbitmqctl", "eval", "[rabbit@rabbit2] = nodes().")
	require.NoError(t, err)

	runDockerOn(t, l.Hosts[3], "start", nodes[2].Container)
	require.NoError(t, doctor.WaitRecovered(t.Context(), c, recoveryStallTimeout))
	connection, err := amqp.Dial(c.Outputs().AMQPURLs[2])
	require.NoError(t, err)
	defer connection.Close()
	channel, err := connection.Channel()
	require.NoError(t, err)
	queue, err := channel.QueueDeclarePassive(replicatedQueue, true, false, false, false, nil)
	require.NoError(t, err)
	assert.Equal(t, messages, queue.Messages)
}
