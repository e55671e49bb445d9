//go:build cluster

package backup

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/restore"
	"warren/verify/history"
)

// outcome contains the message counts that a restore reports for one queue: how many messages the archive
// contains, how many are back in the queue, and how many had expired and were dead-lettered or discarded.
type outcome struct{ saved, restored, deadLettered, discarded int }

// outcomes runs a command that prints a report, and returns the outcome for each queue that had messages.
func (s *backupFixture) outcomes(command ...string) map[string]outcome {
	printed := s.Run(append(command, "--json")...)
	var report restore.Report
	// Skip the progress messages that precede the JSON report.
	_, fields, _ := strings.Cut(printed, "{\n")
	require.NoError(s.T, json.NewDecoder(strings.NewReader("{"+fields)).Decode(&report))
	byQueue := map[string]outcome{}
	for _, c := range report.Counts {
		// Skip the queues named flow*, whose messages expire continuously, so that their counts depend on timing.
		if c.Saved > 0 && !strings.HasPrefix(c.Name, "flow") {
			byQueue[c.Name] = outcome{c.Saved, c.Restored + c.HandledEarlier, c.DeadLettered, c.Discarded}
		}
	}
	return byQueue
}

// send publishes copies of a message to a queue, and waits for the confirms.
func (s *backupFixture) send(queue string, count int, m amqp.Publishing) {
	s.withChannel(0, func(channel *amqp.Channel) {
		var confirms []*amqp.DeferredConfirmation
		for range count {
			confirm, err := channel.PublishWithDeferredConfirm("", queue, false, false, m)
			require.NoError(s.T, err)
			confirms = append(confirms, confirm)
		}
		for _, confirm := range confirms {
			require.True(s.T, confirm.Wait())
		}
	})
}

// holdUnacknowledged receives messages through a node, and leaves them unacknowledged until release is
// called.
func (s *backupFixture) holdUnacknowledged(node int, queue string, count int) (release func()) {
	channel, release, err := s.openChannel(node)
	require.NoError(s.T, err)
	for range count {
		_, found, err := channel.Get(queue, false)
		require.NoError(s.T, err)
		require.True(s.T, found)
	}
	return release
}

