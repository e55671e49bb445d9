package clients

import "iter"

// A message without an outcome is on the list of all of them, and on one of the lists of a stage on its way
// unless it is between two of them. Each kind has links of its own.
const (
	inWindow = iota
	inStage
	listKinds
)

// messageList holds messages in order. It is not safe for concurrent use.
type messageList struct {
	kind        int
	front, back *pendingMessage
	length      int
}

// listLinks are a message's place on a list.
type listLinks struct {
	in         *messageList // nil while it is on none
	prev, next *pendingMessage
}

// push adds a message, which must not be on another list of this kind, at the end.
func (l *messageList) push(m *pendingMessage) {
	at := &m.links[l.kind]
	at.in, at.prev = l, l.back
	if l.back == nil {
		l.front = m
	} else {
		l.back.links[l.kind].next = m
	}
	l.back = m
	l.length++
}

// pop takes the first message out; nil if there is none.
func (l *messageList) pop() *pendingMessage {
	m := l.front
	if m != nil {
		l.remove(m)
	}
	return m
}

// remove takes a message out that is on the list.
func (l *messageList) remove(m *pendingMessage) {
	at := &m.links[l.kind]
	if at.prev == nil {
		l.front = at.next
	} else {
		at.prev.links[l.kind].next = at.next
	}
	if at.next == nil {
		l.back = at.prev
	} else {
		at.next.links[l.kind].prev = at.prev
	}
	*at = listLinks{}
	l.length--
}

// prepend moves all messages of another list to the front, in their order.
func (l *messageList) prepend(other *messageList) {
	for m := l.pop(); m != nil; m = l.pop() {
		other.push(m)
	}
	for m := other.pop(); m != nil; m = other.pop() {
		l.push(m)
	}
}

// all yields the messages in order. The one yielded may be removed.
func (l *messageList) all() iter.Seq[*pendingMessage] {
	return func(yield func(*pendingMessage) bool) {
		for m := l.front; m != nil; {
			next := m.links[l.kind].next
			if !yield(m) {
				return
			}
			m = next
		}
	}
}

// leaveStage takes a message off the list of the stage that it is in, if it is on one.
func (m *pendingMessage) leaveStage() {
	if in := m.links[inStage].in; in != nil {
		in.remove(m)
	}
}
