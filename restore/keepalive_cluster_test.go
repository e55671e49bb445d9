//go:build cluster

package restore

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/backup/archive"
	"warren/operate/backup/sandbox"
	"warren/operate/cluster"
	"warren/operate/messages"
	"warren/test/livetest"
	"warren/topology"
)

//cluster:shared
func TestQueuesDoNotExpireDuringARestore(t *testing.T) {
	c := livetest.Open(t)
	// The queues must not expire before keepQueuesAlive has started, even on a busy machine.
	const expires = 20 * time.Second
	declare := func(name, queueType string) plan.QueueID {
		livetest.DeclareQueue(t, c, name,
			map[string]any{"x-queue-type": queueType, "x-expires": expires.Milliseconds()})
		return plan.QueueID{VHost: "/", Name: name}
	}
	kept := []plan.QueueID{
		declare("kept-classic", topology.ClassicQueue), declare("kept-quorum", topology.QuorumQueue),
	}
	// These queues are declared last. Once they have expired, the kept queues would have expired too.
	controls := []plan.QueueID{
		declare("idle-classic", topology.ClassicQueue), declare("idle-quorum", topology.QuorumQueue),
	}

	err := keepQueuesAlive(t.Context(), c, nil, kept, func(ctx context.Context) error {
		return wait.Within(ctx, livetest.RecoveryTimeout, time.Second, "the idle queues to expire",
			func(ctx context.Context) error {
				if remaining := existingQueues(ctx, t, c, controls); len(remaining) > 0 {
					return fmt.Errorf("%v still exist", remaining)
				}
				return nil
			})
	})
	require.NoError(t, err)
	// A quorum queue checks for its expiry only every five seconds, and the kept queue may check later.
	require.NoError(t, wait.Sleep(t.Context(), 6*time.Second))
	assert.Equal(t, kept, existingQueues(t.Context(), t, c, kept))
}

// existingQueues returns those of the given queues that exist. Listing a queue does not count as using it.
func existingQueues(
	ctx context.Context, t *testing.T, c *cluster.Cluster, queues []plan.QueueID,
) (existing []plan.QueueID) {
	t.Helper()
	listed, err := c.Management(ctx, c.Nodes()[0]).ListQueues()
	require.NoError(t, err)
	for _, queue := range queues {
		if slices.ContainsFunc(listed, func(q rabbithole.QueueInfo) bool { return q.Name == queue.Name }) {
			existing = append(existing, queue)
		}
	}
	return existing
}

// A restore must not continue to fill a queue with x-expires once nothing keeps that queue from expiring.
//
//cluster:shared
func TestARestoreStopsWhenItsQueuesCanExpire(t *testing.T) {
	c := livetest.Open(t)

	t.Run("a queue with x-expires", func(t *testing.T) {
		queue := plan.QueueID{VHost: "/", Name: "keep-alive-expires"}
		livetest.DeclareQueue(t, c, queue.Name,
			map[string]any{"x-queue-type": topology.ClassicQueue, "x-expires": 60_000})
		err := keepQueuesAlive(t.Context(), c, nil, []plan.QueueID{queue}, func(ctx context.Context) error {
			killKeepAliveShell(t, c)
			return wait.Sleep(ctx, time.Minute)
		})
		assert.ErrorIs(t, err, errKeepAliveLost)
	})

	t.Run("a queue that never expires", func(t *testing.T) {
		queue := plan.QueueID{VHost: "/", Name: "keep-alive-permanent"}
		livetest.DeclareQueue(t, c, queue.Name, map[string]any{"x-queue-type": topology.ClassicQueue})
		err := keepQueuesAlive(t.Context(), c, nil, []plan.QueueID{queue}, func(ctx context.Context) error {
			killKeepAliveShell(t, c)
			return wait.Sleep(ctx, 2*time.Second)
		})
		assert.NoError(t, err)
	})
}