//cluster:long
func TestARestoreAccountsForEveryMessage(t *testing.T) {
	const ttl = 150 * time.Second // The backup must be complete within this time.
	s := newBackupFixture(t, 3)
	merge := func(base amqp.Table, extra amqp.Table) amqp.Table {
		merged := maps.Clone(base)
		maps.Copy(merged, extra)
		return merged
	}
	deadLetterTo := func(target string) amqp.Table {
		return amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": target}
	}
	retryArguments := merge(deadLetterTo("work"), amqp.Table{"x-message-ttl": ttl.Milliseconds()})
	persistent := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte("x")}
	// The messages expire after ttl, which is given in milliseconds here.
	expiring := amqp.Publishing{DeliveryMode: amqp.Persistent, Expiration: "150000"}

	// The node parameter of declare is the index of the node through which the queue is declared.
	s.declare(0, "work", nil)
	s.declare(2, "classic-work", classicArguments)
	for i, name := range []string{"retry0", "retry1", "retry2"} {
		s.declare(i, name, merge(classicArguments, retryArguments))
	}
	// With at-most-once dead-lettering, the backup would wait for these messages before it stops their target.
	s.declare(0, "quorum-retry", merge(deadLetterTo("classic-work"),
		amqp.Table{"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"}))
	s.declare(1, "no-target", classicArguments)
	s.declare(0, "later",
		merge(deadLetterTo("work"), amqp.Table{"x-message-ttl": (50 * time.Minute).Milliseconds()}))
	s.declare(0, "tomorrow", amqp.Table{"x-message-ttl": (24 * time.Hour).Milliseconds()})
	s.declare(0, "delayed", amqp.Table{"x-delayed-retry-type": "all", "x-delayed-retry-min": 600_000})
	// The "lease" queues are delay queues that expire themselves, ten seconds after their messages.
	expiringQueueArguments := merge(retryArguments,
		amqp.Table{"x-expires": (ttl + 10*time.Second).Milliseconds()})
	s.declare(1, "classic-lease", merge(classicArguments, expiringQueueArguments))
	s.declare(0, "quorum-lease", expiringQueueArguments)
	s.declare(0, "limited", amqp.Table{"x-max-length": 1000})
	s.declare(0, "stream", streamArguments)
	s.withChannel(0, func(channel *amqp.Channel) {
		require.NoError(t, channel.QueueBind("classic-lease", "lease", "amq.direct", false, nil))
	})
	for _, name := range []string{
		"retry0", "retry1", "retry2", "later", "tomorrow", "delayed", "classic-lease", "quorum-lease", "limited",
		"stream",
	} {
		s.send(name, 20, persistent)
	}
	s.send("quorum-retry", 20, expiring)
	s.send("no-target", 20, expiring)
	s.send("quorum-retry", 5, amqp.Publishing{}) // A quorum queue keeps transient messages too.
	// The messages in the queues flow0 to flow2 expire one per second and are dead-lettered to flow-work. This
	// continues throughout the backup, including while their node is stopped, and none of them may be lost.
	flowLedger := newLedger(t)
	s.declare(0, "flow-work", nil)
	for node := range 3 {
		queue := fmt.Sprint("flow", node)
		s.declare(node, queue,
			merge(merge(classicArguments, deadLetterTo("flow-work")), amqp.Table{"x-max-priority": int32(2)}))
		s.withChannel(node, func(channel *amqp.Channel) {
			for delay := time.Duration(0); delay < ttl; delay += time.Second {
				m := expiring
				m.MessageId = fmt.Sprint(queue, "-", delay)
				m.Expiration = fmt.Sprint(delay.Milliseconds())
				attempt := flowLedger.Attempt(queue, history.Stored, m.MessageId)
				confirm, err := channel.PublishWithDeferredConfirm("", queue, false, false, m)
				require.NoError(t, err)
				require.True(t, confirm.Wait())
				attempt.Done(history.Confirmed, nil)
			}
		})
	}
	allExpiredAt := time.Now().Add(ttl)
	release := s.holdUnacknowledged(1, "delayed", 10)
	// "all" is the file name of the archive, here and below.
	s.Run(s.archiveCommand("backup", "all", "--yes")...)
	release()
	// The counts are saved, restored, dead-lettered and discarded.
	want := map[string]outcome{
		"retry0": {20, 0, 20, 0}, "retry1": {20, 0, 20, 0}, "retry2": {20, 0, 20, 0},
		"classic-lease": {20, 0, 20, 0}, "quorum-lease": {20, 0, 20, 0}, "quorum-retry": {25, 5, 20, 0},
		"no-target": {20, 0, 0, 20}, "later": {20, 20, 0, 0}, "tomorrow": {20, 20, 0, 0},
		"delayed": {20, 20, 0, 0}, "limited": {20, 20, 0, 0}, "stream": {20, 20, 0, 0},
	}

	s.step("restoring into a full queue is refused", func() {
		s.withChannel(0, func(channel *amqp.Channel) {
			_, err := channel.QueuePurge("limited", false)
			require.NoError(s.T, err)
		})
		s.rabbitmqctl("set_policy", "short", "^limited$", `{"max-length": 5}`)
		s.send("limited", 5, persistent)
		s.MustFail("20 more do not fit",
			s.archiveCommand("restore", "all", "--queue", "limited", "--queue", "tomorrow")...)
		assert.Equal(s.T, 5, s.readyCount("limited"))
		assert.Equal(s.T, 20, s.readyCount("tomorrow"))
	})
	time.Sleep(time.Until(allExpiredAt)) // Wait until the messages have expired.
	s.step("single queues", func() {
		s.rabbitmqctl("delete_queue", "work")
		s.rabbitmqctl("delete_queue", "delayed")
		s.MustFail(`would no longer reach "work"`, s.archiveCommand("restore", "all", "--queue", "retry1")...)
		got := s.outcomes(s.archiveCommand("restore", "all", "--queue", "retry1", "--queue", "work", "--queue",
			"delayed",
			"--queue", "stream")...)
		assert.Equal(s.T,
			map[string]outcome{"retry1": want["retry1"], "delayed": want["delayed"], "stream": want["stream"]}, got)
		assert.Equal(s.T, 20, s.readyCount("work"))
		assert.Equal(s.T, 20, s.readyCount("delayed"))
	})
	s.destroyEverything()
	s.step("the whole stack", func() {
		// Kill the first restore within a second after it has begun to deploy. The second restore resumes it.
		require.True(s.T, s.killWhen(afterOutput(deploying, time.Second), s.archiveCommand("restore", "all")...))
		s.MustFail("is not finished", "warren", "up")
		assert.Equal(s.T, want, s.outcomes(s.archiveCommand("restore", "all")...))
		s.connect()
		assert.Zero(s.T, s.drainAndCheck(flowLedger, nil, "flow-work").Lost.Count)
		// "work" receives 20 expired messages from each of the three retry queues and the two lease queues.
		for queue, count := range map[string]int{
			"work": 100, "classic-work": 20, "quorum-retry": 5, "later": 20, "tomorrow": 20, "classic-lease": 0,
			"quorum-lease": 0,
		} {
			assert.Equal(s.T, count, s.readyCount(queue), queue)
		}
		exported := s.Run("warren", "export", "definitions")
		assert.NotContains(s.T, exported, "warren-restore")
		// Look for the routing key "lease", after removing that word from the queue names.
		assert.Regexp(s.T, `\blease\b[^-]`, strings.ReplaceAll(exported, "-lease", ""), "the binding must be restored")
		s.waitHealthy()
	})
}

