package migrate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/messages"
	"warren/topology"
)

// newQueueDelay is how long a new queue is left alone. RabbitMQ can lose the messages of a quorum queue whose
// nodes are killed within about a second of its declaration.
const newQueueDelay = 5 * time.Second

// Start declares the definitions that the stack does not have, and then links and unlinks queues according to
// where their consumers are. It returns when the links are running. The status in the plan says which queues
// were left, and why.
func (m *Migration) Start(ctx context.Context) (Plan, error) {
	began := time.Now()
	plan, err := m.Plan(ctx)
	if err == nil {
		err = errors.Join(m.checkNames(plan), m.checkChanges(plan))
	}
	if err != nil {
		return plan, fmt.Errorf("nothing was changed:\n%w", err)
	}
	err = m.updateRecord(ctx, func(r *record) {
		r.Aborting, r.Finishing = false, false
		for i, old := range r.Samples { // The queues may hold other messages by now.
			r.Samples[i] = sample{Queue: old.Queue, Gets: old.Gets}
		}
	})
	if err != nil {
		return plan, err
	}
	if err := m.declare(ctx, plan); err != nil {
		return plan, err
	}
	plan.Changes = nil
	err = m.until(ctx, linkTimeout, "the queues to be linked", func(seen snapshot) error {
		if err := refuseAlarms(seen.alarms()); err != nil {
			return err
		}
		if err := m.awaitStatistics(seen, began); err != nil {
			return err
		}
		return m.reconcile(ctx, seen)
	})
	if err != nil {
		return plan, err
	}
	err = m.until(ctx, linkTimeout, "the links to run", func(seen snapshot) error {
		plan.Status = makeStatus(seen, m.Options)
		return m.awaitLinks(ctx, seen)
	})
	return plan, err
}

// checkNames fails if --move names a queue that the old cluster does not have, or that cannot be linked.
func (m *Migration) checkNames(plan Plan) error {
	var lines []string
	for _, name := range m.Move {
		if !slices.ContainsFunc(plan.Status.Queues, func(q QueueStatus) bool { return q.Name == name }) {
			lines = append(lines, name)
		}
	}
	return refuse("--move names queues that the old cluster does not have, or whose messages cannot be moved",
		lines...)
}

func (m *Migration) checkChanges(plan Plan) error {
	if m.AcceptChanges {
		return nil
	}
	return refuse("the migration cannot preserve everything. To go ahead anyway, use --accept-changes",
		plan.Changes...)
}

// declare declares the definitions of a plan, and lets the links into both clusters.
func (m *Migration) declare(ctx context.Context, plan Plan) error {
	// The record comes first, so that abort knows about everything that may have been declared.
	err := m.updateRecord(ctx, func(r *record) {
		created := definitions.Owned{}
		for _, id := range r.Created {
			created[id] = ""
		}
		for _, item := range plan.Items {
			created[item.ID] = ""
		}
		r.Created = created.IDs()
		r.Accepted = append(r.Accepted, plan.Changes...)
		r.MaxMessageSize = plan.maxMessageSize
	})
	if err != nil {
		return err
	}
	if len(plan.Items) > 0 {
		m.Progress("declaring " + topology.Plural(len(plan.Items), "definition"))
	}
	if err := m.New.GrantAdministrator(ctx); err != nil {
		return err
	}
	if err := m.New.Declare(ctx, plan.Items); err != nil {
		return err
	}
	if m.declared == nil {
		m.declared = map[definitions.ID]time.Time{}
	}
	for _, q := range plan.Of(definitions.Queue) {
		m.declared[q.ID] = time.Now()
	}
	return m.grantAccess(ctx)
}

func (m *Migration) isNew(id definitions.ID) bool { return time.Since(m.declared[id]) < newQueueDelay }

// awaitStatistics returns nil once the statistics show everything that happened before the command began, and
// the queues that it has declared are ready.
func (m *Migration) awaitStatistics(seen snapshot, began time.Time) error {
	starting := 0
	for id, from := range seen.old.queues {
		if from.immovable() == "" && (m.isNew(id) || seen.stack.queues[id].Messages == unknown) {
			starting++
		}
	}
	if starting > 0 {
		return wait.At(starting, errors.New("waiting for the stack's queues to start"))
	}
	if time.Since(began) < statisticsDelay {
		return errors.New("waiting for current statistics")
	}
	return nil
}

// awaitLinks returns nil once all links are running.
func (m *Migration) awaitLinks(ctx context.Context, seen snapshot) error {
	if err := refuseAlarms(seen.alarms()); err != nil {
		return err
	}
	var stopped []definitions.ID
	for _, from := range seen.old.sortedQueues() {
		if seen.links[from.id()].problem != "" {
			stopped = append(stopped, from.id())
		}
	}
	if len(stopped) == 0 {
		return nil
	}
	if slices.ContainsFunc(stopped, func(id definitions.ID) bool { return seen.links[id].refusedSize() > 0 }) {
		if err := m.reconcile(ctx, seen); err != nil {
			return err
		}
	}
	return wait.At(len(stopped), fmt.Errorf("waiting for %s to run, such as the link of %s: %s",
		topology.Plural(len(stopped), "link"), stopped[0], seen.links[stopped[0]].problem))
}

