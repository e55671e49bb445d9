package checker

import (
	"math"
	"slices"
	"time"

	"warren/verify/history"
)

// excuse is a fault under which a queue may lose what it has confirmed.
type excuse struct {
	history.FaultWindow
	// spares is what the fault does not touch.
	spares Spared
}

// healed is when the fault was gone; if it never was, it is later than everything.
func (e excuse) healed() time.Duration {
	if e.Healed == 0 {
		return math.MaxInt64
	}
	return e.Healed
}

// excusesOf are the faults under which a queue may lose what it has confirmed.
func excusesOf(h history.History, g Guarantee, promises map[string]Expectation) []excuse {
	var excuses []excuse
	for _, f := range h.Faults {
		e := promises[f.Fault]
		if !f.Harmless() && (g.Unreplicated && e.Spares != AllNodes || g.Unsynced && e.UnsyncedLost) {
			excuses = append(excuses, excuse{f, e.Spares})
		}
	}
	return excuses
}

// lostWithoutExcuse are the lost messages that none of the faults can have taken.
func lostWithoutExcuse(h history.History, g Guarantee, excuses []excuse) (lost Messages) {
	if !h.Drained {
		return lost
	}
	delivered := finished(h)
	mayHaveTaken := excuse.fromOneNode
	if g.Unsynced {
		mayHaveTaken = fromStream(h, delivered)
	}
	for _, p := range h.Publishes {
		if p.Outcome == history.Confirmed && !delivered[p.ID] &&
			!slices.ContainsFunc(excuses, func(e excuse) bool { return mayHaveTaken(e, p) }) {
			lost.add(p.ID)
		}
	}
	return lost
}

// fromOneNode reports whether a fault may have taken a message from a queue that is on one node. The message
// may have waited there, although later ones were delivered: a broken connection can hold it. The stored
// messages are in another queue, which may be on another node.
func (e excuse) fromOneNode(p history.Publish) bool {
	return p.At <= e.healed() && (e.spares != QueueNode || p.Path == history.Stored)
}

// fromStream returns what tells whether a power loss may have taken a message from a stream.
//
// A power loss takes the end of a stream. So it has not taken a message if a later one of the same producer
// was there before the power loss, and somebody has received that.
//
// New messages then get the same offsets again. Consumers that were further go on where they were, and
// RabbitMQ leaves out what comes before that. So they may miss messages that were published after the power
// loss. What was stored is read from the beginning.
func fromStream(h history.History, delivered map[string]bool) func(excuse, history.Publish) bool {
	followed := map[string]time.Duration{} // by message: since when such a later one was in the stream
	next := map[string]time.Duration{}     // by producer
	for _, p := range slices.Backward(h.Publishes) {
		if since, ok := next[p.Producer]; ok {
			followed[p.ID] = since
		}
		if p.Outcome == history.Confirmed && delivered[p.ID] {
			next[p.Producer] = p.Done
		}
	}
	return func(e excuse, p history.Publish) bool {
		if since, ok := followed[p.ID]; ok && since < e.Begun {
			return false
		}
		return p.At <= e.healed() || p.Path != history.Stored
	}
}
