package transport

import (
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// DefaultWriteTimeout is how long a write to the socket can make no progress. A write may time out up to a
// second early, because the deadline is extended only once per second. A write blocks only if the kernel's
// buffer is full because the peer has stopped reading or is gone.
const DefaultWriteTimeout = 5 * time.Second

// maxCorkedBytes is the maximum number of bytes that a socket buffers while it is corked, that is, while it
// collects writes instead of sending them.
const maxCorkedBytes = 32 << 10

// socket is a network connection with a write deadline, which amqp091-go does not set. The deadline is
// suspended while the broker has blocked the connection and is deliberately not reading. Closing the socket
// interrupts such writes.
//
// amqp091-go writes each message separately. Small writes are expensive for the client, the load balancer
// and the broker, so a socket can be corked to batch them.
type socket struct {
	net.Conn
	// lastRead points to the time at which data last arrived. It is updated on every read during the
	// handshake, and is nil afterwards.
	lastRead         atomic.Pointer[Timestamp]
	owner            atomic.Pointer[Conn] // nil during the handshake
	latency          Latency              // see Conn.Latency
	handshakeLatency *Latency             // see Config.HandshakeLatency
	writeTimeout     time.Duration
	writeTimedOut    atomic.Bool

	mu            sync.Mutex
	blocked       bool      // whether the broker has blocked the connection
	deadlineSetAt time.Time // when the current write deadline was set; zero if there is none

	writeMu sync.Mutex // held while writing
	corks   int        // the number of senders that have corked the socket
	buffer  []byte     // the data collected while the socket is corked
}

// Read reads from the connection. During the handshake, it records when data arrived and how long that took.
// Afterwards, it retires the connection if the read deadline expires, which means that heartbeats are
// missing.
func (s *socket) Read(p []byte) (int, error) {
	began := time.Now()
	n, err := s.Conn.Read(p)
	if lastRead := s.lastRead.Load(); lastRead != nil && n > 0 {
		lastRead.Touch()
		// A response can take several reads, of which only the first has to wait.
		slowest := max(s.latency.Last(), time.Since(began))
		s.latency.Record(slowest)
		s.handshakeLatency.Record(slowest)
	}
	owner := s.owner.Load()
	if owner == nil || !errors.Is(err, os.ErrDeadlineExceeded) {
		return n, err
	}
	owner.retire(errNoHeartbeat)
	owner.markSilent()
	if owner.isAborted() {
		return n, err
	}
	_ = s.SetReadDeadline(time.Now().Add(heartbeatGrace)) // fails only on a closed socket
	return s.Conn.Read(p)
}

// SetReadDeadline is called by amqp091-go to detect missing heartbeats. It allows for a slow broker.
func (s *socket) SetReadDeadline(t time.Time) error {
	if !t.IsZero() {
		t = t.Add(s.latency.Recent())
	}
	return s.Conn.SetReadDeadline(t)
}

// Write writes p, or buffers it if the socket is corked.
func (s *socket) Write(p []byte) (int, error) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	if s.corks > 0 && len(s.buffer)+len(p) <= maxCorkedBytes {
		s.buffer = append(s.buffer, p...)
		return len(p), nil
	}
	if err := s.flushLocked(); err != nil {
		return 0, err
	}
	return s.write(p)
}

// cork buffers writes until uncork is called or the buffer is full.
func (s *socket) cork() {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.corks++
}

// uncork flushes the buffer, unless another sender has also corked the socket. If the flush fails, uncork
// closes the socket, so that the reader detects the failure.
func (s *socket) uncork() {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.corks--
	if s.corks == 0 && s.flushLocked() != nil {
		_ = s.Close()
	}
}

func (s *socket) flushLocked() error {
	if len(s.buffer) == 0 {
		return nil
	}
	_, err := s.write(s.buffer)
	s.buffer = s.buffer[:0]
	return err
}

// write writes p with a deadline. Setting the deadline costs as much as a short write, so it is extended at
// most once per second, which is accurate enough.
func (s *socket) write(p []byte) (int, error) {
	s.mu.Lock()
	if now := time.Now(); !s.blocked && now.Sub(s.deadlineSetAt) > time.Second {
		s.setWriteDeadlineLocked(now)
	}
	s.mu.Unlock()
	n, err := s.Conn.Write(p)
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return n, err
	}
	if n == 0 {
		s.writeTimedOut.Store(true)
		return 0, err
	}
	// The broker is reading slowly, so continue with a new deadline.
	rest, err := s.write(p[n:])
	return n + rest, err
}

// SetDeadline is called by amqp091-go, which clears the deadline after the handshake. It resets
// deadlineSetAt, so that the next write sets the write deadline again.
func (s *socket) SetDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.deadlineSetAt = time.Time{}
	return s.Conn.SetDeadline(t)
}

// setWriteDeadlineLocked sets the write deadline. That fails only on a closed socket, in which case the
// write also fails.
func (s *socket) setWriteDeadlineLocked(now time.Time) {
	s.deadlineSetAt = now
	_ = s.SetWriteDeadline(now.Add(s.writeTimeout))
}

// setBlocked suspends or restores the write deadline. This also affects a write that is in progress.
func (s *socket) setBlocked(blocked bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.blocked = blocked
	if blocked {
		_ = s.SetWriteDeadline(time.Time{}) // fails only on a closed socket
	} else {
		s.setWriteDeadlineLocked(time.Now())
	}
}
