package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/internal/rabbitmq/erlang"
	"warren/operate/cluster"
	"warren/operate/messages"
	"warren/topology"
)

// source is a queue in a running sandbox.
type source struct {
	replica
	broker *messages.Broker
	// deadLetterExchange is the one that the queue had, and deadLetterTargets are the queues behind it. They
	// are only set if the message at its head expires.
	deadLetterExchange *string
	deadLetterTargets  []string
}

// RestoreQueues adds the saved messages of some queues to the queues of the same names in a running cluster.
// It calls declare to create the queues that are missing. It adds no message unless all of them fit. The
// archive is unpacked on one of the cluster's engines. An empty image means the one that the nodes had.
func (a *Archive) RestoreQueues(
	ctx context.Context, c *cluster.Cluster, ids []plan.QueueID, image string, declare func() error,
	progress io.Writer,
) (report Report, err error) {
	live := messages.OnCluster(c)
	defer live.Close()
	if err := live.CheckResources(ctx, 0); err != nil {
		return report, fmt.Errorf("nothing was restored: %w", err)
	}
	var all sandboxes
	defer all.close(&err)
	report.Manifest, err = a.unpackBeside(ctx, &all, c.Docker(), image, progress)
	if err != nil {
		return report, err
	}
	ids = slices.Compact(slices.SortedFunc(slices.Values(ids), compareIDs))
	chosen, err := report.Manifest.queuesByNode(ids)
	if err != nil {
		return report, err
	}
	var sources []source
	for _, s := range all {
		if len(chosen[s.Name]) == 0 {
			continue
		}
		broker := messages.InContainer(s.Docker, s.ID)
		defer broker.Close()
		fmt.Fprintf(progress, "Booting %s in isolation.\n", s.Name)
		opened, err := a.openSources(ctx, s, broker, chosen[s.Name], &report)
		if err != nil {
			return report, err
		}
		sources = append(sources, opened...)
	}
	// The limits of a missing queue depend on policies, so they are only known once it is declared.
	if err := checkRoom(ctx, live, sources); err != nil {
		return report, fmt.Errorf("nothing was restored: %w", err)
	}
	if err := declare(); err != nil {
		return report, err
	}
	alive, err := keepQueuesAlive(ctx, c, nil, ids)
	if err != nil {
		return report, err
	}
	defer alive.Close()
	err = errors.Join(checkRoom(ctx, live, sources), checkDeadLetterTargets(ctx, c, live, sources))
	if err != nil {
		return report, fmt.Errorf("no message was restored: %w", err)
	}
	// Queues with due messages come last, because their dead letters belong behind the targets' own messages.
	for _, due := range []bool{false, true} {
		for _, q := range sources {
			if q.Due != due {
				continue
			}
			if err := q.restore(ctx, live, report.count(q.QueueID), progress); err != nil {
				return report, err
			}
		}
	}
	return report, nil
}

// queuesByNode returns the manifest's entries for some queues, by the nodes that have them.
func (m Manifest) queuesByNode(ids []plan.QueueID) (map[string][]Queue, error) {
	byNode := map[string][]Queue{}
	var unknown []plan.QueueID
	for _, id := range ids {
		i := slices.IndexFunc(m.Queues, func(q Queue) bool { return q.QueueID == id })
		if i < 0 {
			unknown = append(unknown, id)
			continue
		}
		node := topology.HostOfNode(m.Queues[i].Node)
		byNode[node] = append(byNode[node], m.Queues[i])
	}
	if len(unknown) > 0 {
		return nil, fmt.Errorf("the archive has no messages of %s", names(unknown, len(unknown)))
	}
	return byNode, nil
}

// openSources boots a sandbox, makes the messages of some of its queues ready to be read, and adds these
// queues to the report.
func (a *Archive) openSources(
	ctx context.Context, s *sandbox, broker *messages.Broker, queues []Queue, report *Report,
) ([]source, error) {
	found, err := s.boot(ctx, a.files, alone(s.Name))
	if err != nil {
		return nil, err
	}
	var sources []source
	var ids []plan.QueueID
	for _, listed := range queues {
		i := slices.IndexFunc(found.Queues, func(q replica) bool { return q.Held && q.QueueID == listed.QueueID })
		if i < 0 {
			report.Counts = append(report.Counts, compare(listed, replica{}))
			continue
		}
		report.Counts = append(report.Counts, compare(listed, found.Queues[i]))
		sources = append(sources, source{replica: found.Queues[i], broker: broker})
		ids = append(ids, listed.QueueID)
	}
	if err := s.Call(ctx, erlang.Replicas("prepare_transfers", list(ids)), nil); err != nil {
		return nil, fmt.Errorf("prepare the queues of %s: %w", s.Name, err)
	}
	if !slices.ContainsFunc(sources, func(q source) bool { return q.Expiring }) {
		return sources, nil
	}
	var targets [][]string
	if err := s.Call(ctx, erlang.Replicas("dead_letter_targets", ids), &targets); err != nil {
		return nil, fmt.Errorf("find the dead-letter targets on %s: %w", s.Name, err)
	}
	for i, q := range sources {
		if !q.Expiring {
			continue
		}
		described, err := broker.Describe(ctx, rabbitmq.QueueName(q.QueueID))
		if err != nil {
			return nil, err
		}
		sources[i].deadLetterExchange, sources[i].deadLetterTargets = described.DeadLetterExchange, targets[i]
	}
	return sources, nil
}

