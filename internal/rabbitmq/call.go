package rabbitmq

import (
	"context"

	"warren/internal/rabbitmq/erlang"
)

// call calls a function of warren_node.erl on a node, and decodes the return value into result unless
// result is nil.
func (c *Client) call(ctx context.Context, node, function string, argument, result any) error {
	return erlang.Node(function, argument).Run(ctx, c.Evaluator(node), result)
}

// Evaluator returns the function with which an [erlang.Call] runs on a node.
func (c *Client) Evaluator(node string) erlang.Evaluator {
	return func(ctx context.Context, script string) (string, error) {
		return c.config.Tools.Run(ctx, Command{Tool: CTL, Node: node, Args: []string{"eval"}, Input: script})
	}
}

// Khepri returns the state of a node's member of the metadata store, or nil if that member is not running.
// [Client.Raft] is much quicker, but misses a member that RabbitMQ created before 4.2.
func (c *Client) Khepri(ctx context.Context, node string) (member *RaftGroup, err error) {
	err = c.call(ctx, node, "khepri", nil, &member)
	return member, err
}

// NonVoters returns the nodes whose replicas are not voters, according to the leader of each given quorum
// queue. leaders maps the queues to the nodes of their leaders. A leader that does not respond is omitted.
func (c *Client) NonVoters(
	ctx context.Context, node string, leaders map[QueueName]string,
) (map[QueueName][]string, error) {
	var argument []map[string]string
	for queue, leader := range leaders {
		argument = append(argument, replicaArgument(queue, leader))
	}
	var replicas []struct {
		QueueName
		Node string
	}
	if err := c.call(ctx, node, "non_voters", argument, &replicas); err != nil {
		return nil, err
	}
	nonVoters := map[QueueName][]string{}
	for _, r := range replicas {
		nonVoters[r.QueueName] = append(nonVoters[r.QueueName], r.Node)
	}
	return nonVoters, nil
}

// QuorumGroups returns the replicas of all quorum queues, and the message counts of queues of all types. It
// works in every release series. A node without a replica of a queue appears in that queue's group as a
// replica that is not running.
//
// It calls each node three times in total. In contrast, listing the message counts through the management API
// calls the nodes several times for each quorum queue.
func (c *Client) QuorumGroups(
	ctx context.Context, node string,
) (groups map[QueueName]Group, messages map[QueueName]int, err error) {
	var all struct {
		Queues []QueueName
		// First and Second are the results of two successive queries, with one element per node. A group takes
		// its commit index and term from the first query, and the state of its replicas from the second. Within
		// an element, each slice has one value for each entry of Queues.
		First, Second []struct {
			Node              string
			State, Membership []string
			Term              []Index
			Commit            []Index `json:"commit_index"`
			Written           []Index `json:"last_written_index"`
			Snapshot          []Index `json:"snapshot_index"`
		}
		Counts []struct {
			QueueName
			Messages int
		}
	}
	if err := c.call(ctx, node, "quorum_groups", nil, &all); err != nil {
		return nil, nil, err
	}

	groups = map[QueueName]Group{}
	messages = map[QueueName]int{}
	for i, queue := range all.Queues {
		var first, second []Replica
		for _, report := range all.First {
			first = append(first, Replica{CommitIndex: report.Commit[i], Term: report.Term[i]})
		}
		for _, report := range all.Second {
			second = append(second,
				Replica{Node: report.Node, State: report.State[i], Membership: report.Membership[i],
					LastWritten: report.Written[i], SnapshotIndex: report.Snapshot[i], CommitIndex: report.Commit[i],
					Term: report.Term[i]})
		}
		groups[queue] = NewGroup(first).WithReplicas(second)
	}
	// Use the highest count, because a queue's previous leader may still report a count of its own.
	for _, count := range all.Counts {
		messages[count.QueueName] = max(messages[count.QueueName], count.Messages)
	}
	return groups, messages, nil
}

// StreamReplica is a replica of a stream.
type StreamReplica struct {
	Node string `json:"node"`
	// IsLeader is true if the replica is the stream's current or most recent leader.
	IsLeader bool `json:"leads"`
	// NodeResponded is true if the node reported which replicas are running on it. Running is true if this
	// replica is one of them.
	NodeResponded bool `json:"answers"`
	Running       bool `json:"runs"`
	// Offset is the offset of the replica's last message. Committed is the last offset that the replica knows
	// to be committed. Each is -1 if there is no such message.
	Offset    int64 `json:"offset"`
	Committed int64 `json:"committed"`
}

// Streams returns the replicas of all streams. It uses a command-line tool, because neither the management
// API nor the metrics report a replica's offset, and RabbitMQ 3.10 does not even list a stream's nodes.
func (c *Client) Streams(ctx context.Context, node string) (map[QueueName][]StreamReplica, error) {
	var entries []struct {
		QueueName
		StreamReplica
	}
	if err := c.call(ctx, node, "streams", nil, &entries); err != nil {
		return nil, err
	}
	streams := map[QueueName][]StreamReplica{}
	for _, e := range entries {
		streams[e.QueueName] = append(streams[e.QueueName], e.StreamReplica)
	}
	return streams, nil
}
