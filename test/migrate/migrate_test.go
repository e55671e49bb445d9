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
)

// The user of the old cluster's programs.
const user, password = "shop", "s3cret"

var linkPlugins = []string{"rabbitmq_shovel_management"}

// The queues of the old cluster.
var (
	mirrored = rabbitmq.QueueName{VHost: "a", Name: "work"}
	dead     = rabbitmq.QueueName{VHost: "a", Name: "dead"}
	backlog  = rabbitmq.QueueName{VHost: "a", Name: "backlog"}
	classic  = rabbitmq.QueueName{VHost: "b", Name: "plain (1)"}
	quorum   = rabbitmq.QueueName{VHost: "c", Name: "raft"}
)

func TestMigrations(t *testing.T) {
	both := newPair(t)
	for _, scenario := range []struct {
		name string
		play func(pair)
	}{
		{"undisturbed", func(p pair) { p.moveAll(func(args ...string) { p.migrate(args...) }, func() {}) }},
		{"command killed", func(p pair) { p.moveAll(p.killed, func() {}) }},
		{"nodes killed", func(p pair) { p.moveAll(func(args ...string) { p.migrate(args...) }, p.killNodes) }},
		{"queues left alone", leaveAlone},
		{"a deleted destination", deleteDestination},
		{"a disk alarm", raiseAlarm},
		{"abort", abort},
		{"a queue left out", leaveOut},
		{"mistakes", mistakes},
		{"Celery and pika", movePython},
		{"backlog", measureBacklog},
		{"1000 queues", linkMany},
	} {
		t.Run(scenario.name, func(t *testing.T) { scenario.play(both.in(t)) })
	}
}

// pair is a cluster of RabbitMQ 3.10, and a stack to move it into.
type pair struct {
	t        *testing.T
	stack    *livestack.Stack
	old, new *cluster.Cluster
	// flags and env name the old cluster.
	flags, env []string
}

func newPair(t *testing.T) pair {
	old := livestack.New(t, map[string]any{
		"warren:image": "warren/rabbitmq:3.10", "warren:bindAddress": "0.0.0.0", "warren:memoryLimit": "2GiB",
		"warren:application": []string{},
	})
	p := pair{t: t, stack: livestack.New(t, map[string]any{
		"warren:plugins": linkPlugins, "warren:memoryLimit": "2GiB", "warren:application": []string{},
	})}
	from := old.MustUp()
	p.old, p.new = livetest.Connect(t, from), livetest.Connect(t, p.stack.MustUp())
	p.env = []string{"WARREN_FROM_PASSWORD=" + from.Password}
	for _, node := range from.Nodes {
		p.flags = append(p.flags,
			"--from", fmt.Sprintf("http://%s@127.0.0.1:%d", from.Username, node.ManagementPort),
			"--amqp", "amqp://"+net.JoinHostPort(p.stack.Gateway(), strconv.Itoa(node.AMQPPort)))
	}
	return p
}

