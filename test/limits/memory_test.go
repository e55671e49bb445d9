//go:build cluster

package limits

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livetest"
	"warren/topology"
)

// settleTime is how long a load is kept up, so that its effect on memory can develop.
const settleTime = 10 * time.Second

// A load is the behaviour of an ordinary client that uses a lot of memory.
type load func(t *testing.T, c *cluster.Cluster, queue string)

//cluster:long
//cluster:alone
func TestOrdinaryClientsKillNoNode(t *testing.T) {
	c := deploy(t, testimage.Series().String())
	otherQueue := livetest.DeclareQuorumQueue(t, c).Queue
	for i, tc := range []struct {
		name, queueType string
		run             load
	}{
		{"small messages without a prefetch limit", "classic", consumeBacklog(600_000, 10)},
		{"small messages without a prefetch limit", "quorum", consumeBacklog(600_000, 10)},
		{"a burst after an alarm", "classic", burstAfterAlarm(450, 4<<10)},
		{"a burst after an alarm", "quorum", burstAfterAlarm(450, 4<<10)},
		{"as many connections as a node admits", "classic", openAllConnections},
	} {
		t.Run(tc.name+"/"+tc.queueType, func(t *testing.T) {
			livetest.WaitHealthy(t, c)
			other := connect(t, c.Outputs().AsAdministrator().AMQPURLs[0], 1)
			queue := fmt.Sprint("load-", i)
			_, err := other.channel.QueueDeclare(queue, true, false, false, false,
				amqp.Table{"x-queue-type": tc.queueType, "x-queue-leader-locator": "client-local"})
			require.NoError(t, err)

			t.Run("load", func(t *testing.T) {
				tc.run(t, c, queue)
				_, err = other.channel.QueueDeclarePassive(otherQueue, true, false, false, false, nil)
				assert.NoError(t, err, "another application must still be answered")
			})

			assertNoRestarts(t, c)
			_, err = other.channel.QueueDelete(queue, false, false, false)
			require.NoError(t, err)
			assert.NoError(t, other.publish(t.Context(), otherQueue), "any alarm must clear")
		})
	}
	livetest.AssertNoRepairs(t, c)
}

//cluster:long
func TestDeadLettersDoNotProlongAnAlarm(t *testing.T) {
	const messages, size = 50, 1_000_000
	c := deploy(t, testimage.Series().String())
	node := c.Nodes()[0]
	dead := livetest.DeclareQuorumQueue(t, c).Queue
	app := connect(t, c.Outputs().AsAdministrator().AMQPURLs[0], 1)
	work, err := app.channel.QueueDeclare("work", true, false, false, false, amqp.Table{
		"x-queue-type": "classic", "x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead,
	})
	require.NoError(t, err)
	for range messages {
		require.NoError(t, app.channel.Publish("", work.Name, false, false,
			amqp.Publishing{Body: make([]byte, size)}))
	}
	awaitMessages(t, c, work.Name, messages)

	eval(t, c, node, "vm_memory_monitor:set_vm_memory_high_watermark({absolute, 1000000}).")
	consumer := connect(t, c.Outputs().AsAdministrator().AMQPURLs[0], 1)
	for range messages {
		delivery, _, err := consumer.channel.Get(work.Name, false)
		require.NoError(t, err)
		require.NoError(t, delivery.Reject(false))
	}
	awaitMessages(t, c, dead, messages)

	isFlushed := fmt.Sprintf(`#{data_dir := Dir} = ra_system:fetch(quorum_queues),
		lists:sum([filelib:file_size(File) || File <- filelib:wildcard(Dir ++ "/*.wal")]) < %d.`, size)
	assert.Eventually(t, func() bool { return strings.Contains(eval(t, c, node, isFlushed), "true") },
		time.Minute, time.Second, "the write-ahead log must not keep the dead letters in memory")
	eval(t, c, node, "vm_memory_monitor:set_vm_memory_high_watermark(0.6).")
}

// consumeBacklog fills the queue, and then consumes it without a prefetch limit and without acknowledging.
func consumeBacklog(messages, size int) load {
	return func(t *testing.T, c *cluster.Cluster, queue string) {
		url := c.Outputs().AsAdministrator().AMQPURLs[0]
		producer := connect(t, url, 1)
		message := amqp.Publishing{Body: make([]byte, size)}
		const batches = 120
		for range batches {
			for range messages/batches - 1 {
				require.NoError(t, producer.channel.Publish("", queue, false, false, message))
			}
			require.NoError(t, producer.publish(t.Context(), queue)) // Its confirm paces the producer.
		}

		deliveries, err := connect(t, url, 1).channel.Consume(queue, "", false, false, false, false, nil)
		require.NoError(t, err)
		const held = 2000
		for range held {
			_, isOpen := <-deliveries
			require.True(t, isOpen, "the consumer was disconnected")
		}
		require.NoError(t, wait.Sleep(t.Context(), settleTime))

		state, err := producer.channel.QueueDeclarePassive(queue, true, false, false, false, nil)
		require.NoError(t, err)
		assert.Equal(t, messages-held, state.Messages)
	}
}

