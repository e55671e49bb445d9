package migrate

import (
	"fmt"

	"warren/internal/english"
	"warren/internal/terminal"
)

// situation contains the facts that determine whether a queue of the old cluster should be linked, that is,
// whether a shovel should move its messages to the stack.
type situation struct {
	// from is the old queue, and to is the queue of the same name in the stack.
	from, to queue
	// linked is true if the queue is already linked to the stack.
	linked bool
	// vhostInUse is true if applications are connected to the queue's virtual host in the old cluster.
	vhostInUse bool
	// requested is true if the operator selected the queue with --move or --move-all.
	requested bool
	// sample is the result of inspecting the old queue's first messages.
	sample sample
	// maxMessageSize is the size in bytes of the largest message that the stack accepts, or 0 if it is not
	// known yet.
	maxMessageSize int64
}

// decision specifies what to do with an old queue.
type decision struct {
	// link is true if the queue should be linked, or should stay linked.
	link bool
	// needsSample is true if some of the queue's messages must be inspected before a decision can be made.
	needsSample bool
	// needsDeclaration is true if the queue must be declared in the stack first.
	needsDeclaration bool
	// reason explains why the queue is not linked, and what the operator can do about it.
	reason string
}

// runStartHint is the end of a decision's reason if running `warren migrate start` is all that the operator
// has to do.
const runStartHint = "run `warren migrate start`"

// situation collects the facts about an old queue from the snapshot.
func (s snapshot) situation(from queue, options Options) situation {
	l, linked := s.links[from.id()]
	return situation{
		from: from, to: s.stack.queues[from.id()], linked: linked && !l.back,
		vhostInUse: s.old.hasClientsIn(from.VHost), requested: options.requestsMove(from.Name),
		sample: s.samples[from.id()], maxMessageSize: s.record.MaxMessageSize,
	}
}

// decide determines whether an old queue should be linked. The rules in the first switch prevent harm that
// is certain to occur, and can also remove an existing link. The rules in [situation.risk] prevent harm
// that is only possible. The operator can therefore override them, and they do not apply to a queue that is
// already linked.
func decide(s situation) decision {
	from := s.from
	to := s.to
	consumedInStack := to.consumers > 0 || to.wasPolled()
	approved := s.linked || s.requested
	moveHint := ", or link it by adding `" + terminal.ShellJoin("--move", from.Name) +
		"` to `warren migrate start`"

	switch {
	case from.immovableReason() != "":
		return decision{reason: "it " + from.immovableReason()}
	case from.consumers > 0:
		return decision{reason: "move its consumers"}
	case from.isPolled() && (!s.linked || from.Stats.GetEmptyRate.Rate > 0):
		// Warren samples a queue with basic.get before linking it, so right after that, the statistics make the
		// queue look polled. For a linked queue, only calls that find the queue empty therefore count as polling
		// by an application.
		return decision{reason: "move the consumers that poll it with basic.get"}
	case from.Messages == unknownCount:
		return decision{link: s.linked && to.exists,
			reason: "the old cluster cannot count its messages: check the node that hosts it"}
	case from.isDelayQueue() && !consumedInStack && !approved:
		// Moving the messages would restart their TTL. In the old cluster they expire on time, and are
		// dead-lettered to a queue that has its own link.
		return decision{reason: "it is a delay queue: wait for its messages to expire in the old cluster" +
			moveHint}
	case from.isDelayQueue() && !consumedInStack && (from.hasSetting("expires") || to.hasSetting("expires")):
		// The messages' TTL would restart but the queue's expiry would not, so the stack could delete the queue
		// before the messages expire.
		return decision{
			reason: "it is a delay queue that expires: wait for its messages to expire in the old cluster",
		}
	case !to.exists:
		return decision{needsDeclaration: true, reason: "it is not in the stack: " + runStartHint}
	case to.immovableReason() != "":
		return decision{reason: "the stack's queue of this name " + to.immovableReason()}
	case to.Messages == unknownCount:
		// A queue that is down may reject messages, which would use up their delivery limit. See linkBlocker.
		return decision{link: s.linked && !from.hasDeliveryLimit(),
			reason: "the stack cannot count the messages in its queue: run `warren doctor` if this persists"}
	case linkBlocker(from, to) != "":
		return decision{reason: linkBlocker(from, to)}
	case s.hasOversizeMessage():
		return decision{reason: fmt.Sprintf("it contains a message that is larger than the stack's limit of %d "+
			"bytes: raise max_message_size in warren:rabbitmqConf", s.maxMessageSize)}
	case s.linked:
		return decision{link: true}
	}

	if !approved {
		if risk := s.risk(consumedInStack); risk != "" {
			return decision{reason: risk + moveHint}
		}
	}
	// A sample of the messages is needed for two purposes: to detect RPC requests, whose replies could not
	// reach the old cluster, and to find oversize messages if the sample can cover the whole queue.
	mustCheckForRPC := s.vhostInUse && !approved
	mustCheckSizes := s.mayHaveOversizeMessage() && from.canSample() && from.sampleSize() == from.Ready
	switch {
	case (mustCheckForRPC || mustCheckSizes) && from.Ready > 0 && !s.sample.Taken:
		return decision{needsSample: true, reason: "its messages have not been checked yet: " + runStartHint}
	case mustCheckForRPC && !s.sample.Taken:
		return decision{reason: "it has no messages that would show whether it carries RPC requests: keep " +
			"`warren migrate start --follow` running" + moveHint}
	}
	return decision{link: true}
}

