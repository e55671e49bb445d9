package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// Queues returns all queues except exclusive ones, as listed by one node. The state of each replica comes
// from the replica itself.
func (c *Cluster) Queues(ctx context.Context, node topology.NodeOutput) ([]plan.Queue, error) {
	return observe.Queues(ctx, c.rabbit, node.NodeName)
}

// Queue returns RabbitMQ's record of a queue, from the first node that responds. If the leader has failed,
// the record keeps naming it until a new one is elected. For a classic queue, the node that hosts the queue
// is reported as the leader and the only member.
func (c *Cluster) Queue(ctx context.Context, vhost, name string) (rabbitmq.Queue, error) {
	queue, err := FirstAnswer(ctx, c.outputs.Nodes, func(node topology.NodeOutput) (rabbitmq.Queue, error) {
		return c.getQueue(ctx, node, vhost, name)
	})
	if err != nil {
		return queue, fmt.Errorf("looking up queue %q in vhost %q: %w", name, vhost, err)
	}
	return queue, nil
}

// Leader returns the node that leads a queue. It returns an error if the queue currently has no leader.
func (c *Cluster) Leader(ctx context.Context, vhost, name string) (topology.NodeOutput, error) {
	queue, err := c.Queue(ctx, vhost, name)
	if err != nil {
		return topology.NodeOutput{}, err
	}
	if queue.Leader == "" {
		return topology.NodeOutput{}, fmt.Errorf("queue %q in vhost %q has no leader", name, vhost)
	}
	return c.Node(queue.Leader)
}

// Locate returns a function for clients.WithAffinity that finds the Erlang node name of a queue's leader.
// The function queries all nodes and fails unless a majority agrees, because a node that is partitioned
// from the others still responds and may report itself as the leader.
func (c *Cluster) Locate(vhost, name string) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		queues := make([]rabbitmq.Queue, len(c.outputs.Nodes))
		failures := make([]error, len(c.outputs.Nodes))
		var wg sync.WaitGroup
		for i, node := range c.outputs.Nodes {
			wg.Go(func() { queues[i], failures[i] = c.getQueue(ctx, node, vhost, name) })
		}
		wg.Wait()
		if leader := majorityLeader(queues); leader != "" {
			return leader, nil
		}
		noMajorityErr := fmt.Errorf("no majority of the nodes agrees on the leader of queue %q in vhost %q", name,
			vhost)
		return "", errors.Join(append([]error{noMajorityErr}, failures...)...)
	}
}

// majorityLeader returns the leader that more than half of the records name, or "" if there is none.
func majorityLeader(records []rabbitmq.Queue) string {
	votes := map[string]int{}
	for _, record := range records {
		votes[record.Leader]++
		if record.Leader != "" && votes[record.Leader] > len(records)/2 {
			return record.Leader
		}
	}
	return ""
}

// getQueue fetches one node's record of a queue.
func (c *Cluster) getQueue(
	ctx context.Context, node topology.NodeOutput, vhost, name string,
) (rabbitmq.Queue, error) {
	q, err := c.rabbit.QueueWithStats(ctx, node.NodeName, rabbitmq.QueueName{VHost: vhost, Name: name})
	switch {
	case q.Type == topology.ClassicQueue && q.Node != "":
		q.Leader = q.Node
		q.Members = []string{q.Node}
		if q.State.IsRunning() {
			q.Online = q.Members
		}
	case q.Type == topology.StreamQueue && q.Leader == "":
		q.Leader = q.Node // RabbitMQ 3.10 reports a stream's leader in the Node field.
	}
	slices.Sort(q.Members)
	slices.Sort(q.Online)
	return q, err
}

// Followers returns the nodes that host a replica of a queue but do not lead it, in the order of
// [Cluster.Nodes].
func (c *Cluster) Followers(ctx context.Context, vhost, name string) ([]topology.NodeOutput, error) {
	queue, err := c.Queue(ctx, vhost, name)
	if err != nil {
		return nil, err
	}
	var followers []topology.NodeOutput
	for _, node := range c.outputs.Nodes {
		if node.NodeName != queue.Leader && slices.Contains(queue.Members, node.NodeName) {
			followers = append(followers, node)
		}
	}
	return followers, nil
}

// countTimeout limits the time that DescribeMessages spends counting messages. After a timeout,
// DescribeMessages returns a phrase without a count.
const countTimeout = 15 * time.Second

// DescribeMessages returns a phrase such as "its 120 messages", for warnings about commands that would put
// the cluster's messages at risk.
func (c *Cluster) DescribeMessages(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	queues, err := FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) ([]plan.Queue, error) {
		return c.Queues(ctx, node)
	})
	if err != nil {
		return "its messages (no node could report how many there are)"
	}
	return describeMessageCount(queues)
}

// describeMessageCount implements DescribeMessages. A queue without a majority counts as unknown, because
// it can contain messages even if its statistics show none.
func describeMessageCount(queues []plan.Queue) string {
	messages, uncountedQueues := 0, 0
	for _, q := range queues {
		if n, known := q.Messages.Get(); known && q.HasMajority() {
			messages += n
		} else {
			uncountedQueues++
		}
	}
	if uncountedQueues > 0 {
		return fmt.Sprintf("its messages (%d of %d queues cannot report their message count)", uncountedQueues,
			len(queues))
	}
	return fmt.Sprintf("its %d messages", messages)
}
