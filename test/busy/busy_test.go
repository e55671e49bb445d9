//go:build cluster

package busy

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/english"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/prometheus"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology/monitoring"
	"warren/verify/checker"
	"warren/verify/traffic"
)

// size determines how busy the cluster is.
type size struct {
	// tenants is the number of virtual hosts, each with queuesPerTenant queues and channelsPerTenant channels.
	tenants, channelsPerTenant int
	// subscribers is the number of queues that receive every event of a topic exchange, and devices is the
	// number of further bindings of that exchange.
	subscribers, devices int
	// backlog, unacknowledged and deadLetters are numbers of messages that stay in the cluster for the whole
	// test.
	backlog, unacknowledged, deadLetters int
}

// TestBusyClusterSmall has everything that the next three tests have, in numbers that fit the short tier. Its
// applications keep one core busy. On two cores, another stack beside it would overload the cluster.
//
//cluster:alone
func TestBusyClusterSmall(t *testing.T) {
	testBusyCluster(t, size{
		tenants: 3, channelsPerTenant: 50, subscribers: 20, devices: 200,
		backlog: 10_000, unacknowledged: 2_000, deadLetters: 2_000,
	})
}

// TestBusyClusterWithManyQueues has 100 virtual hosts, 1,000 queues and 15,000 bindings.
//
//cluster:long
//cluster:alone
func TestBusyClusterWithManyQueues(t *testing.T) {
	testBusyCluster(t, size{
		tenants: 100, channelsPerTenant: queuesPerTenant, subscribers: 300, devices: 15_000,
		backlog: 10_000, unacknowledged: 2_000, deadLetters: 2_000,
	})
}

// TestBusyClusterWithManyChannels has 5,000 channels. Together with the queues of the previous test, they
// would only fit below the default memory watermark while all three nodes share them.
//
//cluster:long
//cluster:alone
func TestBusyClusterWithManyChannels(t *testing.T) {
	testBusyCluster(t, size{
		tenants: 20, channelsPerTenant: 250, subscribers: 20, devices: 200,
		backlog: 10_000, unacknowledged: 2_000, deadLetters: 2_000,
	})
}

// TestBusyClusterWithManyMessages has a backlog of a million messages, and 100,000 unacknowledged messages.
// Together with the queues and channels of the previous tests, they would raise memory alarms at the default
// limit even if no command ran.
//
//cluster:long
//cluster:alone
func TestBusyClusterWithManyMessages(t *testing.T) {
	testBusyCluster(t, size{
		tenants: 3, channelsPerTenant: 50, subscribers: 20, devices: 200,
		backlog: 1_000_000, unacknowledged: 100_000, deadLetters: 50_000,
	})
}

const (
	// patience limits each wait for a cluster that is busy, on a machine that may be slow.
	patience = 5 * time.Minute
	// watchDuration is how long the commands that run until they are interrupted are left running after their
	// first result.
	watchDuration = 5 * time.Second
)

// testBusyCluster does what an operator does from day to day, while applications use the cluster. Every
// command must succeed. Warren must not cause a kill, an alarm or a repair, and no message may be lost.
func testBusyCluster(t *testing.T, s size) {
	application, err := os.ReadFile("testdata/app.yaml")
	require.NoError(t, err)
	stack := livestack.New(t, map[string]any{
		"warren:application": "app.yaml",
		"warren:memoryLimit": nil,  // This selects the default.
		"warren:monitoring":  true, // The dashboard needs it.
	})
	stack.WriteFile("app.yaml", application)
	stack.WarrenUp()
	c := livetest.Connect(t, stack.Outputs())

	began := time.Now()
	o := operator{t: t, stack: stack, cluster: c, exits: watchExits(t, c)}
	importDefinitions(t, c, s)
	for _, stock := range s.stocks() {
		stock.publish(t, c)
	}
	o.applications = startApplications(t, c, s)
	requireBusy(t, c, s)
	t.Logf("the cluster was busy after %.0f s", time.Since(began).Seconds())

	outputs := c.Outputs()
	history, _, err := traffic.Background{
		Name: t.Name(), Timeout: patience, Drain: patience,
		Config: traffic.Config{
			Queue: "orders", Paths: traffic.Paths(outputs), Rate: 10, Size: 256,
			Stored: traffic.Stored{Queue: "invoices", Endpoints: outputs.AMQPURLs},
		},
	}.Do(t.Context(), func() error {
		o.inspect()
		// The short tier leaves backups and restarts to the journey and the shop.
		if !testing.Short() {
			o.maintain()
		}
		return nil
	})
	require.NoError(t, err)
	result := checker.Check(history, nil)
	assert.Empty(t, result.Violations)
	t.Logf("%d messages were confirmed meanwhile, and %d were lost", result.Confirmed, result.Lost.Count)

	requireBusy(t, c, s)
	o.applications.stop()
	for _, stock := range s.stocks() {
		stock.assertIntact(t, c)
	}
	assert.Empty(t, o.exits.take(), "containers that exited")
	livetest.AssertNoRepairs(t, c)
	assertNoCriticalAlerts(t, c, began)
}

