package rabbitmq

import (
	"context"

	"warren/internal/rabbitmq/erlang"
)

// call calls a function of warren_node.erl on a node, and decodes its result into a value unless that is nil.
func (c *Client) call(ctx context.Context, node, function string, argument, result any) error {
	evaluate := func(ctx context.Context, script string) (string, error) {
		return c.config.Tools.Run(ctx, Command{Tool: CTL, Node: node, Args: []string{"eval"}, Input: script})
	}
	return erlang.Node(function, argument).Run(ctx, evaluate, result)
}

// QuorumGroups returns the members of all quorum queues, and the messages of queues of all types, in any
// series. Nodes without a replica of a queue are among its members, as ones on which it does not run.
//
// It takes a command-line tool, which calls each node three times. A list with totals by the management API
// calls the nodes several times for each quorum queue.
func (c *Client) QuorumGroups(
	ctx context.Context, node string,
) (groups map[QueueName]Group, messages map[QueueName]int, err error) {
	var all struct {
		Queues        []QueueName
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
	groups, messages = map[QueueName]Group{}, map[QueueName]int{}
	for i, queue := range all.Queues {
		var first, second []Replica
		for _, a := range all.First {
			first = append(first, Replica{CommitIndex: a.Commit[i], Term: a.Term[i]})
		}
		for _, a := range all.Second {
			second = append(second, Replica{Node: a.Node, State: a.State[i], Membership: a.Membership[i],
				LastWritten: a.Written[i], SnapshotIndex: a.Snapshot[i], CommitIndex: a.Commit[i], Term: a.Term[i]})
		}
		groups[queue] = GroupOf(first).Again(second)
	}
	for _, count := range all.Counts { // a former leader may still have an entry
		messages[count.QueueName] = max(messages[count.QueueName], count.Messages)
	}
	return groups, messages, nil
}

// StreamReplica is a replica of a stream.
type StreamReplica struct {
	Node string `json:"node"`
	// Leads reports whether the replica leads the stream, or led it last.
	Leads bool `json:"leads"`
	// Answers reports whether the node said which replicas run on it, and Runs whether this one does.
	Answers bool `json:"answers"`
	Runs    bool `json:"runs"`
	// Offset is that of the last message the replica has, Committed that of the last one it knows to be
	// committed; -1 if there is none.
	Offset    int64 `json:"offset"`
	Committed int64 `json:"committed"`
}

// Streams returns the replicas of all streams. It takes a command-line tool: neither the management API nor
// the metrics say how far a replica is, and 3.10 does not even say which nodes have one.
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
