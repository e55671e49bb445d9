package migrate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"warren/definitions"
	"warren/internal/english"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/messages"
)

// Start declares the definitions that the stack does not have, and then links and unlinks queues according
// to where their consumers are. A link is a shovel that moves a queue's messages from the old cluster to
// the stack. Start returns when the links are running. The status in the returned plan explains which
// queues were not linked, and why.
func (m *Migration) Start(ctx context.Context) (Plan, error) {
	startedAt := time.Now()
	plan, err := m.Plan(ctx)
	if err != nil {
		return plan, fmt.Errorf("nothing was changed:\n%w", err)
	}
	if err := errors.Join(m.checkMoveFlag(plan), m.checkChanges(plan)); err != nil {
		return plan, fmt.Errorf("nothing was changed:\n%w", err)
	}

	err = m.updateRecord(ctx, func(r *record) {
		r.exists = true
		r.Aborting = false
		r.Finishing = false
		// Discard the results of earlier samples (inspections of a queue's first messages), because the queues
		// may contain different messages by now. Only the running count of basic.get calls is kept.
		for i, old := range r.Samples {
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

	err = m.waitUntil(ctx, linkTimeout, "the queues to be linked", func(snap snapshot) error {
		if err := snap.record.checkActive(); err != nil {
			return err
		}
		if err := refuseAlarms(snap.alarms()); err != nil {
			return err
		}
		if err := m.checkStatisticsCurrent(snap, startedAt); err != nil {
			return err
		}
		return m.reconcile(ctx, snap)
	})
	if err != nil {
		return plan, err
	}

	err = m.waitUntil(ctx, linkTimeout, "the links to run", func(snap snapshot) error {
		if err := snap.record.checkActive(); err != nil {
			return err
		}
		plan.Status = makeStatus(snap, m.Options)
		return m.checkLinksRunning(ctx, snap)
	})
	return plan, err
}

// checkMoveFlag returns an error if --move names a queue that the old cluster does not have, or that cannot
// be linked.
func (m *Migration) checkMoveFlag(plan Plan) error {
	var unknownQueues []string
	for _, name := range m.Move {
		if !slices.ContainsFunc(plan.Status.Queues, func(q QueueStatus) bool { return q.Name == name }) {
			unknownQueues = append(unknownQueues, name)
		}
	}
	return refuse("--move names queues that the old cluster does not have, or whose messages cannot be moved",
		unknownQueues...)
}

// checkChanges returns an error if the plan has changes, which are the things that the migration cannot
// preserve, unless the operator has accepted them with --accept-changes.
func (m *Migration) checkChanges(plan Plan) error {
	if m.AcceptChanges {
		return nil
	}
	return refuse("the migration cannot preserve everything. To proceed anyway, use --accept-changes",
		plan.Changes...)
}

// declare declares the definitions of a plan, and gives the links access to both clusters.
func (m *Migration) declare(ctx context.Context, plan Plan) error {
	// The record is written first, so that Abort can find everything that may have been declared.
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
		m.Progress.Printf("declaring %s", english.Plural(len(plan.Items), "definition"))
	}
	if err := m.New.GrantAdministrator(ctx); err != nil {
		return err
	}
	if err := m.New.Declare(ctx, plan.Items); err != nil {
		return err
	}
	if m.declaredAt == nil {
		m.declaredAt = map[definitions.ID]time.Time{}
	}
	for _, q := range plan.OfKind(definitions.Queue) {
		m.declaredAt[q.ID] = time.Now()
	}
	return m.grantAccess(ctx)
}

// wasJustDeclared reports whether this process declared the queue less than messages.NewQueueDelay ago.
func (m *Migration) wasJustDeclared(id definitions.ID) bool {
	return time.Since(m.declaredAt[id]) < messages.NewQueueDelay
}

// checkStatisticsCurrent returns nil once RabbitMQ's statistics, which lag by several seconds, reflect
// everything that happened before the command started, and the newly declared queues are ready.
func (m *Migration) checkStatisticsCurrent(snap snapshot, startedAt time.Time) error {
	starting := 0
	for id, from := range snap.old.queues {
		if from.immovableReason() == "" &&
			(m.wasJustDeclared(id) || snap.stack.queues[id].Messages == unknownCount) {
			starting++
		}
	}
	if starting > 0 {
		return wait.AtStage(starting, errors.New("waiting for the stack's queues to start"))
	}
	if time.Since(startedAt) < statisticsDelay {
		return errors.New("waiting for current statistics")
	}
	return nil
}

// checkLinksRunning returns nil once all links are running. If a link failed at an oversized message or
// needs a restart, it reconciles the links.
func (m *Migration) checkLinksRunning(ctx context.Context, snap snapshot) error {
	if err := refuseAlarms(snap.alarms()); err != nil {
		return err
	}
	var stopped []definitions.ID
	for _, from := range snap.old.sortedQueues() {
		if snap.links[from.id()].problem != "" {
			stopped = append(stopped, from.id())
		}
	}
	if len(stopped) == 0 {
		return nil
	}
	needsChange := func(id definitions.ID) bool {
		return snap.links[id].rejectedSize() > 0 || snap.links[id].needsRestart
	}
	if slices.ContainsFunc(stopped, needsChange) {
		if err := m.reconcile(ctx, snap); err != nil {
			return err
		}
	}
	return wait.AtStage(len(stopped), fmt.Errorf("waiting for %s to run, such as the link of %s: %s",
		english.Plural(len(stopped), "link"), stopped[0], snap.links[stopped[0]].problem))
}

// reconcile links the queues that should be linked, and unlinks all others.
func (m *Migration) reconcile(ctx context.Context, snap snapshot) error {
	if err := m.recordRejectedSizes(ctx, &snap); err != nil {
		return err
	}
	var toSample []queue
	for _, from := range snap.old.sortedQueues() {
		if decide(snap.situation(from, m.Options)).needsSample {
			toSample = append(toSample, from)
		}
	}
	if err := m.takeSamples(ctx, &snap, toSample); err != nil {
		return err
	}

	var linked []queue
	var shovels []definitions.Item
	var report []string
	for _, from := range snap.old.sortedQueues() {
		s := snap.situation(from, m.Options)
		next := decide(s)
		switch {
		case s.linked && !next.link:
			report = append(report, "unlinking "+from.id().String())
			continue
		case !next.link, !s.linked && m.wasJustDeclared(from.id()):
			continue
		case !s.linked:
			report = append(report, "linking "+from.id().String())
		}
		name := linkName(forwardPrefix, from.Name)
		linked = append(linked, from)
		shovels = append(shovels, snap.shovel(name, from, m.oldURIs(from.VHost), stackURI(from.VHost), name))
	}
	for _, line := range english.Truncate(report, maxLines) {
		m.Progress.Printf("%s", line)
	}
	// Add the shovels that empty the stack's catch-all queues, so that the messages in them reach their
	// intended queues.
	rerouting, destinations := snap.reroute(snap.stack, forwardPrefix, stackURI)
	broker := messages.OnCluster(m.Stack)
	defer broker.Close()
	return m.setLinks(ctx, append(shovels, rerouting...), m.New,
		routes(snap.stack, forwardPrefix, append(linked, destinations...)),
		func(source definitions.ID) (bool, error) { return m.checkLink(ctx, broker, snap, source) })
}

// checkLink is the [linkCheck] for links to the stack. It verifies that the migration is still active, and
// that the messages of a queue that is not linked yet still fit into the stack's queue.
func (m *Migration) checkLink(
	ctx context.Context, broker *messages.Broker, snap snapshot, source definitions.ID,
) (allowed bool, err error) {
	current, err := m.readRecord(ctx)
	if err != nil {
		return false, err
	}
	if err := current.checkActive(); err != nil {
		return false, err
	}
	s := snap.situation(snap.old.queues[source], m.Options)
	if s.linked || !s.to.hasLengthLimit() {
		return true, nil
	}
	from, err := recount(ctx, m.Old, s.from)
	if err != nil {
		return false, err
	}
	// The statistics are several seconds old, so query the stack's queue itself for its length.
	to, err := broker.Describe(ctx, rabbitmq.QueueName{VHost: from.VHost, Name: from.Name})
	if err != nil {
		return false, err
	}
	capacityErr := to.CheckCapacity(from.Messages, from.Bytes)
	if capacityErr != nil {
		m.Progress.Printf("skipping a link, because the stack's %v", capacityErr)
	}
	return capacityErr == nil, nil
}

// Follow continues after [Migration.Start]. It declares new definitions, and links and unlinks queues as
// their consumers move, until nothing is left to move or ctx is canceled. After a failure that is not a
// refusal, it reports the failure and tries again.
func (m *Migration) Follow(ctx context.Context) error {
	reported := map[definitions.ID]string{}
	err := wait.Until(ctx, pollInterval, "the old cluster to be unused", m.poll(func(snap snapshot) error {
		if err := snap.record.checkActive(); err != nil {
			return err
		}
		status := makeStatus(snap, m.Options)
		if len(status.Pending()) == 0 {
			return nil
		}
		m.reportNextSteps(status, reported)
		if err := m.reconcile(ctx, snap); err != nil {
			return err
		}
		if len(status.Alarms) > 0 {
			// Return only the text of the error. AlarmError returns a *refusalError, which would end the wait,
			// although the alarm may still clear.
			return errors.New(status.AlarmError().Error())
		}
		if len(status.Missing) > 0 || m.needsDeclarations(snap) {
			if err := m.declareMissing(ctx); err != nil {
				return err
			}
		}
		// The migration is not finished, so return an error to keep polling.
		return errors.New("following the migration: " + summarizeStatus(status))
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

// needsDeclarations reports whether an active queue cannot be linked because it is missing from the stack.
func (m *Migration) needsDeclarations(snap snapshot) bool {
	for _, from := range snap.old.queues {
		if !from.isIdle() && decide(snap.situation(from, m.Options)).needsDeclaration {
			return true
		}
	}
	return false
}

// declareMissing declares the definitions that were added to the old cluster since the migration started.
func (m *Migration) declareMissing(ctx context.Context) error {
	plan, err := m.Plan(ctx)
	if err != nil {
		// Return only the text of the error. The cause may be temporary, so it must not count as a refusal, which
		// would end Follow.
		return errors.New(err.Error())
	}
	if err := m.checkChanges(plan); err != nil {
		return err
	}
	return m.declare(ctx, plan)
}

// reportNextSteps reports each queue whose next step has changed since it was last reported.
func (m *Migration) reportNextSteps(status Status, reported map[definitions.ID]string) {
	var lines []string
	for _, q := range status.Queues {
		id := queueID(q.VHost, q.Name)
		automatic := strings.HasSuffix(q.NextStep, runStartHint) // Follow performs this step itself.
		if q.NextStep != "" && q.NextStep != reported[id] && !automatic {
			lines = append(lines, q.String())
			reported[id] = q.NextStep
		}
	}
	for _, line := range english.Truncate(lines, maxLines) {
		m.Progress.Printf("%s", line)
	}
}

func summarizeStatus(status Status) string {
	active := 0
	for _, q := range status.Queues {
		if q.NextStep != "" {
			active++
		}
	}
	return fmt.Sprintf("the old cluster has %s in use and %s", english.Plural(active, "queue"),
		english.Plural(len(status.Clients), "client"))
}
