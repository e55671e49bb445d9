//go:build cluster

package live_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// application is an ordinary AMQP client in one virtual host.
type application struct {
	t       *testing.T
	channel *amqp.Channel
}

func connectApplication(t *testing.T, c *cluster.Cluster, vhost string) application {
	t.Helper()
	connection, err := login(c, c.Outputs().Username, c.Outputs().Password, vhost)
	require.NoError(t, err)
	t.Cleanup(func() { _ = connection.Close() })
	channel, err := connection.Channel()
	require.NoError(t, err)
	require.NoError(t, channel.Confirm(false))
	return application{t, channel}
}

func (a application) declareQuorum(queue string, arguments amqp.Table) {
	a.t.Helper()
	arguments[amqp.QueueTypeArg] = amqp.QueueTypeQuorum
	_, err := a.channel.QueueDeclare(queue, true, false, false, false, arguments)
	require.NoError(a.t, err)
}

func (a application) publish(queue string, count int) {
	a.t.Helper()
	for range count {
		confirmation, err := a.channel.PublishWithDeferredConfirm("", queue, false, false,
			amqp.Publishing{Body: []byte("order"), DeliveryMode: amqp.Persistent})
		require.NoError(a.t, err)
		require.True(a.t, confirmation.Wait())
	}
}

// fail rejects the messages of a queue up to the given number of times in all. It returns the number of
// deliveries, which is lower if the queue runs out of messages.
func (a application) fail(queue string, times int, requeue bool) (count int) {
	a.t.Helper()
	deliveries, err := a.channel.Consume(queue, "failing", false, false, false, false, nil)
	require.NoError(a.t, err)
	for isIdle := false; count < times && !isIdle; {
		select {
		case delivery := <-deliveries:
			count++
			require.NoError(a.t, delivery.Reject(requeue))
		case <-time.After(3 * time.Second):
			isIdle = true
		}
	}
	require.NoError(a.t, a.channel.Cancel("failing", false))
	for delivery := range deliveries {
		require.NoError(a.t, delivery.Reject(true))
	}
	return count
}

// expect waits until a queue has the given number of ready messages.
func (a application) expect(queue string, messages int) {
	a.t.Helper()
	require.NoError(a.t, wait.Within(a.t.Context(), 30*time.Second, 100*time.Millisecond, queue,
		func(context.Context) error {
			found, err := a.channel.QueueDeclarePassive(queue, true, false, false, false, nil)
			if err == nil && found.Messages != messages {
				return fmt.Errorf("it has %d messages instead of %d", found.Messages, messages)
			}
			return err
		}))
	a.t.Logf("%s has %d messages", queue, messages)
}

// An application declares its queues in a virtual host that Warren has not created, and then fails on every
// message, as it would while its database is down.
//
//cluster:shared
func TestFailingMessagesAreKept(t *testing.T) { testFailingMessagesAreKept(t, livetest.Open(t)) }

func testFailingMessagesAreKept(t *testing.T, c *cluster.Cluster) {
	const vhost = "failing"
	callAPI(t, c, func(api *rabbithole.Client) (*http.Response, error) {
		return api.PutVhost(vhost, rabbithole.VhostSettings{})
	})
	t.Cleanup(func() {
		assert.NoError(t, livetest.CallAPI(context.WithoutCancel(t.Context()), c,
			func(api *rabbithole.Client) (*http.Response, error) { return api.DeleteVhost(vhost) }))
	})
	requireLogin(t, c, c.Outputs().Username, c.Outputs().Password, vhost)
	app := connectApplication(t, c, vhost)
	callAPI(t, c, func(api *rabbithole.Client) (*http.Response, error) {
		return api.PutOperatorPolicy(vhost, "cap", rabbithole.OperatorPolicy{
			Pattern: "^capped", ApplyTo: "queues", Definition: rabbithole.PolicyDefinition{"max-length": 5},
		})
	})
	toDead := amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
	for queue, arguments := range map[string]amqp.Table{
		"plain": {}, "capped": {}, "dead": {}, "limited": {"x-delivery-limit": 30}, "routed": toDead,
	} {
		app.declareQuorum(queue, arguments)
	}

	app.publish("plain", 10)
	assert.Equal(t, 500, app.fail("plain", 500, true))
	app.expect("plain", 10)

	app.publish("capped", 10)
	assert.Equal(t, 250, app.fail("capped", 250, true))
	app.expect("capped", 5)

	// A limit ends with its policy. RabbitMQ answers the deletion once the queues have applied it.
	callAPI(t, c, func(api *rabbithole.Client) (*http.Response, error) {
		return api.DeleteOperatorPolicy(vhost, "cap")
	})
	app.publish("capped", 100)
	app.expect("capped", 105)
	require.NoError(t, c.QueryAnyNode(t.Context(), func(api *rabbithole.Client) error {
		policies, err := api.ListOperatorPoliciesIn(vhost)
		assert.Empty(t, policies, "Warren must not add policies of its own")
		return err
	}))

	// Each new queue has its limit from the first delivery on.
	for i := range 5 {
		queue := fmt.Sprint("new-", i)
		app.declareQuorum(queue, amqp.Table{"x-dead-letter-exchange": "amq.fanout"})
		app.publish(queue, 1)
		assert.Equal(t, 21, app.fail(queue, 100, true), queue)
	}

	app.publish("limited", 1)
	assert.Equal(t, 31, app.fail("limited", 100, true), "a stated limit wins")

	app.publish("routed", 10)
	assert.Equal(t, 210, app.fail("routed", 500, true), "a queue that dead-letters keeps RabbitMQ's default")
	assert.Equal(t, 100, app.fail("dead", 100, true))
	app.expect("dead", 10)
}

