package live

import (
	"cmp"
	"fmt"
	"net/url"
	"strings"
	"time"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/topology"
)

const (
	// newQueueDelay is for how long a new queue is left alone. RabbitMQ can lose the messages of a quorum queue
	// whose nodes are killed within about a second after it was declared.
	newQueueDelay = 5 * time.Second
	// quietPeriod is for how long no message may have been in the old queue before a move ends. That is several
	// times the interval of RabbitMQ's statistics.
	quietPeriod = 20 * time.Second
)

// Move is a queue whose messages and bindings go over to another one.
type Move struct {
	VHost, From, To string
	// New is what the other queue is declared as if it is not there; nil if it has to be there.
	New *definitions.Item
}

// notMovedError says that a queue is not moved, and why.
type notMovedError struct {
	ID  definitions.ID
	Why string
}

func (e *notMovedError) Error() string { return fmt.Sprintf("%s is not moved: %s", e.ID, e.Why) }

// moveState is what one look at a move saw. The next step follows from it alone, so that a move goes on from
// wherever it was interrupted.
type moveState struct {
	series   topology.Series
	from, to queueState
	// shovel is the queue that the shovel of the move leads to; empty if there is none.
	shovel string
	// back says that the shovel of a move in the other direction is still there.
	back bool
	// existed says that the new queue was there at some time, and age for how long this run has known it.
	existed bool
	age     time.Duration
	// quiet is for how long no message has been in the old queue.
	quiet time.Duration
}

// queueState is what a look saw of a queue.
type queueState struct {
	there bool
	rabbitmq.Queue
	// Messages and Bytes are what the queue holds, also what its consumers have not acknowledged. Messages may
	// be unknown.
	Messages int `json:"messages"`
	Bytes    int `json:"message_bytes"`
	// Stats counts what went through the queue.
	Stats struct {
		Delivered int  `json:"deliver_get"`
		Published rate `json:"publish_details"`
	} `json:"message_stats"`
	// Growth is that of Messages.
	Growth rate `json:"messages_details"`
	// PolicyName and OperatorPolicyName are the policies that apply to the queue; empty if none does.
	PolicyName         string `json:"policy"`
	OperatorPolicyName string `json:"operator_policy"`
	bindings           []definitions.Item
}

// rate is by how much a number has grown in a second.
type rate struct{ Rate float64 }

// step is what to do next: first create, then remove, or else wait. A step with nothing of these is the end.
type step struct {
	create, remove []definitions.Item
	// wait says what is still missing.
	wait string
}

// next decides what to do next.
//
// The new queue gets all bindings before the old one loses any. So each message goes to one of them at least,
// and those that arrive meanwhile go to both.
func (m Move) next(seen moveState) (step, error) {
	shovel := m.shovel(seen.series)
	if seen.back { // messages would go in a circle
		return step{remove: []definitions.Item{m.reversed().shovel(seen.series)}}, nil
	}
	if why := m.obstacle(seen); why != "" {
		if seen.shovel == m.To { // it would declare a queue again that is gone, or overfill one
			return step{remove: []definitions.Item{shovel}}, nil
		}
		return step{}, &notMovedError{m.ID(m.From), why}
	}
	if !seen.to.there {
		return step{create: []definitions.Item{*m.New}}, nil
	}
	if seen.age < newQueueDelay {
		return m.wait(seen, "%s is new: waiting a few seconds before using it", m.To), nil
	}
	if len(seen.from.bindings) > 0 {
		return step{create: m.missing(seen), remove: seen.from.bindings}, nil
	}
	empty := seen.from.Messages == 0
	switch quiet := empty && seen.quiet >= quietPeriod; {
	case quiet && seen.shovel == "":
		return step{}, nil
	case quiet:
		return step{remove: []definitions.Item{shovel}}, nil
	case seen.shovel == "":
		return step{create: []definitions.Item{shovel}}, nil
	case empty:
		return m.wait(seen, "%s is empty; waiting to see whether more messages arrive", m.From), nil
	case seen.from.Messages == unknown:
		return m.wait(seen, "RabbitMQ can't count the messages in %s at the moment", m.From), nil
	}
	return m.wait(seen, "%s holds %s", m.From, topology.Plural(seen.from.Messages, "message")), nil
}

