package clients

import "iter"

// These are the kinds of list. A message can be on one list of each kind at once, and has separate links
// for each. The window list (kind inWindow) contains every message that has no outcome yet. Such a message
// is usually also on a stage list (kind inStage), of which there is one for each of these stages: waiting
// to be sent, held back after a reconnect, and sent.
const (
	inWindow = iota
	inStage
	listKinds // the number of kinds
)

// messageList is an intrusive doubly linked list of messages. It is not safe for concurrent use.
type messageList struct {
	kind        int // inWindow or inStage
	front, back *pendingMessage
	length      int
}

// listLinks is the position of a message in a list.
type listLinks struct {
	list       *messageList // nil if the message is not on a list
	prev, next *pendingMessage
}

// push appends a message. The message must not be on another list of the same kind.
func (l *messageList) push(m *pendingMessage) {
	links := &m.links[l.kind]
	links.list = l
	links.prev = l.back
	if l.back == nil {
		l.front = m
	} else {
		l.back.links[l.kind].next = m
	}
	l.back = m
	l.length++
}

// pop removes and returns the first message, or returns nil if the list is empty.
func (l *messageList) pop() *pendingMessage {
	m := l.front
	if m != nil {
		l.remove(m)
	}
	return m
}

// remove removes a message, which must be on the list.
func (l *messageList) remove(m *pendingMessage) {
	links := &m.links[l.kind]
	if links.prev == nil {
		l.front = links.next
	} else {
		links.prev.links[l.kind].next = links.next
	}
	if links.next == nil {
		l.back = links.prev
	} else {
		links.next.links[l.kind].prev = links.prev
	}
	*links = listLinks{}
	l.length--
}

// prepend moves all messages from other to the front of l, preserving their order.
func (l *messageList) prepend(other *messageList) {
	// Append the messages of l to other, and then move the combined list back to l.
	for m := l.pop(); m != nil; m = l.pop() {
		other.push(m)
	}
	for m := other.pop(); m != nil; m = other.pop() {
		l.push(m)
	}
}

// all iterates over the messages in order. The loop body may remove the current message.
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

// leaveStage removes a message from its stage list, if it is on one.
func (m *pendingMessage) leaveStage() {
	if list := m.links[inStage].list; list != nil {
		list.remove(m)
	}
}
