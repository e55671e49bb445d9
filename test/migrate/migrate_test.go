//go:build cluster

package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/definitions/live"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/migrate"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/history"
)

// These are the credentials that the applications use.
const (
	user     = "shop"
	password = "s3cret"
)

// linkPlugins are the plugins that the stack needs for links, which are the shovels that move the messages
// of a migration.
var linkPlugins = []string{"rabbitmq_shovel_management"}

// These are the queues of the old cluster.
var (
	mirroredQueue   = rabbitmq.QueueName{VHost: "a", Name: "work"}
	deadLetterQueue = rabbitmq.QueueName{VHost: "a", Name: "dead"}
	backlogQueue    = rabbitmq.QueueName{VHost: "a", Name: "backlog"}
	classicQueue    = rabbitmq.QueueName{VHost: "b", Name: "plain (1)"}
	quorumQueue     = rabbitmq.QueueName{VHost: "c", Name: "raft"}
)

// The scenarios are divided among three tests, so that a failure does not require all of them to run again.

//cluster:long
func TestMigrationsUnderTraffic(t *testing.T) {
	playScenarios(t, []scenario{
		{"undisturbed", func(p clusterPair) { p.migrateEverything(smallBacklog, p.migrateOnce, func() {}) }},
		{"command killed",
			func(p clusterPair) { p.migrateEverything(largeBacklog, p.migrateWithKills, func() {}) }},
		{"nodes killed", func(p clusterPair) { p.migrateEverything(largeBacklog, p.migrateOnce, p.killNodes) }},
		// This scenario comes last, so that it runs on nodes that have been killed.
		{"abort", testAbort},
	})
}

//cluster:long
func TestMigrationSafeguards(t *testing.T) {
	playScenarios(t, []scenario{
		{"interrupted changes of shovels", testInterruptedShovelChanges},
		{"queues that must not be linked", testLinkRules},
		{"a deleted destination", testDeletedDestination},
		{"a disk alarm", testDiskAlarm},
		{"a queue without a link", testUnlinkedQueue},
		{"invalid arguments", testInvalidArguments},
	})
}

//cluster:long
func TestMigrationsOfApplications(t *testing.T) {
	playScenarios(t, []scenario{
		{"Celery and pika", testPythonClients},
		{"1000 queues", testManyQueues},
	})
}

// These are the numbers of messages in backlogQueue. A large backlog is still moving when a scenario
// disturbs the migration.
const (
	smallBacklog = 10_000
	largeBacklog = 100_000
)

type scenario struct {
	name string
	play func(clusterPair)
}

// playScenarios deploys a pair of clusters, and runs each scenario on it as a subtest.
func playScenarios(t *testing.T, scenarios []scenario) {
	clusters := newPair(t)
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) { s.play(clusters.forTest(t)) })
	}
}

// clusterPair is a RabbitMQ 3.10 cluster and the stack that it is migrated to.
type clusterPair struct {
	t     *testing.T
	stack *livestack.Stack
	// old is the cluster that is migrated from, and new is the stack's cluster.
	old, new *cluster.Cluster
	// flags and env are the arguments and environment variables that give warren access to the old cluster.
	flags, env []string
}

func newPair(t *testing.T) clusterPair {
	oldStack := livestack.New(t, map[string]any{
		"warren:image": "warren/rabbitmq:3.10", "warren:bindAddress": "0.0.0.0", "warren:memoryLimit": "2GiB",
		"warren:application": []string{},
	})
	p := clusterPair{t: t, stack: livestack.New(t, map[string]any{
		"warren:plugins": linkPlugins, "warren:memoryLimit": "2GiB", "warren:application": []string{},
	})}
	oldOutputs := oldStack.MustUp()
	p.old = livetest.Connect(t, oldOutputs)
	p.new = livetest.Connect(t, p.stack.MustUp())
	p.env = []string{"WARREN_FROM_PASSWORD=" + oldOutputs.Password}
	for _, node := range oldOutputs.Nodes {
		p.flags = append(p.flags,
			"--from", fmt.Sprintf("http://%s@127.0.0.1:%d", oldOutputs.Username, node.ManagementPort),
			"--amqp", "amqp://"+net.JoinHostPort(p.stack.Gateway(), strconv.Itoa(node.AMQPPort)))
	}
	return p
}

