//go:build cluster

package migrate

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	amqp10 "github.com/Azure/go-amqp"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livetest"
)

// TestChangesDuringMigrationCommands changes the clusters after a command has made its initial checks. A
// command that creates or removes many links runs for minutes, so it cannot rely on those checks alone.
//
//cluster:long
func TestChangesDuringMigrationCommands(t *testing.T) {
	playScenarios(t, []scenario{
		{"finish during start", testFinishDuringStart},
		{"a destination fills during start", testDestinationFillsDuringStart},
		{"a message arrives after unlinking", testMessageAfterUnlinking},
		{"messages arrive during abort", testMessagesDuringAbort},
		{"a message arrives while abort links other queues", testMessageWhileLinkingBack},
		{"a queue is stranded after unlinking", testStrandedAfterUnlinking},
	})
}

// fillerCount is the number of queues that keep a command busy with their links.
const fillerCount = 100

// declareFillers declares fillerCount queues, and returns their names in the order in which they are linked.
func (p clusterPair) declareFillers(channel *amqp.Channel) (names []string) {
	for i := range fillerCount {
		name := fmt.Sprintf("filler-%03d", i)
		p.declareAndPublish(channel, name, nil)
		names = append(names, name)
	}
	return names
}

// runningCommand is a `warren migrate` command that runs in the background.
type runningCommand struct {
	t       *testing.T
	command *exec.Cmd
	output  *bufio.Reader
}

func (p clusterPair) startInBackground(args ...string) runningCommand {
	command := p.command(args...)
	pipe, err := command.StderrPipe()
	require.NoError(p.t, err)
	require.NoError(p.t, command.Start())
	return runningCommand{p.t, command, bufio.NewReader(io.TeeReader(pipe, p.t.Output()))}
}

// awaitOutput waits until the command prints a line that contains text.
func (c runningCommand) awaitOutput(text string) {
	for {
		line, err := c.output.ReadString('\n')
		require.NoError(c.t, err, "the command did not print %q", text)
		if strings.Contains(line, text) {
			return
		}
	}
}

// pause suspends the command until resume is called.
func (c runningCommand) pause() { require.NoError(c.t, c.command.Process.Signal(syscall.SIGSTOP)) }

func (c runningCommand) resume() { require.NoError(c.t, c.command.Process.Signal(syscall.SIGCONT)) }

// awaitExit waits until the command exits. If it has failed, the error contains its remaining output.
func (c runningCommand) awaitExit() error {
	output, err := io.ReadAll(c.output)
	if err != nil {
		return err
	}
	if err := c.command.Wait(); err != nil {
		return fmt.Errorf("%w: %s", err, output)
	}
	return nil
}

// countShovels returns the number of shovels that are defined in the stack.
func (p clusterPair) countShovels() int {
	var shovels []struct{ Name string }
	require.NoError(p.t, p.new.Get(p.t.Context(), p.new.Nodes()[0], "parameters/shovel", &shovels))
	return len(shovels)
}

// awaitShovels waits until the number of shovels satisfies a condition.
func (p clusterPair) awaitShovels(reached func(count int) bool) {
	require.NoError(p.t, wait.Within(p.t.Context(), livetest.RecoveryTimeout, 10*time.Millisecond, "the shovels",
		func(context.Context) error {
			if count := p.countShovels(); !reached(count) {
				return fmt.Errorf("there are %d shovels", count)
			}
			return nil
		}))
}

// startAndPause runs `warren migrate start`, and suspends it once it has linked some of the fillers.
func (p clusterPair) startAndPause() runningCommand {
	start := p.startInBackground("start", "--move-all")
	p.awaitShovels(func(count int) bool { return count > 0 })
	start.pause()
	require.Less(p.t, p.countShovels(), fillerCount, "the links were created too soon")
	return start
}

// unlinkAndPause runs a subcommand that ends the migration, and suspends it once it has removed the shovels.
func (p clusterPair) unlinkAndPause(args ...string) runningCommand {
	command := p.startInBackground(args...)
	command.awaitOutput("removing the links")
	p.awaitShovels(func(count int) bool { return count == 0 })
	command.pause()
	return command
}

// countDistinctMessages empties a queue in both clusters, and the stack's catch-all queue if it exists.
// It returns the number of distinct message IDs.
func (p clusterPair) countDistinctMessages(queue string) int {
	ids := map[string]bool{}
	take := func(c *cluster.Cluster, queue string) error {
		channel, disconnect := p.openChannel(c)
		defer disconnect()
		for {
			delivery, found, err := channel.Get(queue, true)
			if err != nil || !found {
				return err
			}
			ids[delivery.MessageId] = true
		}
	}
	require.NoError(p.t, take(p.old, queue))
	require.NoError(p.t, take(p.new, queue))
	if err := take(p.new, definitions.MigrationName+"-unrouted"); err != nil {
		require.ErrorContains(p.t, err, "NOT_FOUND")
	}
	return len(ids)
}

