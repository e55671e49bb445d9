package rabbitmq

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
)

// eval evaluates an Erlang expression on a node.
func (c *Client) eval(ctx context.Context, node, expression string, options ...string) (string, error) {
	return c.config.Tools.Run(ctx, Command{Tool: CTL, Node: node,
		Args: slices.Concat([]string{"eval"}, options, []string{expression})})
}

// evalJSON decodes the value of an Erlang expression. The tool prints the value itself or, as 4.3 does, an
// object that has it under "value".
func (c *Client) evalJSON(ctx context.Context, node, expression string, into any) error {
	output, err := c.eval(ctx, node, expression, "--formatter", "json")
	if err != nil {
		return err
	}
	value := []byte(output)
	var wrapped struct{ Value json.RawMessage }
	if err := json.Unmarshal(value, &wrapped); err == nil && wrapped.Value != nil {
		value = wrapped.Value
	}
	if err := json.Unmarshal(value, into); err != nil {
		return fmt.Errorf("read what %s eval prints on %s: %w", CTL, node, err)
	}
	return nil
}

// allGroups asks the replicas of all quorum queues on all running nodes twice. Nodes that do not answer in
// time are missing. It also says how many messages the queues of all types have reported last.
//
// An answer has a column for each of Ra's metrics, in the order of the queues, and the node writes the JSON.
// Both keep the work out of Erlang's interpreter and the tool's formatter, which need seconds for thousands
// of queues.
//
// Since RabbitMQ 3.13, Ra's metrics are up to date, and can be read on a node that still boots, which may
// lead queues already. Before, only the process of a replica itself knows its state, and does not answer
// while it recovers; what it publishes is up to five seconds old.
//
//nolint:lll // a script
const allGroups = `_ = code:ensure_loaded(ra),
{Queues, Servers} = lists:unzip([{amqqueue:get_name(Q), element(1, amqqueue:get_pid(Q))} ||
    Q <- rabbit_amqqueue:list(), amqqueue:get_type(Q) =:= rabbit_quorum_queue]),
ForAll = fun(Value) -> lists:duplicate(length(Queues), Value) end,
Process = fun(Server) ->
    try
        {status, _, _, [_, _, _, _, Status]} = sys:get_status(Server),
        #{commit_index := Commit, log := #{last_index := Last} = Log} = proplists:get_value(ra_server_state, Status),
        #{state => proplists:get_value(raft_state, Status), membership => voter, commit_index => Commit,
          last_written_index => Last, snapshot_index => maps:get(snapshot_index, Log, '')}
    catch
        exit:{noproc, _} -> #{state => noproc};
        _:_ -> #{state => unknown}
    end
end,
{Nodes, Ask} = case erlang:function_exported(ra, key_metrics, 1) of
    true -> {[node() | nodes()], fun(Node, Members) -> rpc:call(Node, lists, map, [fun ra:key_metrics/1, Members], 10000) end};
    false -> {rabbit_nodes:all_running(), fun(_, Members) -> lists:map(Process, Members) end}
end,
Look = fun(Keys) ->
    [maps:from_list([{node, Node} | [{Key, lists:zipwith3(fun maps:get/3, ForAll(Key), All, ForAll(''))} || Key <- Keys]]) ||
        Node <- Nodes, All <- [Ask(Node, lists:zip(Servers, ForAll(Node)))], is_list(All)]
end,
First = Look([commit_index, term]),
Second = Look([commit_index, term, state, membership, last_written_index, snapshot_index]),
Counts = [#{vhost => VHost, name => Name, messages => Messages} || Node <- Nodes,
    All <- [rpc:call(Node, ets, tab2list, [queue_coarse_metrics], 10000)], is_list(All),
    {{resource, VHost, queue, Name}, _, _, Messages, _} <- All],
#{json => iolist_to_binary(rabbit_json:encode(#{first => First, second => Second, counts => Counts,
    queues => [#{vhost => VHost, name => Name} || {resource, VHost, queue, Name} <- Queues]}))}.`

// QuorumGroups returns the members of all quorum queues, and the messages of queues of all types, in any
// series. Nodes without a replica of a queue are among its members, as ones on which it does not run.
//
// It takes a command-line tool, which calls each node three times. A list with totals by the management API
// calls the nodes several times for each quorum queue.
func (c *Client) QuorumGroups(
	ctx context.Context, node string,
) (groups map[QueueName]Group, messages map[QueueName]int, err error) {
	var printed struct{ JSON string }
	if err := c.evalJSON(ctx, node, allGroups, &printed); err != nil {
		return nil, nil, err
	}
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
	if err := json.Unmarshal([]byte(printed.JSON), &all); err != nil {
		return nil, nil, fmt.Errorf("read the quorum queues of %s: %w", node, err)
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

// allStreams asks the replicas of all streams twice. The committed offset is from the first answers. So a
// replica of a busy stream that keeps up is not reported as behind.
//
//nolint:lll // a script
const allStreams = `Ask = fun() ->
    [{Node, All} || Node <- rabbit_nodes:all_running(),
        All <- [rpc:call(Node, osiris_counters, overview, [], 10000)], is_map(All)]
end,
Running = fun(Answers) ->
    maps:from_list([{{Queue, Node}, Counters} || {Node, All} <- Answers,
        {{Kind, Queue}, Counters} <- maps:to_list(All), Kind =:= osiris_writer orelse Kind =:= osiris_replica])
end,
Before = Running(Ask()), Answers = Ask(), Runs = Running(Answers),
[#{vhost => VHost, name => Name, node => Node, leads => Node =:= maps:get(leader_node, Stream, none),
   answers => lists:keymember(Node, 1, Answers),
   runs => maps:is_key({Queue, Node}, Runs), offset => maps:get(offset, Counters, -1),
   committed => maps:get(committed_offset, maps:get({Queue, Node}, Before, #{}), -1)} ||
    Q <- rabbit_amqqueue:list(), amqqueue:get_type(Q) =:= rabbit_stream_queue,
    {resource, VHost, queue, Name} = Queue <- [amqqueue:get_name(Q)], Stream <- [amqqueue:get_type_state(Q)],
    Node <- maps:get(nodes, Stream, []), Counters <- [maps:get({Queue, Node}, Runs, #{})]].`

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
	if err := c.evalJSON(ctx, node, allStreams, &entries); err != nil {
		return nil, err
	}
	streams := map[QueueName][]StreamReplica{}
	for _, e := range entries {
		streams[e.QueueName] = append(streams[e.QueueName], e.StreamReplica)
	}
	return streams, nil
}