// setLimitWhenDrained is an Erlang expression that limits the queue "full" to 10 messages as soon as the node
// is drained. That is after a backup has checked the queue's length, and before the node stops.
const setLimitWhenDrained = `spawn(fun Await() ->
    case rabbit_maintenance:is_being_drained_local_read(node()) of
        false -> timer:sleep(5), Await();
        true -> rabbit_policy:set(<<"/">>, <<"limit">>, <<"^full$">>, [{<<"max-length">>, 10}], 0, <<"all">>,
                                  <<"test">>)
    end
end).`

// A classic queue drops the messages over its length limit when it starts, even with reject-publish. No
// command may restart the node of such a queue, and a restore must keep all messages of the archive.
//
//cluster:long
func TestMessagesOverALengthLimitAreKept(t *testing.T) {
	const refusal = `over the length limit of "full" in virtual host "/".`
	s := newBackupFixture(t, 3)
	arguments := maps.Clone(classicArguments)
	arguments["x-overflow"] = "reject-publish"
	s.declare(0, "full", arguments)
	s.send("full", 30, amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte("x")})

	s.step("a stop and a backup refuse because of unacknowledged messages", func() {
		release := s.holdUnacknowledged(1, "full", 5)
		defer release()
		s.rabbitmqctl("set_policy", "limit", "^full$", `{"max-length": 25}`)
		commands := [][]string{
			{"warren", "stop", "rabbit1", "--yes"},
			s.archiveCommand("backup", "refused", "--yes"),
		}
		// Each command waits for two minutes before it gives up, so they run at the same time.
		var running sync.WaitGroup
		for _, command := range commands {
			running.Go(func() {
				output, err := s.Try(command...)
				assert.Error(s.T, err, output)
				assert.Contains(s.T, output, refusal)
			})
		}
		running.Wait()
	})

	s.step("a rolling restart refuses until the queue fits within its limit", func() {
		s.rabbitmqctl("set_policy", "limit", "^full$", `{"max-length-bytes": 29}`)
		s.Run("warren", "pulumi", "config", "set", "warren:heartbeatSeconds", "45")
		s.MustFail(refusal, "warren", "up")
		require.Equal(s.T, 30, s.readyCount("full"))

		s.rabbitmqctl("set_policy", "limit", "^full$", `{"max-length": 30, "max-length-bytes": 30}`)
		s.Run("warren", "up")
		s.connect()
		assert.Equal(s.T, 30, s.readyCount("full"))
	})

	s.step("a restore keeps the messages of a queue that exceeded its limit during the backup", func() {
		s.rabbitmqctl("eval", setLimitWhenDrained)
		s.Run(s.archiveCommand("backup", "all", "--yes")...)
		s.destroyEverything()

		s.MustFail("20 are still waiting", s.archiveCommand("restore", "all")...)
		s.connect()
		assert.Equal(s.T, 10, s.readyCount("full"))

		s.rabbitmqctl("clear_policy", "limit")
		got := s.outcomes(s.archiveCommand("restore", "all")...)
		assert.Equal(s.T, map[string]outcome{"full": {saved: 30, restored: 30}}, got)
		assert.Equal(s.T, 30, s.readyCount("full"))
	})
}
