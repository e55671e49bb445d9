package rabbitmq

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

// AddReplica adds a member to a quorum queue, from 3.13 on. It begins as one that may not vote until it has
// caught up.
func (c *Client) AddReplica(ctx context.Context, node string, queue QueueName, member string) error {
	return c.Do(ctx, node, c.config.Timeout, http.MethodPost, quorumPath(queue)+"/replicas/add",
		map[string]string{"node": member}, nil)
}

// RemoveReplica removes a member of a quorum queue, from 3.13 on.
func (c *Client) RemoveReplica(ctx context.Context, node string, queue QueueName, member string) error {
	return c.Do(ctx, node, c.config.Timeout, http.MethodDelete, quorumPath(queue)+"/replicas/delete",
		map[string]string{"node": member}, nil)
}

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

// Transfer makes another member of a quorum queue its leader.
type Transfer struct {
	Queue QueueName
	// To is the node of the new leader.
	To string
}

const (
	// transfersAtOnce is how many leaders are handed over at a time. Each hand-over is an election, and its
	// queue stands still until that ends. More at once make each of them slower.
	transfersAtOnce = 32
	// transferBytes is how long the list of one call may get. Linux limits an argument to 128 KiB.
	transferBytes = 120 << 10
)

// TransferLeadership asks the leaders of quorum queues on a node to hand over, and waits until each has done
// so or failed. No endpoint and no command does that. A queue that keeps its leader does not hold up the
// others. The error says why some leaders stayed.
func (c *Client) TransferLeadership(ctx context.Context, node string, transfers []Transfer) error {
	var failures []error
	for len(transfers) > 0 {
		var list []string
		for size := 0; len(transfers) > 0 && size < transferBytes; transfers = transfers[1:] {
			t := transfers[0] // names are in base64, which needs no quoting
			item := fmt.Sprintf(`{"%s","%s",'%s'}`, encode(t.Queue.VHost), encode(t.Queue.Name), t.To)
			list, size = append(list, item), size+len(item)+1
		}
		output, err := c.eval(ctx, node, fmt.Sprintf(transferExpression, transfersAtOnce, strings.Join(list, ",")))
		if kept := strings.Join(strings.Fields(output), " "); err == nil && kept != "[]" {
			err = fmt.Errorf("not every queue has another leader: %s", kept)
		}
		failures = append(failures, err)
	}
	return errors.Join(failures...)
}

// transferExpression hands over leaders, each in its own process, and returns what went wrong. It starts the
// next one when one has ended. While messages flow, the next leader may lack the latest ones. Then it is
// asked again: stopping the leader instead may cause an election that nobody wins.
const transferExpression = `` +
	`Ask = fun Ask(Queue, To, Left) -> case rabbit_quorum_queue:transfer_leadership(Queue, To) of ` +
	`{_, not_up_to_date} when Left > 0 -> timer:sleep(10), Ask(Queue, To, Left - 1); ` +
	`Answer -> Answer end end, ` +
	`Run = fun Run([], 0) -> []; ` +
	`Run([{V, Q, N} | Rest], Running) when Running < %d -> spawn_monitor(fun() -> ` +
	`{ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(base64:decode(V), queue, base64:decode(Q))), ` +
	`exit({answer, Ask(Queue, N, 100)}) end), Run(Rest, Running + 1); ` +
	`Run(Rest, Running) -> receive {'DOWN', _, process, _, Why} -> [Why | Run(Rest, Running - 1)] ` +
	`after 10000 -> [late] end end, ` +
	`[End || End <- Run([%s], 0), case End of {answer, {ok, _}} -> false; {answer, {migrated, _}} -> false; ` +
	`_ -> true end].`

func encode(name string) string { return base64.StdEncoding.EncodeToString([]byte(name)) }
