package migrate

import (
	"fmt"

	"warren/internal/terminal"
	"warren/topology"
)

// situation is everything that determines whether one old queue should be linked.
type situation struct {
	// from is the old queue, and to is the queue of the same name in the stack.
	from, to queue
	// linked is set if the queue has a link to the stack already.
	linked bool
	// vhostInUse is set if applications are connected to the queue's virtual host in the old cluster.
	vhostInUse bool
	// requested is set if the operator has named the queue with --move or --move-all.
	requested bool
	sample    sample
	// maxMessageSize is the stack's limit, or 0 if it is not known yet.
	maxMessageSize int64
}

// decision says what to do about one old queue.
type decision struct {
	link bool
	// needsSample means that some of the queue's messages must be looked at before it can be decided.
	needsSample bool
	// needsDeclaration means that the queue must be declared in the stack first.
	needsDeclaration bool
	// reason says why the queue is not linked, and what the operator can do about it.
	reason string
}

const runStart = "run `warren migrate start`"

func (s snapshot) situation(from queue, options Options) situation {
	l, linked := s.links[from.id()]
	return situation{
		from: from, to: s.stack.queues[from.id()], linked: linked && !l.back,
		vhostInUse: s.old.hasClientsIn(from.VHost), requested: options.moves(from.Name),
		sample: s.samples[from.id()], maxMessageSize: s.record.MaxMessageSize,
	}
}

// decide decides whether an old queue should be linked. The first group of rules prevents certain harm, and
// also removes existing links. The second group prevents possible harm, so the operator can overrule it, and
// it does not apply to a queue that is linked already.
func decide(s situation) decision {
	from, to := s.from, s.to
	consumedInStack := to.consumers > 0 || to.wasPolled()
	approved := s.linked || s.requested
	orMove := ", or link it with `warren migrate start " + terminal.ShellJoin("--move", from.Name) + "`"

	switch {
	case from.immovable() != "":
		return decision{reason: "it " + from.immovable()}
	case from.consumers > 0:
		return decision{reason: "move its consumers"}
	case from.isPolled() && (!s.linked || from.Stats.GetEmptyRate.Rate > 0):
		// Right after linking, the statistics show the sample as polling. A real consumer finds the queue empty.
		return decision{reason: "move the consumers that poll it with basic.get"}
	case from.Messages == unknown:
		return decision{link: s.linked && to.exists,
			reason: "the old cluster cannot count its messages: check the node that hosts it"}
	case from.isDelayQueue() && !consumedInStack && !approved:
		// Moving its messages would restart their TTL. Here they expire on time, and are dead-lettered to a
		// queue that has a link of its own.
		return decision{reason: "it is a delay queue: wait for its messages to expire in the old cluster" + orMove}
	case from.isDelayQueue() && !consumedInStack && (from.has("expires") || to.has("expires")):
		// Their TTL would start again, but not the time after which the stack deletes the queue.
		return decision{
			reason: "it is a delay queue that expires: wait for its messages to expire in the old cluster",
		}
	case !to.exists:
		return decision{needsDeclaration: true, reason: "it is not in the stack: " + runStart}
	case to.immovable() != "":
		return decision{reason: "the stack's queue of this name " + to.immovable()}
	case to.Messages == unknown:
		// A queue that is down may reject messages, which the link then gives back again and again.
		return decision{link: s.linked && !from.dropsRequeued(),
			reason: "the stack cannot count the messages in its queue: run `warren doctor` if that lasts"}
	case blocker(from, to) != "":
		return decision{reason: blocker(from, to)}
	case s.hasOversizeMessage():
		return decision{reason: fmt.Sprintf("it holds a message that is larger than the stack's limit of %d "+
			"bytes: raise max_message_size in warren:rabbitmqConf", s.maxMessageSize)}
	case s.linked:
		return decision{link: true}
	}

	if !approved {
		if doubt := s.doubt(consumedInStack); doubt != "" {
			return decision{reason: doubt + orMove}
		}
	}
	checksReplies := s.vhostInUse && !approved
	checksSizes := s.mayHaveOversizeMessage() && from.canSample() && from.sampleSize() == from.Ready
	switch {
	case (checksReplies || checksSizes) && from.Ready > 0 && !s.sample.Taken:
		return decision{needsSample: true, reason: "its messages have not been checked yet: " + runStart}
	case checksReplies && !s.sample.Taken:
		return decision{reason: "no message is waiting that would show whether it carries RPC requests: " +
			"keep `warren migrate start --follow` running" + orMove}
	}
	return decision{link: true}
}

