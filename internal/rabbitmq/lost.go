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

// What a node has lost is kept in the cluster as global parameters, in parts:
// "warren_lost_replicas.0.rabbit@rabbit2".
const (
	lostPrefix = "warren_lost_replicas."
	// lostPart is how many queues one part names: at the longest name that AMQP allows, 255 bytes for the
	// queue's and as many for the virtual host's, it stays far below what the management API takes in a
	// request.
	lostPart = 2000
)

func lostName(part int, node string) string { return lostPrefix + strconv.Itoa(part) + "." + node }

// LostReplicas returns the queues of which nodes had replicas before their data were lost, by node.
func (c *Client) LostReplicas(ctx context.Context, node string) (map[string][]QueueName, error) {
	parameters, err := c.globalParameters(ctx, node)
	if err != nil {
		return nil, err
	}
	lost := map[string][]QueueName{}
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		rest, ours := strings.CutPrefix(name, lostPrefix)
		_, member, ok := strings.Cut(rest, ".")
		if !ours || !ok {
			continue
		}
		var queues [][2]string
		if err := json.Unmarshal(parameters[name], &queues); err != nil {
			return nil, fmt.Errorf("the global parameter %s: %w", name, err)
		}
		for _, q := range queues {
			lost[member] = append(lost[member], QueueName{VHost: q[0], Name: q[1]})
		}
	}
	return lost, nil
}

// LostParameters returns the values of the global parameters, by their names, which say that a member has
// lost some replicas.
func LostParameters(member string, queues []QueueName) map[string][][2]string {
	parameters := map[string][][2]string{}
	for i, q := range queues {
		name := lostName(i/lostPart, member)
		parameters[name] = append(parameters[name], [2]string{q.VHost, q.Name})
	}
	return parameters
}

// SetLostReplicas stores which replicas a member has lost, and replaces what was stored for it before. New
// entries are written first and old ones deleted last, so that an interruption loses nothing.
func (c *Client) SetLostReplicas(ctx context.Context, node, member string, queues []QueueName) error {
	before, err := c.globalParameters(ctx, node)
	if err != nil {
		return err
	}
	written := LostParameters(member, queues)
	for name, value := range written {
		if _, err := c.API(ctx, node).PutGlobalParameter(name, value); err != nil {
			return err
		}
	}
	for name := range before {
		rest, ours := strings.CutPrefix(name, lostPrefix)
		_, whose, _ := strings.Cut(rest, ".")
		if !ours || whose != member || written[name] != nil {
			continue
		}
		if _, err := c.API(ctx, node).DeleteGlobalParameter(name); err != nil {
			return err
		}
	}
	return nil
}