// Nothing keeps a queue from expiring while a restore is interrupted. The resumed restore must not count the
// messages of such a queue as restored.
//
//cluster:shared
func TestAResumedRestoreReportsAQueueThatHasExpired(t *testing.T) {
	c := livetest.Open(t)
	surviving := plan.QueueID{VHost: "/", Name: "resumed-surviving"}
	expired := plan.QueueID{VHost: "/", Name: "resumed-expired"}
	livetest.DeclareQueue(t, c, surviving.Name, map[string]any{"x-queue-type": topology.ClassicQueue})
	state := checkpoint{VHost: "resumed-holding"}
	for _, id := range []plan.QueueID{surviving, expired} {
		state.HeldQueues = append(state.HeldQueues, heldQueue{QueueID: id, Done: true})
		state.Report.Counts = append(state.Report.Counts,
			Count{Queue: archive.Queue{QueueID: id}, Saved: 5, Restored: 5})
	}

	report, err := state.releaseAll(t.Context(), c, discardCheckpoints, nil)
	require.NoError(t, err)
	assert.ErrorIs(t, report.Err(), ErrUnaccounted)
	assert.Empty(t, report.count(surviving).Problems)
	require.Len(t, report.count(expired).Problems, 1)
	assert.Contains(t, report.count(expired).Problems[0], "expired or was deleted")
}

// The messages that a restore has dead-lettered are lost if their target expires while the restore is
// interrupted, even if that target was empty in the backup.
//
//cluster:shared
func TestAResumedRestoreReportsAnExpiredDeadLetterTarget(t *testing.T) {
	c := livetest.Open(t)
	retry := plan.QueueID{VHost: "/", Name: "expired-target-retry"}
	work := plan.QueueID{VHost: "/", Name: "expired-target-work"}
	livetest.DeclareQueue(t, c, retry.Name, map[string]any{"x-queue-type": topology.ClassicQueue})

	for name, count := range map[string]Count{
		"interrupted": {Saved: 5, DeadLettered: 5, DeadLetteredTo: map[string]int{work.Name: 5}},
		"killed":      {Saved: 5, HandledEarlier: 5},
	} {
		t.Run(name, func(t *testing.T) {
			count.QueueID = retry
			state := checkpoint{
				VHost:      "resumed-holding",
				HeldQueues: []heldQueue{{QueueID: retry, DeadLetterTargets: []string{work.Name}, Done: true}},
				Report:     Report{Counts: []Count{count, {Queue: archive.Queue{QueueID: work}}}},
			}
			report, err := state.releaseAll(t.Context(), c, discardCheckpoints, nil)
			require.NoError(t, err)
			require.ErrorIs(t, report.Err(), ErrUnaccounted)
			require.Len(t, report.count(retry).Problems, 1)
			assert.Contains(t, report.count(retry).Problems[0], `target "expired-target-work" expired`)
		})
	}
}