// numberedMessages returns persistent messages whose IDs consist of a prefix and a number.
func numberedMessages(prefix string, count int) (messages []amqp.Publishing) {
	for i := range count {
		messages = append(messages,
			amqp.Publishing{MessageId: fmt.Sprint(prefix, i), DeliveryMode: amqp.Persistent})
	}
	return messages
}

// testFinishDuringStart forces a migration to finish while links are still being created, and while messages
// are being published. Every confirmed message must end up in one of the clusters.
func testFinishDuringStart(p clusterPair) {
	channel, _ := p.openChannel(p.old)
	queue := p.declareFillers(channel)[0]
	start := p.startAndPause()
	shovelPath := "parameters/shovel/b/" + definitions.MigrationName + "%20" + queue
	var shovel map[string]any
	require.NoError(p.t, p.new.Get(p.t.Context(), p.new.Nodes()[0], shovelPath, &shovel))

	// The start command can create one last shovel after finish has removed the others. That rarely happens, so
	// the test creates the shovel itself.
	finish := p.unlinkAndPause("finish", "--force")
	p.send(p.new, http.MethodPut, shovelPath, shovel)
	start.resume()
	finish.resume()
	finished := make(chan error, 1)
	go func() { finished <- finish.awaitExit() }()
	published := 0
	for len(finished) == 0 {
		published++
		p.declareAndPublish(channel, queue, nil, amqp.Publishing{MessageId: fmt.Sprint(published)})
	}
	require.NoError(p.t, <-finished)
	assert.ErrorContains(p.t, start.awaitExit(), "another command has finished or aborted")
	assert.Zero(p.t, p.countShovels())

	// If shovels were left over, remove them, so that the messages that they hold do not count as lost.
	p.migrate("finish", "--force")
	assert.Equal(p.t, published, p.countDistinctMessages(queue), "the messages in both clusters")
}

// testDestinationFillsDuringStart fills a queue with a length limit while other queues are being linked. A
// link would then make that queue drop its oldest messages.
func testDestinationFillsDuringStart(p clusterPair) {
	limit := amqp.Table{"x-max-length": 100}
	oldChannel, _ := p.openChannel(p.old)
	p.declareFillers(oldChannel)
	p.declareAndPublish(oldChannel, "limited", limit, numberedMessages("old-", 80)...)

	start := p.startAndPause()
	newChannel, _ := p.openChannel(p.new)
	p.declareAndPublish(newChannel, "limited", limit, numberedMessages("new-", 80)...)
	start.resume()
	require.NoError(p.t, start.awaitExit())
	assert.Equal(p.t, fillerCount, p.countShovels())

	p.migrate("finish", "--force")
	assert.Equal(p.t, 160, p.countDistinctMessages("limited"), "the messages in both clusters")
}

// testMessageAfterUnlinking publishes to a queue whose link has just been removed. Neither finish nor abort
// may succeed until that message has moved too.
func testMessageAfterUnlinking(p clusterPair) {
	queue := rabbitmq.QueueName{VHost: "b", Name: "q"}
	p.declare(queue, 0)
	p.migrate("start")

	p.requireLateMessageIsNoticed("finish", p.old, queue.Name)
	p.migrate("start")
	p.awaitMessages(p.new, queue, 1)

	p.requireLateMessageIsNoticed("abort", p.new, queue.Name)
	p.migrate("abort")
	p.awaitMessages(p.old, queue, 2)
}

// requireLateMessageIsNoticed publishes a message just after a subcommand has removed the shovels, and
// requires that subcommand to fail.
func (p clusterPair) requireLateMessageIsNoticed(subcommand string, c *cluster.Cluster, queue string) {
	command := p.unlinkAndPause(subcommand)
	channel, disconnect := p.openChannel(c)
	p.declareAndPublish(channel, queue, nil, numberedMessages(subcommand, 1)...)
	disconnect()
	command.resume()
	require.ErrorContains(p.t, command.awaitExit(), "the links were removed, but")
}