// wait says what is still missing, and that consumers must hurry if messages expire in the new queue.
func (m Move) wait(seen moveState, format string, values ...any) step {
	what := fmt.Sprintf(format, values...)
	for _, name := range []string{"message-ttl", "max-age"} {
		if seen.to.has(name) {
			return step{wait: fmt.Sprintf("%s. Move the consumers to %s now: messages expire there (%s)", what, m.To,
				name)}
		}
	}
	return step{wait: what}
}

// ID names one of the queues.
func (m Move) ID(queue string) definitions.ID {
	return definitions.ID{Kind: definitions.Queue, VHost: m.VHost, Name: queue}
}

// reversed is the move in the other direction.
func (m Move) reversed() Move { return Move{VHost: m.VHost, From: m.To, To: m.From} }

// missing are the bindings that the new queue does not have yet.
func (m Move) missing(seen moveState) []definitions.Item {
	there := map[definitions.ID]bool{}
	for _, binding := range seen.to.bindings {
		there[binding.ID] = true
	}
	var missing []definitions.Item
	for _, binding := range seen.from.bindings {
		if moved := binding.LeadingTo(m.To); !there[moved.ID] {
			missing = append(missing, moved)
		}
	}
	return missing
}

// shovel is the shovel that moves the messages.
func (m Move) shovel(series topology.Series) definitions.Item {
	return shovel(m.VHost, "warren-move-"+m.From, here(m.VHost), m.From, here(m.VHost), m.To, series)
}

// here is the address by which a shovel reaches a virtual host of its own cluster.
func here(vhost string) string { return "amqp:///" + url.PathEscape(vhost) }

// shovel returns a shovel from a queue at some addresses to another. It takes a message from the first when
// the second has confirmed it.
func shovel(
	vhost, name string, fromURI any, from string, toURI any, to string, series topology.Series,
) definitions.Item {
	value := map[string]any{
		"src-uri": fromURI, "src-queue": from, "dest-uri": toURI, "dest-queue": to, "ack-mode": "on-confirm",
	}
	if series.HasPredeclaredQueues() { // else it would declare a queue again that somebody deletes
		value["src-predeclared"], value["dest-predeclared"] = true, true
	}
	return definitions.NewItem(definitions.Parameter,
		map[string]any{"component": "shovel", "vhost": vhost, "name": name, "value": value})
}

// afterwards says what is left to do by hand once the old queue stays empty. owned says whether the
// application's files had it.
func (m Move) afterwards(seen moveState, owned bool) []string {
	var left []string
	if policy := seen.from.PolicyName; policy != "" && policy != seen.to.PolicyName {
		left = append(left, fmt.Sprintf("The policy %s applies to %s, and not to %s. Change its pattern if it "+
			"should.", policy, m.From, m.To))
	}
	if owned {
		left = append(left, fmt.Sprintf("Write %s instead of %s in the application's files, also in bindings. "+
			"Otherwise `warren up` binds the old queue again.", m.To, m.From))
	}
	left = append(left,
		fmt.Sprintf("Programs that publish to %s by its name must use %s, and so must dead-letter routing keys.",
			m.From, m.To),
		fmt.Sprintf("Move the consumers of %s to %s.", m.From, m.To),
		fmt.Sprintf("If %s has got messages by then, run the same command again.", m.From))
	if owned {
		return append(left, fmt.Sprintf("Then run `warren up --prune`, which deletes %s.", m.From))
	}
	return append(left, fmt.Sprintf("Then delete %s in the management interface.", m.From))
}

