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

// TestBackups covers both ways to restore from one archive. The delays run out between backup and restore.
func TestBackups(t *testing.T) {
	s := newStack(t)
	expected := s.runUndisturbed(t, s.broker)
	queues, whole := s.newRunWithRestart(t, "restore-queue"), s.newRunWithRestart(t, "restore")
	both := slices.Concat(queues, whole)
	both.start(s.broker)
	both.each((*application).checkPending)
	s.mustRun(t, s.archive("backup", "--yes")...)
	both.each(func(a *application) {
		a.disconnect()
		if a.delay > 0 {
			a.check("wait for the delay", a.awaitLength(s.broker, a.work, a.published))
		}
	})

	t.Run("restore-queue", func(t *testing.T) {
		restoreQueues(t, s, queues)
		queues.judge(t, "restore --queue", expected)
	})
	t.Run("restore", func(t *testing.T) {
		s.destroy(t)
		_, err := s.run(t, s.archive("restore")...)
		assert.NoError(t, err)
		whole.finishAfterRestore(t, s)
		whole.judge(t, "restore", expected)
	})
}

// TestRecover loses two of three nodes with their data.
func TestRecover(t *testing.T) {
	s := newStack(t)
	expected := s.runUndisturbed(t, s.broker)
	r := s.newRunWithRestart(t, "recover")
	r.start(s.broker)
	for _, node := range s.outputs.Nodes[1:] {
		docker(t, "rm", "--force", node.Container)
		docker(t, "volume", "rm", node.Container+topology.VolumeSuffix)
	}
	r.each((*application).checkPending)
	_, err := s.run(t, s.archive("recover", "--yes")...)
	assert.NoError(t, err)
	r.finishAfterRestore(t, s)
	r.judge(t, "recover", expected)
}

// newRunWithRestart returns a run for a command that restarts nodes. That disconnects the caller of an RPC,
// and a direct reply can only reach the connection that made the call.
func (s *stack) newRunWithRestart(t *testing.T, name string) run {
	t.Helper()
	d := delays{pending: s.delay, afterFailure: time.Second, delayedRetry: time.Hour}
	r := newRun(t, s.broker, name, d, s.patience())
	// The first node gets the classic queues and the leaders of the others. A backup then restarts only that
	// node, and it is the one that survives for a recovery.
	for _, a := range r {
		for _, arguments := range a.queues {
			arguments["x-queue-leader-locator"] = "client-local"
		}
	}
	return r.where(func(a *application) bool { return !a.callsDirectly })
}

// finishAfterRestore lets the consumers receive everything.
func (r run) finishAfterRestore(t *testing.T, s *stack) {
	for _, a := range r.where(func(a *application) bool { return a.retriesLater }) {
		// Waiting for a delay that outlasts every restore would take too long, so RabbitMQ is told to end it.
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

// restoreQueues loses the messages of every pattern, and restores their subjects from the archive.
func restoreQueues(t *testing.T, s *stack, r run) {
	r.each(func(a *application) {
		a.check("lose the messages", s.withChannel(a.vhost, func(channel *amqp.Channel) error {
			if a.delay > 0 {
				_, err := channel.QueuePurge(a.work, false)
				if err != nil {
					return err
				}
			}
			// A queue that gets a second batch must keep its place in the topology.
			if a.secondBatch != beforeCommand {
				_, err := channel.QueuePurge(a.subject, false)
				return err
			}
			_, err := channel.QueueDelete(a.subject, false, false, false)
			return err
		}))
	})
	restore := func(r run) (string, error) {
		args := s.archive("restore", "--vhost", r[0].vhost)
		for _, a := range r {
			args = append(args, "--queue", a.subject)
		}
		return s.run(t, args...)
	}

	full := r.where(func(a *application) bool { return a.secondBatch == intoDestination })
	full.each(func(a *application) { a.publishBatch(s.broker) })
	output, err := restore(full)
	full.each(func(a *application) {
		a.noteResult(output, err)
		a.startConsumers(s.broker)
		a.await(a.batchSize)
		a.disconnect()
	})

	// The queues that were refused have room now, so they are restored together with all the others.
	for _, vhost := range r.vhosts() {
		_, err := restore(r.where(func(a *application) bool {
			return a.vhost == vhost && (a.refused || a.secondBatch != intoDestination)
		}))
		assert.NoError(t, err)
	}
	r.finishAfterRestore(t, s)
}
