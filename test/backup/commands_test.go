//go:build cluster

package backup

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
	"warren/operate/doctor"
)

// TestCommandsAccountForEveryMessage counts messages over AMQP before and after each command that takes or
// adds messages, and checks that drops are reported.
//
//cluster:long
func TestCommandsAccountForEveryMessage(t *testing.T) {
	s := newBackupFixture(t, 3)
	for _, step := range []struct {
		name string
		do   func()
	}{
		{"produce and consume", s.checkTestMessages}, {"dead letters", s.checkDeadLetters},
		{"drops", s.checkDrops}, {"stuck messages", s.checkStuckMessages}, {"restores", s.checkRepeatedRestores},
	} {
		// The steps use different queues, so one can run after another has failed.
		t.Run(step.name, func(t *testing.T) {
			s.T = t
			defer func() { s.T = s.parent }()
			step.do()
		})
	}
}

func (s *backupFixture) awaitCount(queue string, want int) {
	s.T.Helper()
	deadline := time.Now().Add(time.Minute)
	for s.readyCount(queue) != want && time.Now().Before(deadline) {
		time.Sleep(200 * time.Millisecond)
	}
	require.Equal(s.T, want, s.readyCount(queue), queue)
}

// settle fetches messages one at a time, and passes each to a function that acknowledges or rejects it.
func (s *backupFixture) settle(queue string, count int, do func(amqp.Delivery) error) {
	s.withChannel(0, func(channel *amqp.Channel) {
		for range count {
			d, found, err := channel.Get(queue, false)
			require.NoError(s.T, err)
			require.True(s.T, found, queue)
			require.NoError(s.T, do(d))
		}
		require.NoError(s.T, channel.Close())
	})
}

func (s *backupFixture) purge(queue string) {
	s.withChannel(0, func(channel *amqp.Channel) {
		_, err := channel.QueuePurge(queue, false)
		require.NoError(s.T, err)
	})
}

func discard(d amqp.Delivery) error { return d.Reject(false) }

func requeue(d amqp.Delivery) error { return d.Reject(true) }

func deadLettersTo(queue string) amqp.Table {
	return amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}
}

func delayQueue(target string, delay time.Duration) amqp.Table {
	arguments := deadLettersTo(target)
	arguments["x-message-ttl"] = delay.Milliseconds()
	return arguments
}

func (s *backupFixture) checkTestMessages() {
	s.send("orders", 25, amqp.Publishing{})
	s.T.Log(s.Run("warren", "produce", "--count", "50", "--rate", "0"))
	s.awaitCount("warren-test-messages", 50)
	assert.Contains(s.T, s.Run("warren", "consume", "--count", "50"), "handled 50")
	s.awaitCount("warren-test-messages", 0)
	s.awaitCount("orders", 25)
	assert.Contains(s.T, s.Run("warren", "consume", "--queue", "orders", "--count", "25"), "handled 25")
}

