package rabbitmq

import (
	"context"
	"fmt"
	"net/http"
	"strings"
)

// AddReplica adds a member to a quorum queue, from 3.13 on. It begins as one that may not vote until it has
// caught up.
func (c *Client) AddReplica(ctx context.Context, node string, queue QueueName, member string) error {
	return c.Do(ctx, node, c.config.Timeout, http.MethodPost, quorumPath(queue)+"/replicas/add",
		map[string]string{"node": member}, nil)
}

// RemoveReplica removes a member of a quorum queue, from 3.13 on.
func (c *Client) RemoveReplica(ctx context.Context, node string, queue QueueName, member string) error {
	return c.Do(ctx, node, c.config.Timeout, http.MethodDelete, quorumPath(queue)+"/replicas/delete",
		map[string]string{"node": member}, nil)
}

// replicaArgument names a replica for warren_node.erl.
func replicaArgument(queue QueueName, node string) map[string]string {
	return map[string]string{"vhost": queue.VHost, "name": queue.Name, "node": node}
}

// ChangeReplica adds or removes a replica of a quorum queue or stream of any name, in any series. It takes a
// command-line tool, and so much longer than AddReplica and RemoveReplica.
func (c *Client) ChangeReplica(
	ctx context.Context, node string, queue QueueName, member string, add bool,
) error {
	function := "remove_replica"
	if add {
		function = "add_replica"
	}
	return c.call(ctx, node, function, replicaArgument(queue, member), nil)
}

// Transfer makes another member of a quorum queue its leader.
type Transfer struct {
	Queue QueueName
	// To is the node of the new leader.
	To string
}

// TransferLeadership asks the leaders of quorum queues on a node to hand over, and waits until each has done
// so or failed. No endpoint and no command does that. A queue that keeps its leader does not hold up the
// others. The error says why some leaders stayed.
func (c *Client) TransferLeadership(ctx context.Context, node string, transfers []Transfer) error {
	if len(transfers) == 0 {
		return nil
	}
	var replicas []map[string]string
	for _, t := range transfers {
		replicas = append(replicas, replicaArgument(t.Queue, t.To))
	}
	var failures []string
	if err := c.call(ctx, node, "transfer_leadership", replicas, &failures); err != nil {
		return err
	}
	if len(failures) > 0 {
		return fmt.Errorf("not every queue has another leader: %s", strings.Join(failures, ", "))
	}
	return nil
}
