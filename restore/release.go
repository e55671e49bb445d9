package restore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"

	"warren/internal/english"
	"warren/internal/plan"
	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/backup/archive"
	"warren/operate/backup/sandbox"
	"warren/operate/cluster"
	"warren/operate/messages"
	"warren/topology"
)

// stallTimeout is how long a restore waits for a queue that makes no progress.
const stallTimeout = 2 * time.Minute

// checkpoint is the state of a stack restore after the volumes have been filled. It is stored as JSON, so
// that a restore that is killed can be resumed.
//
// The nodes of a cluster boot one by one, and RabbitMQ loses a dead-lettered message whose target queue is
// not running yet. Therefore a queue whose messages could expire before the cluster is complete starts out
// empty. Its messages wait in a holding queue, where nothing expires, until releaseAll moves them back.
type checkpoint struct {
	// Report contains the message counts so far.
	Report Report `json:"report"`
	// Horizon is the time by which the restored cluster must be complete. The queues that kept their messages,
	// instead of moving them to a holding queue, contain no message that expires before this time.
	Horizon time.Time `json:"horizon"`
	// Expiring lists the queues that were not emptied and have a message that expires after the horizon.
	Expiring []plan.QueueID `json:"expiring"`
	// CompletedAt is the time at which the cluster was first seen to be complete, including the queues in
	// Declarations.
	CompletedAt time.Time `json:"deployed,omitzero"`
	// VHost is the temporary virtual host of the holding queues.
	VHost string `json:"vhost"`
	// HeldQueues lists the queues that were emptied, each with its holding queue.
	HeldQueues []heldQueue `json:"holds"`
	// Declarations has one entry for each classic queue that was removed from the restored data because the
	// queue itself would have expired (x-expires) during the deployment. Each entry contains the encoded data
	// that keepQueuesAlive needs to declare the queue again.
	Declarations []string `json:"declarations"`
}

// heldQueue is a queue whose messages were moved to a holding queue.
type heldQueue struct {
	plan.QueueID
	// Holding is the queue in which the messages wait.
	Holding rabbitmq.QueueName `json:"holding"`
	// DeadLetterTargets names the queues that the queue's expired messages could reach when the restored
	// cluster was first complete.
	DeadLetterTargets []string `json:"deadLetterTargets,omitempty"`
	// Releasing is set while messages are leaving the holding queue, and Done is set once that queue is empty.
	Releasing bool `json:"started,omitempty"`
	Done      bool `json:"done,omitempty"`
}

// deployBy returns the latest time at which the nodes may boot on the filled volumes for the first time. A
// boot at that time leaves the cluster half of sandbox.MinRestoreTimeout to become complete before the
// horizon.
func (r *checkpoint) deployBy() time.Time { return r.Horizon.Add(-sandbox.MinRestoreTimeout / 2) }

// targetsOf returns the names of the recorded dead-letter targets of a held queue, except for the queues that
// are not part of the backup, such as exclusive queues.
func (r *checkpoint) targetsOf(h heldQueue) []string {
	var targets []string
	for _, count := range r.Report.Counts {
		if count.VHost == h.VHost && slices.Contains(h.DeadLetterTargets, count.Name) {
			targets = append(targets, count.Name)
		}
	}
	return targets
}

// allReleased reports whether all holding queues are empty.
func (r *checkpoint) allReleased() bool {
	return !slices.ContainsFunc(r.HeldQueues, func(h heldQueue) bool { return !h.Done })
}

// checkpointStore replaces the stored checkpoint with its JSON encoding.
type checkpointStore func(encoded []byte) error

func (r *checkpoint) save(store checkpointStore) error {
	encoded, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return store(encoded)
}