// obstacle says why the queue can't be moved, or can't be moved on; empty if it can.
func (m Move) obstacle(seen moveState) string {
	from, to := seen.from, seen.to
	refuses := to.Type == topology.ClassicQueue || to.rejects()
	switch {
	case m.From == m.To:
		return "the new queue needs another name"
	case !from.there:
		return "it does not exist"
	case seen.shovel != "" && seen.shovel != m.To:
		return fmt.Sprintf("it is already being moved to %s: finish that move first", seen.shovel)
	case from.Type == topology.StreamQueue:
		return "it is a stream, and reading a stream does not empty it. Send new messages to another stream, " +
			"read this one to its end, and delete it"
	case from.Exclusive || from.AutoDelete:
		return "RabbitMQ deletes it, with its messages, when its last client leaves"
	case !to.there && seen.existed:
		return fmt.Sprintf("%[1]s is gone, with its bindings and messages, and new messages may reach no queue. "+
			"Declare %[1]s again and bind it; `warren up` does that if the application's files have it. Then "+
			"run the same command again", m.To)
	case !to.there && m.New == nil:
		return fmt.Sprintf("%s does not exist. Either write it in the application's files, or name its type "+
			"with --type", m.ID(m.To))
	case m.New != nil && m.New.QueueType() != "" && m.New.QueueType() != to.Type:
		return fmt.Sprintf("%s is there already, as a %s queue: choose another name", m.ID(m.To), to.Type)
	case seen.series.DropsReturnedMessages() && from.Type == topology.QuorumQueue && refuses:
		return fmt.Sprintf("%s may refuse messages, and before RabbitMQ 4.3 a quorum queue drops a message that "+
			"comes back too often. Make the new queue a quorum queue without x-overflow and limits", m.To)
	}
	if why := m.vanishes(seen); why != "" {
		return why
	}
	return m.lacksCapacity(seen)
}

// vanishes says why the new queue may not stay. RabbitMQ confirms a message that reaches no queue, and the
// shovel then takes it from the old one.
func (m Move) vanishes(seen moveState) string {
	to := seen.to
	switch {
	case to.has("expires"):
		return fmt.Sprintf("RabbitMQ deletes %s, with its messages, if nobody consumes from it for a while. "+
			"Declare it without x-expires, and let no policy set expires", m.To)
	case to.Type == topology.ClassicQueue && !to.Durable && !to.Exclusive:
		return fmt.Sprintf("%s is not durable, and is gone with its messages when its node restarts. Choose a "+
			"durable queue", m.To)
	case to.AutoDelete || to.Exclusive:
		return fmt.Sprintf("RabbitMQ deletes %s, with its messages, when its last client leaves. Choose a queue "+
			"that stays", m.To)
	case seen.series.LosesClassicQueues() && to.Type == topology.ClassicQueue && seen.age >= newQueueDelay &&
		!to.has("ha-mode"): // the policy is known a moment after the queue
		return fmt.Sprintf("%s is a classic queue without mirrors. RabbitMQ %s loses messages for it while its "+
			"node is down. Move to a quorum queue instead", m.To, seen.series)
	}
	return ""
}

// lacksCapacity says that the new queue would drop messages when it is full, or has no room for them; empty
// if it has enough.
func (m Move) lacksCapacity(seen moveState) string {
	for _, bound := range []struct {
		name       string
		has, comes int
	}{
		{"max-length", seen.to.Messages, seen.from.Messages},
		{"max-length-bytes", seen.to.Bytes, seen.from.Bytes},
	} {
		limit, limited := seen.to.limit(bound.name)
		if limited && !seen.to.rejects() {
			return fmt.Sprintf("%s has a %s, and drops messages when it is full. Declare it with x-overflow: "+
				"reject-publish, or without a limit", m.To, bound.name)
		}
		full := bound.has+bound.comes > limit
		if seen.shovel != "" { // statistics are seconds old, and count what was moved since in both queues
			full = bound.has >= limit
		}
		if limited && full && bound.comes > 0 {
			return fmt.Sprintf("%s has a %s of %d and holds %d, and %d more are to come. Let consumers make room "+
				"there first", m.To, bound.name, limit, max(bound.has, 0), bound.comes)
		}
	}
	return ""
}

// limit is the lower one of the limits that an argument and a policy set.
func (q queueState) limit(name string) (limit int, limited bool) {
	for _, value := range []any{q.Arguments["x-"+name], q.Policy[name]} {
		if n, isNumber := definitions.NormalNumber(value).(int64); isNumber && (!limited || int(n) < limit) {
			limit, limited = int(n), true
		}
	}
	return limit, limited
}

// has reports whether an argument or a policy sets something.
func (q queueState) has(name string) bool {
	return q.Arguments["x-"+name] != nil || q.Policy[name] != nil
}

// rejects reports whether the queue refuses messages when it is full, and drops none.
func (q queueState) rejects() bool {
	argument, policy := definitions.Text(q.Arguments["x-overflow"]), definitions.Text(q.Policy["overflow"])
	if q.Type == topology.QuorumQueue { // there, policies win
		return strings.HasPrefix(cmp.Or(policy, argument), "reject")
	}
	return strings.HasPrefix(cmp.Or(argument, policy), "reject")
}