// forTest returns the pair for a subtest. It creates the old cluster's definitions, and empties both
// clusters when the subtest ends.
func (p clusterPair) forTest(t *testing.T) clusterPair {
	p.t = t
	p.stack = p.stack.ForSubtest(t)
	t.Cleanup(func() {
		for _, c := range []*cluster.Cluster{p.new, p.old} {
			for _, path := range []string{
				"vhosts/a", "vhosts/b", "vhosts/c", "users/" + user,
				// These remain only if the scenario has failed, and would make the next scenario fail too.
				"users/" + definitions.MigrationName, "global-parameters/" + definitions.MigrationName,
			} {
				err := c.Send(context.Background(), c.Nodes()[0], livetest.RecoveryTimeout, http.MethodDelete, path, nil)
				assert.True(t, err == nil || rabbitmq.IsNotFound(err), "%v", err)
			}
		}
	})
	p.send(p.old, http.MethodPut, "users/"+user, map[string]any{"password": password, "tags": ""})
	for _, vhost := range []string{"a", "b", "c"} {
		p.send(p.old, http.MethodPut, "vhosts/"+vhost, map[string]any{})
		p.send(p.old, http.MethodPut, "permissions/"+vhost+"/"+user,
			map[string]any{"configure": ".*", "write": ".*", "read": ".*"})
	}
	mirror := map[string]any{"ha-mode": "all", "ha-sync-mode": "automatic", "queue-mode": "lazy"}
	p.send(p.old, http.MethodPut, "policies/a/ha", map[string]any{"pattern": `^(?!amq\.)`, "definition": mirror})
	mirror["dead-letter-exchange"] = ""
	mirror["dead-letter-routing-key"] = deadLetterQueue.Name
	p.send(p.old, http.MethodPut, "policies/a/work",
		map[string]any{"pattern": "^work$", "priority": 1, "definition": mirror})
	return p
}

// oldManagementURL returns the value of the first --from flag.
func (p clusterPair) oldManagementURL() string { return p.flags[1] }

// oldAMQPURL returns the value of the first --amqp flag.
func (p clusterPair) oldAMQPURL() string { return p.flags[3] }

func (p clusterPair) send(c *cluster.Cluster, method, path string, body any) {
	p.t.Helper()
	require.NoError(p.t, c.Send(p.t.Context(), c.Nodes()[0], time.Minute, method, path, body))
}

// declare declares a durable queue on the given node of the old cluster.
func (p clusterPair) declare(queue rabbitmq.QueueName, node int) {
	p.t.Helper()
	require.NoError(p.t, p.old.Send(p.t.Context(), p.old.Nodes()[node], time.Minute, http.MethodPut,
		"queues/"+queue.VHost+"/"+strings.ReplaceAll(queue.Name, " ", "%20"), map[string]any{"durable": true}))
}

// startTraffic fills deadLetterQueue with 1,000 messages, and backlogQueue with the given number. It starts
// a producer and a consumer for each of the old cluster's three other queues, and waits until they are
// active.
func (p clusterPair) startTraffic(backlogSize int) *workload {
	apps := newWorkload(p.t, p.old, history.LoadBalancer)
	p.declare(classicQueue, 0)
	p.declare(deadLetterQueue, 1)
	p.declare(backlogQueue, 1)
	apps.fill(deadLetterQueue, 1000)
	apps.fill(backlogQueue, backlogSize)
	apps.startClients(mirroredQueue, amqp.Table{"x-queue-mode": "lazy"})
	apps.startClients(classicQueue, nil)
	apps.startClients(quorumQueue, amqp.Table{topology.QueueTypeArgument: topology.QuorumQueue})
	p.await("the applications", func(s migrate.Status) bool {
		return countQueues(s,
			func(q migrate.QueueStatus) bool { return q.Old.Consumers > 0 && q.Old.Incoming > 0 }) == 3
	})
	return apps
}

