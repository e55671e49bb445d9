package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"warren/agent/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// listTimeout bounds a list of all queues. RabbitMQ 4.3 took 2 s for 11,000 on two busy cores.
const listTimeout = 20 * time.Second

// Queues returns the queues of the cluster, exclusive ones left out, as one node knows them, with the
// replicas as they are themselves.
//
// They are listed in one answer and without statistics. RabbitMQ sorts all queues for every page, so that
// 11,000 of them took 27 s by pages of 500 and 2 s at once. Messages are asked for meanwhile, and are not
// known of queues that do not run.
func (c *Cluster) Queues(ctx context.Context, node topology.NodeOutput) ([]Queue, error) {
	var records []listed
	var groups groupsByName
	var holds map[rabbitmq.QueueName]int
	var consumers map[plan.QueueID]int
	var group errgroup.Group
	group.Go(func() error {
		return c.GetWithin(ctx, node, listTimeout, "queues?disable_stats=true", &records)
	})
	group.Go(func() (err error) {
		if groups, holds, err = c.askAll(ctx, node); err == nil && groups == nil {
			holds, err = c.countMessages(ctx, node)
		}
		return err
	})
	group.Go(func() error {
		consumers = c.countConsumers(ctx, node)
		return nil
	})
	if err := group.Wait(); err != nil {
		return nil, fmt.Errorf("list queues on %s: %w", node.Name, err)
	}
	var queues []Queue
	for _, record := range records {
		if record.Exclusive {
			continue
		}
		queue := record.queue()
		queue.Messages, queue.Consumers = Unknown, Unknown
		// A new queue has not reported any messages yet.
		if n, told := holds[record.FullName()]; told || groups != nil && record.State.Runs() {
			queue.Messages = n
		}
		if consumers != nil {
			queue.Consumers = consumers[queue.ID()]
		}
		queues = append(queues, queue)
	}
	slices.SortFunc(queues, func(a, b Queue) int {
		if order := strings.Compare(a.VHost, b.VHost); order != 0 {
			return order
		}
		return strings.Compare(a.Name, b.Name)
	})
	return queues, c.askReplicas(ctx, node, queues, groups)
}

// countMessages asks every queue that runs how many messages it has.
func (c *Cluster) countMessages(
	ctx context.Context, node topology.NodeOutput,
) (map[rabbitmq.QueueName]int, error) {
	var queues []listed
	err := c.GetWithin(ctx, node, listTimeout,
		"queues?disable_stats=true&enable_queue_totals=true&columns=vhost,name,messages", &queues)
	messages := make(map[rabbitmq.QueueName]int, len(queues))
	for _, queue := range queues {
		messages[queue.FullName()] = queue.Messages
	}
	return messages, err
}

// countConsumers counts the consumers of every queue. It returns nil if they are not known: they are
// statistics, for which the node asks its peers, and one that is frozen keeps it waiting.
func (c *Cluster) countConsumers(ctx context.Context, node topology.NodeOutput) map[plan.QueueID]int {
	var consumers []struct {
		Queue struct {
			VHost string `json:"vhost"`
			Name  string `json:"name"`
		} `json:"queue"`
	}
	if err := c.Get(ctx, node, "consumers?columns=queue.vhost,queue.name", &consumers); err != nil {
		return nil
	}
	count := map[plan.QueueID]int{}
	for _, consumer := range consumers {
		count[plan.QueueID{VHost: consumer.Queue.VHost, Name: consumer.Queue.Name}]++
	}
	return count
}

// listed is a queue as the management API shows it.
type listed struct {
	rabbitmq.Queue
	Messages  int `json:"messages"`
	Consumers int `json:"consumers"`
}

func (l listed) queue() Queue {
	queue := Queue{
		VHost: l.VHost, Name: l.Name, Type: l.Type, State: string(l.State), Durable: l.Durable,
		AutoDelete: l.AutoDelete,
		Leader:     l.Leader, Members: l.Members, Online: l.Online, Messages: l.Messages, Consumers: l.Consumers,
	}
	if queue.Type == Classic && l.Node != "" {
		queue.Leader, queue.Members = l.Node, []string{l.Node}
		if l.State.Runs() {
			queue.Online = queue.Members
		}
	}
	if queue.Type == Stream && queue.Leader == "" {
		queue.Leader = l.Node // that is what 3.10 calls it
	}
	queue.GroupSize = len(queue.Members)
	if queue.Replicated() {
		queue.GroupSize = cmp.Or(l.Asked(), plan.DefaultReplicas)
	}
	slices.Sort(queue.Members)
	slices.Sort(queue.Online)
	return queue
}
