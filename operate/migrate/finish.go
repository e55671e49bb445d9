package migrate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Finish removes everything that the migration has created for itself. It refuses while the old cluster has
// clients or messages, or gets any while it watches. It returns one line for each thing that the operator has
// chosen to leave behind. With Force, Old may be nil.
func (m *Migration) Finish(ctx context.Context) (left []string, err error) {
	if m.Force {
		left = m.describeRemains(ctx)
	} else {
		left, err = m.awaitUnused(ctx)
		if err != nil {
			return nil, err
		}
	}
	// This stops a `start --follow` that is still running, which would link the queues again.
	if err := m.updateRecord(ctx, func(r *record) { r.Finishing = true }); err != nil {
		return nil, err
	}
	unrouted, err := m.removeLinks(ctx)
	if err != nil {
		return nil, err
	}
	if !m.Force && len(unrouted) > 0 {
		return nil, refuse("the links are removed, but the migration is not finished", unrouted...)
	}
	return append(left, unrouted...), m.end(ctx)
}

// awaitUnused watches the old cluster for the quiet period, and fails as soon as it is in use.
func (m *Migration) awaitUnused(ctx context.Context) (left []string, err error) {
	if err := m.checkDistinct(ctx); err != nil {
		return nil, err
	}
	began := time.Now()
	err = m.until(ctx, linkTimeout, "the old cluster to stay unused", func(seen snapshot) error {
		var status Status
		status, left = makeStatus(seen, m.Options).without(m.Leave)
		if obstacles := status.Obstacles(); len(obstacles) > 0 {
			return refuse("the old cluster is still in use, and nothing was changed", obstacles...)
		}
		if time.Since(began) < quietPeriod {
			return errors.New("the old cluster is unused; waiting to see whether it stays so")
		}
		return nil
	})
	return left, err
}

// without takes the queues and exchanges with some names out of a status, and describes what they hold.
func (s Status) without(names []string) (rest Status, left []string) {
	rest = s
	rest.Queues, rest.Immovable = nil, nil
	for _, q := range s.Queues {
		switch {
		case !slices.Contains(names, q.Name):
			rest.Queues = append(rest.Queues, q)
		case q.Old.Messages != 0:
			left = append(left, holds(queue{VHost: q.VHost, Name: q.Name, Messages: q.Old.Messages}))
		}
	}
	for _, immovable := range s.Immovable {
		if slices.Contains(names, immovable.Name) {
			left = append(left, immovable.Description)
		} else {
			rest.Immovable = append(rest.Immovable, immovable)
		}
	}
	return rest, left
}

// describeRemains lists what a forced finish leaves in the old cluster.
func (m *Migration) describeRemains(ctx context.Context) []string {
	if m.Old == nil {
		return []string{"whatever the old cluster holds, which was not checked because it does not answer"}
	}
	status, err := m.Status(ctx)
	if err != nil {
		return []string{"whatever the old cluster holds, which could not be checked: " + err.Error()}
	}
	var names []string
	for _, q := range status.Queues {
		names = append(names, q.Name)
	}
	for _, immovable := range status.Immovable {
		names = append(names, immovable.Name)
	}
	_, left := status.without(names)
	return append(left, DescribeClients(status.Clients)...)
}

// removeLinks removes the shovels and their routes from both clusters. It returns one line for each catch-all
// queue that has to stay because it holds messages.
func (m *Migration) removeLinks(ctx context.Context) (unrouted []string, err error) {
	m.Progress("removing the links")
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
	if m.Old == nil {
		return unrouted, nil
	}
	vhosts, err = removeRoutes(ctx, m.Old)
	if err != nil {
		return nil, fmt.Errorf("in the old cluster: %w", err)
	}
	for _, vhost := range vhosts {
		unrouted = append(unrouted, fmt.Sprintf("the old cluster's %s holds messages whose queue was missing. "+
			"`warren migrate abort` puts them back", queueID(vhost, catchAllName)))
	}
	return unrouted, nil
}

// end removes the links' user and, last of all, the record.
func (m *Migration) end(ctx context.Context) error {
	if err := m.revokeAccess(ctx); err != nil {
		return err
	}
	return m.New.Delete(ctx, recordPath)
}
