package live

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"warren/definitions"
	"warren/internal/english"
	"warren/topology"
)

// This file contains the functions that other packages use to work with a cluster's definitions directly,
// without a definitions file.

// Outputs returns the outputs of the stack. For a [Remote], they contain only the user and the addresses.
func (s *State) Outputs() topology.Outputs { return s.cluster.Outputs() }

// Node returns the node that requests are sent to.
func (s *State) Node() topology.NodeOutput { return s.node }

// Get sends a GET request for a path of the management API to [State.Node], and decodes the JSON response
// into the value that into points to.
func (s *State) Get(ctx context.Context, path string, into any) error {
	return s.cluster.RabbitMQ().Do(ctx, s.node.NodeName, changeTimeout, http.MethodGet, path, nil, into)
}

// Find is like [State.Get] for a resource that may not exist. It reports whether the resource was found.
func (s *State) Find(ctx context.Context, path string, into any) (found bool, err error) {
	err = s.Get(ctx, path, into)
	return err == nil, ignoreNotFound(err)
}

// List is like [State.Get] for a response that may be long. If the current node does not respond, it tries
// the other nodes, and later requests go to the node that responded.
func (s *State) List(ctx context.Context, path string, into any) error {
	nodes := slices.Compact(append([]topology.NodeOutput{s.node}, s.cluster.Outputs().Nodes...))
	return s.onAnyNode(ctx, nodes, func() error {
		return s.cluster.RabbitMQ().Do(ctx, s.node.NodeName, listTimeout, http.MethodGet, path, nil, into)
	})
}

// Post sends a POST request to the management API and decodes the response, unless into is nil.
func (s *State) Post(ctx context.Context, path string, body, into any) error {
	return s.cluster.RabbitMQ().Do(ctx, s.node.NodeName, changeTimeout, http.MethodPost, path, body, into)
}

// Declare creates or changes items in an order that loses no messages. The items are not recorded as coming
// from the definitions files, so pruning leaves them alone. Declare does not update State.Actual.
func (s *State) Declare(ctx context.Context, items []definitions.Item) error {
	r := &applier{state: s, desired: &definitions.Application{}, hashes: map[string]string{}}
	changes := createChangesFor(items)
	r.schedule = newSchedule(s.Actual, r.desired, definitions.Plan{Changes: changes}, false)
	for _, group := range r.schedule.declarations {
		if err := r.declareAll(ctx, group); err != nil {
			return err
		}
	}
	return nil
}

// Remove deletes definitions in an order that loses no messages. It skips
// definitions that are not in State.Actual, the snapshot of the cluster's definitions, so call
// [State.Refresh] first if they were declared after the state was read. It fails rather than delete a queue
// that has messages or consumers, or an exchange that still has bindings. It does not update State.Actual.
func (s *State) Remove(ctx context.Context, ids []definitions.ID) error {
	removals := definitions.Plan{Changes: s.removeChangesFor(ids)}
	r := &applier{state: s, schedule: newSchedule(s.Actual, &definitions.Application{}, removals, true)}
	return r.removeAll(ctx)
}

// InUse returns an error for each definition whose removal would lose messages, take a queue away from its
// consumers, or also delete something that is not in ids.
func (s *State) InUse(ctx context.Context, ids []definitions.ID) ([]error, error) {
	removals := s.removeChangesFor(ids)
	refusals, losses, err := s.findInUse(ctx, removals, idsOf(removals))
	for _, loss := range losses {
		refusals = append(refusals, &inUseError{queueOf(loss), usesOfQueue(loss.Messages, 0)})
	}
	return refusals, err
}

// removeChangesFor returns a Remove change for each of the given definitions that exists.
func (s *State) removeChangesFor(ids []definitions.ID) []definitions.Change {
	var changes []definitions.Change
	for _, id := range ids {
		if _, exists := s.Actual.Find(id); exists {
			changes = append(changes, definitions.Change{ID: id, Verb: definitions.Remove})
		}
	}
	return changes
}

// DescribeGlobalPrefetchUsers returns a line for each user that has channels with a global prefetch limit,
// which is shared by all consumers on the channel.
func (s *State) DescribeGlobalPrefetchUsers(ctx context.Context) (lines []string, err error) {
	var channels []struct {
		User, VHost string
		Prefetch    int `json:"global_prefetch_count"`
	}
	if err := s.List(ctx, "channels?columns=user,vhost,global_prefetch_count", &channels); err != nil {
		return nil, err
	}

	channelsByUser := map[string]int{}
	for _, c := range channels {
		if c.Prefetch > 0 {
			channelsByUser[fmt.Sprintf("user %s in vhost %s", c.User, c.VHost)]++
		}
	}
	for _, user := range slices.Sorted(maps.Keys(channelsByUser)) {
		lines = append(lines, user+" has "+english.Plural(channelsByUser[user], "channel"))
	}
	return lines, nil
}
