package clients

import (
	"bytes"
	"context"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"warren/clients/internal/transport"
)

// memoryNetwork is an in-process network. It avoids real sockets so that tests can use the virtual time of
// testing/synctest. Its write buffers are unbounded.
type memoryNetwork struct {
	dialLimiter    transport.DialLimiter
	mu             sync.Mutex
	listeners      map[string]*memoryListener
	refuseDials    bool         // whether attempts to connect fail; see setRefuseDials
	bytesPerSecond int          // bytes per second from each client; 0 for no limit
	responseDelay  atomic.Int64 // the time.Duration by which everything that a broker sends is delayed
}

func newMemoryNetwork() *memoryNetwork {
	return &memoryNetwork{listeners: make(map[string]*memoryListener)}
}

// withNetwork makes a client connect through n.
func withNetwork(n *memoryNetwork) Option {
	return connectionOption(func(c *connectionConfig) {
		c.network = n.dial
		c.dialLimiter = &n.dialLimiter
	})
}

func (n *memoryNetwork) listen(address string) *memoryListener {
	l := &memoryListener{address: memoryAddr(address), conns: make(chan net.Conn), closed: make(chan struct{})}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.listeners[address] = l
	return l
}

// setRefuseDials sets whether attempts to connect fail. Existing connections are not affected.
func (n *memoryNetwork) setRefuseDials(refuses bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refuseDials = refuses
}

func (n *memoryNetwork) dial(ctx context.Context, _, address string) (net.Conn, error) {
	n.mu.Lock()
	l := n.listeners[address]
	refuses := n.refuseDials
	n.mu.Unlock()
	if l == nil || refuses {
		return nil, &net.OpError{Op: "dial", Net: "memory", Err: os.ErrNotExist}
	}
	client, server := memoryPipe()
	select {
	case l.conns <- &delayedConn{Conn: server, delay: &n.responseDelay}:
		if n.bytesPerSecond > 0 {
			client = slowConn{client, n.bytesPerSecond}
		}
		return client, nil
	case <-l.closed:
		return nil, &net.OpError{Op: "dial", Net: "memory", Err: net.ErrClosed}
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// slowConn is a connection with a limited write rate. It cannot be used with virtual time, because the
// client holds a mutex during a write, and synctest does not advance the clock while a goroutine waits for
// a mutex.
type slowConn struct {
	net.Conn
	rate int // bytes per second
}

func (c slowConn) Write(p []byte) (int, error) {
	time.Sleep(time.Duration(len(p)) * time.Second / time.Duration(c.rate))
	return c.Conn.Write(p)
}

// delayedConn is a connection whose writes arrive after a delay, in their original order.
type delayedConn struct {
	net.Conn
	delay *atomic.Int64

	mu      sync.Mutex
	pending [][]byte
}

func (c *delayedConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delay := time.Duration(c.delay.Load())
	if delay == 0 && len(c.pending) == 0 {
		return c.Conn.Write(p)
	}
	c.pending = append(c.pending, bytes.Clone(p))
	time.AfterFunc(delay, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		_, _ = c.Conn.Write(c.pending[0])
		c.pending = c.pending[1:]
	})
	return len(p), nil
}

type memoryAddr string

func (memoryAddr) Network() string  { return "memory" }
func (a memoryAddr) String() string { return string(a) }

// memoryListener is a net.Listener on a memoryNetwork.
type memoryListener struct {
	address memoryAddr
	conns   chan net.Conn
	once    sync.Once
	closed  chan struct{}
}

func (l *memoryListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *memoryListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *memoryListener) Addr() net.Addr { return l.address }

// pipeBuffer holds the bytes that one end of a connection has written and the other end has not read yet.
type pipeBuffer struct {
	mu           sync.Mutex
	data         []byte
	closed       bool
	readDeadline time.Time
	changed      chan struct{} // wakes the reader
}

// update calls f with the lock held, and then wakes the reader.
func (h *pipeBuffer) update(f func()) {
	h.mu.Lock()
	f()
	h.mu.Unlock()
	select {
	case h.changed <- struct{}{}:
	default:
	}
}

func (h *pipeBuffer) read(p []byte) (int, error) {
	for {
		h.mu.Lock()
		n := copy(p, h.data)
		h.data = h.data[n:]
		closed := h.closed
		deadline := h.readDeadline
		h.mu.Unlock()
		var expired <-chan time.Time
		switch remaining := time.Until(deadline); {
		case n > 0:
			return n, nil
		case closed:
			return 0, io.EOF
		case !deadline.IsZero() && remaining <= 0:
			return 0, os.ErrDeadlineExceeded
		case !deadline.IsZero():
			expired = time.After(remaining)
		}
		select {
		case <-h.changed:
		case <-expired:
		}
	}
}

// memoryConn is one end of a connection.
type memoryConn struct{ in, out *pipeBuffer }

func memoryPipe() (client, server net.Conn) {
	up := &pipeBuffer{changed: make(chan struct{}, 1)}
	down := &pipeBuffer{changed: make(chan struct{}, 1)}
	return &memoryConn{in: down, out: up}, &memoryConn{in: up, out: down}
}

func (c *memoryConn) Read(p []byte) (int, error) { return c.in.read(p) }

func (c *memoryConn) Write(p []byte) (n int, err error) {
	c.out.update(func() {
		if c.out.closed {
			err = net.ErrClosed
			return
		}
		c.out.data = append(c.out.data, p...)
		n = len(p)
	})
	return n, err
}

func (c *memoryConn) Close() error {
	c.in.update(func() { c.in.closed = true })
	c.out.update(func() { c.out.closed = true })
	return nil
}

func (c *memoryConn) LocalAddr() net.Addr              { return memoryAddr("local") }
func (c *memoryConn) RemoteAddr() net.Addr             { return memoryAddr("remote") }
func (c *memoryConn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *memoryConn) SetWriteDeadline(time.Time) error { return nil }
func (c *memoryConn) SetReadDeadline(t time.Time) error {
	c.in.update(func() { c.in.readDeadline = t })
	return nil
}