func (s *backupFixture) checkDeadLetters() {
	command := func(text string) []string { return strings.Fields("warren dead-letters " + text) }
	// "w" has 30 ordinary messages, and 5 that its application has retried through "w.retry".
	s.declare(0, "w", nil)
	s.declare(0, "w.retry", delayQueue("w", time.Millisecond))
	s.send("w.retry", 5, amqp.Publishing{})
	s.awaitCount("w", 5)
	s.send("w", 30, amqp.Publishing{})
	// 4 messages that "jobs" has rejected are waiting in its delay queue.
	s.declare(0, "jobs", deadLettersTo("jobs.retry"))
	s.declare(0, "jobs.retry", delayQueue("jobs", time.Hour))
	s.send("jobs", 4, amqp.Publishing{})
	s.settle("jobs", 4, discard)
	s.awaitCount("jobs.retry", 4)

	s.withChannel(0, func(channel *amqp.Channel) {
		_, err := channel.Consume("dead-letters", "", false, false, false, false, nil)
		require.NoError(s.T, err)
		assert.NoError(s.T, s.eventuallyPrints("No matching messages", command("list")...))
		s.MustFail("no dead-letter queue", command("delete --all --save none.jsonl --yes")...)
		s.MustFail("no dead-letter queue", command("resend --all")...)
	})
	s.MustFail("30 messages: they were never dead-lettered", command("delete --queue w --all --yes")...)
	s.MustFail("5 messages: they expired in what may be a delay queue", command("resend --queue w --all")...)
	s.MustFail("4 messages: they are being retried", command("delete --queue jobs.retry --all --yes")...)
	s.awaitCount("w", 35)
	s.awaitCount("jobs.retry", 4)

	sent := amqp.Publishing{
		Body: []byte{0xff}, MessageId: "7", Headers: amqp.Table{"short": int16(7), "time": time.Unix(1e9, 0)},
	}
	s.send("orders", 10, sent)
	s.settle("orders", 10, discard)
	s.awaitCount("dead-letters", 10)
	s.send("dead-letters", 2, amqp.Publishing{})
	assert.NoError(s.T, s.eventuallyPrints("rejected   10 ", command("list")...))
	s.T.Log(s.Run(command("delete --all --save deleted.jsonl --yes")...))
	s.awaitCount("dead-letters", 2)
	s.awaitCount("w", 35)
	assert.Contains(s.T, s.Run(command("load deleted.jsonl")...), "Loaded 10 messages")
	assert.Contains(s.T, s.Run(command("load deleted.jsonl")...), "Skipped 10 messages")
	s.awaitCount("dead-letters", 12)
	assert.Contains(s.T, s.Run(command("resend --from orders")...), "Resent 10 messages")
	s.settle("orders", 10, func(d amqp.Delivery) error {
		assert.Equal(s.T, []any{"orders", sent.Body, sent.MessageId}, []any{d.RoutingKey, d.Body, d.MessageId})
		assert.Subset(s.T, d.Headers, sent.Headers)
		assert.NotContains(s.T, d.Headers, "x-death")
		return d.Ack(false)
	})
	s.purge("dead-letters")

	s.T.Log("a file from the first release is loaded, unless it is damaged")
	old, err := os.ReadFile("testdata/deleted.jsonl")
	require.NoError(s.T, err)
	require.NoError(s.T, os.WriteFile(filepath.Join(s.Dir, "old.jsonl"), old, 0o600))
	require.NoError(s.T, os.WriteFile(filepath.Join(s.Dir, "cut.jsonl"), old[:len(old)-9], 0o600))
	s.MustFail("name it with --queue", command("load old.jsonl")...)
	s.MustFail("line 2 of cut.jsonl is not a saved message", command("load cut.jsonl --queue dead-letters")...)
	s.awaitCount("dead-letters", 0)
	s.Run(command("load old.jsonl --queue dead-letters")...)
	s.awaitCount("dead-letters", 2)
	assert.Contains(s.T, s.Run(command("delete --all --yes")...), "Deleted 2 messages")
}

// eventuallyPrints repeats a command until it prints a text, whatever its exit status, and returns its error.
func (s *backupFixture) eventuallyPrints(want string, command ...string) error {
	s.T.Helper()
	deadline := time.Now().Add(time.Minute)
	for {
		output, err := s.Try(command...)
		if strings.Contains(output, want) || time.Now().After(deadline) {
			s.T.Log(output)
			require.Contains(s.T, output, want)
			return err
		}
		time.Sleep(time.Second)
	}
}

func (s *backupFixture) checkDrops() {
	assert.NotContains(s.T, s.Run("warren", "status"), "dropped")
	s.declare(0, "cache", amqp.Table{"x-message-ttl": 1})
	s.declare(0, "latest", amqp.Table{"x-max-length": 1})
	s.declare(0, "picky", amqp.Table{"x-delivery-limit": 0})
	s.send("nowhere", 1, amqp.Publishing{})
	s.send("cache", 2, amqp.Publishing{})
	s.send("latest", 4, amqp.Publishing{})
	s.send("picky", 9, amqp.Publishing{})
	s.settle("picky", 4, discard)
	s.settle("picky", 5, requeue)

	const counts = "1 unroutable, 2 expired, 3 over a length limit, 4 rejected, 5 over a delivery limit"
	want := &doctor.Drops{
		Drops: rabbitmq.Drops{Unroutable: 1, Expired: 2, LengthLimit: 3, Rejected: 4, DeliveryLimit: 5},
	}
	assert.NoError(s.T, s.eventuallyPrints(counts, "warren", "status"))
	assert.NoError(s.T, s.eventuallyPrints(counts, "warren", "doctor"))
	var status struct{ Dropped *doctor.Drops }
	require.NoError(s.T, json.Unmarshal([]byte(s.Run("warren", "status", "--json")), &status))
	assert.Equal(s.T, want, status.Dropped)
	var diagnoses []doctor.Diagnosis
	require.NoError(s.T, json.Unmarshal([]byte(s.Run("warren", "doctor", "--json")), &diagnoses))
	require.NotEmpty(s.T, diagnoses)
	assert.Equal(s.T, want, diagnoses[len(diagnoses)-1].Dropped)

	s.T.Log("an operator policy does not bring back RabbitMQ's default")
	s.rabbitmqctl("set_operator_policy", "--priority", "999999999", "own", "^exposed$", `{"max-length": 100}`)
	s.declare(0, "exposed", nil)
	s.send("exposed", 1, amqp.Publishing{})
	s.settle("exposed", 30, requeue)
	s.awaitCount("exposed", 1)
	assert.NoError(s.T, s.eventuallyPrints(counts, "warren", "status"))
}

