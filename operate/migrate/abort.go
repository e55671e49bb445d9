package migrate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/messages"
	"warren/topology"
)

// Abort moves the messages of the stack's queues back to the old cluster. It then removes the definitions
// that start has declared, and everything that the migration has created for itself. It refuses while
// applications of the old cluster use the stack. It returns one line for each thing that stays in the stack.
func (m *Migration) Abort(ctx context.Context) (left []string, err error) {
	if err := m.checkAbort(ctx); err != nil {
		return nil, err
	}
	if err := m.updateRecord(ctx, func(r *record) { r.Aborting = true }); err != nil {
		return nil, err
	}
	if err := m.grantAccess(ctx); err != nil {
		return nil, err
	}
	seen, err := m.drain(ctx)
	if err != nil {
		return nil, err
	}
	unrouted, err := m.removeLinks(ctx)
	if err != nil {
		return nil, err
	}
	if err := refuse("the links are removed, but the abort is not complete", unrouted...); err != nil {
		return nil, err
	}
	left, err = m.removeDefinitions(ctx, seen)
	if err != nil {
		return nil, err
	}
	return left, m.end(ctx)
}

// returns sorts the stack's queues by what an abort does with their messages.
type returns struct {
	// linkable queues can be linked to the old queue of the same name.
	linkable []queue
	// expiring queues are delay queues that the old cluster does not have, or would delete before their
	// messages are due. Abort waits until they have dead-lettered their messages.
	expiring []queue
	// stranded queues hold messages that have no way back.
	stranded []queue
}

// sortReturns classifies the stack's queues. owned is what the stack's own application has declared.
func sortReturns(seen snapshot, owned definitions.Owned) returns {
	var r returns
	for _, from := range seen.stack.sortedQueues() {
		to := seen.old.queues[from.id()]
		_, ownedByStack := owned[from.id()]
		_, sharedVHost := seen.old.definitions.Find(definitions.ID{Kind: definitions.VHost, Name: from.VHost})
		switch {
		case from.isDelayQueue() && to.expiresUnused():
			if from.Messages != 0 {
				r.expiring = append(r.expiring, from)
			}
		case to.exists && from.immovable() == "" && to.immovable() == "":
			r.linkable = append(r.linkable, from)
		case from.Messages == 0, !to.exists && (ownedByStack || !sharedVHost):
			// It is empty, or it has nothing to do with the migration.
		case from.isDelayQueue():
			r.expiring = append(r.expiring, from)
		default:
			r.stranded = append(r.stranded, from)
		}
	}
	return r
}

// checkAbort fails if an abort would harm applications or messages. It changes nothing.
func (m *Migration) checkAbort(ctx context.Context) error {
	began := time.Now()
	current, err := m.readRecord(ctx)
	if err != nil {
		return err
	}
	if !current.exists {
		return errors.New("the stack has no migration: none was started, or it has ended")
	}
	if err := errors.Join(m.checkDistinct(ctx), m.checkReachable(ctx)); err != nil {
		return err
	}
	var seen snapshot
	err = m.until(ctx, linkTimeout, "current statistics", func(latest snapshot) error {
		seen = latest
		if err := refuseAlarms(seen.old.alarms()); err != nil {
			return err
		}
		if time.Since(began) < statisticsDelay {
			return errors.New("waiting for current statistics")
		}
		return nil
	})
	if err != nil {
		return err
	}
	queues := sortReturns(seen, m.New.Owned)
	err = errors.Join(
		refuse("first move these applications back to the old cluster",
			DescribeClients(movedClients(seen, m.New.Outputs().Username))...),
		refuse("the messages cannot go back yet", abortObstacles(seen, queues)...),
	)
	if err == nil && !m.AcceptChanges {
		err = m.checkAbortChanges(ctx, seen, queues)
	}
	if err != nil {
		return fmt.Errorf("nothing was changed:\n%w", err)
	}
	return nil
}

// movedClients returns the stack's clients that log in as a user of the old cluster.
func movedClients(seen snapshot, administrator string) []Client {
	return slices.DeleteFunc(slices.Clone(seen.stack.clients), func(c Client) bool {
		user := definitions.ID{Kind: definitions.User, Name: c.User}
		_, inOldCluster := seen.old.definitions.Find(user)
		return !slices.Contains(seen.record.Created, user) && (!inOldCluster || c.User == administrator)
	})
}