// operator runs warren commands on the busy cluster, and watches their effects.
type operator struct {
	t            *testing.T
	stack        *livestack.Stack
	cluster      *cluster.Cluster
	applications *applications
	// exits receives the name of a container whenever that container exits.
	exits *journal
}

// inspect runs every command that only reads.
func (o operator) inspect() {
	// This shows how much of the memory that is attributed to a command can be due to the applications.
	o.read("no command", func(o operator) { require.NoError(o.t, wait.Sleep(o.t.Context(), watchDuration)) })
	for _, command := range []string{
		"status",
		"status --queues --check-balancing",
		"doctor",
		"logs",
		"output",
		"export definitions",
		"declare --check",
		"dead-letters list",
		"dead-letters list --queue dead-letters --messages",
		"preview",
	} {
		o.read(command, func(o operator) { o.run(strings.Fields(command)...) })
	}
	o.read("export monitoring", func(o operator) { o.run("export", "monitoring", "--dir", o.t.TempDir()) })
	o.read("status --watch", operator.watchStatus)
	o.read("dashboard", operator.openDashboard)
}

// maintain runs the commands that change the cluster, or restart its nodes.
func (o operator) maintain() {
	var nodes []string
	for _, node := range o.cluster.Nodes() {
		nodes = append(nodes, node.Container)
	}
	checkHealth := func(o operator) {
		o.run("status")
		o.run("doctor")
	}

	o.step("up without changes", nil, func(o operator) { o.run("up") })

	archives, key := o.t.TempDir(), filepath.Join(o.t.TempDir(), "backup.key")
	for i := range 3 {
		o.step(fmt.Sprint("backup ", i+1), []string{classicNode(o.cluster).Container}, func(o operator) {
			o.run("backup", archives+"/", "--key", key, "--yes")
		})
	}
	o.step("health after the backups", nil, checkHealth)

	o.step("rolling restart", nodes, func(o operator) {
		oldContainers := o.stack.NodeIDs()
		o.stack.Configure(map[string]any{"warren:heartbeatSeconds": 30})
		o.run("up")
		for _, id := range o.stack.NodeIDs() {
			assert.NotContains(o.t, oldContainers, id, "every node must have been restarted")
		}
	})
	o.step("health after the rolling restart", nil, checkHealth)
}

// step runs do as a subtest. It may restart each of the given containers once, and no others. If it restarts
// none, the applications must not notice it at all.
func (o operator) step(name string, mayRestart []string, do func(operator)) {
	o.t.Run(name, func(t *testing.T) {
		o.t, o.stack = t, o.stack.ForSubtest(t)
		// The effects are also checked if do ends the subtest, because they may be the reason for that.
		defer o.checkEffects(mayRestart)
		do(o)
	})
}

// checkEffects waits until all applications work, and checks what has happened since the previous step.
func (o operator) checkEffects(mayRestart []string) {
	if len(mayRestart) > 0 {
		livetest.WaitHealthy(o.t, o.cluster)
	}
	assert.NoError(o.t, o.applications.awaitProgress(o.t.Context()))

	unexpected := o.exits.take()
	for _, container := range mayRestart {
		if i := slices.Index(unexpected, container); i >= 0 {
			unexpected = slices.Delete(unexpected, i, i+1)
		}
	}
	assert.Empty(o.t, unexpected, "containers that exited without being asked to")
	assert.Empty(o.t, english.Truncate(o.applications.alarms.take(), maxListed), "resource alarms")
	if failures := o.applications.failures.take(); len(mayRestart) == 0 {
		assert.Empty(o.t, english.Truncate(failures, maxListed), "applications that were disturbed")
	}
}

// maxListed is the number of similar problems that a failed assertion lists.
const maxListed = 10

// read is a step that only reads. It must not raise the memory of any node by more than a tenth of the
// node's limit.
func (o operator) read(name string, do func(operator)) {
	o.step(name, nil, func(o operator) {
		for _, node := range o.cluster.Nodes() {
			stop := sampleMemory(o.t, o.cluster, node)
			defer func() { assertSmallRise(o.t, o.cluster, node, stop()) }()
		}
		do(o)
	})
}

