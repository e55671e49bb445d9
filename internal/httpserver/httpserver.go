// Package httpserver serves HTTP to callers without credentials, at a bounded cost.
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
	// maxConnections and maxHeaderBytes bound the memory. A browser sends the cookies of all of localhost.
	maxConnections, maxHeaderBytes = 128, 8 << 10
	// ioTimeout bounds the reading of a header, and each write. A handler may take long to answer.
	ioTimeout = 10 * time.Second
	// idleTimeout is longer than Warren's clients keep a connection that they don't use.
	idleTimeout = 75 * time.Second
	// young is how long a connection is safe from newer ones of its own address.
	young = time.Second
)

// Serve answers requests until ctx ends. It refuses those that have a body.
func Serve(ctx context.Context, l net.Listener, handler http.Handler) error {
	server := &http.Server{Handler: withoutBody(handler), MaxHeaderBytes: maxHeaderBytes,
		ReadHeaderTimeout: ioTimeout, IdleTimeout: idleTimeout, DisableGeneralOptionsHandler: true}
	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()
	err := server.Serve(&listener{Listener: l, count: map[netip.Addr]int{}})
	if !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

func withoutBody(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength == 0 {
			next.ServeHTTP(w, r)
			return
		}
		// Otherwise net/http waits for the body, to discard it.
		_ = http.NewResponseController(w).SetReadDeadline(time.Now())
		w.Header().Set("Connection", "close")
		http.Error(w, "no request to this server has a body", http.StatusRequestEntityTooLarge)
	})
}

func host(address string) netip.Addr {
	parsed, _ := netip.ParseAddrPort(address) // all that have no address count as one stranger
	return parsed.Addr().Unmap()
}

// listener makes room for a new connection by closing another. One that stopped accepting instead would let
// whoever holds its connections keep the health checks out.
type listener struct {
	net.Listener
	mu    sync.Mutex
	open  []*conn // the oldest first
	count map[netip.Addr]int
}

func (l *listener) Accept() (net.Conn, error) {
	for {
		accepted, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		c := &conn{Conn: accepted, from: host(accepted.RemoteAddr().String()), since: time.Now(), listener: l}
		surplus := l.add(c)
		if surplus != nil {
			_ = surplus.Close()
		}
		if surplus != c {
			return c, nil
		}
	}
}

// add returns the connection that has to go for c, if any: the oldest of the address that has the most.
// If that is c's own address and all its connections are young, it is c. Closing a connection unread costs
// least, and so a health check does not wait long in the kernel's queue behind a flood.
func (l *listener) add(c *conn) *conn {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.count[c.from]++
	if l.open = append(l.open, c); len(l.open) <= maxConnections {
		return nil
	}
	most := 0
	for from := range l.count {
		most = max(most, l.count[from])
	}
	oldest := l.open[slices.IndexFunc(l.open, func(c *conn) bool { return l.count[c.from] == most })]
	if oldest.from == c.from && c.since.Sub(oldest.since) < young {
		return c
	}
	return oldest
}

func (l *listener) remove(c *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(l.open, c); i >= 0 {
		l.open = slices.Delete(l.open, i, i+1)
		if l.count[c.from]--; l.count[c.from] == 0 {
			delete(l.count, c.from)
		}
	}
}

type conn struct {
	net.Conn
	from     netip.Addr
	since    time.Time
	listener *listener
}

func (c *conn) Write(p []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(ioTimeout)) // if it is closed, Write says so
	return c.Conn.Write(p)
}

func (c *conn) Close() error {
	c.listener.remove(c)
	return c.Conn.Close()
}