func countQueues(s migrate.Status, matches func(migrate.QueueStatus) bool) int {
	return len(slices.DeleteFunc(slices.Clone(s.Queues),
		func(q migrate.QueueStatus) bool { return !matches(q) }))
}

// command returns a `warren migrate` command that has access to both clusters.
func (p clusterPair) command(args ...string) *exec.Cmd {
	command := p.stack.Warren(slices.Concat([]string{"migrate"}, args, p.flags)...)
	command.Env = append(command.Env, p.env...)
	return command
}

// migrate runs a `warren migrate` subcommand that must succeed, and returns the state of the exited
// process.
func (p clusterPair) migrate(args ...string) *os.ProcessState {
	p.t.Helper()
	command := p.command(args...)
	output, err := command.CombinedOutput()
	require.NoError(p.t, err, "%s", output)
	p.t.Logf("warren migrate %s\n%.3000s", args[0], output)
	return command.ProcessState
}

// migrateOnce is like migrate, but has the signature of migrateWithKills.
func (p clusterPair) migrateOnce(args ...string) { p.migrate(args...) }

// requireRefusal runs a subcommand that must fail with the given reason, without printing the password.
func (p clusterPair) requireRefusal(reason string, args ...string) {
	p.t.Helper()
	output, err := p.command(args...).CombinedOutput()
	require.Error(p.t, err, "%s", output)
	assert.Contains(p.t, string(output), reason)
	assert.NotContains(p.t, string(output), p.old.Outputs().Password)
}

// migrateWithKills kills a subcommand at five random moments, and then runs it to completion.
func (p clusterPair) migrateWithKills(args ...string) {
	// expectedDuration estimates how long the subcommand takes. Each kill happens in the last three quarters
	// of that time.
	expectedDuration := 25 * time.Second
	// An abort takes longer, because it examines the messages before it moves them.
	if args[0] == "abort" {
		expectedDuration = time.Minute
	}
	for kills := 0; kills < 5; {
		command := p.command(args...)
		startedAt := time.Now()
		killAfter := expectedDuration/4 + rand.N(expectedDuration*3/4)
		require.NoError(p.t, command.Start())
		timer := time.AfterFunc(killAfter, func() { _ = command.Process.Kill() })
		err := command.Wait()
		if !timer.Stop() {
			p.t.Logf("%s was killed after %s", args[0], killAfter)
			kills++
			continue
		}
		require.NoError(p.t, err)
		expectedDuration = time.Since(startedAt)
		if args[0] == "abort" { // A completed abort cannot be repeated.
			return
		}
	}
	p.migrate(args...)
}

// follow runs `warren migrate start --follow` in the background. The returned function waits until the
// command has exited.
func (p clusterPair) follow(args ...string) (awaitExit func()) {
	p.t.Helper()
	command := p.command(append([]string{"start", "--follow"}, args...)...)
	var output strings.Builder
	command.Stdout = &output
	command.Stderr = &output
	require.NoError(p.t, command.Start())
	exited := make(chan struct{})
	var exitErr error
	go func() {
		exitErr = command.Wait()
		close(exited)
	}()
	p.t.Cleanup(func() {
		_ = command.Process.Kill() // It has usually exited by now.
		<-exited
		p.t.Logf("warren migrate start --follow\n%.6000s", &output)
	})
	return func() {
		p.t.Helper()
		select {
		case <-exited:
			require.NoError(p.t, exitErr)
		case <-time.After(livetest.RecoveryTimeout):
			require.Fail(p.t, "start --follow has not exited")
		}
	}
}