// releaseAll moves the held messages back to their queues in the deployed cluster, as if they had been
// there all along, and returns the final report. It stores its progress in store, and can be called
// again after an interruption.
func (r *checkpoint) releaseAll(
	ctx context.Context, c *cluster.Cluster, store checkpointStore, progress progress.Func,
) (Report, error) {
	broker := messages.OnCluster(c)
	defer broker.Close()
	if err := r.countUnrecordedMoves(ctx, broker); err != nil {
		return Report{}, err
	}

	var queues []plan.QueueID
	for _, h := range r.HeldQueues {
		queues = append(queues, h.QueueID)
		for _, name := range r.targetsOf(h) {
			queues = append(queues, plan.QueueID{VHost: h.VHost, Name: name})
		}
	}
	slices.SortFunc(queues, archive.CompareIDs)
	queues = slices.Compact(queues)
	var reasonByQueue map[plan.QueueID]string
	// The order matters. The existing queues are protected first, so that none can expire after the check. The
	// other queues are declared last, because that would hide that a queue has expired.
	err := keepQueuesAlive(ctx, c, nil, queues, func(ctx context.Context) error {
		if err := r.checkQueuesExist(ctx, c); err != nil {
			return err
		}
		if err := r.save(store); err != nil {
			return err
		}
		return keepQueuesAlive(ctx, c, r.Declarations, nil, func(ctx context.Context) (err error) {
			reasonByQueue, err = r.releaseRemaining(ctx, c, broker, store, progress)
			if err != nil {
				return err
			}
			// Check again, because a queue that is not kept alive can have expired in the meantime. Keeping every
			// queue alive would do harm: it restarts the expiry timer of a quorum queue, which otherwise does not
			// start before the horizon.
			if err := r.checkQueuesExist(ctx, c); err != nil {
				return err
			}
			return r.checkTargetsReachable(ctx, c)
		})
	})
	if err != nil {
		return Report{}, errors.Join(err, r.save(store))
	}
	if err := r.save(store); err != nil {
		return Report{}, err
	}
	if r.allReleased() && len(r.HeldQueues) > 0 {
		if err := deleteVHost(ctx, c, r.VHost); err != nil {
			return Report{}, err
		}
	}
	return r.finalReport(reasonByQueue), nil
}

// releaseRemaining empties the holding queues that are not empty yet. For each queue whose messages have to
// stay in the holding queue, it returns the reason.
func (r *checkpoint) releaseRemaining(
	ctx context.Context, c *cluster.Cluster, broker *messages.Broker, store checkpointStore,
	progress progress.Func,
) (map[plan.QueueID]string, error) {
	reached, err := r.findCurrentTargets(ctx, c, func(count *Count) bool { return count.Waiting > 0 })
	if err != nil {
		return nil, err
	}
	r.recordCompletion(reached)
	reasonByQueue := map[plan.QueueID]string{}
	for i := range r.HeldQueues {
		h := &r.HeldQueues[i]
		if h.Done {
			continue
		}
		if missing := r.unreachableTargets(*h, reached); len(missing) > 0 {
			reasonByQueue[h.QueueID] = "they would no longer be dead-lettered to " +
				archive.FormatQueues(missing, archive.MaxListedQueues) +
				", so declare the missing queue, binding or policy"
			continue
		}
		reason, err := r.release(ctx, broker, h, store, progress)
		if err != nil {
			return nil, fmt.Errorf("moving back the messages of %s: %w",
				archive.FormatQueues([]plan.QueueID{h.QueueID}, 1), err)
		}
		reasonByQueue[h.QueueID] = reason
	}
	return reasonByQueue, nil
}

// findCurrentTargets returns the dead-letter targets that the held queues can reach now. The result has an
// entry for each held queue that exists and whose count is selected.
func (r *checkpoint) findCurrentTargets(
	ctx context.Context, c *cluster.Cluster, selected func(*Count) bool,
) (map[plan.QueueID][]string, error) {
	var ids []plan.QueueID
	for _, h := range r.HeldQueues {
		if selected(r.Report.count(h.QueueID)) {
			ids = append(ids, h.QueueID)
		}
	}
	if len(ids) == 0 {
		return nil, nil
	}
	if err := awaitMetadata(ctx, c); err != nil {
		return nil, err
	}
	exists, err := listRestoredQueues(ctx, c)
	if err != nil {
		return nil, err
	}
	ids = slices.DeleteFunc(ids, func(id plan.QueueID) bool { return !exists[id] })
	targets, err := findDeadLetterTargets(ctx, c, ids)
	if err != nil {
		return nil, err
	}
	reached := map[plan.QueueID][]string{}
	for i, id := range ids {
		reached[id] = targets[i]
	}
	return reached, nil
}

// unreachableTargets returns the recorded dead-letter targets of a held queue that are missing from the
// result of findCurrentTargets. It returns nil if that result has no entry for the queue.
func (r *checkpoint) unreachableTargets(h heldQueue, reached map[plan.QueueID][]string) []plan.QueueID {
	current, found := reached[h.QueueID]
	if !found {
		return nil
	}
	return missingTargets(h.VHost, r.targetsOf(h), current)
}

// recordCompletion records the time at which the cluster is complete, and the dead-letter targets that the
// held queues reach. It keeps what an earlier run has recorded.
//
// The two belong together. If the time is before the horizon, no target can have expired before it was
// recorded.
func (r *checkpoint) recordCompletion(reached map[plan.QueueID][]string) {
	if r.CompletedAt.IsZero() {
		r.CompletedAt = time.Now()
	}
	for i := range r.HeldQueues {
		h := &r.HeldQueues[i]
		if len(h.DeadLetterTargets) == 0 {
			h.DeadLetterTargets = reached[h.QueueID]
		}
	}
}