// reconcile links the queues that should be linked, and unlinks all others.
func (m *Migration) reconcile(ctx context.Context, seen snapshot) error {
	if err := m.recordRefusedSizes(ctx, &seen); err != nil {
		return err
	}
	var unchecked []queue
	for _, from := range seen.old.sortedQueues() {
		if decide(seen.situation(from, m.Options)).needsSample {
			unchecked = append(unchecked, from)
		}
	}
	if err := m.takeSamples(ctx, &seen, unchecked); err != nil {
		return err
	}

	broker := messages.OnCluster(m.Stack)
	defer broker.Close()
	var linked []queue
	var shovels []definitions.Item
	var report []string
	for _, from := range seen.old.sortedQueues() {
		s := seen.situation(from, m.Options)
		next := decide(s)
		if next.link && !s.linked && s.to.hasLengthLimit() {
			// The statistics are seconds old, so ask the queue itself how full it is.
			current, err := broker.Describe(ctx, rabbitmq.QueueName{VHost: from.VHost, Name: from.Name})
			if err != nil {
				return err
			}
			next.link = current.CheckRoom(from.Messages, from.Bytes) == nil
		}
		switch {
		case s.linked && !next.link:
			report = append(report, "unlinking "+from.id().String())
			continue
		case !next.link, !s.linked && m.isNew(from.id()):
			continue
		case !s.linked:
			report = append(report, "linking "+from.id().String())
		}
		name := linkName(forwardPrefix, from.Name)
		linked = append(linked, from)
		shovels = append(shovels, seen.shovel(name, from, m.oldURIs(from.VHost), stackURI(from.VHost), name))
	}
	for _, line := range shorten(report) {
		m.Progress(line)
	}
	rerouting, destinations := seen.reroute(seen.stack, forwardPrefix, stackURI)
	return m.setLinks(ctx, append(shovels, rerouting...), m.New,
		routes(seen.stack, forwardPrefix, append(linked, destinations...)))
}

// Follow continues after [Migration.Start]. It declares new definitions, and links and unlinks queues as
// their consumers move, until nothing is left to move or ctx ends. It reports failures and tries again.
func (m *Migration) Follow(ctx context.Context) error {
	reported := map[definitions.ID]string{}
	err := wait.Until(ctx, pollInterval, "the old cluster to be unused", m.poll(func(seen snapshot) error {
		if !seen.record.exists || seen.record.Aborting || seen.record.Finishing {
			return refuse("stopped following the migration", "another command has finished or aborted it")
		}
		status := makeStatus(seen, m.Options)
		if len(status.Pending()) == 0 {
			return nil
		}
		m.reportChanges(status, reported)
		if err := m.reconcile(ctx, seen); err != nil {
			return err
		}
		if len(status.Alarms) > 0 {
			return errors.New(status.AlarmError().Error()) // It is not a refusal here: the alarm may clear.
		}
		if len(status.Missing) > 0 || m.needsDeclarations(seen) {
			if err := m.declareMissing(ctx); err != nil {
				return err
			}
		}
		return errors.New("following the migration: " + summary(status))
	}))
	if ctx.Err() != nil {
		return fmt.Errorf("%w. The links keep running, but no others are added until you run this command again",
			context.Cause(ctx))
	}
	if refusal, refused := errors.AsType[*refusalError](err); refused {
		return refusal
	}
	return err
}

// needsDeclarations reports whether a queue that is in use cannot be linked because the stack does not have
// it.
func (m *Migration) needsDeclarations(seen snapshot) bool {
	for _, from := range seen.old.queues {
		if !from.isIdle() && decide(seen.situation(from, m.Options)).needsDeclaration {
			return true
		}
	}
	return false
}

// declareMissing declares the definitions that the old cluster has gained since the migration started.
func (m *Migration) declareMissing(ctx context.Context) error {
	plan, err := m.Plan(ctx)
	if err != nil {
		return errors.New(err.Error()) // The cause may be temporary, so it must not count as a refusal.
	}
	if err := m.checkChanges(plan); err != nil {
		return err
	}
	return m.declare(ctx, plan)
}

// reportChanges reports each queue whose next step has changed since it was last reported.
func (m *Migration) reportChanges(status Status, reported map[definitions.ID]string) {
	var lines []string
	for _, q := range status.Queues {
		id := queueID(q.VHost, q.Name)
		automatic := strings.HasSuffix(q.ToDo, runStart) // Follow does that by itself.
		if q.ToDo != "" && q.ToDo != reported[id] && !automatic {
			lines = append(lines, q.String())
			reported[id] = q.ToDo
		}
	}
	for _, line := range shorten(lines) {
		m.Progress(line)
	}
}

func summary(status Status) string {
	open := 0
	for _, q := range status.Queues {
		if q.ToDo != "" {
			open++
		}
	}
	return fmt.Sprintf("the old cluster has %s in use and %s", topology.Plural(open, "queue"),
		topology.Plural(len(status.Clients), "client"))
}
