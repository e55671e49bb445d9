package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"warren/definitions/live"
	"warren/internal/english"
	"warren/internal/plan"
	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/internal/rabbitmq/erlang"
	"warren/operate/backup/archive"
	"warren/operate/backup/sandbox"
	"warren/operate/cluster"
	"warren/operate/messages"
	"warren/topology"
)

// sourceQueue is a queue from which messages are restored. It runs in a sandbox, a temporary node without a
// network that has booted the archive's data.
type sourceQueue struct {
	sandbox.Replica
	// broker is the connection to the sandbox.
	broker *messages.Broker
	// deadLetterExchange is the queue's dead-letter exchange at the time of the backup, and deadLetterTargets
	// lists the queues that the exchange routed to. Both are set only if the queue has a message that will
	// expire.
	deadLetterExchange *string
	deadLetterTargets  []string
	// receipt lists the messages that earlier runs have restored.
	receipt *messages.Receipt
}

// QueueSelection names the queues whose messages are restored.
type QueueSelection struct {
	VHost string
	Names []string
	// Again also restores the messages that an earlier run has restored from the same archive.
	Again bool
}

// Queues adds the saved messages of the named queues to the queues of the same names in a running
// cluster, and declares the queues that are missing. It adds no message unless the queues' length limits and
// the nodes' disks leave room for all the messages. The archive is unpacked in temporary nodes on one of the
// cluster's engines. An unsigned archive is restored only if confirmTrust accepts the risk.
//
// Messages that an earlier run has restored are skipped, unless their queue has been purged or deleted since.
//
// RestoreQueues returns an error unless every message is accounted for.
func Queues(
	ctx context.Context, a *archive.Archive, c *cluster.Cluster, selection QueueSelection,
	confirmTrust func(risk string) error,
	o Options,
) (err error) {
	vhost, names := selection.VHost, selection.Names
	if !a.Signed {
		risk := "It is not signed, and its queues and messages would be added to the running cluster."
		if err := confirmTrust(risk); err != nil {
			return err
		}
	}
	liveBroker := messages.OnCluster(c)
	defer liveBroker.Close()
	// The size of the messages is not known yet, so check with 0 additional bytes, to fail early on an alarm.
	if err := liveBroker.CheckResources(ctx, 0); err != nil {
		return fmt.Errorf("nothing was restored: %w", err)
	}

	var temporaryNodes sandbox.Group
	defer temporaryNodes.Close(&err)
	if err := unpackTemporary(ctx, a, &temporaryNodes, c.Docker(), o.Image, o.Progress); err != nil {
		return err
	}
	var ids []plan.QueueID
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		ids = append(ids, plan.QueueID{VHost: vhost, Name: name})
	}
	queuesByNode, err := queuesByNode(a.Manifest, ids)
	if err != nil {
		return err
	}
	report := Report{Manifest: a.Manifest}
	var sources []sourceQueue
	for _, s := range temporaryNodes {
		if len(queuesByNode[s.Name]) == 0 {
			continue
		}
		broker := messages.InContainer(s.Docker, s.ID)
		defer broker.Close()
		o.Progress.Printf("Booting %s in isolation.", s.Name)
		opened, err := openSources(ctx, a, s, broker, queuesByNode[s.Name], &report)
		if err != nil {
			return err
		}
		sources = append(sources, opened...)
	}

	if err := openReceipts(ctx, a, liveBroker, sources, selection.Again); err != nil {
		return fmt.Errorf("nothing was restored: %w", err)
	}

	// Check the capacity twice: now, so that nothing is declared if the existing queues lack room, and again
	// afterwards. The limits of a missing queue depend on policies, so they are only known once it is
	// declared.
	if err := checkCapacity(ctx, liveBroker, sources); err != nil {
		return fmt.Errorf("nothing was restored: %w", err)
	}
	if err := declareMissing(ctx, a, c, vhost, names, o.Progress); err != nil {
		return err
	}
	err = keepQueuesAlive(ctx, c, nil, ids, func(ctx context.Context) error {
		err := errors.Join(checkCapacity(ctx, liveBroker, sources),
			checkDeadLetterTargets(ctx, c, liveBroker, sources))
		if err != nil {
			return fmt.Errorf("no message was restored: %w", err)
		}
		return restoreSources(ctx, c, liveBroker, sources, &report, o.Progress)
	})
	if err != nil {
		return err
	}
	return o.conclude(report)
}

