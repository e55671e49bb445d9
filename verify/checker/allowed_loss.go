package checker

import (
	"math"
	"slices"
	"time"

	"warren/verify/history"
)

// lossyFault is a fault during which a queue is allowed to lose confirmed messages.
type lossyFault struct {
	history.FaultWindow
	// spares is the part of the cluster that the fault does not affect.
	spares Spared
}

// healedAt returns when the fault was healed, or the maximum duration if it never was.
func (f lossyFault) healedAt() time.Duration {
	if f.Healed == 0 {
		return math.MaxInt64
	}
	return f.Healed
}

// findLossyFaults returns the faults in a history during which the workload may lose confirmed messages.
func findLossyFaults(h history.History, g Guarantee, expectations map[string]Expectation) []lossyFault {
	var lossyFaults []lossyFault
	for _, f := range h.Faults {
		e := expectations[f.Fault]
		// A queue on a single node may lose messages in any fault that can affect a node. A queue that confirms
		// messages before it syncs them may lose them in a fault that discards unsynced data.
		mayLoseOnlyCopy := g.Unreplicated && e.Spares != AllNodes
		mayLoseUnsynced := g.Unsynced && e.UnsyncedLost
		if !f.Harmless() && (mayLoseOnlyCopy || mayLoseUnsynced) {
			lossyFaults = append(lossyFaults, lossyFault{f, e.Spares})
		}
	}
	return lossyFaults
}

// unexplainedLosses returns the lost messages that none of the lossy faults can account for.
func unexplainedLosses(h history.History, g Guarantee, lossyFaults []lossyFault) (lost Messages) {
	// If the consumers did not get to empty the queues, a missing message may still be in its queue.
	if !h.Drained {
		return lost
	}
	finished := finishedMessages(h)
	explainsLoss := lossyFault.explainsUnreplicatedLoss
	if g.Unsynced {
		explainsLoss = streamLossExplainer(h, finished)
	}
	for _, p := range h.Publishes {
		if p.Outcome == history.Confirmed && !finished[p.ID] &&
			!slices.ContainsFunc(lossyFaults, func(f lossyFault) bool { return explainsLoss(f, p) }) {
			lost.add(p.ID)
		}
	}
	return lost
}

// explainsUnreplicatedLoss reports whether the fault can account for the loss of a message from a queue
// that exists on only one node.
//
// Any message that was published before the fault was healed may still have been in the queue. That is true
// even if later messages were delivered, because the message may have been sent on a broken connection and
// never acknowledged. A fault that spares the main queue's node can explain only the loss of history.Stored
// messages. These wait in a separate queue until the end of the run, and that queue may be on another node.
func (f lossyFault) explainsUnreplicatedLoss(p history.Publish) bool {
	return p.At <= f.healedAt() && (f.spares != QueueNode || p.Path == history.Stored)
}

// streamLossExplainer returns a function that reports whether a power failure can account for the loss of a
// message from a stream.
//
// A power failure truncates the end of a stream. It therefore cannot explain a loss if a later message from
// the same producer was confirmed before the power failure, and was received by a consumer.
//
// After the truncation, new messages reuse the lost offsets. A consumer that had already read further
// resumes at its old offset, and RabbitMQ skips everything before that offset. Such a consumer can miss
// messages that were published after the power failure. That cannot happen on the history.Stored path, whose
// stream is read from the beginning.
func streamLossExplainer(
	h history.History, finished map[string]bool,
) func(lossyFault, history.Publish) bool {
	// successorConfirmedAt maps a message ID to the time at which the next delivered message from the same
	// producer was confirmed.
	successorConfirmedAt := map[string]time.Duration{}
	nextConfirmByProducer := map[string]time.Duration{}
	for _, p := range slices.Backward(h.Publishes) {
		if confirmedAt, ok := nextConfirmByProducer[p.Producer]; ok {
			successorConfirmedAt[p.ID] = confirmedAt
		}
		if p.Outcome == history.Confirmed && finished[p.ID] {
			nextConfirmByProducer[p.Producer] = p.Done
		}
	}
	return func(f lossyFault, p history.Publish) bool {
		if confirmedAt, ok := successorConfirmedAt[p.ID]; ok && confirmedAt < f.Started {
			return false
		}
		return p.At <= f.healedAt() || p.Path != history.Stored
	}
}
