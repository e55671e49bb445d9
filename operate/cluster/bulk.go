package cluster

import (
	"context"
	"slices"

	"warren/internal/rabbitmq"
	"warren/topology"
)

// manyQueues is from how many quorum queues on their replicas are asked for all at once. That takes an
// Erlang VM for a command-line tool, which costs as much as asking for so many queues one by one. Tests
// change it.
var manyQueues = 100

// askMany is askQuorum for all queues at once, in any series.
func (c *Cluster) askMany(ctx context.Context, node topology.NodeOutput, queues []*Queue) error {
	output, err := c.evaluate(ctx, node, rabbitmq.AllGroups)
	if err != nil {
		return err
	}
	groups, err := rabbitmq.ParseGroups(output)
	if err != nil {
		return err
	}
	for _, queue := range queues {
		if group, known := groups[rabbitmq.QueueName(queue.ID())]; known { // else it was declared since
			queue.judge(group)
		}
	}
	return nil
}

// judge fills in what the replicas say. Nodes without one may be among them.
func (q *Queue) judge(group rabbitmq.Group) {
	q.Online, q.Leader, q.NonVoters, q.Behind = nil, "", nil, nil
	q.Elects = group.Elects()
	for _, replica := range group.Replicas {
		if online, _ := replica.Online(); !online || !slices.Contains(q.Members, replica.Node) {
			continue
		}
		q.Online = append(q.Online, replica.Node)
		if replica.Leads() {
			q.Leader = replica.Node
		}
		if !replica.Votes() {
			q.NonVoters = append(q.NonVoters, replica.Node)
		}
		if missing := replica.Lacks(group.Committed); missing > 0 {
			if q.Behind == nil {
				q.Behind = map[string]int64{}
			}
			q.Behind[replica.Node] = missing
		}
	}
	slices.Sort(q.Online)
	slices.Sort(q.NonVoters)
}
