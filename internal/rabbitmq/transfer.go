package rabbitmq

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
)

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