// risk explains why linking the queue might harm an application, and how to resolve that. It returns "" if
// there is no such risk.
func (s situation) risk(consumedInStack bool) string {
	const moveClients = "move the remaining clients of its vhost"
	from := s.from
	to := s.to
	switch {
	case !consumedInStack && from.wasPolled():
		return "it has been polled with basic.get in the old cluster: start its consumers in the stack"
	case !consumedInStack && s.vhostInUse:
		return "it has no consumers in the stack: start its consumers there, " + moveClients
	case !consumedInStack && to.hasSetting("expires"):
		return "the stack's queue would expire with its messages: start its consumers there"
	case behaviorChange(from, to) != "":
		return "the stack's queue " + behaviorChange(from, to) + ": change its settings to match"
	case s.mayHaveOversizeMessage() && from.hasDeliveryLimit() &&
		from.series.DefaultMaxMessageSize() > s.maxMessageSize:
		// The link would fail at a message that is too large for the stack, and would restart. Each restart
		// counts as a delivery of every message that the link had prefetched.
		return fmt.Sprintf("a message that is too large for the stack would use up its delivery limit: set "+
			"max_message_size = %d in warren:rabbitmqConf", from.series.DefaultMaxMessageSize())
	case s.mayHaveOversizeMessage() && s.sample.Failure != "":
		return "it could not be checked for messages that are too large for the stack (" + s.sample.Failure +
			"): raise max_message_size in warren:rabbitmqConf"
	case !s.vhostInUse:
		return ""
	case !from.canSample():
		return "it cannot be checked for RPC requests, because inspecting its messages is not safe: " + moveClients
	case s.sample.Failure != "":
		return "it could not be checked for RPC requests (" + s.sample.Failure + "): " + moveClients
	case s.sample.ReplyTo != "":
		return "it carries RPC requests, and replies to " + s.sample.ReplyTo + " cannot reach the old cluster: " +
			"run its server in both clusters until the callers have moved"
	}
	return ""
}

// mayHaveOversizeMessage reports whether the old queue is large enough to contain a message that the stack
// would reject.
func (s situation) mayHaveOversizeMessage() bool {
	return s.maxMessageSize > 0 && s.from.Bytes > s.maxMessageSize
}

// hasOversizeMessage reports whether the old queue is known to contain a message that the stack would
// reject, judging by the average message size or by the largest sampled message.
func (s situation) hasOversizeMessage() bool {
	return s.mayHaveOversizeMessage() && max(s.from.averageSize(), s.sample.Largest) > s.maxMessageSize
}

// linkBlocker explains why a link from one queue to another would lose messages. It applies to links in
// either direction, and returns "" if the link is safe.
func linkBlocker(from, to queue) string {
	if limit := to.exceededLimit(from); limit != "" {
		return "its messages do not fit into the destination, which has a " + limit + ": raise that limit, or " +
			"consume some messages"
	}
	// A shovel returns a rejected message as a failed delivery and receives it again at once, so no limit is
	// high enough.
	if to.rejectsWhenFull() && from.hasDeliveryLimit() && from.isPublishedTo() {
		return "the destination rejects messages when it is full, which would use up this queue's delivery " +
			"limit: move its producers"
	}
	return ""
}

// destinationBlocker explains why a queue cannot currently take the messages of another queue: it is not
// available, or linkBlocker objects. It returns "" if nothing prevents the link. The explanation is worded
// for Abort, whose destination is in the old cluster.
func destinationBlocker(from, to queue) string {
	if to.Messages == unknownCount {
		return "the old cluster's queue is not available: check the node that hosts it"
	}
	return linkBlocker(from, to)
}

// describeContents returns a description such as "queue q in vhost / contains 3 messages".
func describeContents(q queue) string {
	if q.Messages == unknownCount {
		return q.id().String() + " contains an unknown number of messages"
	}
	return q.id().String() + " contains " + english.Plural(q.Messages, "message")
}
