//go:build cluster

package compare

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// TestWithinACluster covers the commands that move messages from one queue of a stack to another. It runs
// the test applications once without any command, and then expects the same deliveries from runs that a
// command disturbs.
//
//cluster:long
func TestWithinACluster(t *testing.T) {
	s := newStack(t)
	expected := s.runUndisturbed(t, s.broker)
	// Each test application needs its own Warren command. The commands mostly wait, so a few can run at once.
	slots := make(chan struct{}, 3)

	var subtests sync.WaitGroup
	subtests.Go(func() {
		t.Run("move-queue", func(t *testing.T) {
			r := s.newDisturbedRun(t, s.broker, "move-queue")
			r.each(func(a *application) {
				slots <- struct{}{}
				moveQueue(t, s, a)
				<-slots
				a.startConsumers(s.broker)
				a.finish(s.broker)
			})
			r.verify(t, "move-queue", expected)
		})
	})
	subtests.Go(func() {
		t.Run("resend", func(t *testing.T) {
			// Only the retry queues need a long delay, so that their messages are still there to be resent.
			d := delays{pending: time.Second, afterFailure: s.messageDelay, delayedRetry: time.Second}
			// Select the applications that have a dead-letter queue, except those whose messages already wait there
			// for a timed retry.
			r := newRun(t, s.broker, "resend", d, s.idleTimeout()).where(func(a *application) bool {
				return a.deadLetterQueue != "" && (a.subject != a.deadLetterQueue || a.delay == 0)
			})
			r.each(func(a *application) {
				slots <- struct{}{}
				resend(t, s, a)
				<-slots
				a.finish(s.broker)
			})
			r.verify(t, "resend", expected)
		})
	})
	subtests.Wait()
}

// moveQueue runs `warren move-queue` to move the subject queue, in which the application's messages wait,
// to a new queue of the same type, the successor. The consumers then read from both queues, so if the
// command refuses, the test passes only if the messages are still in the old queue.
func moveQueue(t *testing.T, s *stack, a *application) {
	a.start(s.broker)
	if a.usesDelayedRetry {
		a.disconnect()
	}
	successor := a.subject + ".new"
	args := []string{"move-queue", a.subject, successor, "--vhost", a.vhost}
	// intoDestination means that the second batch of messages must already be in the successor when the
	// command runs.
	if a.secondBatchTiming == intoDestination {
		fillSuccessor(s.broker, a, successor)
	} else {
		args = append(args, "--type", fmt.Sprint(a.queues[a.subject]["x-queue-type"]))
	}

	a.checkDelayPending()
	output, err := s.run(t, args...)
	a.recordCommandResult(output, err)
	if err == nil {
		remaining, err := s.readyCount(a.vhost, a.subject)
		if err == nil && remaining > 0 {
			a.recordStep("move-queue",
				fmt.Errorf("the command succeeded, but left %d messages in the old queue", remaining))
		}
	}
	// If the successor exists, record its deliveries under the name of the subject queue.
	_, err = s.readyCount(a.vhost, successor)
	if err == nil {
		a.aliases = map[string]string{successor: a.subject}
	}
}

// fillSuccessor declares the queue that the messages will be moved to, with the same arguments as the
// subject queue, and fills it with the application's second batch of messages. To do so, it temporarily
// replaces the application's pattern, which describes what the application declares and publishes.
func fillSuccessor(b broker, a *application, successor string) {
	original := a.pattern
	defer func() { a.pattern = original }()
	a.pattern = &pattern{
		exchanges: map[string]string{successor: "fanout"},
		queues:    map[string]amqp.Table{successor: original.queues[original.subject]},
		bindings:  []binding{{exchange: successor, destination: successor}},
		exchange:  successor, key: original.key, batchSize: original.batchSize,
	}
	a.declare(b)
	a.publishBatch(b)
}

// resend lets a faulty consumer reject all messages, runs `warren dead-letters resend`, and starts the
// regular consumers. The regular consumers must receive the same deliveries as if the faulty consumer had
// never run.
func resend(t *testing.T, s *stack, a *application) {
	a.start(s.broker)
	if a.usesDelayedRetry {
		a.disconnect()
	}
	if a.subject != a.deadLetterQueue {
		rejectAll(s.broker, a)
	}
	if a.secondBatchTiming == intoDestination {
		a.publishBatch(s.broker)
	}

	args := []string{"dead-letters", "resend", "--all", "--vhost", a.vhost, "--queue", a.deadLetterQueue}
	if a.resendTo != "" {
		// The undisturbed run reads these messages from the dead-letter queue, so treat the destination as an
		// alias of that queue.
		args = append(args, "--to", a.resendTo)
		a.aliases = map[string]string{a.resendTo: a.deadLetterQueue}
	}
	output, err := s.run(t, args...)
	a.recordCommandResult(output, err)
	if err == nil {
		remaining, err := s.readyCount(a.vhost, a.deadLetterQueue)
		if a.recordStep("count", err) && remaining > 0 {
			a.recordStep("resend", fmt.Errorf("the command succeeded, but left %d messages", remaining))
		}
	}

	if a.refused && a.secondBatchTiming == intoDestination {
		// The command refused because the second batch had filled the destination. The dead-lettered messages
		// must still be there, so that a second attempt succeeds once the destination has room.
		stop, err := consumeAMQP091(a, s.broker, a.workQueue, accept)
		if a.recordStep("consume", err) {
			a.awaitDeliveries(a.batchSize)
			stop()
		}
		_, err = s.run(t, args...)
		a.recordStep("the second attempt", err)
	}
	a.startConsumers(s.broker)
}

// rejectAll rejects the messages of the work queue, and waits until they are in the dead-letter queue.
func rejectAll(b broker, a *application) {
	count := a.published
	// With a consistent-hash exchange, the work queue receives only some of the messages.
	if a.exchanges[a.exchange] == "x-consistent-hash" {
		var err error
		count, err = b.readyCount(a.vhost, a.workQueue)
		if err == nil && count == 0 {
			err = errors.New("the work queue has no messages")
		}
		a.recordStep("count", err)
	}
	a.recordStep("reject", b.withChannel(a.vhost, func(channel *amqp.Channel) error {
		err := a.reject(channel, a.workQueue, count)
		if err != nil {
			return err
		}
		// Keep the channel open until all messages are in the dead-letter queue. Otherwise, the close could
		// overtake a rejection that is still on its way to another node.
		return a.awaitLength(b, a.deadLetterQueue, count)
	}))
}
