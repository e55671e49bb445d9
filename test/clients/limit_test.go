//go:build cluster

package clients_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	. "warren/clients"
	"warren/internal/engine"
	"warren/internal/testimage"
)

var (
	errDatabaseDown = errors.New("the database is down")
	// quickRetries lets a message fail as often in a second as it would in several minutes by default.
	quickRetries = WithRetryBackoff(time.Millisecond, 20*time.Millisecond)
)

// startStockBroker starts a single node with RabbitMQ's defaults, and returns when it accepts clients.
func startStockBroker(t *testing.T, e *testEngine, series string) (id, uri string) {
	t.Helper()
	ctx := testContext(t, 10*time.Minute)
	port := network.MustParsePort("5672/tcp")
	id, err := e.client.RunDetached(ctx,
		&container.Config{
			Image: testimage.Of(series), Hostname: "stock", ExposedPorts: network.PortSet{port: {}},
		},
		&container.HostConfig{PortBindings: network.PortMap{port: {{HostIP: netip.MustParseAddr("127.0.0.1")}}}},
		engine.File{Path: "/etc/rabbitmq/rabbitmq.conf", Content: "loopback_users = none\n"},
		engine.File{Path: "/etc/rabbitmq/enabled_plugins", Content: "[]."})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, e.client.Discard(ctx, id)) })
	inspected, err := e.client.Inspect(ctx, id)
	require.NoError(t, err)
	hostPort := inspected.NetworkSettings.Ports[port][0].HostPort
	uri = "amqp://guest:guest@" + net.JoinHostPort("127.0.0.1", hostPort)
	require.NoError(t, newClusterClient(t, []string{uri}).InspectExchange(ctx, "amq.direct"))
	return id, uri
}

// On a broker that Warren did not deploy, a failing handler only costs a message if the queue says so.
//
//cluster:long
func TestFailingHandlersOnStockBrokers(t *testing.T) {
	for _, series := range []string{testimage.Series().String(), "4.0", "3.10"} {
		t.Run(series, func(t *testing.T) { failOnAStockBroker(t, series) })
	}
}

func failOnAStockBroker(t *testing.T, series string) {
	e := newEngine(t)
	broker, uri := startStockBroker(t, e, series)
	e.exec(broker, "sh", "-c", `rabbitmqctl await_startup &&
		rabbitmqctl add_user reader reader && rabbitmqctl set_permissions reader '^$' '^$' '.*' &&
		rabbitmqctl set_policy ten limit_of_10_in_a_policy '{"delivery-limit": 10}' &&
		rabbitmqctl set_policy thirty limit_of_30_in_a_policy '{"delivery-limit": 30}'`)
	// others contains arguments of every type that RabbitMQ compares before the delivery limit.
	others := func(limit any) amqp.Table {
		arguments := amqp.Table{
			"x-max-length": int16(1000), "x-overflow": "reject-publish", "x-single-active-consumer": true,
		}
		if limit != nil {
			arguments["x-delivery-limit"] = limit
		}
		return arguments
	}

	t.Run("a queue of the client", func(t *testing.T) {
		client := newClusterClient(t, []string{uri})
		_, err := client.DeclareQueue(testContext(t, testTimeout), Queue{Name: "jobs"})
		require.NoError(t, err)
		requireKept(t, uri, uri, "jobs")
		_, err = dialBroker(t, uri).QueueDeclare("jobs", true, false, false, false,
			amqp.Table{"x-queue-type": "quorum"})
		require.NoError(t, err, "another library must still be able to declare the queue")
	})
	t.Run("other arguments", func(t *testing.T) { requireKept(t, uri, uri, declareQueue(t, uri, others(nil))) })
	t.Run("a user who may only read", func(t *testing.T) {
		requireKept(t, uri, strings.Replace(uri, "guest:guest", "reader:reader", 1), declareQueue(t, uri, nil))
	})

	for _, limit := range []int{3, 20, 25} {
		t.Run("a limit of "+strconv.Itoa(limit), func(t *testing.T) {
			requireGivenUp(t, uri, declareQueue(t, uri, others(limit)), limit)
		})
	}
	t.Run("a limit of 10 in a policy", func(t *testing.T) {
		requireGivenUp(t, uri, declareQueue(t, uri, nil), 10)
	})
	t.Run("a limit of 30 in a policy", func(t *testing.T) {
		requireGivenUp(t, uri, declareQueue(t, uri, nil), 30, WithLimitByQueue())
	})
	if series != "3.10" {
		t.Run("a dead-letter exchange", func(t *testing.T) {
			dead := declareQueue(t, uri, nil)
			queue := declareQueue(t, uri, amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead})
			requireGivenUp(t, uri, queue, 20)
			awaitReady(t, uri, dead, 1)
		})
	}
}

// On Warren's nodes, a policy's limit takes effect without an option.
//
//cluster:shared
func TestDeliveryLimitInAPolicy(t *testing.T) {
	outputs := readOutputs(t)
	e, node := newEngine(t), outputs.Nodes[0].Container
	e.exec(node, "rabbitmqctl", "set_policy", t.Name(), "^"+t.Name(), `{"delivery-limit": 25}`)
	defer e.exec(node, "rabbitmqctl", "clear_policy", t.Name())
	requireGivenUp(t, outputs.AMQPURLs[0], declareQueue(t, outputs.AMQPURLs[0], nil), 25)
}

// requireKept lets ten messages fail far more often than the default limit allows, in a consumer that is
// restarted twice. All messages must be handled once the handler works again.
func requireKept(t *testing.T, uri, consumerURI, queue string) {
	t.Helper()
	const messages, failuresPerRun = 10, 40
	publishAll(t, uri, queue, strings.Split("0123456789", "")...)
	var recovered atomic.Bool
	handle := func(context.Context, Delivery) error {
		if recovered.Load() {
			return nil
		}
		return errDatabaseDown
	}
	for _, recovers := range []bool{false, false, true} {
		consumer, stop := startConsumer(t, []string{consumerURI}, queue, handle, quickRetries)
		eventually(t, func() bool { return consumer.Stats().Failed >= messages*failuresPerRun },
			"the messages should keep being retried")
		if recovers {
			recovered.Store(true)
			eventually(t, func() bool { return consumer.Stats().Handled == messages }, "all should be handled")
			require.NoError(t, stop())
			awaitReady(t, uri, queue, 0)
			return
		}
		require.NoError(t, stop())
		awaitReady(t, uri, queue, messages)
	}
}

// requireGivenUp requires that a message that always fails leaves the queue when it exceeds the limit.
func requireGivenUp(t *testing.T, uri, queue string, limit int, options ...ConsumerOption) {
	t.Helper()
	publishAll(t, uri, queue, "poison")
	consumer, stop := startConsumer(t, []string{uri}, queue,
		func(context.Context, Delivery) error { return errDatabaseDown }, append(options, quickRetries)...)
	eventually(t, func() bool { return consumer.Stats().Failed > int64(limit) }, "the message should be retried")
	time.Sleep(time.Second) // long enough for many further retries
	require.NoError(t, stop())
	require.EqualValues(t, limit+1, consumer.Stats().Failed)
	awaitReady(t, uri, queue, 0)
}

// awaitReady waits until a queue has the given number of ready messages.
func awaitReady(t *testing.T, uri, queue string, want int) {
	t.Helper()
	channel := dialBroker(t, uri)
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		state, err := channel.QueueDeclarePassive(queue, true, false, false, false, nil)
		require.NoError(c, err)
		assert.Equal(c, want, state.Messages)
	}, testTimeout, 50*time.Millisecond, "the ready messages of %s", queue)
}
