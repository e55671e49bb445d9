package plan

import (
	"fmt"
	"slices"
	"strings"

	"warren/internal/english"
)

// LossCause is the reason why an action would discard the messages of a queue.
type LossCause string

// The causes of a [Loss].
const (
	// Transient messages in a durable classic queue do not survive a restart of its node.
	Transient LossCause = "transient"
	// NotDurable means that the queue does not survive a restart of its node.
	NotDurable LossCause = "not_durable"
	// OverLimit means that a classic queue would drop its oldest messages when it starts, although its overflow
	// mode is reject-publish.
	OverLimit LossCause = "over_limit"
	// Delayed messages are going to be dead-lettered to a classic queue, and are dropped if its node is stopped
	// at that moment.
	Delayed LossCause = "delayed"
	// Silent means that a running classic queue does not say what it contains.
	Silent LossCause = "silent"
	// QueueStopped means that a classic queue has already stopped, so that its messages cannot be saved.
	QueueStopped LossCause = "stopped"
	// Deleted means that the queue would be deleted.
	Deleted LossCause = "deleted"
	// Truncated means that the queue would get a length limit that is below its length.
	Truncated LossCause = "truncated"
)

// Uncounted is the number of messages of a queue that cannot be counted.
const Uncounted = -1

// Loss describes the messages of one queue that an action would discard.
type Loss struct {
	QueueID
	Cause LossCause `json:"cause"`
	// Messages is the number of messages that would be discarded, or [Uncounted].
	Messages int `json:"messages"`
	// Bytes is the size of all the queue's messages, and Consumers is the number of its consumers.
	Bytes     int64 `json:"bytes,omitempty"`
	Consumers int   `json:"consumers,omitempty"`
	// Departed is the number of messages that have left a classic queue so far. Only its growth has a meaning.
	Departed int64 `json:"departed,omitempty"`
	// Expiring is true if the queue's first message has a TTL.
	Expiring bool `json:"expiring,omitempty"`
	// Target is the queue that [Delayed] messages are going to.
	Target QueueID `json:"target,omitzero"`
}

func (l Loss) String() string {
	messages := english.Plural(l.Messages, "message")
	if l.Messages == Uncounted {
		messages = "an unknown number of messages"
	}
	switch l.Cause {
	case Transient:
		return fmt.Sprintf("%s of %s", english.Plural(l.Messages, "transient message"), l.QueueID)
	case NotDurable:
		return fmt.Sprintf("%s of %s, which is not durable", messages, l.QueueID)
	case OverLimit, Truncated:
		return fmt.Sprintf("%s over the length limit of %s", messages, l.QueueID)
	case Delayed:
		return fmt.Sprintf("%s of %s on the way to the classic queue %q", messages, l.QueueID, l.Target.Name)
	case Silent:
		return fmt.Sprintf("%s of %s, which does not answer", messages, l.QueueID)
	case QueueStopped:
		return fmt.Sprintf("any transient or excess messages of %s, which has stopped", l.QueueID)
	default:
		return fmt.Sprintf("%s of %s", messages, l.QueueID)
	}
}

// remedies says how to avoid each kind of loss.
var remedies = map[LossCause]string{
	Transient: "A classic queue only keeps persistent messages (delivery mode 2) when its node restarts: have " +
		"the others consumed, or move them to a quorum queue with `warren move-queue`.",
	NotDurable: "A queue that is not durable ends with its node: have its messages consumed, or move them " +
		"to a quorum queue with `warren move-queue`.",
	OverLimit: "A classic queue that restarts drops the messages over its length limit, even with " +
		"reject-publish: pause its publishers until its ready and unacknowledged messages fit, or raise the " +
		"limit with `warren declare`.",
	Delayed: "RabbitMQ drops a message that is dead-lettered to a classic queue whose node is stopped: wait " +
		"until the delay queue is empty, or turn its target into a quorum queue with `warren move-queue`.",
	Silent:    "Run `warren doctor` to see why a queue does not answer.",
	Deleted:   "Have the messages consumed, or move them with `warren move-queue`.",
	Truncated: "Have the messages consumed, or choose a higher limit.",
}

// Losses is the answer to the question what an action would discard. The action is safe if it is empty.
type Losses []Loss

// String lists the first few losses.
func (losses Losses) String() string { return strings.Join(english.Truncate(losses, maxListed), "; ") }

// Messages returns the number of messages that could be counted.
func (losses Losses) Messages() (total int) {
	for _, l := range losses {
		total += max(0, l.Messages)
	}
	return total
}

// Remedies returns a sentence for each cause, which says how to avoid the loss.
func (losses Losses) Remedies() (sentences []string) {
	for _, l := range losses {
		if remedy, known := remedies[l.Cause]; known && !slices.Contains(sentences, remedy) {
			sentences = append(sentences, remedy)
		}
	}
	return sentences
}

// Unattended reports whether some of the messages have neither a consumer nor a TTL, so that waiting is
// unlikely to save them.
func (losses Losses) Unattended() bool {
	return slices.ContainsFunc(losses, func(l Loss) bool { return l.Consumers == 0 && !l.Expiring })
}

// Persisting returns those of the losses that waiting may not avoid, given a later answer to the same
// question. A loss can be avoided if it has ended. So can that of transient messages in a queue that messages
// are leaving, because the queue keeps new messages once its restart is imminent.
func (losses Losses) Persisting(later Losses) (persisting Losses) {
	type key struct {
		QueueID
		LossCause
	}
	departed := map[key]int64{}
	for _, l := range losses {
		departed[key{l.QueueID, l.Cause}] = l.Departed
	}
	for _, l := range later {
		before, existed := departed[key{l.QueueID, l.Cause}]
		if existed && (l.Cause != Transient || l.Departed == before) {
			persisting = append(persisting, l)
		}
	}
	return persisting
}

// RestartMayDiscard reports whether it is necessary to ask a node what its restart would discard. Replicated
// queues keep their messages, and temporary queues are meant to end with their clients' connections.
func RestartMayDiscard(s State, node NodeName) bool {
	n, _ := s.Node(node)
	isAtRisk := func(q Queue) bool { return q.Type == Classic && !q.temporary() && q.HasReplicaOn(node) }
	mayBeRunning := n.Running() || n.State == StateUnknown
	return mayBeRunning && (!s.QueuesKnown || slices.ContainsFunc(s.Queues, isAtRisk))
}

// temporary reports whether RabbitMQ deletes the queue when its clients have gone.
func (q *Queue) temporary() bool { return q.Exclusive || q.AutoDelete }