// doubt says why linking the queue might harm an application, and how to resolve that. It is empty if there
// is no such reason.
func (s situation) doubt(consumedInStack bool) string {
	const moveClients = "move the remaining clients of its vhost"
	from, to := s.from, s.to
	switch {
	case !consumedInStack && from.wasPolled():
		return "it has been polled with basic.get in the old cluster: start its consumers in the stack"
	case !consumedInStack && s.vhostInUse:
		return "nobody consumes from it in the stack: start its consumers there, " + moveClients
	case !consumedInStack && to.has("expires"):
		return "the stack's queue would expire with its messages: start its consumers there"
	case difference(from, to) != "":
		return "the stack's queue " + difference(from, to) + ": change that"
	case s.mayHaveOversizeMessage() && from.hasDeliveryLimit() &&
		from.series.DefaultMaxMessageSize() > s.maxMessageSize:
		// A link fails at such a message and starts again, which counts as a delivery of all that it held.
		return fmt.Sprintf("a message that is too large for the stack would use up its delivery limit: set "+
			"max_message_size = %d in warren:rabbitmqConf", from.series.DefaultMaxMessageSize())
	case !s.vhostInUse:
		return ""
	case !from.canSample():
		return "it cannot be checked for RPC requests, because looking at its messages is not safe: " + moveClients
	case s.sample.Failure != "":
		return "it could not be checked for RPC requests (" + s.sample.Failure + "): " + moveClients
	case s.sample.ReplyTo != "":
		return "it carries RPC requests, and replies to " + s.sample.ReplyTo + " cannot reach the old cluster: " +
			"run its server in both clusters until the callers have moved"
	}
	return ""
}

// mayHaveOversizeMessage reports whether the old queue holds enough bytes to contain a message that the stack
// would refuse.
func (s situation) mayHaveOversizeMessage() bool {
	return s.maxMessageSize > 0 && s.from.Bytes > s.maxMessageSize
}

func (s situation) hasOversizeMessage() bool {
	return s.mayHaveOversizeMessage() && max(s.from.averageSize(), s.sample.Largest) > s.maxMessageSize
}

// blocker says why a link between two queues would lose messages, in either direction. It is empty if it
// would not.
func blocker(from, to queue) string {
	if limit := to.exceededLimit(from); limit != "" {
		return "its messages do not fit into the destination, which has a " + limit + ": raise that limit, or " +
			"consume some messages"
	}
	if to.rejectsWhenFull() && from.dropsRequeued() && from.isPublishedTo() {
		return "the destination rejects messages when it is full, which would use up this queue's delivery " +
			"limit: move its producers"
	}
	return ""
}

// returnBlocker says why abort cannot link a queue of the stack back to the old cluster at the moment. It is
// empty if it can.
func returnBlocker(from, to queue) string {
	if to.Messages == unknown {
		return "the old cluster's queue is not available: check the node that hosts it"
	}
	return blocker(from, to)
}

// holds describes a queue with the number of its messages, such as "queue q in vhost / holds 3 messages".
func holds(q queue) string {
	if q.Messages == unknown {
		return q.id().String() + " holds an unknown number of messages"
	}
	return q.id().String() + " holds " + topology.Plural(q.Messages, "message")
}