// checkRoom returns an error unless the cluster, and each of the queues that exists, can take the messages.
func checkRoom(ctx context.Context, live *messages.Broker, sources []source) error {
	var problems []error
	var bytes int64
	for _, q := range sources {
		bytes += q.Bytes
		target, err := live.Describe(ctx, rabbitmq.QueueName(q.QueueID))
		if errors.Is(err, messages.ErrNoQueue) {
			continue
		}
		if err != nil {
			return err
		}
		if q.Messages > 0 {
			problems = append(problems, target.CheckRoom(q.Messages, q.Bytes))
		}
	}
	return errors.Join(append(problems, live.CheckResources(ctx, bytes))...)
}

// checkDeadLetterTargets returns an error if due messages would no longer reach a queue that they could reach
// when they were saved.
func checkDeadLetterTargets(
	ctx context.Context, c *cluster.Cluster, live *messages.Broker, sources []source,
) error {
	sources = slices.DeleteFunc(slices.Clone(sources), func(q source) bool {
		return len(q.deadLetterTargets) == 0
	})
	if len(sources) == 0 {
		return nil
	}
	var ids []plan.QueueID
	for _, q := range sources {
		ids = append(ids, q.QueueID)
	}
	reached, err := cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) ([][]string, error) {
		var reached [][]string
		err := c.Call(ctx, node, erlang.Replicas("dead_letter_targets", ids), &reached)
		return reached, err
	})
	if err != nil {
		return err
	}
	var problems []error
	for i, q := range sources {
		target, err := live.Describe(ctx, rabbitmq.QueueName(q.QueueID))
		if err != nil {
			return err
		}
		problems = append(problems, q.checkTargets(target.DeadLetterExchange, reached[i]))
	}
	return errors.Join(problems...)
}

// checkTargets compares where the queue's dead letters went with where they go now.
func (q source) checkTargets(exchange *string, reached []string) error {
	redirected := exchange != nil && q.deadLetterExchange != nil && *exchange != *q.deadLetterExchange
	if redirected && len(reached) > 0 { // Somebody has chosen other targets.
		return nil
	}
	var missing []plan.QueueID
	for _, name := range q.deadLetterTargets {
		if !slices.Contains(reached, name) {
			missing = append(missing, plan.QueueID{VHost: q.VHost, Name: name})
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("messages of %q are dead-lettered when they expire, but would no longer reach %s. "+
		"Restore each missing queue too, with another --queue, or declare the missing queue, binding or policy",
		q.Name, names(missing, shown))
}

// restore transfers the queue's messages to the running cluster, and counts them.
func (q source) restore(ctx context.Context, live *messages.Broker, count *Count, progress io.Writer) error {
	if q.Messages == 0 {
		return nil
	}
	name := rabbitmq.QueueName(q.QueueID)
	target, err := live.Describe(ctx, name)
	if err != nil {
		return err
	}
	fmt.Fprintf(progress, "Restoring %s of %q.\n", topology.Plural(q.Messages, "message"), q.Name)
	result, err := resume(ctx, q.broker, name, live, target, progress)
	count.Saved -= q.TrackingEntries
	count.add(result)
	if err != nil {
		return fmt.Errorf("the restore of %q stopped after %d of %s, and the queues before it were restored: %w",
			q.Name, count.Restored+count.DeadLettered+count.Discarded, topology.Plural(count.Saved, "message"), err)
	}
	for _, n := range result.Kept {
		count.Waiting += n
	}
	if count.Waiting > 0 {
		count.problem("%d are only in the archive: %s", count.Waiting, reasons(result.Kept))
	}
	if result.Discarded > 0 && !q.Expiring && target.DeadLetterExchange != nil { // Its targets were not checked.
		count.problem("%d had expired, and the dead-letter exchange routes them nowhere. They are still in the "+
			"archive", result.Discarded)
	}
	if q.PendingDeadLetters > 0 {
		count.Waiting += q.PendingDeadLetters
		count.problem("%d are only in the archive: they were dead letters that their target had not confirmed "+
			"yet, which only a restore of the whole stack delivers", q.PendingDeadLetters)
	}
	count.checkSum()
	return nil
}

// alone returns the assignment with which a node keeps all of its queues.
func alone(node string) assignment {
	return assignment{Base: topology.NodeName(node), Horizon: time.Now().Add(deploymentTime).UnixMilli()}
}
