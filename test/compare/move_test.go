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

// TestWithinACluster covers the commands that move messages from one queue of a stack to another.
func TestWithinACluster(t *testing.T) {
	s := newStack(t)
	expected := s.runUndisturbed(t, s.broker)
	// Each pattern needs a command of its own. These mostly wait, so a few can run at once.
	turns := make(chan struct{}, 3)

	var subtests sync.WaitGroup
	subtests.Go(func() {
		t.Run("move-queue", func(t *testing.T) {
			r := s.newDisturbedRun(t, s.broker, "move-queue")
			r.each(func(a *application) {
				turns <- struct{}{}
				moveQueue(t, s, a)
				<-turns
				a.startConsumers(s.broker)
				a.finish(s.broker)
			})
			r.judge(t, "move-queue", expected)
		})
	})
	subtests.Go(func() {
		t.Run("resend", func(t *testing.T) {
			// Only retry queues need a long delay here, because messages are resent from them.
			d := delays{pending: time.Second, afterFailure: s.delay, delayedRetry: time.Second}
			r := newRun(t, s.broker, "resend", d, s.patience()).where(func(a *application) bool {
				return a.deadLetters != "" && (a.subject != a.deadLetters || a.delay == 0)
			})
			r.each(func(a *application) {
				turns <- struct{}{}
				resend(t, s, a)
				<-turns
				a.finish(s.broker)
			})
			r.judge(t, "resend", expected)
		})
	})
	subtests.Wait()
}

// moveQueue moves the subject to a queue of the same type. The consumers then read both, so a refusal is
// only accepted if the messages are still in the old queue.
func moveQueue(t *testing.T, s *stack, a *application) {
	a.start(s.broker)
	if a.retriesLater {
		a.disconnect()
	}
	successor := a.subject + ".new"
	args := []string{"move-queue", a.subject, successor, "--vhost", a.vhost}
	if a.secondBatch == intoDestination {
		fillSuccessor(s.broker, a, successor)
	} else {
		args = append(args, "--type", fmt.Sprint(a.queues[a.subject]["x-queue-type"]))
	}

	a.checkPending()
	output, err := s.run(t, args...)
	a.noteResult(output, err)
	if err == nil {
		left, err := s.ready(a.vhost, a.subject)
		if err == nil && left > 0 {
			a.check("move-queue", fmt.Errorf("it succeeded, but left %d messages in the old queue", left))
		}
	}
	_, err = s.ready(a.vhost, successor)
	if err == nil {
		a.aliases = map[string]string{successor: a.subject}
	}
}

// fillSuccessor declares a queue like the subject, and publishes the second batch to it.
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

// resend lets a faulty consumer reject all messages, resends them, and starts the regular consumers. These
// must receive what they would have received if the faulty consumer had never run.
func resend(t *testing.T, s *stack, a *application) {
	a.start(s.broker)
	if a.retriesLater {
		a.disconnect()
	}
	if a.subject != a.deadLetters {
		rejectAll(s.broker, a)
	}
	if a.secondBatch == intoDestination {
		a.publishBatch(s.broker)
	}

	args := []string{"dead-letters", "resend", "--all", "--vhost", a.vhost, "--queue", a.deadLetters}
	if a.resendTo != "" {
		// The messages now belong where the undisturbed run, which reads the error queue, never looks.
		args = append(args, "--to", a.resendTo)
		a.aliases = map[string]string{a.resendTo: a.deadLetters}
	}
	output, err := s.run(t, args...)
	a.noteResult(output, err)
	if err == nil {
		left, err := s.ready(a.vhost, a.deadLetters)
		if a.check("count", err) && left > 0 {
			a.check("resend", fmt.Errorf("it succeeded, but left %d messages", left))
		}
	}

	if a.refused && a.secondBatch == intoDestination {
		// The dead letters must still be there, so that the command succeeds once there is room.
		stop, err := consumeAMQP091(a, s.broker, a.work, accept)
		if a.check("consume", err) {
			a.await(a.batchSize)
			stop()
		}
		_, err = s.run(t, args...)
		a.check("the second attempt", err)
	}
	a.startConsumers(s.broker)
}

// rejectAll rejects the messages of the work queue, and waits until they are in the dead-letter queue.
func rejectAll(b broker, a *application) {
	count := a.published
	if a.exchanges[a.exchange] == "x-consistent-hash" { // the work queue has only a share of them
		var err error
		count, err = b.ready(a.vhost, a.work)
		if err == nil && count == 0 {
			err = errors.New("the work queue has no messages")
		}
		a.check("count", err)
	}
	a.check("reject", b.withChannel(a.vhost, func(channel *amqp.Channel) error {
		err := a.reject(channel, a.work, count)
		if err != nil {
			return err
		}
		// Closing the channel can overtake a rejection on its way to another node.
		return a.awaitLength(b, a.deadLetters, count)
	}))
}