// countUnrecordedMoves counts the messages that an interrupted run moved out of a holding queue without
// recording them.
func (r *checkpoint) countUnrecordedMoves(ctx context.Context, broker *messages.Broker) error {
	for i := range r.HeldQueues {
		h := &r.HeldQueues[i]
		if !h.Releasing {
			continue
		}
		waiting, err := awaitReady(ctx, broker, h.Holding)
		if errors.Is(err, messages.ErrNoQueue) {
			continue // release handles a holding queue that has been deleted.
		}
		if err != nil {
			return fmt.Errorf("counting the waiting messages of %s: %w",
				archive.FormatQueues([]plan.QueueID{h.QueueID}, 1), err)
		}
		count := r.Report.count(h.QueueID)
		count.HandledEarlier += max(0, count.Waiting-waiting)
		count.Waiting = waiting
		h.Releasing = false
	}
	return nil
}

// checkQueuesExist adds a problem for each queue whose messages went to a queue that no longer exists: either
// the queue itself, or one of its dead-letter targets. Nothing keeps a queue with x-expires from expiring
// while a restore is interrupted, and only some queues are kept alive while it runs.
func (r *checkpoint) checkQueuesExist(ctx context.Context, c *cluster.Cluster) error {
	exists, err := listRestoredQueues(ctx, c)
	if err != nil {
		return err
	}
	r.reportMissingQueues(exists)
	return nil
}

// reportMissingQueues adds the problems for checkQueuesExist, given the set of queues that exist.
func (r *checkpoint) reportMissingQueues(exists map[plan.QueueID]bool) {
	reportMissing := func(count *Count, subject string) {
		problem := subject + " expired or was deleted before the restore was complete: unless the messages " +
			"were consumed or dead-lettered first, use --queue to restore them again"
		if !slices.Contains(count.Problems, problem) {
			count.addProblem("%s", problem)
		}
	}
	for i := range r.Report.Counts {
		count := &r.Report.Counts[i]
		if count.Restored+count.HandledEarlier > 0 && !exists[count.QueueID] {
			reportMissing(count, "the queue")
		}
	}
	for _, h := range r.HeldQueues {
		count := r.Report.count(h.QueueID)
		targets := slices.Collect(maps.Keys(count.DeadLetteredTo))
		// Any message that has left the holding queue can have been meant for any of the targets. A target that
		// had already expired when the message was routed does not appear in DeadLetteredTo.
		if hasReleasedMessages(count) {
			targets = append(targets, r.targetsOf(h)...)
		}
		slices.Sort(targets)
		for _, name := range targets {
			if !exists[plan.QueueID{VHost: h.VHost, Name: name}] {
				reportMissing(count, fmt.Sprintf("its dead-letter target %q", name))
			}
		}
	}
}

// hasReleasedMessages reports whether any message of a held queue has left its holding queue.
func hasReleasedMessages(count *Count) bool {
	return count.Restored+count.HandledEarlier+count.DeadLettered+count.Discarded > 0
}

// checkTargetsReachable adds a problem for each held queue that has lost the route to a dead-letter target,
// for example because a binding was deleted while its messages were being put back. It leaves out the queues
// that already have a problem, such as a target that no longer exists.
func (r *checkpoint) checkTargetsReachable(ctx context.Context, c *cluster.Cluster) error {
	reached, err := r.findCurrentTargets(ctx, c, func(count *Count) bool {
		return hasReleasedMessages(count) && len(count.Problems) == 0
	})
	if err != nil {
		return err
	}
	for _, h := range r.HeldQueues {
		if missing := r.unreachableTargets(h, reached); len(missing) > 0 {
			r.Report.count(h.QueueID).addProblem("its expired messages no longer reach %s: declare the missing "+
				"exchange, binding or policy, and use --queue to restore them again",
				archive.FormatQueues(missing, archive.MaxListedQueues))
		}
	}
	return nil
}

// listRestoredQueues returns the set of queues that exist in the restored cluster.
func listRestoredQueues(ctx context.Context, c *cluster.Cluster) (map[plan.QueueID]bool, error) {
	queues, err := cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) ([]rabbitmq.Queue, error) {
		return c.RabbitMQ().Queues(ctx, node.NodeName)
	})
	if err != nil {
		return nil, fmt.Errorf("listing the restored queues: %w", err)
	}
	exists := map[plan.QueueID]bool{}
	for _, q := range queues {
		exists[plan.QueueID{VHost: q.VHost, Name: q.Name}] = true
	}
	return exists, nil
}