// abortObstacles returns one line for each reason why messages cannot go back, however long abort waits.
func abortObstacles(seen snapshot, queues returns) []string {
	lines := unrouted(seen)
	var backlog int64
	for _, from := range queues.linkable {
		backlog += from.Bytes
		to := seen.old.queues[from.id()]
		if to.exceededLimit(from) != "" && to.consumers == 0 && !to.isPolled() && !seen.links[from.id()].back {
			lines = append(lines, holds(from)+" in the stack, and "+blocker(from, to))
		}
	}
	for _, node := range seen.old.nodes {
		if free := int64(node.DiskFree - node.DiskFreeLimit); node.DiskFree > 0 && backlog > free {
			lines = append(lines, fmt.Sprintf("%s of the old cluster has room for %d bytes before its disk alarm, "+
				"and the stack's queues hold %d: free some disk space", node.Name, free, backlog))
		}
	}
	return lines
}

// checkAbortChanges fails if an abort would change messages or leave some behind.
func (m *Migration) checkAbortChanges(ctx context.Context, seen snapshot, queues returns) error {
	lines := abortChanges(seen, queues)
	if !seen.record.Aborting { // Otherwise an earlier run has examined the messages, and links may be running.
		broker := messages.OnCluster(m.Stack)
		defer broker.Close()
		for _, from := range queues.linkable {
			if from.Messages == 0 {
				continue
			}
			change, err := m.examine(ctx, broker, from, seen.old.series.DefaultMaxMessageSize())
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if err != nil {
				change = "could not be checked for AMQP 1.0 and MQTT messages, which would lose properties: " +
					err.Error()
			}
			if change != "" {
				lines = append(lines, from.id().String()+" "+change)
			}
		}
	}
	return refuse("the abort cannot preserve everything. To go ahead anyway, use --accept-changes", lines...)
}

// abortChanges returns one line for each queue whose messages would stay behind or be treated differently.
func abortChanges(seen snapshot, queues returns) []string {
	var lines []string
	for _, from := range queues.stranded {
		to := seen.old.queues[from.id()]
		reason := "the old cluster has no such queue. Declare it there, or consume them"
		switch {
		case from.immovable() != "":
			reason = "it " + from.immovable()
		case to.exists:
			reason = "the old cluster's queue " + to.immovable()
		}
		lines = append(lines, holds(from)+" that would stay in the stack: "+reason)
	}
	for _, from := range queues.linkable {
		to := seen.old.queues[from.id()]
		worse := difference(from, to)
		if to.expiresUnused() {
			worse = "has no consumers, so it would expire with these messages"
		}
		if worse != "" && from.Messages != 0 {
			lines = append(lines, holds(from)+", and the old cluster's queue "+worse)
		}
	}
	return lines
}

// examine reads the messages of one of the stack's queues without removing them. It describes the first one
// that a link could not move unchanged, as a phrase that follows the queue's name.
func (m *Migration) examine(
	ctx context.Context, broker *messages.Broker, q queue, maxSize int64,
) (change string, err error) {
	m.Progress("examining the messages of " + q.id().String())
	transfer := messages.Transfer{
		From: broker, To: broker, Queue: rabbitmq.QueueName{VHost: q.VHost, Name: q.Name}, Progress: m.Progress,
		Done: func() bool { return change != "" }, Details: q.deadLettersByOwnKeys(),
		Decide: func(message messages.Message) messages.Decision {
			switch {
			case message.Protocol != messages.AMQP091:
				change = "holds " + message.Protocol + " messages, which would be converted to AMQP 0-9-1 and lose " +
					"the properties that it does not have"
			case q.deadLettersByOwnKeys() && message.HasBCC():
				change = "holds messages that were published with a BCC header. They would lose those routing keys, " +
					"and could be dead-lettered to another queue or to none"
			case int64(message.Size) > maxSize:
				change = fmt.Sprintf("holds a message of %d bytes, which the old cluster refuses unless its "+
					"max_message_size was raised", message.Size)
			}
			return messages.Keep("examined")
		},
	}
	_, err = transfer.Run(ctx)
	return change, err
}

// drain links the stack's queues back to the old cluster, and waits until they have been empty for the quiet
// period. It returns the last observation.
func (m *Migration) drain(ctx context.Context) (snapshot, error) {
	var last snapshot
	emptySince := time.Now()
	err := m.until(ctx, drainTimeout, "the stack's queues to stay empty", func(seen snapshot) error {
		last = seen
		if err := refuseAlarms(seen.old.alarms()); err != nil {
			return err
		}
		queues := sortReturns(seen, m.New.Owned)
		if err := m.linkBack(ctx, seen, queues.linkable); err != nil {
			return err
		}
		if remaining, waitingFor := undrained(seen, queues); waitingFor != "" {
			emptySince = time.Now()
			return wait.At(remaining, errors.New(waitingFor))
		}
		if !m.AcceptChanges {
			err := refuse("messages have arrived that cannot go back. To leave them, use --accept-changes",
				abortChanges(seen, queues)...)
			if err != nil {
				return err
			}
		}
		if time.Since(emptySince) < quietPeriod {
			return errors.New("the stack's queues are empty; waiting to see whether they stay so")
		}
		return nil
	})
	return last, err
}

