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

// allGroups asks the replicas of all quorum queues on all running nodes twice. The second answers have the
// same fields as the status of a single queue. Nodes that do not answer in time are missing. Further entries
// say how many messages the queues of all types have reported last.
//
// Since RabbitMQ 3.13, Ra's metrics are up to date. Before, only the process of a replica itself knows its
// state; what it publishes is up to five seconds old.
//
//nolint:lll // a script
const allGroups = `_ = code:ensure_loaded(ra),
Queues = [{amqqueue:get_name(Q), element(1, amqqueue:get_pid(Q))} || Q <- rabbit_amqqueue:list(),
    amqqueue:get_type(Q) =:= rabbit_quorum_queue],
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
Ask = case erlang:function_exported(ra, key_metrics, 1) of
    true -> fun(Node, Servers) -> rpc:call(Node, lists, map, [fun ra:key_metrics/1, Servers], 10000) end;
    false -> fun(_, Servers) -> lists:map(Process, Servers) end
end,
Look = fun() ->
    [{Queue, Node, Metrics} || Node <- rabbit_nodes:all_running(),
        All <- [Ask(Node, [{Server, Node} || {_, Server} <- Queues])], is_list(All),
        {{Queue, _}, Metrics} <- lists:zip(Queues, All)]
end,
First = Look(),
Highest = fun(Key) -> lists:foldl(fun({Queue, _, Metrics}, Known) ->
    case maps:get(Key, Metrics, '') of
        N when is_integer(N) -> Known#{Queue => max(N, maps:get(Queue, Known, -1))};
        _ -> Known
    end
end, #{}, First) end,
Committed = Highest(commit_index), Terms = Highest(term),
[#{vhost => VHost, name => Name, committed => maps:get(Queue, Committed, ''), 'Node Name' => Node,
   'Raft State' => maps:get(state, M), 'Membership' => maps:get(membership, M, ''),
   'Last Written' => maps:get(last_written_index, M, ''), 'Snapshot Index' => maps:get(snapshot_index, M, ''),
   'Commit Index' => maps:get(commit_index, M, ''), 'Term' => maps:get(term, M, ''),
   before => maps:get(Queue, Terms, '')} ||
    {{resource, VHost, queue, Name} = Queue, Node, M} <- Look()] ++
[#{vhost => VHost, name => Name, messages => Messages} || Node <- rabbit_nodes:all_running(),
    All <- [rpc:call(Node, ets, tab2list, [queue_coarse_metrics], 10000)], is_list(All),
    {{resource, VHost, queue, Name}, _, _, Messages, _} <- All].`

// QuorumGroups returns the members of all quorum queues, and the messages of queues of all types, in any
// series. Nodes without a replica of a queue are among its members, as ones on which it does not run.
//
// It takes a command-line tool, which calls each node once. A list with totals by the management API calls
// the nodes several times for each quorum queue.
func (c *Client) QuorumGroups(
	ctx context.Context, node string,
) (groups map[QueueName]Group, messages map[QueueName]int, err error) {
	var entries []struct {
		QueueName
		Replica
		Committed, Before Index
		Messages          *int
	}
	if err := c.evalJSON(ctx, node, allGroups, &entries); err != nil {
		return nil, nil, err
	}
	groups, messages = map[QueueName]Group{}, map[QueueName]int{}
	for _, e := range entries {
		if e.Messages != nil { // a former leader may still have an entry
			messages[e.QueueName] = max(messages[e.QueueName], *e.Messages)
		} else {
			groups[e.QueueName] = Group{append(groups[e.QueueName].Replicas, e.Replica), e.Committed, e.Before}
		}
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
