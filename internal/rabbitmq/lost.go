package rabbitmq

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// When a node loses its data, Warren records which queues had a replica on it, so that those replicas can
// be restored. The record is stored in the cluster's global parameters. It is split into numbered parts
// with names such as "warren_lost_replicas.0.rabbit@rabbit2". While a node's agent rebuilds a
// replica, node_repair.erl keeps one more part, which is called "agent".
const (
	lostPrefix = "warren_lost_replicas."
	// queuesPerPart is the maximum number of queues in one part. Even if every queue and virtual host has the
	// longest name that AMQP allows, 255 bytes, a part stays far below the management API's request size
	// limit.
	queuesPerPart = 2000
)

func lostParameterName(part int, node string) string {
	return lostPrefix + strconv.Itoa(part) + "." + node
}

// LostReplicas returns, for each cluster member that has lost its data, the queues that had a replica on
// that member. node is only the node that is asked.
func (c *Client) LostReplicas(ctx context.Context, node string) (map[string][]QueueName, error) {
	parameters, err := c.globalParameters(ctx, node)
	if err != nil {
		return nil, err
	}
	lost := map[string][]QueueName{}
	seen := map[[3]string]bool{} // The agent and a job can both have recorded a replica.
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		suffix, hasPrefix := strings.CutPrefix(name, lostPrefix)
		_, member, ok := strings.Cut(suffix, ".")
		if !hasPrefix || !ok {
			continue
		}
		// Each element is a pair of a virtual host and a queue name.
		var queues [][2]string
		if err := json.Unmarshal(parameters[name], &queues); err != nil {
			return nil, fmt.Errorf("parsing the global parameter %s: %w", name, err)
		}
		for _, q := range queues {
			if replica := [3]string{member, q[0], q[1]}; !seen[replica] {
				seen[replica] = true
				lost[member] = append(lost[member], QueueName{VHost: q[0], Name: q[1]})
			}
		}
	}
	return lost, nil
}

// LostParameters returns the global parameters, by name, that record a member's lost replicas.
func LostParameters(member string, queues []QueueName) map[string][][2]string {
	parameters := map[string][][2]string{}
	for i, q := range queues {
		name := lostParameterName(i/queuesPerPart, member)
		parameters[name] = append(parameters[name], [2]string{q.VHost, q.Name})
	}
	return parameters
}

// SetLostReplicas replaces the record of the replicas that member has lost. node is only the node that
// receives the requests. SetLostReplicas writes the new parts before it deletes obsolete ones, so that an
// interruption loses nothing.
func (c *Client) SetLostReplicas(ctx context.Context, node, member string, queues []QueueName) error {
	existing, err := c.globalParameters(ctx, node)
	if err != nil {
		return err
	}
	written := LostParameters(member, queues)
	for name, value := range written {
		if _, err := c.API(ctx, node).PutGlobalParameter(name, value); err != nil {
			return err
		}
	}
	for name := range existing {
		suffix, hasPrefix := strings.CutPrefix(name, lostPrefix)
		_, recordedMember, _ := strings.Cut(suffix, ".")
		if !hasPrefix || recordedMember != member || written[name] != nil {
			continue
		}
		if _, err := c.API(ctx, node).DeleteGlobalParameter(name); err != nil {
			return err
		}
	}
	return nil
}