func (s *backupFixture) checkStuckMessages() {
	for queue, target := range map[string]string{"stranded": "missing", "blocked": "tiny"} {
		arguments := deadLettersTo(target)
		arguments["x-dead-letter-strategy"], arguments["x-overflow"] = "at-least-once", "reject-publish"
		s.declare(0, queue, arguments)
	}
	s.declare(0, "tiny",
		amqp.Table{"x-queue-type": "classic", "x-max-length": 1, "x-overflow": "reject-publish"})
	s.send("blocked", 8, amqp.Publishing{})
	s.settle("blocked", 8, discard)
	assert.NoError(s.T, s.eventuallyPrints(
		"blocked: has 7 messages stuck in dead-lettering, because these queues are full or unavailable: tiny",
		"warren", "status"))

	s.send("stranded", 50, amqp.Publishing{})
	s.settle("stranded", 50, discard)
	const stuck = "stranded: has 50 messages stuck in dead-lettering"
	assert.Error(s.T, s.eventuallyPrints(stuck, "warren", "status"))
	s.MustFail(stuck, "warren", "doctor")
	s.MustFail(`"dead-letters-stuck"`, "warren", "status", "--json")
	s.waitHealthy() // Deployments and fault tests are not held up.
	for _, queue := range []string{"stranded", "blocked", "tiny"} {
		s.rabbitmqctl("delete_queue", queue)
	}
	s.Run("warren", "status")
}

func (s *backupFixture) checkRepeatedRestores() {
	const many = 30_000
	s.declare(0, "small", nil)
	s.declare(0, "large", nil)
	s.send("small", 100, amqp.Publishing{DeliveryMode: amqp.Persistent})
	l := newLedger(s.T)
	s.fill(l, 0, "large", many)
	s.Run(s.archiveCommand("backup", "all", "--yes")...)
	restore := s.archiveCommand("restore", "all", "--queue", "large", "--queue", "small")
	s.purge("large")
	s.purge("small")

	require.True(s.T, s.killWhen(func(string) bool { return s.readyCount("large") > 2000 }, restore...))
	s.T.Log("killed after", s.readyCount("large"), "messages")
	s.T.Log(s.Run(restore...))
	s.awaitCount("large", many)
	s.awaitCount("small", 100)

	s.T.Log("messages that are still there, or that have been consumed, are not added again")
	s.settle("small", 100, func(d amqp.Delivery) error { return d.Ack(false) })
	s.T.Log(s.Run(restore...))
	s.awaitCount("large", many)
	s.awaitCount("small", 0)
	assert.NotContains(s.T, s.Run("warren", "export", "definitions"), "receipt")

	s.T.Log("messages that have been purged or deleted are added again")
	s.purge("large")
	s.send("large", 1, amqp.Publishing{})
	s.rabbitmqctl("delete_queue", "small")
	s.declare(0, "small", nil)
	s.T.Log(s.Run(restore...))
	s.awaitCount("small", 100)
	s.awaitCount("large", many+1)
	s.settle("large", 1, func(d amqp.Delivery) error { return d.Ack(false) })
	assert.Zero(s.T, s.drainAndCheck(l, nil, "large").Lost.Count)
	s.Run(s.archiveCommand("restore", "all", "--queue", "small", "--again")...)
	s.awaitCount("small", 200)
}