// A restore must not silently discard expired messages because their dead-letter target has expired.
//
//cluster:long
//cluster:shared
func TestARestoreNoticesAMissingDeadLetterTarget(t *testing.T) {
	c := livetest.Open(t)
	retry := plan.QueueID{VHost: "/", Name: "missing-target-retry"}
	work := plan.QueueID{VHost: "/", Name: "missing-target-work"}
	holding := rabbitmq.QueueName{VHost: "/", Name: "missing-target-holding"}
	livetest.DeclareQueue(t, c, retry.Name, map[string]any{
		"x-queue-type": topology.ClassicQueue, "x-message-ttl": 1,
		"x-dead-letter-exchange": "", "x-dead-letter-routing-key": work.Name,
	})
	livetest.DeclareQueue(t, c, holding.Name, map[string]any{"x-queue-type": topology.QuorumQueue})
	send := func(t *testing.T, method, path string, body any) {
		require.NoError(t, c.Send(t.Context(), c.Nodes()[0], time.Minute, method, path, body))
	}
	holdOneMessage := func(t *testing.T, horizon time.Time) checkpoint {
		send(t, http.MethodPost, "exchanges/%2F/amq.default/publish", map[string]any{
			"routing_key": holding.Name, "properties": map[string]any{}, "payload": "x", "payload_encoding": "string",
		})
		return checkpoint{
			VHost: "resumed-holding", Horizon: horizon,
			HeldQueues: []heldQueue{{QueueID: retry, Holding: holding}},
			Report: Report{Counts: []Count{
				{Queue: archive.Queue{QueueID: retry}, Saved: 1, Waiting: 1}, {Queue: archive.Queue{QueueID: work}},
			}},
		}
	}

	t.Run("before the cluster is complete", func(t *testing.T) {
		state := holdOneMessage(t, time.Now().Add(-time.Hour))
		report, err := state.releaseAll(t.Context(), c, discardCheckpoints, nil)
		require.NoError(t, err)
		assert.ErrorIs(t, report.Err(), ErrUnaccounted)
	})

	t.Run("before the targets are recorded", func(t *testing.T) {
		state := holdOneMessage(t, time.Now().Add(time.Hour))
		_, err := state.releaseAll(t.Context(), c, rejectCheckpoints, nil)
		require.ErrorIs(t, err, context.Canceled)
		state.Horizon = time.Now() // The horizon passes during the interruption.

		report, err := state.releaseAll(t.Context(), c, discardCheckpoints, nil)
		require.NoError(t, err)
		assert.ErrorIs(t, report.Err(), ErrUnaccounted)
	})

	// declareDoomedTarget declares the target, and returns a progress function that deletes it just before the
	// restore moves the first message.
	declareDoomedTarget := func(t *testing.T) func(string) {
		send(t, http.MethodPut, "queues/%2F/"+work.Name, map[string]any{"durable": true})
		return func(line string) {
			if strings.HasPrefix(line, "Putting back 1 message of") ||
				strings.HasPrefix(line, "Restoring 1 message of") {
				send(t, http.MethodDelete, "queues/%2F/"+work.Name, nil)
			}
		}
	}

	t.Run("during the first run", func(t *testing.T) {
		state := holdOneMessage(t, time.Now().Add(time.Hour))
		report, err := state.releaseAll(t.Context(), c, discardCheckpoints, declareDoomedTarget(t))
		require.NoError(t, err)
		require.ErrorIs(t, report.Err(), ErrUnaccounted)
		assert.Contains(t, report.count(retry).Problems[0], `target "missing-target-work" expired`)
	})

	t.Run("during the restore of a single queue", func(t *testing.T) {
		// The empty queue in the cluster stands in for the saved queue too, so no message is moved.
		saved := messages.OnCluster(c)
		defer saved.Close()
		live := messages.OnCluster(c)
		defer live.Close()
		source := sourceQueue{
			Replica: sandbox.Replica{Queue: archive.Queue{QueueID: retry}, Expiring: true}, broker: saved,
			deadLetterExchange: new(""), deadLetterTargets: []string{work.Name},
		}
		source.Messages = 1
		source.receipt = messages.NewReceipt(t.Name(), rabbitmq.QueueName(retry))
		report := Report{Counts: []Count{{Queue: source.Queue}}}
		err := restoreSources(t.Context(), c, live, []sourceQueue{source}, &report, declareDoomedTarget(t))
		require.NoError(t, err)
		assert.ErrorContains(t, report.Err(), `would no longer reach "missing-target-work"`)
	})

	t.Run("during an interruption", func(t *testing.T) {
		state := holdOneMessage(t, time.Now().Add(time.Hour))
		send(t, http.MethodPut, "queues/%2F/"+work.Name, map[string]any{"durable": true})
		_, err := state.releaseAll(t.Context(), c, interruptRelease, nil)
		require.ErrorIs(t, err, context.Canceled)
		send(t, http.MethodDelete, "queues/%2F/"+work.Name, nil)

		report, err := state.releaseAll(t.Context(), c, discardCheckpoints, nil)
		require.NoError(t, err)
		assert.Zero(t, report.count(retry).Discarded)
		require.ErrorIs(t, report.Err(), ErrUnaccounted)
		assert.False(t, state.allReleased())

		livetest.DeclareQueue(t, c, work.Name, map[string]any{"x-queue-type": topology.ClassicQueue})
		report, err = state.releaseAll(t.Context(), c, discardCheckpoints, nil)
		require.NoError(t, err)
		require.NoError(t, report.Err())
		assert.Equal(t, map[string]int{work.Name: 1}, report.count(retry).DeadLetteredTo)
	})
}