// await waits until the migration's status satisfies a condition. It keeps waiting as long as messages are
// moving.
func (p clusterPair) await(goal string, reached func(migrate.Status) bool) {
	p.t.Helper()
	require.NoError(p.t, wait.WhileProgressing(p.t.Context(), livetest.RecoveryTimeout, 2*time.Second, goal,
		func(context.Context) error {
			text, err := p.command("status", "--json").Output()
			if err != nil {
				return err
			}
			var status migrate.Status
			if err := json.Unmarshal(text, &status); err != nil {
				return err
			}
			if reached(status) {
				return nil
			}
			// Moving another hundred messages counts as progress.
			return wait.AtStage(status.Messages/100, errors.New(strings.Join(status.Obstacles(), "\n")))
		}))
}

// awaitConsumers waits until n queues have consumers only in the stack, and are receiving messages there.
// After startTraffic, three queues have consumers.
func (p clusterPair) awaitConsumers(n int) {
	p.t.Helper()
	p.await("the consumers to get the old cluster's messages", func(s migrate.Status) bool {
		return countQueues(s, func(q migrate.QueueStatus) bool {
			return q.Old.Consumers == 0 && q.New.Consumers > 0 && q.New.Incoming > 0
		}) == n
	})
}

// awaitOldClusterUnused waits until nothing prevents `warren migrate finish`.
func (p clusterPair) awaitOldClusterUnused() {
	p.t.Helper()
	p.await("the old cluster to be unused", func(s migrate.Status) bool { return len(s.Obstacles()) == 0 })
}

// definitions returns the definitions of a cluster, one per line. It omits the permissions of Warren's
// agents, which grant themselves access to a new virtual host a few seconds after it is created.
func (p clusterPair) definitions(c *cluster.Cluster) (lines []string) {
	state, err := live.Read(p.t.Context(), c)
	require.NoError(p.t, err)
	for _, item := range state.Actual.Items {
		if item.Kind == definitions.Permission && item.Text("user") == topology.AgentUsername {
			continue
		}
		lines = append(lines, item.String()+" "+definitions.Canonical(item.Properties))
	}
	return lines
}

// migrateEverything performs a complete migration. It calls runSubcommand for the subcommands that start
// and finish the migration, and calls disturb once messages are moving.
func (p clusterPair) migrateEverything(backlogSize int, runSubcommand func(args ...string), disturb func()) {
	apps := p.startTraffic(backlogSize)
	oldBefore := p.definitions(p.old)
	newBefore := p.definitions(p.new)
	p.migrate("plan")
	require.Equal(p.t, newBefore, p.definitions(p.new))
	runSubcommand("start")
	awaitExit := p.follow()
	// Point the consumers at the stack. The producers follow later.
	apps.consumerCluster.Store(p.new)
	p.awaitConsumers(3)
	runSubcommand("start", "--move", backlogQueue.Name)
	disturb()
	p.awaitConsumers(3)
	p.requireRefusal("move its producers", "finish")
	apps.producerCluster.Store(p.new)
	p.awaitOldClusterUnused()
	awaitExit()
	runSubcommand("finish")
	assert.Empty(p.t, apps.verify(time.Minute, deadLetterQueue, backlogQueue).Violations)
	assert.Equal(p.t, oldBefore, p.definitions(p.old))
	stackDefinitions := strings.Join(p.definitions(p.new), "\n")
	assert.NotContains(p.t, stackDefinitions, definitions.MigrationName)
	assert.Regexp(p.t, `queue work in vhost a .*"x-queue-type":"quorum"`, stackDefinitions)
}

