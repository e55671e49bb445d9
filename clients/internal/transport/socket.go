package transport

import (
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// maxCorkedBytes is the maximum number of bytes that a socket buffers while it is corked, that is, while it
// collects writes instead of sending them.
const maxCorkedBytes = 32 << 10

// socket is a network connection with a write deadline, which amqp091-go does not set. Closing the socket
// interrupts a write.
//
// amqp091-go writes each message separately. Small writes are expensive for the client, the load balancer
// and the broker, so a socket can be corked to batch them.
type socket struct {
	net.Conn
	owner       atomic.Pointer[Conn] // nil during the handshake
	latency     Latency              // see Conn.Latency
	handshake   *Latency             // see Config.Handshake
	readTimeout atomic.Int64         // the heartbeat timeout as a time.Duration, or 0

	writeMu       sync.Mutex // held while writing
	deadlineSetAt time.Time  // when the current write deadline was set
	corks         int        // the number of senders that have corked the socket
	buffer        []byte     // the data collected while the socket is corked
}

// Read reads from the connection. During the handshake, it records how long the broker took to respond.
// Afterwards, an expired read deadline means that heartbeats are missing. That ends the connection, except
// that a connection with protected channels first becomes silent for up to Patience.
func (s *socket) Read(p []byte) (int, error) {
	s.renewReadDeadline()
	began := time.Now()
	n, err := s.Conn.Read(p)
	owner := s.owner.Load()
	if owner == nil && n > 0 {
		// A response can take several reads, of which only the first has to wait.
		slowest := max(s.latency.Last(), time.Since(began))
		s.latency.Record(slowest)
		s.handshake.Record(slowest)
	}
	if owner == nil || !errors.Is(err, os.ErrDeadlineExceeded) {
		return n, err
	}
	if owner.protected.Load() > 0 {
		resume := owner.markSilent()
		defer resume()
		_ = s.Conn.SetReadDeadline(time.Now().Add(Patience)) // fails only on a closed socket
		n, err = s.Conn.Read(p)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		owner.Abort(ErrNoHeartbeat)
	}
	return n, err
}

// SetReadDeadline is called by amqp091-go after every frame, to detect missing heartbeats. It stops doing so
// while a write is blocked, so the socket only takes the timeout from it, and Read renews the deadline.
func (s *socket) SetReadDeadline(t time.Time) error {
	if s.readTimeout.Swap(int64(time.Until(t))) == 0 {
		s.renewReadDeadline() // a read is already waiting
	}
	return nil
}

// SetDeadline ignores amqp091-go's attempt to clear the deadlines after the handshake.
func (s *socket) SetDeadline(time.Time) error { return nil }

// renewReadDeadline starts the heartbeat timeout, if there is one yet. It allows for a slow broker.
func (s *socket) renewReadDeadline() {
	if timeout := time.Duration(s.readTimeout.Load()); timeout != 0 {
		_ = s.Conn.SetReadDeadline(time.Now().Add(timeout + s.latency.Recent())) // fails only on a closed socket
	}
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

// write writes p, and fails if it makes no progress for Patience, unless the broker has blocked the
// connection. Setting the deadline costs as much as a short write, so it is extended at most once per second.
func (s *socket) write(p []byte) (written int, err error) {
	for {
		if now := time.Now(); now.Sub(s.deadlineSetAt) > time.Second {
			s.deadlineSetAt = now
			_ = s.SetWriteDeadline(now.Add(Patience)) // fails only on a closed socket
		}
		n, err := s.Conn.Write(p[written:])
		written += n
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return written, err
		}
		if owner := s.owner.Load(); n == 0 && (owner == nil || !owner.IsBlocked()) {
			return written, err
		}
	}
}
