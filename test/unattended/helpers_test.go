//go:build cluster

package unattended

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/traffic"
)

// timeout limits each wait in these tests. Most of the awaited events take seconds on an idle machine, but
// an alert takes a little over two minutes.
const timeout = 6 * time.Minute

// runWarren runs a warren command that must succeed, and returns its output.
func runWarren(t *testing.T, s *livestack.Stack, args ...string) string {
	t.Helper()
	start := time.Now()
	output, err := s.Warren(args...).CombinedOutput()
	require.NoErrorf(t, err, "warren %s:\n%s", args, output)
	t.Logf("warren %s (%.1f s):\n%.1500s", strings.Join(args, " "), time.Since(start).Seconds(), output)
	return string(output)
}

// requireRefused runs a warren command that must fail, and requires that its output contains text.
func requireRefused(t *testing.T, s *livestack.Stack, text string, args ...string) {
	t.Helper()
	output, err := s.Warren(args...).CombinedOutput()
	require.Errorf(t, err, "warren %s:\n%s", args, output)
	require.Truef(t, strings.Contains(string(output), text), "no %q in:\n%.4000s", text, output)
	t.Logf("warren %s is refused:\n%.1500s", strings.Join(args, " "), output)
}

// eventually waits until a condition holds.
func eventually(t *testing.T, goal string, condition func() bool) {
	t.Helper()
	start := time.Now()
	require.NoError(t, wait.Within(t.Context(), timeout, time.Second, goal, func(context.Context) error {
		if !condition() {
			return errors.New("not yet")
		}
		return nil
	}))
	t.Logf("%s: after %.0f s", goal, time.Since(start).Seconds())
}

// underTraffic calls do while messages flow through the load balancer and directly to the nodes, and
// asserts that no message is lost. It also leaves some messages unconsumed in a second queue, q.Stored(),
// until the end, to check that messages on disk survive.
func underTraffic(t *testing.T, c *cluster.Cluster, queue string, do func()) {
	t.Helper()
	q := traffic.Queue{Name: queue, Type: topology.QuorumQueue, Replicas: 3}
	require.NoError(t, q.Declare(t.Context(), c))
	require.NoError(t, q.Stored().Declare(t.Context(), c))
	h, missing, err := traffic.Background{
		Config: traffic.Config{
			Queue: queue, Paths: traffic.Paths(c.Outputs()), Rate: 5, Size: 256, TLS: c.TLS(),
			Stored: traffic.Stored{Queue: q.Stored().Name, Endpoints: c.Outputs().AMQPURLs},
		},
		Name: queue, Before: time.Second, After: 3 * time.Second, Timeout: timeout, Drain: 2 * time.Minute,
	}.Do(t.Context(), func() error {
		do()
		return nil
	})
	require.NoError(t, err)
	verdict := checker.Check(h, nil)
	gap := verdict.Overall.Confirms.Longest
	t.Logf("%s: %d confirmed, %d lost, longest gap in confirms %v, after %v", queue, verdict.Confirmed,
		verdict.Lost.Count, gap.Length().Round(time.Millisecond), gap.From.Round(time.Second))
	assert.Zero(t, missing, "messages that did not arrive")
	assert.Zero(t, verdict.Lost.Count, "lost messages")
	assert.Positive(t, verdict.Confirmed)
}

// openChannel opens a channel in confirm mode, and returns it with a function that closes its connection.
func openChannel(t *testing.T, c *cluster.Cluster, endpoint string) (*amqp.Channel, func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	connection, err := c.DialAMQP(ctx, endpoint, nil)
	require.NoError(t, err)
	channel, err := connection.Channel()
	require.NoError(t, err)
	require.NoError(t, channel.Confirm(false))
	return channel, func() { assert.NoError(t, connection.Close()) }
}

// publish sends count persistent messages to amq.direct, and waits for their confirms. Each has a TTL of
// one day, and its index as its body.
func publish(t *testing.T, channel *amqp.Channel, key string, count int) {
	t.Helper()
	for i := range count {
		confirm, err := channel.PublishWithDeferredConfirmWithContext(t.Context(), "amq.direct", key, true, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Expiration: "86400000", Body: fmt.Append(nil, i)})
		require.NoError(t, err)
		require.True(t, confirm.Wait())
	}
}

// declareQueue declares a durable queue with a dead-letter exchange, and binds it to amq.direct with the
// routing key "to-<name>".
func declareQueue(t *testing.T, channel *amqp.Channel, name, queueType string) {
	t.Helper()
	_, err := channel.QueueDeclare(name, true, false, false, false, amqp.Table{
		topology.QueueTypeArgument: queueType, "x-dead-letter-exchange": "amq.fanout",
		"x-queue-leader-locator": "client-local",
	})
	require.NoError(t, err)
	require.NoError(t, channel.QueueBind(name, "to-"+name, "amq.direct", false, nil))
}

// classicMessageCount is how many messages fillClassicQueues puts into each queue.
const classicMessageCount = 100

// fillClassicQueues declares a classic queue named "on-<node>" on each node, and publishes messages to it.
// A classic queue is not replicated, so these messages exist only on that node's disk.
func fillClassicQueues(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	for i, node := range c.Nodes() {
		channel, closeConnection := openChannel(t, c, c.Outputs().AMQPURLs[i])
		declareQueue(t, channel, "on-"+node.Name, topology.ClassicQueue)
		publish(t, channel, "to-on-"+node.Name, classicMessageCount)
		closeConnection()
	}
}

