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
)

// Serve answers requests until ctx ends. It refuses those that have a body.
func Serve(ctx context.Context, l net.Listener, handler http.Handler) error {
	server := &http.Server{Handler: withoutBody(handler), MaxHeaderBytes: maxHeaderBytes,
		ReadHeaderTimeout: ioTimeout, IdleTimeout: idleTimeout, DisableGeneralOptionsHandler: true}
	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()
	if err := server.Serve(&listener{Listener: l}); !errors.Is(err, http.ErrServerClosed) {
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

// LoopbackOnly refuses callers from other machines and containers.
func LoopbackOnly(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !host(r.RemoteAddr).IsLoopback() {
			http.Error(w, "only for callers on the loopback interface", http.StatusForbidden)
			return
		}
		next(w, r)
	}
}

func host(address string) netip.Addr {
	parsed, _ := netip.ParseAddrPort(address) // all that have no address count as one stranger
	return parsed.Addr().Unmap()
}

// listener makes room for a new connection by closing another. One that stopped accepting instead would let
// whoever holds its connections keep the health checks out.
type listener struct {
	net.Listener
	mu   sync.Mutex
	open []*conn // the oldest first
}

func (l *listener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: accepted, from: host(accepted.RemoteAddr().String()), listener: l}
	if surplus := l.add(c); surplus != nil {
		_ = surplus.Close()
	}
	return c, nil
}

// add returns the connection that has to go for c, if any: the oldest of the address that has the most.
// Loopback may always have half, since a container's health check waits there for an hour.
func (l *listener) add(c *conn) *conn {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open = append(l.open, c); len(l.open) <= maxConnections {
		return nil
	}
	count := map[netip.Addr]int{}
	for _, c := range l.open {
		count[c.from]++
	}
	surplus, most := l.open[0], 0
	for _, c := range l.open {
		if n := count[c.from]; n > most && (!c.from.IsLoopback() || n > maxConnections/2) {
			surplus, most = c, n
		}
	}
	return surplus
}

type conn struct {
	net.Conn
	from     netip.Addr
	listener *listener
}

func (c *conn) Write(p []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(ioTimeout)) // if it is closed, Write says so
	return c.Conn.Write(p)
}

func (c *conn) Close() error {
	c.listener.mu.Lock()
	c.listener.open = slices.DeleteFunc(c.listener.open, func(other *conn) bool { return other == c })
	c.listener.mu.Unlock()
	return c.Conn.Close()
}