const routedShop = `
exchanges:
  - {name: dlx, type: fanout}
queues:
  - {name: orders, type: quorum, arguments: {x-dead-letter-exchange: dlx}}
  - {name: mail, type: quorum}
  - {name: dead, type: quorum}
  - {name: reports}
  - {name: old, type: quorum}
bindings:
  - {source: dlx, destination: dead}
  - {source: amq.fanout, destination: old}
policies:
  - {name: mail, pattern: ^mail$, definition: {dead-letter-exchange: dlx}}
  - {name: own, pattern: ^reports$, priority: 2, definition: {message-ttl: 3600000}}
  - {name: short, pattern: ^reports$, priority: 1, definition: {max-length: 10, overflow: reject-publish}}
`

// without removes the lines that contain a text from a file.
func without(file, text string) string {
	var kept strings.Builder
	for line := range strings.Lines(file) {
		if !strings.Contains(line, text) {
			kept.WriteString(line)
		}
	}
	return kept.String()
}

//cluster:long
func TestChangesOfDefinitionsLoseNothing(t *testing.T) {
	s := livestack.New(t, map[string]any{"warren:application": []string{}})
	c := livetest.Connect(t, s.MustUp())
	t.Run("without definitions files", func(t *testing.T) { testFailingMessagesAreKept(t, c) })

	run := func(file, command string) (string, error) {
		s.WriteFile("shop.yaml", []byte(file))
		output, err := s.Shell(command)
		t.Logf("$ %s\n%s", command, output)
		return output, err
	}
	succeed := func(file, command string) string {
		output, err := run(file, command)
		require.NoError(t, err)
		return output
	}
	refuse := func(file, command string, reasons ...string) {
		output, err := run(file, command)
		require.Error(t, err)
		for _, reason := range reasons {
			assert.Contains(t, output, reason)
		}
	}
	const declare = topology.SkipValidationVariable + "=1 warren declare"
	s.Configure(map[string]any{"warren:application": []string{"shop.yaml"}})
	assert.NotContains(t, succeed(routedShop, "warren up --yes"), "dead-letters to")
	succeed(routedShop, "warren declare --check")
	app := connectApplication(t, c, "/")
	for queue, count := range map[string]int{"orders": 10, "mail": 10, "reports": 100, "old": 7} {
		app.publish(queue, count)
	}

	// One file has every kind of harmful change, and the deployment would also restart the nodes.
	const (
		brokenRoute = `would no longer reach the queue "dead"`
		displaced   = `may choose "cap", which has the same priority as "mail"`
		truncated   = "6 messages over the length limit of"
		notEmpty    = "would discard 7 messages of"
	)
	capped := routedShop + "  - {name: cap, pattern: .*, definition: {max-length: 4}}\n"
	harmful := without(without(without(capped, "name: dead,"), "destination: dead"), "old")
	nodes := s.NodeIDs()
	for _, command := range []string{
		declare + " --prune", "warren preview --prune", "warren up --yes --prune -c heartbeatSeconds=17",
		"WARREN_PRUNE=1 pulumi up --yes --skip-preview",
	} {
		refuse(harmful, command, brokenRoute, truncated, notEmpty)
	}
	assert.Equal(t, nodes, s.NodeIDs(), "no node was restarted")
	refuse(strings.Replace(capped, "max-length: 4", "max-length: 100000", 1), declare, displaced)
	refuse("# generated\n", declare+" --prune", "the file is empty")
	refuse("", "warren up --yes --prune", "the file is empty")
	succeed(routedShop, "warren declare --check")
	app.expect("old", 7)
	assert.Equal(t, 10, app.fail("orders", 10, false))
	assert.Equal(t, 210, app.fail("mail", 500, true))
	app.expect("dead", 20)
	assert.Contains(t, succeed(routedShop, "warren dead-letters list"), "20")

	// The classic queue falls back to a policy with a limit, and the route of mail moves to a new queue.
	changed := strings.NewReplacer("{dead-letter-exchange: dlx}}\n",
		"{dead-letter-exchange: '', dead-letter-routing-key: returned}}\n",
		"  - {name: reports}\n", "  - {name: reports}\n  - {name: returned, type: quorum}\n",
	).Replace(without(routedShop, "name: own"))
	succeed(changed, "warren up --yes --prune")
	app.expect("reports", 100)
	app.publish("mail", 3)
	assert.Equal(t, 3, app.fail("mail", 3, false))
	app.expect("returned", 3)

	app.publish("orders", 4)
	succeed(changed, "warren move-queue orders orders-2 --type quorum")
	app.expect("orders-2", 4)

	assert.Contains(t, succeed(without(changed, "old"), declare+" --prune --accept-loss"), "removed  queue old")
	succeed(without(changed, "old"), "warren declare --check")
}