// killNodes kills one node of each cluster while the backlog is moving: the old cluster's node that hosts
// backlogQueue, and the stack's node that runs that queue's shovel. It starts both again after 15 seconds.
func (p clusterPair) killNodes() {
	var shovels []struct{ Name, Node string }
	require.NoError(p.t, p.new.Get(p.t.Context(), p.new.Nodes()[0], "shovels", &shovels))
	i := slices.IndexFunc(shovels, func(s struct{ Name, Node string }) bool {
		return strings.HasSuffix(s.Name, backlogQueue.Name)
	})
	shovelNode, err := p.new.Node(shovels[i].Node)
	require.NoError(p.t, err)
	source, err := p.old.RabbitMQ().QueueWithStats(p.t.Context(), p.old.Nodes()[0].NodeName, backlogQueue)
	require.NoError(p.t, err)
	require.Positive(p.t, source.Messages, "the backlog has moved too soon")
	for _, container := range []string{p.old.Nodes()[1].Container, shovelNode.Container} {
		require.NoError(p.t, p.stack.Docker.Kill(p.t.Context(), container, "KILL"))
		defer func() { assert.NoError(p.t, p.stack.Docker.Start(p.t.Context(), container)) }()
	}
	require.NoError(p.t, wait.Sleep(p.t.Context(), 15*time.Second))
}

// testAbort moves the applications to the stack and back again, and then aborts the migration. No message
// may be lost, and both clusters must end up with their original definitions.
func testAbort(p clusterPair) {
	apps := p.startTraffic(largeBacklog)
	oldBefore := p.definitions(p.old)
	newBefore := p.definitions(p.new)
	p.requireRefusal("no migration is in progress", "abort")
	p.migrate("start")
	awaitExit := p.follow()
	apps.consumerCluster.Store(p.new)
	p.awaitConsumers(3)
	apps.producerCluster.Store(p.new)
	p.awaitOldClusterUnused()
	awaitExit()
	// The abort is refused while the applications are still connected to the stack.
	p.requireRefusal("user shop from", "abort")
	apps.consumerCluster.Store(p.old) // Messages now accumulate in the stack.
	p.await("the consumers", func(s migrate.Status) bool {
		return countQueues(s,
			func(q migrate.QueueStatus) bool { return q.Old.Consumers > 0 && q.New.Messages > 0 }) == 3
	})
	apps.producerCluster.Store(p.old)
	p.await("the producers", func(s migrate.Status) bool {
		return countQueues(s,
			func(q migrate.QueueStatus) bool { return q.Old.Incoming > 0 && q.New.Incoming == 0 }) == 3
	})
	p.migrateWithKills("abort")
	assert.Empty(p.t, apps.verify(time.Minute, deadLetterQueue, backlogQueue).Violations)
	assert.Equal(p.t, oldBefore, p.definitions(p.old))
	assert.Equal(p.t, newBefore, p.definitions(p.new))
}

// testUnlinkedQueue deletes the link of a queue. `warren migrate finish` must refuse because of that
// queue's messages. After `finish --force`, the workload's history check must report those messages as
// lost, which shows that the check can detect a loss.
func testUnlinkedQueue(p clusterPair) {
	apps := newWorkload(p.t, p.old)
	p.declare(deadLetterQueue, 0)
	p.migrate("start")
	p.send(p.new, http.MethodDelete, "parameters/shovel/a/"+definitions.MigrationName+"%20dead", nil)
	apps.fill(deadLetterQueue, 100)
	p.await("the messages to be counted",
		func(s migrate.Status) bool { return len(s.Obstacles()) == 1 && s.Messages == 100 })
	p.requireRefusal("queue dead in vhost a contains 100 messages: it is ready to be linked", "finish")
	output, err := p.command("finish", "--force").CombinedOutput()
	require.NoError(p.t, err, "%s", output)
	assert.Contains(p.t, string(output), "Left behind:\n  queue dead in vhost a contains 100 messages")
	apps.consumerCluster.Store(p.new)
	result := apps.verify(10*time.Second, deadLetterQueue)
	assert.Equal(p.t, 100, result.Lost.Count)
	assert.NotEmpty(p.t, result.Violations)
}

