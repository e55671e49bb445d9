//go:build cluster

package doctor_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/operate/doctor"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// TestHalfAliveOutagesAreDiagnosed breaks parts of running nodes while automatic repairs are off, and follows
// the doctor's advice. A queue must keep its messages throughout.
//
//cluster:long
func TestHalfAliveOutagesAreDiagnosed(t *testing.T) {
	c := livetest.Connect(t, livestack.New(t, map[string]any{"warren:autoRepair": false}).MustUp())
	livetest.WaitHealthy(t, c)
	require.Empty(t, c.Outputs().SelfTest.Failures)
	node := c.Nodes()[2]
	ctl := func(t *testing.T, n topology.NodeOutput, args ...string) {
		t.Helper()
		_, err := c.Run(t.Context(), n.Container, append([]string{"rabbitmqctl"}, args...)...)
		require.NoError(t, err)
	}
	// follow waits for a diagnosis, and runs the commands of its fix that contain step.
	follow := func(t *testing.T, name, found, step string) {
		t.Helper()
		d := waitForDiagnosis(t, c, name)
		t.Log(d.Summary)
		assert.Contains(t, d.Summary, found)
		assert.NotContains(t, strings.Join(d.Fix, "\n"), "delete_queue")
		d.Fix = slices.DeleteFunc(d.Fix, func(line string) bool { return !strings.Contains(line, step) })
		require.NotEmpty(t, d.Fix)
		runDockerFixes(t, d)
	}
	openChannel := func(t *testing.T) *amqp.Channel {
		t.Helper()
		connection, err := c.DialAMQP(contextWithTimeout(t), c.Outputs().AsAdministrator().AMQPURLs[0], nil)
		require.NoError(t, err)
		t.Cleanup(func() { _ = connection.Close() }) // The advice may have closed it.
		channel, err := connection.Channel()
		require.NoError(t, err)
		return channel
	}
	queue := livetest.DeclareQuorumQueue(t, c).Queue
	check := func(t *testing.T) (doctor.Status, plan.Queue) {
		t.Helper()
		status, err := doctor.Check(t.Context(), c)
		require.NoError(t, err)
		i := slices.IndexFunc(status.Queues, func(q plan.Queue) bool { return q.Name == queue })
		require.GreaterOrEqual(t, i, 0)
		return status, status.Queues[i]
	}
	stopReplica := fmt.Sprintf("ra:stop_server(quorum_queues, {'%%2F_%s', node()}).", queue)

	t.Run("healthy", func(t *testing.T) {
		channel := openChannel(t)
		for range 100 {
			require.NoError(t, channel.Publish("", queue, false, false, amqp.Publishing{}))
		}
		assert.Empty(t, livetest.Diagnoses(t, c))
	})
	t.Run("consumer with long jobs", func(t *testing.T) {
		channel := openChannel(t)
		require.NoError(t, channel.Qos(40, 0, false))
		_, err := channel.Consume(queue, "", false, false, false, false, nil)
		require.NoError(t, err)
		require.Eventually(t, func() bool {
			_, q := check(t)
			return q.Unacknowledged.Is(40) && q.Consumers.Is(1)
		}, livetest.RecoveryTimeout, time.Second)
		assert.Empty(t, livetest.Diagnoses(t, c))
	})
	t.Run("redelivery loop", func(t *testing.T) {
		channel := openChannel(t)
		_, err := channel.QueueDeclare("poisoned", false, false, true, false, amqp.Table{"x-queue-type": "classic"})
		require.NoError(t, err)
		require.NoError(t, channel.Publish("", "poisoned", false, false, amqp.Publishing{}))
		deliveries, err := channel.Consume("poisoned", "", false, false, false, false, nil)
		require.NoError(t, err)
		go func() {
			for delivery := range deliveries {
				time.Sleep(50 * time.Millisecond)
				_ = delivery.Reject(true) // This fails once the test has closed the connection.
			}
		}()
		assert.Contains(t, waitForDiagnosis(t, c, "redelivery-loop").Summary, "poisoned")
	})
	t.Run("full queue", func(t *testing.T) {
		ctl(t, node, "set_policy", "--priority", "99", "full", queue,
			`{"max-length":9,"overflow":"reject-publish"}`)
		defer ctl(t, node, "clear_policy", "full")
		follow(t, "queue-full", queue, "list_")
	})
	t.Run("connection that is blocked without an alarm", func(t *testing.T) {
		channel := openChannel(t)
		ctl(t, c.Nodes()[0], "eval",
			"[P ! {conserve_resources, memory, true} || P <- rabbit_networking:local_connections()].")
		require.NoError(t, channel.Publish("", "nowhere", false, false, amqp.Publishing{Body: []byte("x")}))
		follow(t, "publishers-blocked", c.Outputs().Username, "conserve_resources")
		require.NoError(t, channel.Qos(1, 0, false))
	})
	t.Run("stopped virtual host", func(t *testing.T) {
		for _, n := range c.Nodes() {
			ctl(t, n, "eval", "catch rabbit_vhosts:disable_reconciliation().")
		}
		ctl(t, node, "eval", `[begin catch exit(element(2, rabbit_vhost_sup_sup:get_vhost_sup(<<"/">>)), kill),
			timer:sleep(2000) end || _ <- lists:seq(1, 4)].`)
		assert.Contains(t, waitForDiagnosis(t, c, "client-check-failed").Summary, "vhost '/' is down")
		follow(t, "vhost-stopped", "does not repair this", "restart_stopped")
		livetest.WaitHealthy(t, c)
	})
	t.Run("stopped replicas", func(t *testing.T) {
		ctl(t, node, "eval", stopReplica)
		assert.Contains(t, waitForDiagnosis(t, c, "replica-offline").Summary, "receive nothing")
		for _, n := range c.Nodes()[:2] {
			ctl(t, n, "eval", stopReplica)
		}
		follow(t, "queue-stopped", queue, "restart_stopped")
		livetest.WaitHealthy(t, c)
	})
	t.Run("hung write-ahead log", func(t *testing.T) {
		ctl(t, node, "eval", "sys:suspend(ra_log_wal).")
		follow(t, "process-hung", "ra_log_wal", "sys:resume")
	})
	t.Run("limits", func(t *testing.T) {
		ctl(t, node, "set_user_limits", c.Outputs().Username, `{"max-channels":0}`)
		follow(t, "limit-reached", "limit", "list_")
		ctl(t, node, "clear_user_limits", c.Outputs().Username, "all")
		ctl(t, node, "eval", "application:set_env(rabbit, connection_max, 0).")
		follow(t, "client-check-failed", "node connection limit", "set_env")
	})
	t.Run("hung classic queue", func(t *testing.T) {
		livetest.DeclareQueue(t, c, "classic", map[string]any{"x-queue-type": "classic"})
		const queueProcess = `{ok, Q} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, <<"classic">>)),
			P = amqqueue:get_pid(Q), `
		ctl(t, node, "eval", queueProcess+"sys:suspend(P).")
		follow(t, "process-hung", "queue classic", "sys:resume")
	})
	t.Run("killed replica of a stream", func(t *testing.T) {
		livetest.DeclareQueue(t, c, "stream", map[string]any{"x-queue-type": "stream"})
		livetest.WaitHealthy(t, c)
		// The stream coordinator would restart the replica at once.
		for _, n := range c.Nodes() {
			ctl(t, n, "eval", "sys:suspend(rabbit_stream_coordinator).")
			defer ctl(t, n, "eval", "sys:resume(rabbit_stream_coordinator).")
		}
		replicas := func() []rabbitmq.StreamReplica {
			streams, err := c.RabbitMQ().Streams(t.Context(), node.NodeName)
			require.NoError(t, err)
			return streams[rabbitmq.QueueName{VHost: "/", Name: "stream"}]
		}
		followers := slices.DeleteFunc(replicas(), func(r rabbitmq.StreamReplica) bool { return r.IsLeader })
		require.Len(t, followers, 2)
		victim := followers[0].Node
		ctl(t, node, "eval", "[exit(Pid, kill) || {_, Pid, _, _} <- "+
			"supervisor:which_children({osiris_server_sup, '"+victim+"'})].")
		for _, replica := range replicas() {
			assert.Equal(t, replica.Node != victim, replica.Running, replica.Node)
		}
	})
	t.Run("memory alarm", func(t *testing.T) {
		ctl(t, node, "set_vm_memory_high_watermark", "absolute", "1000000")
		follow(t, "memory-alarm", "the cause is not known", "set_vm_memory")
	})
	t.Run("crash loop", func(t *testing.T) {
		runDockerFixes(t, doctor.Diagnosis{Fix: []string{
			"docker kill " + node.Container, "docker wait " + node.Container,
			"docker update -m 70m --memory-swap 70m " + node.Container, "docker start " + node.Container,
		}})
		follow(t, "crash-loop", "ran out of memory", "docker update")
	})
	livetest.WaitHealthy(t, c)
	status, q := check(t)
	assert.True(t, status.Healthy(), status.Problems())
	assert.Equal(t, plan.Known(100), q.Messages)
}