// run runs a command that must succeed.
func (o operator) run(args ...string) {
	o.t.Helper()
	began := time.Now()
	output, err := o.stack.Warren(args...).CombinedOutput()
	if assert.NoError(o.t, err, "warren %s:\n%s", args[0], output) {
		o.t.Logf("warren %s took %.1f s", args[0], time.Since(began).Seconds())
	}
}

// runUntilInterrupted starts a command, passes its output to use, and then interrupts the command, which
// must succeed.
func (o operator) runUntilInterrupted(use func(output io.Reader), args ...string) {
	o.t.Helper()
	command := o.stack.Warren(args...)
	var stderr bytes.Buffer
	command.Stderr = &stderr
	output, err := command.StdoutPipe()
	require.NoError(o.t, err)
	require.NoError(o.t, command.Start())
	defer func() {
		assert.NoError(o.t, command.Process.Signal(os.Interrupt))
		_, _ = io.Copy(io.Discard, output) // This returns when the command has exited.
		assert.NoError(o.t, command.Wait(), "warren %s:\n%s", args[0], &stderr)
	}()
	use(output)
}

// watchStatus runs `warren status --watch`, which must call the cluster healthy at every refresh.
func (o operator) watchStatus() {
	o.runUntilInterrupted(func(output io.Reader) {
		refreshes := json.NewDecoder(output)
		repeatWhileWatching(func() {
			var status struct {
				Healthy  bool
				Problems json.RawMessage
			}
			require.NoError(o.t, refreshes.Decode(&status))
			assert.True(o.t, status.Healthy, "%s", status.Problems)
		})
	}, "status", "--watch", "--json")
}

// openDashboard runs `warren dashboard`, and requests what its page requests from the cluster.
func (o operator) openDashboard() {
	o.runUntilInterrupted(func(output io.Reader) {
		line, err := bufio.NewReader(output).ReadString('\n')
		require.NoError(o.t, err)
		address := regexp.MustCompile(`http://\S+`).FindString(line)
		repeatWhileWatching(func() {
			response, err := http.Get(address + "/api/diagram")
			require.NoError(o.t, err)
			defer response.Body.Close()
			body, err := io.ReadAll(response.Body)
			require.NoError(o.t, err)
			require.Equal(o.t, http.StatusOK, response.StatusCode, "%s", body)
			require.NoError(o.t, wait.Sleep(o.t.Context(), time.Second))
		})
	}, "dashboard", "--listen", "127.0.0.1:0")
}

// repeatWhileWatching calls refresh once, and then again until watchDuration has passed.
func repeatWhileWatching(refresh func()) {
	refresh()
	for first := time.Now(); time.Since(first) < watchDuration; {
		refresh()
	}
}

// requireBusy waits until RabbitMQ's own statistics confirm that the cluster is as busy as it should be.
func requireBusy(t *testing.T, c *cluster.Cluster, s size) {
	t.Helper()
	isBusy := func(ctx context.Context) error {
		overview, err := c.Management(ctx, c.Nodes()[0]).Overview()
		if err != nil {
			return err
		}
		objects, messages := overview.ObjectTotals, overview.QueueTotals
		if objects.Queues < s.tenants*queuesPerTenant+s.subscribers ||
			objects.Channels < s.tenants*s.channelsPerTenant ||
			messages.MessagesReady < s.backlog || messages.MessagesUnacknowledged < s.unacknowledged {
			return fmt.Errorf("it has %+v, %d ready messages and %d unacknowledged messages", objects,
				messages.MessagesReady, messages.MessagesUnacknowledged)
		}
		return nil
	}
	require.NoError(t, wait.Within(t.Context(), patience, time.Second, "a busy cluster", isBusy))
}

// assertNoCriticalAlerts asserts that nobody would have been paged since the given time.
func assertNoCriticalAlerts(t *testing.T, c *cluster.Cluster, since time.Time) {
	t.Helper()
	client, err := prometheus.NewClient(c.Outputs())
	require.NoError(t, err)
	fired, err := client.Query(t.Context(), fmt.Sprintf(
		`count by (alertname, severity) (count_over_time(ALERTS{alertstate="firing"}[%.0fs]))`,
		time.Since(since).Seconds()))
	require.NoError(t, err)
	for _, alert := range fired {
		t.Logf("the alert %s has fired", alert.Metric)
		assert.NotEqualValues(t, monitoring.Critical, alert.Metric["severity"], "%s", alert.Metric["alertname"])
	}
}
