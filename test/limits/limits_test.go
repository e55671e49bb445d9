//go:build cluster

package limits

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/clients"
	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// deploy deploys a stack with the default memory limit.
func deploy(t *testing.T, series string) *cluster.Cluster {
	t.Helper()
	s := livestack.New(t, map[string]any{
		"warren:image": testimage.Of(series), "warren:memoryLimit": "1GiB",
	})
	return livetest.Connect(t, s.MustUp())
}

// assertUnharmed asserts that no node has been restarted, has raised a memory alarm or has been repaired.
func assertUnharmed(t *testing.T, c *cluster.Cluster, since time.Time) {
	t.Helper()
	assertNoRestarts(t, c)
	for _, node := range c.Nodes() {
		log, err := c.Logs(t.Context(), node.Container, since, time.Now())
		require.NoError(t, err)
		assert.Zero(t, strings.Count(log, "memory resource limit alarm set"), "memory alarms on %s", node.Name)
		logMemory(t, c, node)
	}
	livetest.AssertNoRepairs(t, c)
}

func assertNoRestarts(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	for _, node := range c.Nodes() {
		container, err := c.Inspect(t.Context(), node.Container)
		require.NoError(t, err)
		assert.Zero(t, container.RestartCount, "restarts of %s", node.Name)
	}
}

func logMemory(t *testing.T, c *cluster.Cluster, node topology.NodeOutput) {
	t.Helper()
	t.Logf("%s uses %s MiB", node.Name, eval(t, c, node, "vm_memory_monitor:get_process_memory() bsr 20."))
}

func eval(t *testing.T, c *cluster.Cluster, node topology.NodeOutput, expression string) string {
	t.Helper()
	output, err := c.Run(t.Context(), node.Container, "rabbitmqctl", "eval", expression)
	require.NoError(t, err)
	return strings.TrimSpace(output)
}

// With RabbitMQ's own limit on the entries in the write-ahead log, the first alarm comes within a minute.
//
//cluster:long
//cluster:alone
func TestAFastProducerOfSmallMessagesRaisesNoAlarm(t *testing.T) {
	c := deploy(t, testimage.Series().String())
	queue := livetest.DeclareQuorumQueue(t, c).Queue
	producer, err := clients.NewProducer([]string{c.Outputs().AMQPURL}, clients.WithWindow(2000))
	require.NoError(t, err)

	began := time.Now()
	published := 0
	message := clients.Message{RoutingKey: queue, Body: make([]byte, 100)}
	for ; time.Since(began) < 5*time.Minute; published++ {
		_, err := producer.PublishAsync(t.Context(), message)
		require.NoError(t, err)
	}
	require.NoError(t, producer.Close(t.Context()))
	t.Logf("published %d messages", published)
	assertUnharmed(t, c, began)
}

// RabbitMQ 3.10 has no channel_max_per_node, so the channel reserve is its only limit.
//
//cluster:long
func TestAChannelLeakOnlyHarmsTheLeakingClient(t *testing.T) {
	for _, series := range []string{testimage.Series().String(), "3.10"} {
		t.Run(series, func(t *testing.T) {
			c := deploy(t, series)
			began := time.Now()
			queue := livetest.DeclareQuorumQueue(t, c).Queue
			firstNode, balancer := c.Outputs().AMQPURLs[0], c.Outputs().AMQPURL

			t.Run("ordinary clients are not limited", func(t *testing.T) {
				for _, channels := range []int{2047, 2047, 1000} {
					require.NoError(t, connect(t, firstNode, channels).publish(t.Context(), queue))
				}
			})
			awaitNoChannels(t, c)
			t.Run("on one node", func(t *testing.T) { testLeak(t, firstNode, queue, 2000) })
			awaitNoChannels(t, c)
			t.Run("on one node, in small connections", func(t *testing.T) { testLeak(t, firstNode, queue, 50) })
			awaitNoChannels(t, c)
			t.Run("on all nodes", func(t *testing.T) { testLeak(t, balancer, queue, 500) })
			awaitNoChannels(t, c)
			assertUnharmed(t, c, began)
		})
	}
}

// containerURL returns the AMQP URL of a container's own address. Docker's proxy for a published port would
// buffer data of its own, and run out of file descriptors before a node does.
func containerURL(t *testing.T, c *cluster.Cluster, name string) string {
	t.Helper()
	container, err := c.Inspect(t.Context(), name)
	require.NoError(t, err)
	uri, err := amqp.ParseURI(c.Outputs().AsAdministrator().AMQPURLs[0])
	require.NoError(t, err)
	for _, network := range container.NetworkSettings.Networks {
		uri.Host, uri.Port = network.IPAddress.String(), topology.AMQPPort
	}
	return uri.String()
}

// testLeak opens connections with the given number of channels, and goes on although they are refused. Other
// applications use the same address and the same user.
func testLeak(t *testing.T, url, queue string, channelsPerConnection int) {
	const (
		// More than 33,000 channels kill a node.
		maxLeaked = 40_000
		refusals  = 6
	)
	earlier := connect(t, url, 300)
	leaked := 0
	for refused := 0; refused < refusals; {
		require.Less(t, leaked, maxLeaked, "the leak was not stopped")
		leaker := connect(t, url, 0)
		if err := leaker.openChannels(channelsPerConnection); err != nil {
			require.ErrorContains(t, err, "reserved for connections with fewer channels")
			refused++
			// The later applications stay connected, so together they need more than a refused connection frees.
			for range 10 {
				require.NoError(t, connect(t, url, 5).publish(t.Context(), queue), "a later application")
			}
		} else {
			leaked += channelsPerConnection
		}
		require.NoError(t, earlier.publish(t.Context(), queue), "the earlier application")
	}
	t.Logf("the leak was stopped at %d channels", leaked)
}

// awaitNoChannels waits until the first node has closed the channels of the previous subtest, according to
// both the channel reserve and RabbitMQ's own limit.
func awaitNoChannels(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	const counts = "[ets:info(channel_created, size), length(rabbit_channel_tracking:list_on_node(node()))]."
	require.NoError(t, wait.Within(t.Context(), 2*time.Minute, time.Second, "the channels to close",
		func(context.Context) error {
			if got := eval(t, c, c.Nodes()[0], counts); got != "[0,0]" {
				return fmt.Errorf("the channel counts are %s", got)
			}
			return nil
		}))
}

// application is a connection that never closes its channels.
type application struct {
	connection *amqp.Connection
	// channel is the channel that was opened last.
	channel *amqp.Channel
}

// connect opens a connection with the given number of channels, and closes it when the test ends.
func connect(t *testing.T, url string, channels int) *application {
	t.Helper()
	connection, err := amqp.Dial(url)
	require.NoError(t, err)
	// The deadline makes the connection end without a handshake, as when a client is killed.
	t.Cleanup(func() { _ = connection.CloseDeadline(time.Now()) })
	a := &application{connection: connection}
	require.NoError(t, a.openChannels(channels))
	return a
}

func (a *application) openChannels(count int) error {
	for range count {
		channel, err := a.connection.Channel()
		if err != nil {
			return err
		}
		a.channel = channel
	}
	return nil
}

// publish publishes one message, and waits for its confirm.
func (a *application) publish(ctx context.Context, queue string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := a.channel.Confirm(false); err != nil {
		return err
	}
	confirmation, err := a.channel.PublishWithDeferredConfirm("", queue, false, false, amqp.Publishing{})
	if err != nil {
		return err
	}
	confirmed, err := confirmation.WaitContext(ctx)
	if err == nil && !confirmed {
		return fmt.Errorf("RabbitMQ has rejected a message for %s", queue)
	}
	return err
}
