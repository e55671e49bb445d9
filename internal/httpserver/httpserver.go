// Package httpserver serves HTTP to unauthenticated clients, with limits on the resources that they can
// use.
package httpserver

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// maxConnections and maxHeaderBytes limit the memory usage. The header limit must leave room for
	// cookies, because a browser sends the cookies of every application on localhost.
	maxConnections = 128
	maxHeaderBytes = 8 << 10
	// ioTimeout limits reading the request header, and each write. It does not limit the handler.
	ioTimeout = 10 * time.Second
	// idleTimeout is how long the server keeps an idle connection open. Warren's clients close their idle
	// connections sooner.
	idleTimeout = 75 * time.Second
	// evictionGracePeriod is how long a connection is protected from eviction by newer connections from the same
	// address.
	evictionGracePeriod = time.Second
)

// Serve serves requests until ctx is done. It rejects requests that have a body.
func Serve(ctx context.Context, l net.Listener, handler http.Handler) error {
	server := &http.Server{Handler: rejectBodies(handler), MaxHeaderBytes: maxHeaderBytes,
		ReadHeaderTimeout: ioTimeout, IdleTimeout: idleTimeout, DisableGeneralOptionsHandler: true}
	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()
	err := server.Serve(&evictingListener{Listener: l, countByIP: map[netip.Addr]int{}})
	if !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

func rejectBodies(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength == 0 {
			next.ServeHTTP(w, r)
			return
		}
		// Without this deadline, net/http would wait for the body in order to discard it.
		_ = http.NewResponseController(w).SetReadDeadline(time.Now())
		w.Header().Set("Connection", "close")
		http.Error(w, "this server does not accept a request body", http.StatusRequestEntityTooLarge)
	})
}

// ipOf returns the IP address in an "ip:port" string.
func ipOf(address string) netip.Addr {
	parsed, _ := netip.ParseAddrPort(address) // Clients without an IP address all share the zero address.
	return parsed.Addr().Unmap()
}

// evictingListener limits the number of connections by closing an existing one to make room for a new one.
// If the listener stopped accepting at the limit instead, a client that holds connections open could lock
// out the health checks.
type evictingListener struct {
	net.Listener
	mu   sync.Mutex
	open []*conn // oldest first
	// countByIP is the number of open connections from each IP address.
	countByIP map[netip.Addr]int
}

func (l *evictingListener) Accept() (net.Conn, error) {
	for {
		accepted, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		c := &conn{Conn: accepted, remoteIP: ipOf(accepted.RemoteAddr().String()), acceptedAt: time.Now(),
			listener: l}
		evicted := l.add(c)
		if evicted != nil {
			_ = evicted.Close()
		}
		if evicted != c {
			return c, nil
		}
	}
}

// add registers c, and returns the connection that must be closed to stay within maxConnections, or nil if
// there is room.
//
// That is normally the oldest connection of the IP address with the most connections. However, add returns
// c itself if c comes from that address and even the address's oldest connection is younger than
// evictionGracePeriod. Closing a new connection without reading from it costs less than serving it. During
// a flood, the kernel's accept queue therefore empties quickly, and a health check does not wait long in it.
func (l *evictingListener) add(c *conn) *conn {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.countByIP[c.remoteIP]++
	l.open = append(l.open, c)
	if len(l.open) <= maxConnections {
		return nil
	}
	maxCount := 0
	for address := range l.countByIP {
		maxCount = max(maxCount, l.countByIP[address])
	}
	oldest := l.open[slices.IndexFunc(l.open, func(c *conn) bool { return l.countByIP[c.remoteIP] == maxCount })]
	if oldest.remoteIP == c.remoteIP && c.acceptedAt.Sub(oldest.acceptedAt) < evictionGracePeriod {
		return c
	}
	return oldest
}

func (l *evictingListener) remove(c *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(l.open, c); i >= 0 {
		l.open = slices.Delete(l.open, i, i+1)
		l.countByIP[c.remoteIP]--
		if l.countByIP[c.remoteIP] == 0 {
			delete(l.countByIP, c.remoteIP)
		}
	}
}

// conn is an accepted connection. It limits the duration of each write, and unregisters itself from its
// listener when it is closed.
type conn struct {
	net.Conn
	remoteIP   netip.Addr
	acceptedAt time.Time
	listener   *evictingListener
}

func (c *conn) Write(p []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(ioTimeout)) // If the connection is closed, Write reports that.
	return c.Conn.Write(p)
}

func (c *conn) Close() error {
	c.listener.remove(c)
	return c.Conn.Close()
}
