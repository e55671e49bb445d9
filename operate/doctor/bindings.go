package doctor

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"warren/internal/english"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
)

const (
	// maxBindingLookups is the number of queues whose bindings a check reads, because a node that is down can
	// have had thousands of queues.
	maxBindingLookups = 100
	// maxListedExchanges is the number of exchanges that a problem names.
	maxListedExchanges = 3
)

// findBlockedExchanges finds the exchanges that route to a classic queue that is down. RabbitMQ refuses such
// a publish, even if other queues have stored the message.
func (c *serviceCheck) findBlockedExchanges(ctx context.Context) {
	nodes := c.status.respondingNodes()
	blocked := map[plan.QueueID][]string{}
	for i := range c.status.Queues {
		q := &c.status.Queues[i]
		if len(nodes) == 0 || len(blocked) == maxBindingLookups {
			break
		}
		if !q.Down() || rabbitmq.IsUnaddressable(q.VHost) || rabbitmq.IsUnaddressable(q.Name) {
			continue
		}
		var bindings []struct{ Source string }
		path := "queues/" + url.PathEscape(q.VHost) + "/" + url.PathEscape(q.Name) + "/bindings?columns=source"
		if err := c.cluster.Get(ctx, nodes[0], path, &bindings); err != nil && !rabbitmq.IsNotFound(err) {
			c.couldNot("find out which exchanges route to the queues that are down: %v", err)
			break
		}
		var exchanges []string
		for _, b := range bindings {
			if b.Source != "" { // The default exchange routes to one queue at a time.
				exchanges = append(exchanges, b.Source)
			}
		}
		slices.Sort(exchanges)
		blocked[q.QueueID] = slices.Compact(exchanges)
	}
	c.blockedExchanges = blocked
}

// blockedExchangesNote returns a clause that names the exchanges that a queue blocks, or "".
func (s *Status) blockedExchangesNote(q *plan.Queue) string {
	exchanges := s.service.blockedExchanges[q.QueueID]
	noun := "exchange"
	if len(exchanges) > 1 {
		noun = "exchanges"
	}
	return reportIf(len(exchanges) > 0, ", so publishes to the %s %s fail if they match its bindings", noun,
		strings.Join(english.Truncate(exchanges, maxListedExchanges), ", "))
}

// unbindExpression removes the bindings of the queue _2 in the virtual host _1, and returns them. The names
// are arguments of `rabbitmqctl eval`, so they are never parsed as code.
const unbindExpression = `[{rabbit_binding:remove(B, <<"warren">>), B} || ` +
	`B <- rabbit_binding:list_for_destination(rabbit_misc:r(_1, queue, _2)), ` +
	`element(4, element(2, B)) =/= <<>>].`

// unbindCommands returns the steps that let publishes succeed while a queue stays down.
func (e *Examination) unbindCommands(q *plan.Queue) []string {
	return []string{
		"# If the queue cannot come back soon, remove its bindings, so that publishes succeed. It keeps its",
		"# messages, but misses all new ones until you restore the bindings that this command prints:",
		dockerExec(e.anyNode(), "rabbitmqctl", "eval", "--", unbindExpression, q.VHost, q.Name),
	}
}
