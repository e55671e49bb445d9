//go:build cluster

package compare

import (
	"fmt"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"

	"warren/topology"
)

// TestBackups covers both a full restore and a restore of individual queues, from the same archive. Some
// test applications delay their messages, by letting them wait in a queue until they expire and are
// dead-lettered to a work queue. These delays end between the backup and the restore.
//
//cluster:long
func TestBackups(t *testing.T) {
	s := newStack(t)
	// expected contains the deliveries of a run without any Warren command. The other runs are compared with
	// it.
	expected := s.runUndisturbed(t, s.broker)
	queueRun := s.newRunWithRestart(t, "restore-queue")
	stackRun := s.newRunWithRestart(t, "restore")
	both := slices.Concat(queueRun, stackRun)
	both.start(s.broker)
	both.each((*application).checkDelayPending)
	// The delay queues have messages for classic queues, which would otherwise hold back the backup.
	s.mustRun(t, s.archiveArgs("backup", "--yes", "--accept-loss")...)
	// Wait until the delayed messages have expired and reached their work queues.
	both.each(func(a *application) {
		a.disconnect()
		if a.delay > 0 {
			a.recordStep("wait for the delay", a.awaitLength(s.broker, a.workQueue, a.published))
		}
	})

	t.Run("restore-queue", func(t *testing.T) {
		restoreQueues(t, s, queueRun)
		queueRun.verify(t, "restore --queue", expected)
	})
	t.Run("restore", func(t *testing.T) {
		s.destroy(t)
		_, err := s.run(t, s.archiveArgs("restore")...)
		assert.NoError(t, err)
		stackRun.finishAfterRestore(t, s)
		stackRun.verify(t, "restore", expected)
	})
}

// TestRecover destroys two of three nodes with their data, and then recovers the stack.
//
//cluster:long
func TestRecover(t *testing.T) {
	s := newStack(t)
	expected := s.runUndisturbed(t, s.broker)
	r := s.newRunWithRestart(t, "recover")
	r.start(s.broker)
	for _, node := range s.outputs.Nodes[1:] {
		docker(t, "rm", "--force", node.Container)
		docker(t, "volume", "rm", node.Container+topology.VolumeSuffix)
	}
	r.each((*application).checkDelayPending)
	_, err := s.run(t, s.archiveArgs("recover", "--yes")...)
	assert.NoError(t, err)
	r.finishAfterRestore(t, s)
	r.verify(t, "recover", expected)
}

// newRunWithRestart returns the test applications for a Warren command that restarts nodes. It omits the
// application that uses direct reply-to, because a restart disconnects the caller, and a direct reply can
// reach only the connection that made the call.
func (s *stack) newRunWithRestart(t *testing.T, name string) applicationGroup {
	t.Helper()
	d := delays{pending: s.messageDelay, afterFailure: time.Second, delayedRetry: time.Hour}
	r := newRun(t, s.broker, name, d, s.idleTimeout())
	// Place the classic queues and all queue leaders on the first node. A backup then restarts only that node,
	// and it is the node that survives in TestRecover.
	for _, a := range r {
		for _, arguments := range a.queues {
			arguments["x-queue-leader-locator"] = "client-local"
		}
	}
	return r.where(func(a *application) bool { return !a.usesDirectReplyTo })
}

// finishAfterRestore starts the consumers and waits until they have received everything.
func (r applicationGroup) finishAfterRestore(t *testing.T, s *stack) {
	for _, a := range r.where(func(a *application) bool { return a.usesDelayedRetry }) {
		// The retry delay is an hour so that it outlasts every restore. End it early instead of waiting for it.
		docker(t, "exec", "--user", "rabbitmq", s.container, "rabbitmqctl", "eval", fmt.Sprintf(`
			case rabbit_amqqueue:lookup(rabbit_misc:r(<<%q>>, queue, <<%q>>)) of
				{ok, Queue} -> rabbit_quorum_queue:retry_delayed(Queue, all);
				Error -> Error
			end.`, a.vhost, a.subject))
	}
	r.each(func(a *application) {
		a.disconnect()
		a.startConsumers(s.broker)
		a.finish(s.broker)
	})
}

// restoreQueues simulates an accident by deleting or purging the queues that contain each application's
// messages. It then restores each application's subject queue. That is the queue that the Warren command
// under test operates on, and it contained the messages at the time of the backup.
func restoreQueues(t *testing.T, s *stack, r applicationGroup) {
	r.each(func(a *application) {
		a.recordStep("delete the messages", s.withChannel(a.vhost, func(channel *amqp.Channel) error {
			if a.delay > 0 {
				_, err := channel.QueuePurge(a.workQueue, false)
				if err != nil {
					return err
				}
			}
			// Each application publishes two batches of messages. If the second batch is still to come, the queue
			// must keep its bindings, so it is purged instead of deleted.
			if a.secondBatchTiming != beforeCommand {
				_, err := channel.QueuePurge(a.subject, false)
				return err
			}
			_, err := channel.QueueDelete(a.subject, false, false, false)
			return err
		}))
	})
	restore := func(r applicationGroup) (string, error) {
		args := s.archiveArgs("restore", "--vhost", r[0].vhost)
		for _, a := range r {
			args = append(args, "--queue", a.subject)
		}
		return s.run(t, args...)
	}

	// First fill the queues that have a length limit, and try to restore into them while they are full.
	withFullQueue := r.where(func(a *application) bool { return a.secondBatchTiming == intoDestination })
	withFullQueue.each(func(a *application) { a.publishBatch(s.broker) })
	output, err := restore(withFullQueue)
	withFullQueue.each(func(a *application) {
		a.recordCommandResult(output, err)
		a.startConsumers(s.broker)
		a.awaitDeliveries(a.batchSize)
		a.disconnect()
	})

	// The queues whose restore was refused have room now, so they are restored together with all the others.
	for _, vhost := range r.vhosts() {
		_, err := restore(r.where(func(a *application) bool {
			return a.vhost == vhost && (a.refused || a.secondBatchTiming != intoDestination)
		}))
		assert.NoError(t, err)
	}
	r.finishAfterRestore(t, s)
}