// testInvalidArguments checks that a migration with wrong addresses, wrong credentials or a missing plugin
// is refused, and changes neither cluster.
func testInvalidArguments(p clusterPair) {
	p.send(p.old, http.MethodPut, "users/watcher", map[string]any{"password": password, "tags": "monitoring"})
	defer p.send(p.old, http.MethodDelete, "users/watcher", nil)
	oldBefore := p.definitions(p.old)
	newBefore := p.definitions(p.new)
	from := p.oldManagementURL()
	gateway := "amqp://" + p.stack.Gateway()
	validPassword := p.old.Outputs().Password
	admin := p.old.Outputs().Username
	stackURL := fmt.Sprintf("http://%s@127.0.0.1:%d", admin, p.new.Nodes()[0].ManagementPort)
	for _, mistake := range []struct{ from, amqp, password, wantErr string }{
		{"http://admin@127.0.0.1:1", p.oldAMQPURL(), validPassword, "no management API responds"},
		{from, gateway + ":1", validPassword, "cannot reach the old cluster over AMQP"},
		{from, "amqp://127.0.0.1", validPassword, "refers to the stack itself"},
		{from, p.oldAMQPURL(), "wrong", "rejected the user name or password of admin"},
		{strings.Replace(from, admin, "watcher", 1), p.oldAMQPURL(), password, "watcher is not an administrator"},
		{strings.Replace(from, admin, user, 1), p.oldAMQPURL(), password, "shop is not an administrator"},
		{strings.Replace(from, "@", ":"+validPassword+"@", 1), p.oldAMQPURL(), validPassword,
			"--from contains a password"},
		{stackURL, p.oldAMQPURL(), p.new.Outputs().Password, "the address of the stack itself"},
	} {
		misconfigured := p
		misconfigured.flags = []string{"--from", mistake.from, "--amqp", mistake.amqp}
		misconfigured.env = []string{"WARREN_FROM_PASSWORD=" + mistake.password}
		misconfigured.requireRefusal(mistake.wantErr, "start")
	}
	assert.Equal(p.t, oldBefore, p.definitions(p.old))
	// Add a queue with arguments that only classic queues support, and an exchange whose plugin the stack
	// lacks.
	p.send(p.old, http.MethodPut, "queues/b/odd",
		map[string]any{"durable": true, "arguments": map[string]any{"x-max-priority": 5, "x-queue-mode": "lazy"}})
	_, err := p.old.Run(p.t.Context(), p.old.Nodes()[0].Container, "rabbitmq-plugins", "enable",
		"rabbitmq_random_exchange")
	require.NoError(p.t, err)
	p.send(p.old, http.MethodPut, "exchanges/b/dice", map[string]any{"type": "x-random"})
	p.requireRefusal("warren:plugins: [rabbitmq_random_exchange]", "start")
	p.send(p.old, http.MethodDelete, "exchanges/b/dice", nil)
	assert.NotContains(p.t, strings.Join(p.definitions(p.old), "\n"), definitions.MigrationName)
	assert.Equal(p.t, newBefore, p.definitions(p.new))
}

// startPython runs one role of testdata/tasks.py against a cluster, until stop is called.
func (p clusterPair) startPython(dir string, c *cluster.Cluster, args ...string) (stop func()) {
	command := exec.CommandContext(p.t.Context(), "/usr/bin/python3",
		append([]string{"-B", "tasks.py"}, args...)...)
	command.Dir = "testdata"
	command.Env = []string{"URL=" + endpoint(c, "a"), "RECORD_DIR=" + dir, "C_FORCE_ROOT=1"}
	var output strings.Builder
	command.Stdout = &output
	command.Stderr = &output
	require.NoError(p.t, command.Start())
	return func() {
		require.NoError(p.t, command.Process.Signal(syscall.SIGTERM))
		assert.NoError(p.t, command.Wait(), "%s: %s", args, &output)
	}
}

