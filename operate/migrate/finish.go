package migrate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"warren/internal/wait"
)

// Finish removes everything that the migration created for its own use. Unless m.Force is set, it watches
// the old cluster before and after it removes the links, and refuses to continue if that cluster has clients
// or messages at any point. It returns descriptions of what the operator chose to leave behind with m.Leave
// or m.Force. If m.Force is set, m.Old may be nil.
func (m *Migration) Finish(ctx context.Context) (leftovers []string, err error) {
	if !m.Force {
		if err := m.checkDistinct(ctx); err != nil {
			return nil, err
		}
		_, err := m.awaitUnused(ctx, quietPeriod, "the old cluster is still in use, and nothing was changed")
		if err != nil {
			return nil, err
		}
	}
	// Setting Finishing stops any running `warren migrate start`, which would otherwise recreate the links
	// (the shovels that move the queues' messages).
	err = m.updateRecord(ctx, func(r *record) {
		r.exists = true
		r.Finishing = true
	})
	if err != nil {
		return nil, err
	}
	unrouted, err := m.removeLinks(ctx)
	if err != nil {
		return nil, err
	}

	// Removing many links takes minutes, and messages that arrive during that time stay in the old cluster.
	if m.Force {
		return append(m.describeLeftovers(ctx), unrouted...), m.cleanUp(ctx)
	}
	const unfinished = "the links were removed, but the migration is not finished"
	if err := refuse(unfinished, unrouted...); err != nil {
		return nil, err
	}
	leftovers, err = m.awaitUnused(ctx, 0,
		unfinished+", because the old cluster is in use again. Run `warren migrate start` to restore the links")
	if err != nil {
		return nil, err
	}
	return leftovers, m.cleanUp(ctx)
}

// awaitUnused watches the old cluster for the given period, and at least once. As soon as that cluster is in
// use, it returns an error that lists the reasons under the given heading.
func (m *Migration) awaitUnused(
	ctx context.Context, period time.Duration, heading string,
) (leftovers []string, err error) {
	startedAt := time.Now()
	err = m.waitUntil(ctx, linkTimeout, "the old cluster to stay unused", func(snap snapshot) error {
		var status Status
		status, leftovers = makeStatus(snap, m.Options).without(m.leaves)
		if obstacles := status.Obstacles(); len(obstacles) > 0 {
			return refuse(heading, obstacles...)
		}
		if time.Since(startedAt) < period {
			return errors.New("the old cluster is unused; waiting to confirm that it stays unused")
		}
		return nil
	})
	return leftovers, err
}

// without returns a copy of the status that omits the selected queues and exchanges. leftovers describes the
// messages that the omitted queues and exchanges still hold in the old cluster.
func (s Status) without(omit func(name string) bool) (remaining Status, leftovers []string) {
	remaining = s
	remaining.Queues = nil
	remaining.Immovable = nil
	for _, q := range s.Queues {
		switch {
		case !omit(q.Name):
			remaining.Queues = append(remaining.Queues, q)
		case q.Old.Messages != 0:
			leftovers = append(leftovers,
				describeContents(queue{VHost: q.VHost, Name: q.Name, Messages: q.Old.Messages}))
		}
	}
	for _, immovable := range s.Immovable {
		if omit(immovable.Name) {
			leftovers = append(leftovers, immovable.Description)
		} else {
			remaining.Immovable = append(remaining.Immovable, immovable)
		}
	}
	return remaining, leftovers
}

// describeLeftovers lists what a forced finish leaves in the old cluster.
func (m *Migration) describeLeftovers(ctx context.Context) []string {
	if m.Old == nil {
		return []string{"any messages in the old cluster, which was not checked because it does not respond"}
	}
	status, err := m.Status(ctx)
	if err != nil {
		return []string{"any messages in the old cluster, which could not be checked: " + err.Error()}
	}
	// Omit every queue and exchange, to get descriptions of all remaining messages.
	_, leftovers := status.without(func(string) bool { return true })
	return append(leftovers, DescribeClients(status.Clients)...)
}

// removeLinks removes the shovels, and the exchanges and queues that they use, from both clusters. It
// returns a line for each catch-all queue that must be kept because it contains messages. A catch-all queue
// receives the messages whose destination queue was missing.
//
// When removeLinks returns, RabbitMQ's statistics include every message that the links have left behind.
// If m.Old is nil, it does not wait for the statistics, because the old cluster cannot be checked.
func (m *Migration) removeLinks(ctx context.Context) (unrouted []string, err error) {
	m.Progress.Printf("removing the links")
	if err := m.removeShovels(ctx); err != nil {
		return nil, err
	}
	vhosts, err := removeRoutes(ctx, m.New)
	if err != nil {
		return nil, err
	}
	for _, vhost := range vhosts {
		unrouted = append(unrouted, describeUnrouted(vhost, "messages"))
	}
	if m.Old != nil {
		vhosts, err := removeRoutes(ctx, m.Old)
		if err != nil {
			return nil, fmt.Errorf("in the old cluster: %w", err)
		}
		for _, vhost := range vhosts {
			unrouted = append(unrouted, fmt.Sprintf("the old cluster's %s contains messages whose destination queue "+
				"was missing. Run `warren migrate abort` to return them to their queues", queueID(vhost, catchAllName)))
		}
	}
	// Another command can have created one more shovel before it noticed that it must stop.
	if err := m.removeShovels(ctx); err != nil {
		return nil, err
	}
	if m.Old == nil {
		return unrouted, nil
	}
	m.Progress.Printf("waiting for current statistics")
	return unrouted, wait.Sleep(ctx, statisticsDelay)
}

// cleanUp removes the RabbitMQ user that the migration created and, as the last step, the record in which
// the migration stores its state in the new cluster.
func (m *Migration) cleanUp(ctx context.Context) error {
	if err := m.revokeAccess(ctx); err != nil {
		return err
	}
	return m.New.Delete(ctx, recordPath)
}
