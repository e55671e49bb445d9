package rabbitmq

import (
	"context"
	"fmt"
)

// The changes of a replica, in every series. Since 3.13 a new member of a quorum queue does not vote until it
// has caught up. A stream's replica is removed by the coordinator itself: before 4.0, rabbit_stream_queue
// refuses that for a node that does not run, so that a dead node could never leave.
const (
	addReplica = `ok = case {Type, lists:member({add_member, 5}, rabbit_quorum_queue:module_info(exports))} of
    {rabbit_stream_queue, _} -> rabbit_stream_queue:add_replica(VHost, Name, Node);
    {_, true} -> rabbit_quorum_queue:add_member(VHost, Name, Node, promotable, 30000);
    {_, false} -> rabbit_quorum_queue:add_member(VHost, Name, Node, 30000)
end.`
	removeReplica = `case Type of
    rabbit_stream_queue -> #{name := Stream} = amqqueue:get_type_state(Q),
        {ok, ok, _} = rabbit_stream_coordinator:delete_replica(Stream, Node), ok;
    _ -> ok = rabbit_quorum_queue:delete_member(VHost, Name, Node)
end.`
)

// ChangeReplica adds or removes a replica of a quorum queue or stream of any name, in any series. It takes a
// command-line tool, and so much longer than AddReplica and RemoveReplica.
func (c *Client) ChangeReplica(
	ctx context.Context, node string, queue QueueName, member string, add bool,
) error {
	change := removeReplica
	if add {
		change = addReplica
	}
	_, err := c.eval(ctx, node, fmt.Sprintf(`VHost = %s, Name = %s, Node = '%s', `+
		`{ok, Q} = rabbit_amqqueue:lookup(rabbit_misc:r(VHost, queue, Name)), Type = amqqueue:get_type(Q), %s`,
		binary(queue.VHost), binary(queue.Name), member, change))
	return err
}

// binary is an Erlang expression for a name, which may have quotes, or bytes that no argument can carry.
func binary(name string) string { return `base64:decode("` + encode(name) + `")` }