// release empties one holding queue. If some messages have to stay in it, release returns the reason.
func (r *checkpoint) release(
	ctx context.Context, broker *messages.Broker, h *heldQueue, store checkpointStore, progress progress.Func,
) (string, error) {
	count := r.Report.count(h.QueueID)
	waiting, err := awaitReady(ctx, broker, h.Holding)
	if errors.Is(err, messages.ErrNoQueue) {
		// The holding queue has been deleted. checkTotal will report the missing messages.
		count.Waiting = 0
		h.Done = true
		return "", nil
	}
	if err != nil {
		return "", err
	}
	count.Waiting = waiting
	queue, err := broker.Describe(ctx, rabbitmq.QueueName(h.QueueID))
	if errors.Is(err, messages.ErrNoQueue) {
		return "the queue does not exist", nil
	}
	if err != nil {
		return "", err
	}
	h.Releasing = true
	if err := r.save(store); err != nil {
		return "", err
	}
	progress.Printf("Putting back %s of %q.", english.Plural(waiting, "message"), h.Name)
	result, err := transferSaved(ctx, broker, h.Holding, broker, queue, progress)
	count.addTransfer(result)
	// After the horizon, a dead-letter target can have expired before it was recorded.
	if r.CompletedAt.After(r.Horizon) && queue.DeadLetterExchange != nil && result.Discarded > 0 {
		count.addProblem("its expired messages reached no dead-letter target, and queues were protected from "+
			"expiring only until %s: use --queue to restore them again", r.Horizon.UTC().Format(time.RFC3339))
	}
	if err != nil {
		return "", err
	}
	waiting, err = awaitReady(ctx, broker, h.Holding)
	if err != nil {
		return "", err
	}
	count.Waiting = waiting
	h.Releasing = false
	h.Done = waiting == 0
	return joinReasons(result.Kept), nil
}

// finalReport returns the report, including the problems that can only be detected at the end.
// reasonByQueue maps a queue to the reason why its messages are still in the holding queue.
func (r *checkpoint) finalReport(reasonByQueue map[plan.QueueID]string) Report {
	report := r.Report
	report.Counts = slices.Clone(report.Counts)
	for i := range report.Counts {
		c := &report.Counts[i]
		c.checkTotal()
		if c.HandledEarlier > 0 {
			c.addNote("%d more were restored, dead-lettered or discarded by the run that was interrupted",
				c.HandledEarlier)
		}
		if c.Waiting > 0 {
			c.addProblem("%d are still waiting in the virtual host %s: %s", c.Waiting, r.VHost,
				reasonByQueue[c.QueueID])
		}
		if r.CompletedAt.After(r.Horizon) && slices.Contains(r.Expiring, c.QueueID) {
			c.addProblem("its messages were protected from expiring until %s, and the cluster was not complete by "+
				"then: use --queue to restore them again", r.Horizon.UTC().Format(time.RFC3339))
		}
	}
	return report
}

// transferSaved moves messages that come from a backup from the queue source to the queue target. It treats
// them as if they had been in target all along. In particular, expired messages are dead-lettered or
// discarded.
func transferSaved(
	ctx context.Context, from *messages.Broker, source rabbitmq.QueueName, to *messages.Broker,
	target messages.Queue, progress progress.Func,
) (messages.Result, error) {
	return messages.Transfer{
		From: from, Queue: source, To: to,
		Decide:   func(m messages.Message) messages.Decision { return messages.Resume(target, m, time.Now()) },
		Progress: progress,
	}.Run(ctx)
}

// awaitReady waits until the unacknowledged messages of an earlier transfer have been requeued, and returns
// the number of messages in the queue.
func awaitReady(ctx context.Context, broker *messages.Broker, name rabbitmq.QueueName) (int, error) {
	var q messages.Queue
	err := wait.WhileProgressing(ctx, stallTimeout, 100*time.Millisecond, "the holding queue",
		func(ctx context.Context) error {
			var err error
			q, err = broker.Describe(ctx, name)
			switch {
			case errors.Is(err, messages.ErrNoQueue):
				return wait.Abort(err)
			case err != nil:
				return err
			case q.Unacknowledged > 0:
				return wait.AtStage(q.Unacknowledged, fmt.Errorf("%d messages are unacknowledged", q.Unacknowledged))
			}
			return nil
		})
	return q.Ready, err
}

func deleteVHost(ctx context.Context, c *cluster.Cluster, name string) error {
	err := c.QueryAnyNode(ctx, func(client *rabbithole.Client) error {
		response, err := client.DeleteVhost(name) // This succeeds if the virtual host does not exist.
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
	if err != nil {
		return fmt.Errorf("deleting the temporary virtual host %s: %w", name, err)
	}
	return nil
}