// openReceipts finds out what earlier runs have restored. This must happen before any queue is declared or
// receives messages, because that would hide that it has been deleted or purged.
func openReceipts(
	ctx context.Context, a *archive.Archive, liveBroker *messages.Broker, sources []sourceQueue, again bool,
) (err error) {
	archive := fmt.Sprintf("archive %s %d", a.ID, a.Began.UnixNano())
	for i := range sources {
		q := &sources[i]
		if again {
			q.receipt = messages.NewReceipt(archive, rabbitmq.QueueName(q.QueueID))
			continue
		}
		q.receipt, err = liveBroker.OpenReceipt(ctx, archive, rabbitmq.QueueName(q.QueueID))
		if err != nil {
			return err
		}
	}
	return nil
}

// declareMissing declares those of the named queues that the cluster lacks, with their bindings.
func declareMissing(
	ctx context.Context, a *archive.Archive, c *cluster.Cluster, vhost string, names []string,
	progress progress.Func,
) error {
	state, err := live.ReadDefinitions(ctx, c)
	if err != nil {
		return err
	}
	created, err := state.RestoreQueues(ctx, a.Files[archive.DefinitionsFile], vhost, names)
	for _, id := range created {
		progress.Printf("Declared %s.", id)
	}
	return err
}

// restoreSources transfers the messages of all sources to the running cluster, and counts them in report.
func restoreSources(
	ctx context.Context, c *cluster.Cluster, liveBroker *messages.Broker, sources []sourceQueue, report *Report,
	progress progress.Func,
) error {
	// Restore in two passes. Queues with messages that will expire soon (see replica.Due) come last. If such a
	// message is dead-lettered to another restored queue, it is then enqueued behind that queue's own
	// messages.
	for _, due := range []bool{false, true} {
		for _, q := range sources {
			if q.Due != due {
				continue
			}
			if err := q.restore(ctx, liveBroker, report.count(q.QueueID), progress); err != nil {
				return err
			}
		}
	}
	// A dead-letter target that is not being restored is not kept alive, so it can have expired by now. This
	// is a problem in the report instead of an error, so that the operator still sees what was restored.
	if err := checkDeadLetterTargets(ctx, c, liveBroker, sources); err != nil {
		report.Problems = append(report.Problems, "expired messages may have been lost, because the check of "+
			"the dead-letter targets failed after the restore: "+err.Error())
	}
	return nil
}

// queuesByNode returns the manifest's entries for the given queues, grouped by node.
func queuesByNode(m archive.Manifest, ids []plan.QueueID) (map[string][]archive.Queue, error) {
	byNode := map[string][]archive.Queue{}
	var unknown []plan.QueueID
	for _, id := range ids {
		i := slices.IndexFunc(m.Queues, func(q archive.Queue) bool { return q.QueueID == id })
		if i < 0 {
			unknown = append(unknown, id)
			continue
		}
		node := topology.HostOfNode(m.Queues[i].Node)
		byNode[node] = append(byNode[node], m.Queues[i])
	}
	if len(unknown) > 0 {
		return nil, fmt.Errorf("the archive contains no messages of %s",
			archive.FormatQueues(unknown, len(unknown)))
	}
	return byNode, nil
}