// in returns the pair for a subtest, with the old cluster's definitions, and empties both clusters after it.
func (p pair) in(t *testing.T) pair {
	p.t, p.stack = t, p.stack.In(t)
	t.Cleanup(func() {
		for _, c := range []*cluster.Cluster{p.new, p.old} {
			for _, path := range []string{"vhosts/a", "vhosts/b", "vhosts/c", "users/" + user} {
				err := c.Send(context.Background(), c.Nodes()[0], livetest.Patience, http.MethodDelete, path, nil)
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
	mirror["dead-letter-exchange"], mirror["dead-letter-routing-key"] = "", dead.Name
	p.send(p.old, http.MethodPut, "policies/a/work",
		map[string]any{"pattern": "^work$", "priority": 1, "definition": mirror})
	return p
}

func (p pair) send(c *cluster.Cluster, method, path string, body any) {
	p.t.Helper()
	require.NoError(p.t, c.Send(p.t.Context(), c.Nodes()[0], time.Minute, method, path, body))
}

// declare declares a durable queue in the old cluster, on a node.
func (p pair) declare(queue rabbitmq.QueueName, node int) {
	p.t.Helper()
	require.NoError(p.t, p.old.Send(p.t.Context(), p.old.Nodes()[node], time.Minute, http.MethodPut,
		"queues/"+queue.VHost+"/"+strings.ReplaceAll(queue.Name, " ", "%20"), map[string]any{"durable": true}))
}

// traffic fills the old cluster, and starts its programs.
func (p pair) traffic(messages int) *programs {
	programs := newPrograms(p.t, p.old)
	p.declare(classic, 0)
	p.declare(dead, 1)
	p.declare(backlog, 1)
	programs.fill(dead, 1000)
	programs.fill(backlog, messages)
	programs.use(mirrored, amqp.Table{"x-queue-mode": "lazy"})
	programs.use(classic, nil)
	programs.use(quorum, amqp.Table{topology.QueueTypeArgument: topology.QuorumQueue})
	p.await("the programs", func(s migrate.Status) bool {
		return count(s, func(q migrate.QueueStatus) bool { return q.Old.Consumers > 0 && q.Old.Incoming > 0 }) == 3
	})
	return programs
}

func count(s migrate.Status, counts func(migrate.QueueStatus) bool) int {
	return len(slices.DeleteFunc(slices.Clone(s.Queues), func(q migrate.QueueStatus) bool { return !counts(q) }))
}

func (p pair) command(args ...string) *exec.Cmd {
	command := p.stack.Warren(slices.Concat([]string{"migrate"}, args, p.flags)...)
	command.Env = append(command.Env, p.env...)
	return command
}

// migrate runs a step that must succeed.
func (p pair) migrate(args ...string) *os.ProcessState {
	p.t.Helper()
	command := p.command(args...)
	said, err := command.CombinedOutput()
	require.NoError(p.t, err, "%s", said)
	p.t.Logf("warren migrate %s\n%.3000s", args[0], said)
	return command.ProcessState
}

func (p pair) refused(reason string, args ...string) {
	p.t.Helper()
	said, err := p.command(args...).CombinedOutput()
	require.Error(p.t, err, "%s", said)
	assert.Contains(p.t, string(said), reason)
	assert.NotContains(p.t, string(said), p.old.Outputs().Password)
}

// killed kills a step at five random moments, and then runs it to its end.
func (p pair) killed(args ...string) {
	takes := 25 * time.Second
	if args[0] == "abort" { // It examines the messages before it moves them.
		takes = time.Minute
	}
	for kills := 0; kills < 5; {
		command, began, after := p.command(args...), time.Now(), takes/4+rand.N(takes*3/4)
		require.NoError(p.t, command.Start())
		timer := time.AfterFunc(after, func() { _ = command.Process.Kill() })
		err := command.Wait()
		if !timer.Stop() {
			p.t.Logf("%s was killed after %s", args[0], after)
			kills++
			continue
		}
		require.NoError(p.t, err)
		if takes = time.Since(began); args[0] == "abort" { // there is no second one
			return
		}
	}
	p.migrate(args...)
}

// follow runs `start --follow` in the background. The function that it returns waits until that has exited.
func (p pair) follow(args ...string) (awaitExit func()) {
	p.t.Helper()
	command := p.command(append([]string{"start", "--follow"}, args...)...)
	var output strings.Builder
	command.Stdout, command.Stderr = &output, &output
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
		case <-time.After(livetest.Patience):
			require.Fail(p.t, "start --follow has not exited")
		}
	}
}

// await waits until the status is as it should be, for as long as messages move.
func (p pair) await(goal string, reached func(migrate.Status) bool) {
	p.t.Helper()
	require.NoError(p.t, wait.Progress(p.t.Context(), livetest.Patience, 2*time.Second, goal,
		func(context.Context) error {
			var status migrate.Status
			text, err := p.command("status", "--json").Output()
			if err := errors.Join(err, json.Unmarshal(text, &status)); err != nil || reached(status) {
				return err
			}
			return wait.At(status.Messages/100, errors.New(strings.Join(status.Obstacles(), "\n")))
		}))
}

func (p pair) awaitConsumers(n int) {
	p.t.Helper()
	p.await("the consumers to get the old cluster's messages", func(s migrate.Status) bool {
		return count(s, func(q migrate.QueueStatus) bool {
			return q.Old.Consumers == 0 && q.New.Consumers > 0 && q.New.Incoming > 0
		}) == n
	})
}

func (p pair) awaitEnd() {
	p.t.Helper()
	p.await("the old cluster to be unused", func(s migrate.Status) bool { return len(s.Obstacles()) == 0 })
}

// definitions returns what a cluster has, as text.
func (p pair) definitions(c *cluster.Cluster) (lines []string) {
	state, err := live.Read(p.t.Context(), c)
	require.NoError(p.t, err)
	for _, item := range state.Actual.Items {
		lines = append(lines, item.String()+" "+definitions.Canonical(item.Properties))
	}
	return lines
}

// moveAll plays a whole migration. run runs its steps, and disturb is called when they have begun to work.
func (p pair) moveAll(run func(args ...string), disturb func()) {
	programs := p.traffic(100_000)
	old, empty := p.definitions(p.old), p.definitions(p.new)
	p.migrate("plan")
	require.Equal(p.t, empty, p.definitions(p.new))
	run("start")
	awaitExit := p.follow()
	programs.consumers.Store(p.new)
	p.awaitConsumers(3)
	run("start", "--move", backlog.Name)
	disturb()
	p.awaitConsumers(3)
	p.refused("move its producers", "finish")
	programs.producers.Store(p.new)
	p.awaitEnd()
	awaitExit()
	run("finish")
	assert.Empty(p.t, programs.judge(time.Minute, dead, backlog).Violations)
	assert.Equal(p.t, old, p.definitions(p.old))
	has := strings.Join(p.definitions(p.new), "\n")
	assert.NotContains(p.t, has, definitions.MigrationName)
	assert.Regexp(p.t, `queue work in vhost a .*"x-queue-type":"quorum"`, has)
}

// killNodes kills a node of each cluster while the backlog is on its way: the one that it comes from, and the
// one with its shovel.
func (p pair) killNodes() {
	var shovels []struct{ Name, Node string }
	require.NoError(p.t, p.new.Get(p.t.Context(), p.new.Nodes()[0], "shovels", &shovels))
	i := slices.IndexFunc(shovels, func(s struct{ Name, Node string }) bool {
		return strings.HasSuffix(s.Name, backlog.Name)
	})
	shoveling, err := p.new.Node(shovels[i].Node)
	require.NoError(p.t, err)
	left, err := p.old.RabbitMQ().QueueWithStats(p.t.Context(), p.old.Nodes()[0].NodeName, backlog)
	require.NoError(p.t, err)
	require.Positive(p.t, left.Messages, "the backlog has moved too soon")
	for _, container := range []string{p.old.Nodes()[1].Container, shoveling.Container} {
		require.NoError(p.t, p.stack.Docker.Kill(p.t.Context(), container, "KILL"))
		defer func() { assert.NoError(p.t, p.stack.Docker.Start(p.t.Context(), container)) }()
	}
	require.NoError(p.t, wait.Sleep(p.t.Context(), 15*time.Second))
}

func abort(p pair) {
	programs := p.traffic(100_000)
	old, empty := p.definitions(p.old), p.definitions(p.new)
	p.refused("the stack has no migration", "abort")
	p.migrate("start")
	awaitExit := p.follow()
	programs.consumers.Store(p.new)
	p.awaitConsumers(3)
	programs.producers.Store(p.new)
	p.awaitEnd()
	awaitExit()
	p.refused("user shop from", "abort")
	programs.consumers.Store(p.old) // so that messages stay in the stack
	p.await("the consumers", func(s migrate.Status) bool {
		return count(s, func(q migrate.QueueStatus) bool { return q.Old.Consumers > 0 && q.New.Messages > 0 }) == 3
	})
	programs.producers.Store(p.old)
	p.await("the producers", func(s migrate.Status) bool {
		return count(s, func(q migrate.QueueStatus) bool { return q.Old.Incoming > 0 && q.New.Incoming == 0 }) == 3
	})
	p.killed("abort")
	assert.Empty(p.t, programs.judge(time.Minute, dead, backlog).Violations)
	assert.Equal(p.t, old, p.definitions(p.old))
	assert.Equal(p.t, empty, p.definitions(p.new))
}

// leaveOut shows that finish notices a queue without a link, and that the checker notices lost messages.
func leaveOut(p pair) {
	programs := newPrograms(p.t, p.old)
	p.declare(dead, 0)
	p.migrate("start")
	p.send(p.new, http.MethodDelete, "parameters/shovel/a/"+definitions.MigrationName+"%20dead", nil)
	programs.fill(dead, 100)
	p.await("the messages to be counted",
		func(s migrate.Status) bool { return len(s.Obstacles()) == 1 && s.Messages == 100 })
	p.refused("queue dead in vhost a holds 100 messages: it is ready to be linked", "finish")
	said, err := p.command("finish", "--force").CombinedOutput()
	require.NoError(p.t, err, "%s", said)
	assert.Contains(p.t, string(said), "Left behind:\n  queue dead in vhost a holds 100 messages")
	programs.consumers.Store(p.new)
	result := programs.judge(10*time.Second, dead)
	assert.Equal(p.t, 100, result.Lost.Count)
	assert.NotEmpty(p.t, result.Violations)
}

func mistakes(p pair) {
	p.send(p.old, http.MethodPut, "users/watcher", map[string]any{"password": password, "tags": "monitoring"})
	defer p.send(p.old, http.MethodDelete, "users/watcher", nil)
	old, empty := p.definitions(p.old), p.definitions(p.new)
	from, gateway := p.flags[1], "amqp://"+p.stack.Gateway()
	right, admin := p.old.Outputs().Password, p.old.Outputs().Username
	itself := fmt.Sprintf("http://%s@127.0.0.1:%d", admin, p.new.Nodes()[0].ManagementPort)
	for _, mistake := range []struct{ from, amqp, password, says string }{
		{"http://admin@127.0.0.1:1", p.flags[3], right, "no management interface answers"},
		{from, gateway + ":1", right, "gets no AMQP answer"},
		{from, "amqp://127.0.0.1", right, "would reach the stack itself"},
		{from, p.flags[3], "wrong", "refuses the name or the password of admin"},
		{strings.Replace(from, admin, "watcher", 1), p.flags[3], password, "watcher is no administrator"},
		{strings.Replace(from, admin, user, 1), p.flags[3], password, "shop is no administrator"},
		{strings.Replace(from, "@", ":"+right+"@", 1), p.flags[3], right, "--from has a password"},
		{itself, p.flags[3], p.new.Outputs().Password, "the address of the stack itself"},
	} {
		wrong := p
		wrong.flags = []string{"--from", mistake.from, "--amqp", mistake.amqp}
		wrong.env = []string{"WARREN_FROM_PASSWORD=" + mistake.password}
		wrong.refused(mistake.says, "start")
	}
	assert.Equal(p.t, old, p.definitions(p.old))
	p.send(p.old, http.MethodPut, "queues/b/odd",
		map[string]any{"durable": true, "arguments": map[string]any{"x-max-priority": 5, "x-queue-mode": "lazy"}})
	_, err := p.old.Run(p.t.Context(), p.old.Nodes()[0].Container, "rabbitmq-plugins", "enable",
		"rabbitmq_random_exchange")
	require.NoError(p.t, err)
	p.send(p.old, http.MethodPut, "exchanges/b/dice", map[string]any{"type": "x-random"})
	p.refused("warren:plugins: [rabbitmq_random_exchange]", "start")
	p.send(p.old, http.MethodDelete, "exchanges/b/dice", nil)
	assert.NotContains(p.t, strings.Join(p.definitions(p.old), "\n"), definitions.MigrationName)
	assert.Equal(p.t, empty, p.definitions(p.new))
}

// python starts a part of testdata/tasks.py, which works until it is stopped, with a cluster's address.
func (p pair) python(folder string, c *cluster.Cluster, args ...string) (stop func()) {
	command := exec.CommandContext(p.t.Context(), "/usr/bin/python3",
		append([]string{"-B", "tasks.py"}, args...)...)
	command.Dir = "testdata"
	command.Env = []string{"URL=" + endpoint(c, "a"), "FOLDER=" + folder, "C_FORCE_ROOT=1"}
	var said strings.Builder
	command.Stdout, command.Stderr = &said, &said
	require.NoError(p.t, command.Start())
	return func() {
		require.NoError(p.t, command.Process.Signal(syscall.SIGTERM))
		assert.NoError(p.t, command.Wait(), "%s: %s", args, &said)
	}
}

func movePython(p pair) {
	folder := p.t.TempDir()
	start := func(c *cluster.Cluster, role string) (stop func()) {
		celery, pika := p.python(folder, c, "celery-"+role), p.python(folder, c, "pika-"+role)
		return func() { celery(); pika() }
	}
	consumers, producers := start(p.old, "consumer"), start(p.old, "producer")
	p.await("the programs", func(s migrate.Status) bool {
		return count(s, func(q migrate.QueueStatus) bool { return q.Old.Consumers > 0 && q.Old.Incoming > 0 }) == 2
	})
	p.migrate("start")
	awaitExit := p.follow()
	consumers()
	consumers = start(p.new, "consumer")
	p.awaitConsumers(2)
	producers()
	producers = start(p.new, "producer")
	p.awaitEnd()
	awaitExit()
	p.migrate("finish")
	producers()
	lines := func(name string) []string {
		text, err := os.ReadFile(filepath.Join(folder, name))
		require.NoError(p.t, err)
		return strings.Fields(string(text))
	}
	allDone := func(context.Context) error {
		done := lines("done")
		lost := slices.DeleteFunc(lines("sent"), func(id string) bool { return slices.Contains(done, id) })
		if len(lost) > 0 {
			return fmt.Errorf("%v are lost", lost)
		}
		return nil
	}
	assert.NoError(p.t, wait.Within(p.t.Context(), time.Minute, time.Second, "the tasks", allDone))
	p.t.Logf("%d tasks were sent, and %d done", len(lines("sent")), len(lines("done")))
	for _, diagnosis := range livetest.Diagnoses(p.t, p.new) {
		assert.NotContains(p.t, fmt.Sprint(diagnosis), "celery", "its own queues are transient on purpose")
	}
	consumers()
}

// linkMany moves many queues. Half of them have a consumer at first, and are linked when it has left.
func linkMany(p pair) {
	const queues = 1000
	programs := newPrograms(p.t, p.old)
	connection, err := amqp.Dial(endpoint(p.old, "b"))
	require.NoError(p.t, err)
	channel, err := connection.Channel()
	require.NoError(p.t, err)
	require.NoError(p.t, channel.Confirm(false))
	name := func(i int) string { return fmt.Sprint("q", i) }
	for i := range queues {
		_, err = channel.QueueDeclare(name(i), true, false, false, false, nil)
		require.NoError(p.t, err)
		require.NoError(p.t, programs.publish(channel, "load balancer", name(i), name(i)))
		if i%2 == 0 { // it acknowledges nothing
			_, err = channel.Consume(name(i), "", false, false, false, false, nil)
			require.NoError(p.t, err)
		}
	}
	began := time.Now()
	memory := p.migrate("start", "--json", "--move-all").SysUsage().(*syscall.Rusage).Maxrss >> 10
	p.t.Logf("start took %s and %d MiB", time.Since(began), memory)
	assert.Less(p.t, memory, int64(200))
	p.await("the links", func(s migrate.Status) bool {
		return count(s, func(q migrate.QueueStatus) bool { return q.Link == migrate.LinkForward }) == queues/2
	})
	require.NoError(p.t, connection.Close())
	memory = p.migrate("start", "--json", "--follow").SysUsage().(*syscall.Rusage).Maxrss >> 10
	assert.Less(p.t, memory, int64(200))
	p.await("the messages", func(s migrate.Status) bool {
		return count(s, func(q migrate.QueueStatus) bool { return q.New.Messages > 0 && q.ToDo == "" }) == queues
	})
	p.migrate("finish")
}
