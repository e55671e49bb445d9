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

// The types of queues.
const (
	Classic = topology.ClassicQueue
	Quorum  = topology.QuorumQueue
	Stream  = topology.StreamQueue
)

// Queues returns the queues of the cluster, exclusive ones left out, as one node knows them, with the
// replicas as they are themselves.
func (c *Cluster) Queues(ctx context.Context, node topology.NodeOutput) ([]plan.Queue, error) {
	return observe.Queues(ctx, c.rabbit, node.NodeName)
}

// Queue returns RabbitMQ's record of a queue, from the first node that answers. The record keeps the last
// leader until there is another one. A classic queue has its one node as leader and member.
func (c *Cluster) Queue(ctx context.Context, vhost, name string) (rabbitmq.Queue, error) {
	queue, err := FirstAnswer(ctx, c.outputs.Nodes, func(node topology.NodeOutput) (rabbitmq.Queue, error) {
		return c.getQueue(ctx, node, vhost, name)
	})
	if err != nil {
		return queue, fmt.Errorf("find queue %q in vhost %q: %w", name, vhost, err)
	}
	return queue, nil
}

// Leader returns the node that leads a queue. It is an error if there is none just now.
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

// Locate returns a function for clients.WithAffinity: it finds the node that leads a queue, by its Erlang
// name. It asks all nodes, and fails unless more than half name the same one. A node that was cut off still
// answers, and may name itself.
func (c *Cluster) Locate(vhost, name string) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		queues := make([]rabbitmq.Queue, len(c.outputs.Nodes))
		failures := make([]error, len(c.outputs.Nodes))
		var asking sync.WaitGroup
		for i, node := range c.outputs.Nodes {
			asking.Go(func() { queues[i], failures[i] = c.getQueue(ctx, node, vhost, name) })
		}
		asking.Wait()
		if leader := agreed(queues); leader != "" {
			return leader, nil
		}
		disagree := fmt.Errorf("no majority of the nodes names a leader of queue %q in vhost %q", name, vhost)
		return "", errors.Join(append([]error{disagree}, failures...)...)
	}
}

// agreed is the leader that more than half of the accounts name.
func agreed(accounts []rabbitmq.Queue) string {
	votes := map[string]int{}
	for _, account := range accounts {
		votes[account.Leader]++
		if account.Leader != "" && votes[account.Leader] > len(accounts)/2 {
			return account.Leader
		}
	}
	return ""
}

// getQueue asks one node for its record of a queue.
func (c *Cluster) getQueue(
	ctx context.Context, node topology.NodeOutput, vhost, name string,
) (rabbitmq.Queue, error) {
	q, err := c.rabbit.QueueWithStats(ctx, node.NodeName, rabbitmq.QueueName{VHost: vhost, Name: name})
	switch {
	case q.Type == Classic && q.Node != "":
		if q.Leader, q.Members = q.Node, []string{q.Node}; q.State.Runs() {
			q.Online = q.Members
		}
	case q.Type == Stream && q.Leader == "":
		q.Leader = q.Node // that is what 3.10 calls it
	}
	slices.Sort(q.Members)
	slices.Sort(q.Online)
	return q, err
}

// Followers returns the nodes with a replica of a queue other than its leader's, in the stack's order.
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

// countTimeout bounds counting the messages for a refusal, which holds without the number.
const countTimeout = 15 * time.Second

// AtStake says how many messages the cluster has, for somebody who is about to lose them: "its 120 messages".
func (c *Cluster) AtStake(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	queues, err := FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) ([]plan.Queue, error) {
		return c.Queues(ctx, node)
	})
	if err != nil {
		return "its messages (no node tells how many there are)"
	}
	return atStake(queues)
}

// atStake counts the messages of queues. One that does not run has messages too, whatever the statistics say.
func atStake(queues []plan.Queue) string {
	messages, silent := 0, 0
	for _, q := range queues {
		if n, known := q.Messages.Get(); known && q.HasMajority() {
			messages += n
		} else {
			silent++
		}
	}
	if silent > 0 {
		return fmt.Sprintf("its messages (%d of %d queues can't tell how many they have)", silent, len(queues))
	}
	return fmt.Sprintf("its %d messages", messages)
}