// openSources boots a sandbox, prepares the given queues for reading, and adds them to the report.
func openSources(
	ctx context.Context, a *archive.Archive, s *sandbox.Sandbox, broker *messages.Broker, queues []archive.Queue,
	report *Report,
) ([]sourceQueue, error) {
	nodeSurvey, err := s.BootAlone(ctx, a.Files, sandbox.SoloAssignment(s.Name))
	if err != nil {
		return nil, err
	}
	var sources []sourceQueue
	var ids []plan.QueueID
	for _, manifestEntry := range queues {
		// Look for the queue among those whose messages are restored from this node (see replica.Held).
		i := slices.IndexFunc(nodeSurvey.Queues,
			func(q sandbox.Replica) bool { return q.Held && q.QueueID == manifestEntry.QueueID })
		if i < 0 {
			report.Counts = append(report.Counts, compareWithManifest(manifestEntry, sandbox.Replica{}))
			continue
		}
		report.Counts = append(report.Counts, compareWithManifest(manifestEntry, nodeSurvey.Queues[i]))
		sources = append(sources, sourceQueue{Replica: nodeSurvey.Queues[i], broker: broker})
		ids = append(ids, manifestEntry.QueueID)
	}
	if err := s.Call(ctx, erlang.Replicas("prepare_transfers", sandbox.NonNil(ids)), nil); err != nil {
		return nil, fmt.Errorf("preparing the queues of %s: %w", s.Name, err)
	}
	if !slices.ContainsFunc(sources, func(q sourceQueue) bool { return q.Expiring }) {
		return sources, nil
	}
	var targets [][]string
	if err := s.Call(ctx, erlang.Replicas("dead_letter_targets", ids), &targets); err != nil {
		return nil, fmt.Errorf("finding the dead-letter targets on %s: %w", s.Name, err)
	}
	for i, q := range sources {
		if !q.Expiring {
			continue
		}
		described, err := broker.Describe(ctx, rabbitmq.QueueName(q.QueueID))
		if err != nil {
			return nil, err
		}
		sources[i].deadLetterExchange = described.DeadLetterExchange
		sources[i].deadLetterTargets = targets[i]
	}
	return sources, nil
}

// checkCapacity returns an error unless the cluster and each existing queue have room for the messages.
func checkCapacity(ctx context.Context, liveBroker *messages.Broker, sources []sourceQueue) error {
	var problems []error
	var bytes int64
	for _, q := range sources {
		remaining, remainingBytes := q.receipt.Remaining(q.Messages-q.TrackingEntries, q.Bytes)
		bytes += remainingBytes
		target, err := liveBroker.Describe(ctx, rabbitmq.QueueName(q.QueueID))
		if errors.Is(err, messages.ErrNoQueue) {
			continue
		}
		if err != nil {
			return err
		}
		problems = append(problems, target.CheckCapacity(remaining, remainingBytes))
	}
	return errors.Join(append(problems, liveBroker.CheckResources(ctx, bytes))...)
}

// checkDeadLetterTargets returns an error if expiring messages would no longer be dead-lettered to a queue
// that they could reach when they were saved.
func checkDeadLetterTargets(
	ctx context.Context, c *cluster.Cluster, liveBroker *messages.Broker, sources []sourceQueue,
) error {
	sources = slices.DeleteFunc(slices.Clone(sources), func(q sourceQueue) bool {
		return len(q.deadLetterTargets) == 0
	})
	if len(sources) == 0 {
		return nil
	}
	if err := awaitMetadata(ctx, c); err != nil {
		return err
	}
	var ids []plan.QueueID
	for _, q := range sources {
		ids = append(ids, q.QueueID)
	}
	reached, err := findDeadLetterTargets(ctx, c, ids)
	if err != nil {
		return err
	}
	var problems []error
	for i, q := range sources {
		target, err := liveBroker.Describe(ctx, rabbitmq.QueueName(q.QueueID))
		if err != nil {
			return err
		}
		problems = append(problems, q.checkTargets(target.DeadLetterExchange, reached[i]))
	}
	return errors.Join(problems...)
}

// awaitMetadata waits until all running nodes know the same queues, bindings and policies. Each node routes
// expired messages with its own copy of them, so a check on one node otherwise proves nothing about the rest.
func awaitMetadata(ctx context.Context, c *cluster.Cluster) error {
	behind, err := cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) ([]plan.NodeName, error) {
		var nodes []plan.NodeName
		err := c.Call(ctx, node, erlang.Replicas("nodes_behind", nil), &nodes)
		return nodes, err
	})
	if err != nil {
		return fmt.Errorf("waiting for the nodes to catch up with the metadata store: %w", err)
	}
	if len(behind) > 0 {
		return fmt.Errorf("the latest queues and bindings have not reached %s, so expired messages could be "+
			"dropped there. Run `warren doctor` to see what is wrong", english.List(behind))
	}
	return nil
}

