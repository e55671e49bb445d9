package cluster

import (
	"context"
	"errors"
	"slices"

	"warren/internal/rabbitmq"
	"warren/topology"
)

// manyQueues is from how many queues on their replicas and messages are asked for all at once. That takes an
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
	groupsByName(groups).judge(queues)
	return nil
}

// groupsByName are the replicas of all quorum queues.
type groupsByName map[rabbitmq.QueueName]rabbitmq.Group

func (groups groupsByName) judge(queues []*Queue) {
	for _, queue := range queues {
		if group, known := groups[rabbitmq.QueueName(queue.ID())]; known { // else it was declared since
			queue.judge(group)
		}
	}
}

// askAll asks for the replicas and the messages of all queues at once. It returns nil if the queues are too
// few for that to pay. If it fails, they are not asked one by one instead: the usual reason is a node that is
// too busy to answer, and thousands of requests would keep it so.
func (c *Cluster) askAll(
	ctx context.Context, node topology.NodeOutput,
) (groupsByName, map[rabbitmq.QueueName]int, error) {
	var overview struct {
		Totals struct{ Queues int } `json:"object_totals"`
	}
	err := c.Get(ctx, node, "overview?disable_stats=true&columns=object_totals", &overview)
	if overview.Totals.Queues < manyQueues && !errors.Is(err, context.DeadlineExceeded) {
		return nil, nil, nil
	}
	output, err := c.evaluate(ctx, node, rabbitmq.AllGroupsAndMessages)
	if err != nil {
		return nil, nil, err
	}
	groups, noGroups := rabbitmq.ParseGroups(output)
	messages, noMessages := rabbitmq.ParseMessages(output)
	return groups, messages, errors.Join(noGroups, noMessages)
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