// undrained counts the messages that have not gone back yet, and describes one queue that abort is waiting
// for. The description is empty if there is none.
func undrained(seen snapshot, queues returns) (remaining int, waitingFor string) {
	for _, vhost := range slices.Sorted(maps.Keys(seen.old.catchAll)) {
		if q := seen.old.catchAll[vhost]; q.Messages != 0 {
			remaining += max(q.Messages, 0)
			waitingFor = "the old cluster's " + holds(q) + ", which go on once all its queues are available"
		}
	}
	for _, q := range queues.expiring {
		remaining += max(q.Messages, 0)
		waitingFor = holds(q) + " in the stack, and the old cluster has no lasting queue for them: " +
			"waiting for them to expire"
	}
	for _, from := range queues.linkable {
		if from.Messages == 0 && !from.isPublishedTo() {
			continue
		}
		remaining += max(from.Messages, 0)
		waitingFor = holds(from) + " in the stack"
		if reason := returnBlocker(from, seen.old.queues[from.id()]); reason != "" {
			waitingFor += ", and " + reason
		} else if problem := seen.links[from.id()].problem; problem != "" {
			waitingFor += ", and its link is not running: " + problem
		} else if from.Messages == 0 {
			waitingFor += ", but more are being published to it"
		}
	}
	return remaining, waitingFor
}

// linkBack replaces all links with those that move messages back to the old cluster.
func (m *Migration) linkBack(ctx context.Context, seen snapshot, linkable []queue) error {
	var linked []queue
	var shovels []definitions.Item
	for _, from := range linkable {
		if seen.shouldLinkBack(from) {
			name := linkName(backPrefix, from.Name)
			linked = append(linked, from)
			shovels = append(shovels, seen.shovel(name, from, stackURI(from.VHost), m.oldURIs(from.VHost), name))
		}
	}
	rerouting, destinations := seen.reroute(seen.old, backPrefix, m.oldURIs)
	err := m.setLinks(ctx, append(shovels, rerouting...), m.Old,
		routes(seen.old, backPrefix, append(linked, destinations...)))
	if code := rabbitmq.StatusCode(err); code == http.StatusUnauthorized || code == http.StatusForbidden {
		return refuse("the user in --from needs all permissions in the old cluster's virtual hosts. Grant them, "+
			"and run the same command again", err.Error())
	}
	return err
}

func (s snapshot) shouldLinkBack(from queue) bool {
	hasWork := from.Messages != 0 || s.links[from.id()].back
	return hasWork && returnBlocker(from, s.old.queues[from.id()]) == ""
}

// removeDefinitions removes what start has declared, unless the stack's own files have it too. If any of it
// is still in use, it removes nothing. It returns one line for each thing that stays.
func (m *Migration) removeDefinitions(ctx context.Context, seen snapshot) (left []string, err error) {
	stranded := sortReturns(seen, m.New.Owned).stranded
	for _, q := range stranded {
		left = append(left, holds(q))
	}
	const stays = "everything that start has declared, because "
	if slices.ContainsFunc(stranded, func(q queue) bool { return q.has("dead-letter-exchange") }) {
		return append(left, stays+"those messages can be dead-lettered into it"), nil
	}
	if err := m.New.Refresh(ctx); err != nil {
		return nil, err
	}
	ids := slices.DeleteFunc(slices.Clone(seen.record.Created), func(id definitions.ID) bool {
		_, inFiles := m.New.Owned[id]
		return inFiles
	})
	for _, policy := range m.New.Actual.Of(definitions.OperatorPolicy) {
		// A run that was killed while it examined messages may have left such a policy.
		vhost := definitions.ID{Kind: definitions.VHost, Name: policy.VHost}
		if messages.IsTemporaryPolicy(policy.Name) && slices.Contains(ids, vhost) {
			ids = append(ids, policy.ID)
		}
	}
	m.Progress("removing " + topology.Plural(len(ids), "definition"))
	// For some seconds, the statistics still count the shovels as consumers.
	var uses []error
	unlinked := time.Now()
	err = wait.Until(ctx, pollInterval, "the definitions to be unused", func(ctx context.Context) (err error) {
		uses, err = m.New.InUse(ctx, ids)
		if err != nil {
			return wait.Abort(err)
		}
		if time.Since(unlinked) < quietPeriod {
			return errors.Join(uses...)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if len(uses) > 0 {
		return append(left, stays+errors.Join(uses...).Error()), nil
	}
	return left, m.New.Remove(ctx, ids)
}