// findDeadLetterTargets returns, for each of the given queues of a running cluster, the names of the queues
// that its dead-lettered messages can reach. It asks only one node, so call awaitMetadata first.
func findDeadLetterTargets(ctx context.Context, c *cluster.Cluster, ids []plan.QueueID) ([][]string, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	return cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) ([][]string, error) {
		var reached [][]string
		err := c.Call(ctx, node, erlang.Replicas("dead_letter_targets", ids), &reached)
		return reached, err
	})
}

// checkTargets returns an error if one of the queue's saved dead-letter targets is no longer reachable.
// exchange and reached are the queue's dead-letter exchange and targets in the running cluster.
func (q sourceQueue) checkTargets(exchange *string, reached []string) error {
	redirected := exchange != nil && q.deadLetterExchange != nil && *exchange != *q.deadLetterExchange
	// A different exchange that routes to some queue means that the operator has changed the targets on
	// purpose.
	if redirected && len(reached) > 0 {
		return nil
	}
	missing := missingTargets(q.VHost, q.deadLetterTargets, reached)
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("messages of %q are dead-lettered when they expire, but would no longer reach %s. "+
		"Restore each missing queue too, with another --queue, or declare the missing queue, binding or policy",
		q.Name, archive.FormatQueues(missing, archive.MaxListedQueues))
}

// missingTargets returns those of the expected dead-letter targets in a virtual host that are not reached.
func missingTargets(vhost string, expected, reached []string) []plan.QueueID {
	var missing []plan.QueueID
	for _, name := range expected {
		if !slices.Contains(reached, name) {
			missing = append(missing, plan.QueueID{VHost: vhost, Name: name})
		}
	}
	return missing
}

// restore transfers the queue's messages to the running cluster, and counts them.
func (q sourceQueue) restore(
	ctx context.Context, liveBroker *messages.Broker, count *Count, progress progress.Func,
) error {
	if q.Messages == 0 {
		return nil
	}
	name := rabbitmq.QueueName(q.QueueID)
	target, err := liveBroker.Describe(ctx, name)
	if err != nil {
		return err
	}
	remaining, _ := q.receipt.Remaining(q.Messages-q.TrackingEntries, q.Bytes)
	result := messages.Result{Skipped: q.receipt.Handled()}
	if remaining > 0 {
		progress.Printf("Restoring %s of %q.", english.Plural(remaining, "message"), q.Name)
		result, err = messages.Transfer{
			From: q.broker, Queue: name, To: liveBroker, Receipt: q.receipt, Progress: progress,
			Decide: func(m messages.Message) messages.Decision { return messages.Resume(target, m, time.Now()) },
		}.Run(ctx)
	}
	// The saved count of a stream includes entries that are not messages.
	count.Saved -= q.TrackingEntries
	count.addTransfer(result)
	count.HandledEarlier = result.Skipped
	if err != nil {
		return fmt.Errorf("the restore of %q stopped after %d of %s: %w. To continue, run the command again "+
			"without --again", q.Name, q.receipt.Handled(), english.Plural(count.Saved, "message"), err)
	}
	if result.Skipped > 0 {
		count.addNote("%d were skipped, because an earlier run has restored them. To add them once more, pass "+
			"--again", result.Skipped)
	}
	for _, n := range result.Kept {
		count.Waiting += n
	}
	if count.Waiting > 0 {
		count.addProblem("%d are only in the archive: %s", count.Waiting, joinReasons(result.Kept))
	}
	// The dead-letter targets were not checked in advance for a queue without expiring messages.
	if result.Discarded > 0 && !q.Expiring && target.DeadLetterExchange != nil {
		count.addProblem("%d had expired, and the dead-letter exchange routes them nowhere. They are still in the "+
			"archive", result.Discarded)
	}
	if q.PendingDeadLetters > 0 {
		count.Waiting += q.PendingDeadLetters
		count.addProblem("%d are only in the archive: they were dead-lettered messages that their target had "+
			"not confirmed yet, which only a restore of the whole stack delivers", q.PendingDeadLetters)
	}
	count.checkTotal()
	return nil
}
