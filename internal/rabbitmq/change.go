package rabbitmq

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strings"

	"warren/internal/rabbitmq/erlang"
)

// AddReplica adds a replica of a quorum queue on the node named by member. The request is sent to node. The
// new replica is not a voter until it has caught up. AddReplica requires RabbitMQ 3.13 or later.
func (c *Client) AddReplica(ctx context.Context, node string, queue QueueName, member string) error {
	return c.Do(ctx, node, c.config.Timeout, http.MethodPost, quorumPath(queue)+"/replicas/add",
		map[string]string{"node": member}, nil)
}

// RemoveReplica removes a quorum queue's replica from the node named by member. The request is sent to
// node. RemoveReplica requires RabbitMQ 3.13 or later.
func (c *Client) RemoveReplica(ctx context.Context, node string, queue QueueName, member string) error {
	return c.Do(ctx, node, c.config.Timeout, http.MethodDelete, quorumPath(queue)+"/replicas/delete",
		map[string]string{"node": member}, nil)
}

// replicaArgument returns the argument that identifies a replica to the functions in warren_node.erl.
func replicaArgument(queue QueueName, node string) map[string]string {
	return map[string]string{"vhost": queue.VHost, "name": queue.Name, "node": node}
}

// ChangeReplica adds or removes a replica of a quorum queue or stream on the node named by member. Unlike
// AddReplica and RemoveReplica, it works in every RabbitMQ release series, and for queue names that cannot
// appear in a URL. It is much slower than they are, because it runs a command-line tool on node.
func (c *Client) ChangeReplica(
	ctx context.Context, node string, queue QueueName, member string, add bool,
) error {
	function := "remove_replica"
	if add {
		function = "add_replica"
	}
	return c.call(ctx, node, function, replicaArgument(queue, member), nil)
}

// RestartStopped tries once to restart each stopped virtual host and replica on a node. If one of them does
// not start, that is only an error if the node lacked a resource, so the caller must observe the outcome.
func (c *Client) RestartStopped(ctx context.Context, node string) error {
	return restartStopped(ctx, c.Evaluator(node))
}

// resourceError matches the Erlang errors that say nothing about the data of a replica.
var resourceError = regexp.MustCompile(`\b(emfile|enfile|enospc|edquot|enomem|erofs|system_limit)\b`)

func restartStopped(ctx context.Context, evaluate erlang.Evaluator) error {
	var failures []struct{ Error string }
	if err := erlang.Repair("restart_stopped", nil).Run(ctx, evaluate, &failures); err != nil {
		return err
	}
	for _, failure := range failures {
		if reason := resourceError.FindString(failure.Error); reason != "" {
			return fmt.Errorf("the node lacks a resource: %s", reason)
		}
	}
	return nil
}

// Transfer describes a leadership transfer for a quorum queue.
type Transfer struct {
	Queue QueueName
	// To is the node of the new leader.
	To string
}

// TransferLeadership asks a node to transfer the leadership of quorum queues, and waits until each transfer
// has succeeded or failed. The node does not have to be the leader of the queues. RabbitMQ has no endpoint
// or command for this. A failed transfer does not block the others, and the error lists the reasons for all
// failures.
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
		return fmt.Errorf("some leadership transfers failed: %s", strings.Join(failures, ", "))
	}
	return nil
}