// burstAfterAlarm lets 500 clients of the load balancer publish without confirms until an alarm has stalled
// them. It then ends the alarm, and waits until the queue has all their messages.
func burstAfterAlarm(messagesEach, size int) load {
	return func(t *testing.T, c *cluster.Cluster, queue string) {
		const publishers = 500
		first := c.Nodes()[0]
		eval(t, c, first, "vm_memory_monitor:set_vm_memory_high_watermark({absolute, 1000000}).")
		// amqp091-go gives up a connection on which it cannot write for one and a half heartbeat timeouts.
		url := containerURL(t, c, c.Outputs().LoadBalancer.Container) + "?heartbeat=60"
		message := amqp.Publishing{Body: make([]byte, size), DeliveryMode: amqp.Persistent}
		for range publishers {
			publisher := connect(t, url, 1)
			go func() {
				for range messagesEach {
					_ = publisher.channel.Publish("", queue, false, false, message) // This fails when the test ends.
				}
			}()
		}
		require.NoError(t, wait.Sleep(t.Context(), settleTime/2))
		assertWithinBudget(t, c)

		eval(t, c, first, "vm_memory_monitor:set_vm_memory_high_watermark(0.6).")
		awaitMessages(t, c, queue, publishers*messagesEach)
	}
}

func awaitMessages(t *testing.T, c *cluster.Cluster, queue string, want int) {
	t.Helper()
	observer := connect(t, c.Outputs().AsAdministrator().AMQPURLs[0], 1)
	require.NoError(t, wait.Within(t.Context(), 5*time.Minute, time.Second, "the burst to reach its queue",
		func(context.Context) error {
			state, err := observer.channel.QueueDeclarePassive(queue, true, false, false, false, nil)
			require.NoError(t, err)
			if state.Messages != want {
				return fmt.Errorf("the queue has %d of %d messages", state.Messages, want)
			}
			return nil
		}))
}

func openAllConnections(t *testing.T, c *cluster.Cluster, _ string) {
	url := containerURL(t, c, c.Nodes()[0].Container)
	// This leaves room for the health checks of the load balancer.
	for range c.Outputs().ConnectionMax - 20 {
		connect(t, url, topology.ChannelsPerConnection)
	}
	assertWithinBudget(t, c)
}

// assertWithinBudget asserts that HAProxy and each node use less than 80% of their memory limits. It adds
// the socket buffers itself, because only cgroup v2 counts them.
func assertWithinBudget(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	containers := []string{c.Outputs().LoadBalancer.Container}
	for _, node := range c.Nodes() {
		containers = append(containers, node.Container)
	}
	for _, name := range containers {
		stats, err := c.DockerOf(name).Stats(t.Context(), name)
		require.NoError(t, err)
		// Each version of cgroups has only one of these keys.
		process := stats.MemoryStats.Stats["total_rss"] + stats.MemoryStats.Stats["anon"]
		require.Positive(t, process)
		sockets, err := socketMemory(t.Context(), name)
		require.NoError(t, err)
		t.Logf("%s uses %d MiB, and %d MiB of socket buffers", name, process>>20, sockets>>20)
		assert.Less(t, process+sockets, stats.MemoryStats.Limit*80/100, name)
	}
}

// socketCharges matches the received, reserved and unacknowledged bytes of a socket in the output of ss.
var socketCharges = regexp.MustCompile(`skmem:\(r(\d+),rb\d+,t\d+,tb\d+,f(\d+),w(\d+)`)

// socketMemory returns the bytes that the kernel holds for the TCP sockets of a container.
func socketMemory(ctx context.Context, container string) (uint64, error) {
	output, err := exec.CommandContext(ctx, "docker", "run", "--rm", "--network", "container:"+container,
		topology.NetworkToolsImage, "ss", "--tcp", "--memory", "--numeric").Output()
	if err != nil {
		return 0, fmt.Errorf("listing the sockets of %s: %w", container, err)
	}
	var total uint64
	for _, match := range socketCharges.FindAllStringSubmatch(string(output), -1) {
		for _, field := range match[1:] {
			bytes, _ := strconv.ParseUint(field, 10, 64) // The pattern only matches digits.
			total += bytes
		}
	}
	return total, nil
}