// testMessagesDuringAbort lets messages reach a queue only after an abort has started. They must be checked
// like the messages that were there before.
func testMessagesDuringAbort(p clusterPair) {
	work := rabbitmq.QueueName{VHost: "b", Name: "work"}
	p.declare(work, 0)
	p.migrate("start")

	// The abort waits for the messages of this delay queue to expire, because the old cluster has no such queue.
	channel, disconnect := p.openChannel(p.new)
	p.declareAndPublish(channel, "delay",
		amqp.Table{"x-message-ttl": 35_000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": work.Name},
		numberedMessages("delayed-", 10)...)
	disconnect()
	// With this policy, the old queue would drop the messages as soon as they arrive.
	p.send(p.old, http.MethodPut, "policies/b/"+work.Name,
		map[string]any{"pattern": "^work$", "definition": map[string]any{"message-ttl": 1}})
	err := p.startInBackground("abort").awaitExit()
	require.ErrorContains(p.t, err, "has a shorter message TTL")
	require.NotContains(p.t, err.Error(), "nothing was changed", "the messages arrived too soon")
	p.awaitMessages(p.new, work, 10)
	p.send(p.old, http.MethodDelete, "policies/b/"+work.Name, nil)

	// A resumed abort examines the messages too, including those that it would wait for.
	p.publishWithAMQP10(work.Name)
	p.publishWithAMQP10("delay")
	err = p.startInBackground("abort").awaitExit()
	assert.ErrorContains(p.t, err, "queue work in vhost b contains AMQP 1.0 messages")
	assert.ErrorContains(p.t, err, "queue delay in vhost b contains AMQP 1.0 messages")

	p.migrate("abort", "--accept-changes")
	p.awaitMessages(p.old, work, 12)
}

// testMessageWhileLinkingBack publishes an AMQP 1.0 message to a queue that an abort has examined but has not
// linked yet. The abort must examine that queue again.
func testMessageWhileLinkingBack(p clusterPair) {
	work := rabbitmq.QueueName{VHost: "b", Name: "work"}
	p.declare(work, 0)
	p.migrate("start")

	// The fillers are declared after the start, so that they have no links to the stack.
	oldChannel, _ := p.openChannel(p.old)
	newChannel, disconnect := p.openChannel(p.new)
	for _, queue := range append(p.declareFillers(oldChannel), work.Name) {
		p.declareAndPublish(newChannel, queue, nil, numberedMessages(queue, 1)...)
	}
	disconnect()
	p.awaitMessages(p.new, work, 1)

	abort := p.startInBackground("abort")
	p.awaitShovels(func(count int) bool { return count > 1 })
	abort.pause()
	require.Less(p.t, p.countShovels(), fillerCount, "the links were created too soon")
	p.publishWithAMQP10(work.Name)
	abort.resume()
	require.ErrorContains(p.t, abort.awaitExit(), "queue work in vhost b contains AMQP 1.0 messages")
	p.awaitMessages(p.new, work, 2)

	p.migrate("abort", "--accept-changes")
	p.awaitMessages(p.old, work, 2)
}

// testStrandedAfterUnlinking publishes to a queue that exists only in the stack, after an abort has removed
// the shovels. The abort may leave that message behind only with --accept-changes.
func testStrandedAfterUnlinking(p clusterPair) {
	p.declare(rabbitmq.QueueName{VHost: "b", Name: "q"}, 0)
	p.migrate("start")

	late := rabbitmq.QueueName{VHost: "b", Name: "late"}
	abort := p.unlinkAndPause("abort")
	channel, disconnect := p.openChannel(p.new)
	p.declareAndPublish(channel, late.Name, nil, numberedMessages("late-", 1)...)
	disconnect()
	p.awaitMessages(p.new, late, 1)
	abort.resume()
	err := abort.awaitExit()
	require.ErrorContains(p.t, err, "the links were removed, but")
	require.ErrorContains(p.t, err, "queue late in vhost b contains 1 message that would stay in the stack")

	p.migrate("abort", "--accept-changes")
	p.awaitMessages(p.new, late, 1)
}

// publishWithAMQP10 publishes a message to one of the stack's queues in the virtual host named "b".
func (p clusterPair) publishWithAMQP10(queue string) {
	ctx := p.t.Context()
	connection, err := amqp10.Dial(ctx, endpoint(p.new, "b"), &amqp10.ConnOptions{HostName: "vhost:b"})
	require.NoError(p.t, err)
	defer connection.Close()
	session, err := connection.NewSession(ctx, nil)
	require.NoError(p.t, err)
	sender, err := session.NewSender(ctx, "/queues/"+queue, nil)
	require.NoError(p.t, err)
	require.NoError(p.t, sender.Send(ctx, amqp10.NewMessage([]byte("x")), nil))
}
