package transport

import (
	"context"
	"errors"
	"time"
)

// A timeout does not prove that a broker has failed. If the broker is only slow, closing a connection counts
// as a failed delivery of every message that its consumers hold, including messages that are still on their
// way, and a quorum queue drops a message that exceeds its delivery limit. An unresponsive connection is
// therefore retired instead of aborted. It ends at once for its users, who can fail over, but its socket
// stays open until the last protected channel has been closed.

// heartbeatGrace is how long a connection with protected channels stays open after its heartbeats have
// stopped. It equals RabbitMQ's default heartbeat timeout.
const heartbeatGrace = time.Minute

var errNoHeartbeat = errors.New("connection lost: no heartbeat was received")

// Heartbeats returns a context that is cancelled when heartbeats are missing, even if the connection has
// already been retired for another reason.
func (c *Conn) Heartbeats() context.Context { return c.heartbeats }

// Protect keeps the channel working until it is closed, even if its connection is retired. Call it before
// asking a queue for messages. The caller should finish its work and close the channel when the connection
// is done.
func (ch *Channel) Protect() {
	ch.Conn.mu.Lock()
	defer ch.Conn.mu.Unlock()
	if !ch.protected.Swap(true) {
		ch.Conn.protected++
	}
}

// unprotect reverses Protect. It aborts a retired connection that has no protected channels left.
func (ch *Channel) unprotect() {
	c := ch.Conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if !ch.protected.Swap(false) {
		return
	}
	c.protected--
	if c.protected == 0 && c.IsDone() {
		c.Abort(c.Cause())
	}
}

// retire ends the connection for all channels except protected channels. If there are none, it aborts the
// connection.
func (c *Conn) retire(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.protected == 0 {
		c.Abort(cause)
		return
	}
	c.cancel(cause)
	c.markRetired(cause)
	c.socket.setBlocked(false) // a producer cannot fail over while its write has no deadline
}

// AwaitDrained waits until a retired connection has closed its socket, or until ctx is done. It returns
// immediately if the connection has not ended.
func (c *Conn) AwaitDrained(ctx context.Context) {
	if !c.IsDone() {
		return
	}
	select {
	case <-c.aborted.Done():
	case <-ctx.Done():
	}
}

// isAborted reports whether the socket has been closed.
func (c *Conn) isAborted() bool { return c.aborted.Err() != nil }