// requireClassicMessages requires that the classic queues of the nodes contain all of their messages,
// unchanged.
func requireClassicMessages(t *testing.T, c *cluster.Cluster, nodes ...topology.NodeOutput) {
	t.Helper()
	channel, closeConnection := openChannel(t, c, c.Outputs().AMQPURLs[0])
	defer closeConnection() // Closing the connection requeues the messages.
	for _, node := range nodes {
		for i := range classicMessageCount {
			message, found, err := channel.Get("on-"+node.Name, false)
			require.NoError(t, err)
			require.Truef(t, found, "message %d of %s", i, node.Name)
			require.Equal(t, fmt.Sprint(i), string(message.Body))
			require.Equal(t, "to-on-"+node.Name, message.RoutingKey)
		}
	}
}

// disk simulates a separate disk. It is a tmpfs mounted at backing and bind-mounted at path, so its
// contents survive being unmounted from path.
type disk struct{ path, backing string }

func newDisk(t *testing.T) disk {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("mounting a disk needs root")
	}
	parent := t.TempDir()
	d := disk{filepath.Join(parent, "mnt"), filepath.Join(parent, "device")}
	require.NoError(t, os.Mkdir(d.path, 0o755))
	require.NoError(t, os.Mkdir(d.backing, 0o755))
	require.NoError(t, livestack.MountDisk(d.backing, "8g"))
	livestack.CleanUp(t, func() {
		_ = livestack.Unmount(d.path) // The test may have unmounted it.
		assert.NoError(t, livestack.Unmount(d.backing))
	})
	d.mount(t)
	return d
}

func (d disk) mount(t *testing.T) {
	t.Helper()
	require.NoError(t, livestack.BindMount(d.backing, d.path))
}

func (d disk) unmount(t *testing.T) {
	t.Helper()
	require.NoError(t, livestack.Unmount(d.path))
}

// glob returns the paths below the disk's mount point that match a pattern.
func (d disk) glob(t *testing.T, pattern string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(d.path, pattern))
	require.NoError(t, err)
	return paths
}

// webhook is an HTTP server that stands in for two Alertmanager receivers. It records the alerts sent to an
// ordinary receiver, and the heartbeats (the always-firing Watchdog alert) sent to a dead man's switch.
type webhook struct {
	t *testing.T
	// receivers is the YAML to set as warren:alertReceivers so that Alertmanager notifies this server.
	receivers string

	mu sync.Mutex
	// notified has an entry such as "RabbitMQNodeDown rabbit1" for each firing alert in each notification. A
	// notification about a resolved alert also lists the alerts of the same name that are still firing. Those
	// are not recorded again.
	notified   []string
	heartbeats []time.Time
}

func newWebhook(t *testing.T, address string) *webhook {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address+":0")
	require.NoError(t, err)
	w := &webhook{t: t}
	server := &httptest.Server{Listener: listener, Config: &http.Server{ReadHeaderTimeout: timeout, Handler: w}}
	server.Start()
	t.Cleanup(server.Close)
	w.receivers = fmt.Sprintf(`receivers:
  - {name: watchdog, webhook_configs: [{url: '%s/heartbeat', send_resolved: false}]}
  - {name: ops, webhook_configs: [{url: '%[1]s/alerts'}]}
`, server.URL)
	return w
}

func (w *webhook) ServeHTTP(response http.ResponseWriter, request *http.Request) {
	type alert struct {
		Status   string
		Labels   map[string]string
		StartsAt time.Time
	}
	var notification struct{ Alerts []alert }
	if err := json.NewDecoder(request.Body).Decode(&notification); err != nil {
		http.Error(response, err.Error(), http.StatusBadRequest)
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	isUpdate := slices.ContainsFunc(notification.Alerts, func(a alert) bool { return a.Status == "resolved" })
	for _, alert := range notification.Alerts {
		labels := alert.Labels
		name := labels["alertname"]
		w.t.Logf("%s: %s notified %s since %s: %v", time.Now().UTC().Format(time.TimeOnly), request.RemoteAddr,
			alert.Status, alert.StartsAt.UTC().Format(time.TimeOnly), labels)
		switch {
		case request.URL.Path == "/heartbeat" && name == "Watchdog":
			w.heartbeats = append(w.heartbeats, time.Now())
		case alert.Status == "firing":
			// Use whichever of these labels the alert has to identify what it is about. Absent labels are empty.
			subject := labels["node"] + labels["balancer"] + labels["monitor"] + labels["queue"] + labels["task"]
			entry := strings.TrimSpace(name + " " + subject)
			if !isUpdate || !slices.Contains(w.notified, entry) {
				w.notified = append(w.notified, entry)
			}
		}
	}
}

// notifications returns the alerts that were received since the last reset.
func (w *webhook) notifications() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.notified)
}

func (w *webhook) assertNoDuplicates(t *testing.T) {
	t.Helper()
	notified := slices.Sorted(slices.Values(w.notifications()))
	assert.Equal(t, slices.Compact(slices.Clone(notified)), notified, "each alert is notified once")
}

func (w *webhook) clearNotifications() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.notified = nil
}

func (w *webhook) await(t *testing.T, alert string) {
	t.Helper()
	eventually(t, "a notification of "+alert, func() bool { return slices.Contains(w.notifications(), alert) })
}

func (w *webhook) heartbeatTimes() []time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.heartbeats)
}