// The dead-letter target still exists in this test, but the expired message can no longer reach it.
//
//cluster:shared
func TestARestoreNoticesADeletedDeadLetterBinding(t *testing.T) {
	c := livetest.Open(t)
	retry := plan.QueueID{VHost: "/", Name: "unbound-retry"}
	work := plan.QueueID{VHost: "/", Name: "unbound-work"}
	holding := rabbitmq.QueueName{VHost: "/", Name: "unbound-holding"}
	livetest.DeclareQueue(t, c, retry.Name, map[string]any{
		"x-queue-type": topology.ClassicQueue, "x-message-ttl": 1,
		"x-dead-letter-exchange": "amq.direct", "x-dead-letter-routing-key": work.Name,
	})
	livetest.DeclareQueue(t, c, work.Name, map[string]any{"x-queue-type": topology.QuorumQueue})
	livetest.DeclareQueue(t, c, holding.Name, map[string]any{"x-queue-type": topology.QuorumQueue})
	send := func(method, path string, body any) {
		require.NoError(t, c.Send(t.Context(), c.Nodes()[0], time.Minute, method, path, body))
	}
	bindings := "bindings/%2F/e/amq.direct/q/" + work.Name
	send(http.MethodPost, bindings, map[string]any{"routing_key": work.Name})
	send(http.MethodPost, "exchanges/%2F/amq.default/publish", map[string]any{
		"routing_key": holding.Name, "properties": map[string]any{}, "payload": "x", "payload_encoding": "string",
	})
	state := checkpoint{
		VHost: "resumed-holding", Horizon: time.Now().Add(time.Hour),
		HeldQueues: []heldQueue{{QueueID: retry, Holding: holding}},
		Report: Report{Counts: []Count{
			{Queue: archive.Queue{QueueID: retry}, Saved: 1, Waiting: 1}, {Queue: archive.Queue{QueueID: work}},
		}},
	}

	report, err := state.releaseAll(t.Context(), c, discardCheckpoints, func(line string) {
		if strings.HasPrefix(line, "Putting back 1 message of") {
			send(http.MethodDelete, bindings+"/"+work.Name, nil)
		}
	})
	require.NoError(t, err)
	require.ErrorIs(t, report.Err(), ErrUnaccounted)
	assert.Contains(t, report.count(retry).Problems[0], `no longer reach "unbound-work"`)
}