// testPythonClients migrates Celery and pika applications, and checks that every task is completed.
func testPythonClients(p clusterPair) {
	dir := p.t.TempDir()
	start := func(c *cluster.Cluster, role string) (stop func()) {
		stopCelery := p.startPython(dir, c, "celery-"+role)
		stopPika := p.startPython(dir, c, "pika-"+role)
		return func() {
			stopCelery()
			stopPika()
		}
	}
	stopConsumers := start(p.old, "consumer")
	stopProducers := start(p.old, "producer")
	p.await("the applications", func(s migrate.Status) bool {
		return countQueues(s,
			func(q migrate.QueueStatus) bool { return q.Old.Consumers > 0 && q.Old.Incoming > 0 }) == 2
	})
	p.migrate("start")
	awaitExit := p.follow()
	stopConsumers()
	stopConsumers = start(p.new, "consumer")
	p.awaitConsumers(2)
	stopProducers()
	stopProducers = start(p.new, "producer")
	p.awaitOldClusterUnused()
	awaitExit()
	p.migrate("finish")
	stopProducers()
	lines := func(name string) []string {
		text, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(p.t, err)
		return strings.Fields(string(text))
	}
	allDone := func(context.Context) error {
		done := lines("done")
		lost := slices.DeleteFunc(lines("sent"), func(id string) bool { return slices.Contains(done, id) })
		if len(lost) > 0 {
			return fmt.Errorf("these tasks were lost: %v", lost)
		}
		return nil
	}
	assert.NoError(p.t, wait.Within(p.t.Context(), time.Minute, time.Second, "the tasks", allDone))
	p.t.Logf("%d tasks were sent, and %d were completed", len(lines("sent")), len(lines("done")))
	for _, diagnosis := range livetest.Diagnoses(p.t, p.new) {
		assert.NotContains(p.t, fmt.Sprint(diagnosis), "celery",
			"Celery's internal queues are transient on purpose")
	}
	stopConsumers()
}

// testManyQueues migrates 1,000 queues. Half of them initially have a consumer in the old cluster, and must
// be linked only after those consumers have disconnected.
func testManyQueues(p clusterPair) {
	const queues = 1000
	apps := newWorkload(p.t, p.old)
	connection, err := amqp.Dial(endpoint(p.old, "b"))
	require.NoError(p.t, err)
	channel, err := connection.Channel()
	require.NoError(p.t, err)
	require.NoError(p.t, channel.Confirm(false))
	name := func(i int) string { return fmt.Sprint("q", i) }
	for i := range queues {
		_, err = channel.QueueDeclare(name(i), true, false, false, false, nil)
		require.NoError(p.t, err)
		require.NoError(p.t, apps.publish(channel, "load balancer", name(i), name(i)))
		if i%2 == 0 { // This consumer never acknowledges its message.
			_, err = channel.Consume(name(i), "", false, false, false, false, nil)
			require.NoError(p.t, err)
		}
	}
	startedAt := time.Now()
	// Maxrss is the command's peak memory use in KiB, which the shift converts to MiB.
	peakMiB := p.migrate("start", "--json", "--move-all").SysUsage().(*syscall.Rusage).Maxrss >> 10
	p.t.Logf("start took %s and %d MiB", time.Since(startedAt), peakMiB)
	assert.Less(p.t, peakMiB, int64(200))
	p.await("the links", func(s migrate.Status) bool {
		return countQueues(s, func(q migrate.QueueStatus) bool { return q.Link == migrate.LinkForward }) == queues/2
	})
	require.NoError(p.t, connection.Close())
	peakMiB = p.migrate("start", "--json", "--follow").SysUsage().(*syscall.Rusage).Maxrss >> 10
	assert.Less(p.t, peakMiB, int64(200))
	p.await("the messages", func(s migrate.Status) bool {
		return countQueues(s,
			func(q migrate.QueueStatus) bool { return q.New.Messages > 0 && q.NextStep == "" }) == queues
	})
	p.migrate("finish")
}