// A node that does not have a dead-letter binding yet drops the messages that expire on it.
//
//cluster:long
//cluster:shared
func TestARestoreWaitsUntilEveryNodeHasTheDeadLetterBinding(t *testing.T) {
	c := livetest.Open(t)
	first, lagging := c.Nodes()[0], c.Nodes()[1]
	leader, err := c.Run(t.Context(), first.Container, "rabbitmqctl", "eval",
		"{ok, _, {_, Leader}} = ra:members({rabbitmq_metadata, node()}), Leader.")
	require.NoError(t, err)
	if strings.Contains(leader, lagging.NodeName) {
		lagging = c.Nodes()[2]
	}
	retry := plan.QueueID{VHost: "/", Name: "lagging-retry"}
	work := plan.QueueID{VHost: "/", Name: "lagging-work"}
	holding := rabbitmq.QueueName{VHost: "/", Name: "lagging-holding"}
	livetest.DeclareQueue(t, c, work.Name, map[string]any{"x-queue-type": topology.QuorumQueue})
	livetest.DeclareQueue(t, c, holding.Name, map[string]any{"x-queue-type": topology.QuorumQueue})
	send := func(node topology.NodeOutput, method, path string, body any) {
		require.NoError(t, c.Send(context.WithoutCancel(t.Context()), node, time.Minute, method, path, body))
	}
	send(lagging, http.MethodPut, "queues/%2F/"+retry.Name, map[string]any{
		"durable": true, "arguments": map[string]any{
			"x-queue-type": topology.ClassicQueue, "x-queue-leader-locator": "client-local",
			"x-message-ttl": 2000, "x-dead-letter-exchange": "amq.direct", "x-dead-letter-routing-key": work.Name,
		},
	})
	defer send(first, http.MethodDelete, "queues/%2F/"+retry.Name, nil)

	changeReplica := func(function string) {
		_, err := c.Run(context.WithoutCancel(t.Context()), lagging.Container, "rabbitmqctl", "eval",
			"sys:"+function+"(rabbitmq_metadata).")
		require.NoError(t, err)
	}
	changeReplica("suspend")
	resume := sync.OnceFunc(func() { changeReplica("resume") })
	defer resume()
	send(first, http.MethodPost, "bindings/%2F/e/amq.direct/q/"+work.Name,
		map[string]any{"routing_key": work.Name})

	state := checkpoint{
		VHost: "resumed-holding", Horizon: time.Now().Add(time.Hour),
		HeldQueues: []heldQueue{{QueueID: retry, Holding: holding}},
		Report: Report{Counts: []Count{
			{Queue: archive.Queue{QueueID: retry}, Saved: 1, Waiting: 1}, {Queue: archive.Queue{QueueID: work}},
		}},
	}
	// The message is held only just before it is put back, so that it expires in its own queue.
	holdMessage := func(line string) {
		if strings.HasPrefix(line, "Putting back") {
			send(first, http.MethodPost, "exchanges/%2F/amq.default/publish", map[string]any{
				"routing_key": holding.Name, "properties": map[string]any{}, "payload": "x",
				"payload_encoding": "string",
			})
		}
	}
	broker := messages.OnCluster(c)
	defer broker.Close()
	awaitReadyCount := func(queue plan.QueueID, want int) error {
		return wait.Within(t.Context(), time.Minute, time.Second, "the message to expire",
			func(ctx context.Context) error {
				q, err := broker.Describe(ctx, rabbitmq.QueueName(queue))
				if err == nil && q.Ready != want {
					return fmt.Errorf("%s contains %d messages", q, q.Ready)
				}
				return err
			})
	}

	_, err = state.releaseAll(t.Context(), c, discardCheckpoints, holdMessage)
	assert.ErrorContains(t, err, "have not reached "+lagging.NodeName)
	require.NoError(t, awaitReadyCount(retry, 0))

	resume()
	report, err := state.releaseAll(t.Context(), c, discardCheckpoints, holdMessage)
	require.NoError(t, err)
	require.NoError(t, report.Err())
	assert.NoError(t, awaitReadyCount(work, 1))
}

// interruptRelease is a checkpointStore that interrupts a restore just before it moves the first message.
func interruptRelease(encoded []byte) error {
	var state checkpoint
	if err := json.Unmarshal(encoded, &state); err != nil {
		return err
	}
	if state.HeldQueues[0].Releasing {
		return context.Canceled
	}
	return nil
}

// rejectCheckpoints is a checkpointStore that interrupts a restore when it first saves its progress.
func rejectCheckpoints([]byte) error { return context.Canceled }

// discardCheckpoints is a checkpointStore for a restore that is never resumed.
func discardCheckpoints([]byte) error { return nil }

// killKeepAliveShell kills the shell of startKeepAlive on the first node, and removes its marker file.
func killKeepAliveShell(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	// The name of the marker file is an argument of the shell.
	const script = `file=$(ls -t /tmp/warren-restore-* | head -n 1) && test -n "$file" &&
		for process in $(grep -l "$file" /proc/[0-9]*/cmdline | cut -d / -f 3); do kill "$process"; done;
		rm "$file"`
	_, err := c.Run(t.Context(), c.Nodes()[0].Container, "sh", "-c", script)
	require.NoError(t, err)
}
