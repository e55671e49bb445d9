//go:build cluster

package clients_test

import (
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// proxy forwards TCP connections, and delays or breaks them on demand.
type proxy struct {
	listener net.Listener
	// target is the address that connections are forwarded to.
	target     string
	goroutines sync.WaitGroup
	// responseDelay is the time.Duration by which everything that the target sends is delayed.
	responseDelay atomic.Int64

	mu   sync.Mutex
	open map[net.Conn]struct{} // both ends of every connection
	// refusing is true while new connections are closed immediately.
	refusing bool
}

// startProxy forwards to target until the test ends.
func startProxy(t testing.TB, target string) *proxy {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	p := &proxy{listener: listener, target: target, open: make(map[net.Conn]struct{})}
	p.goroutines.Go(p.accept)
	t.Cleanup(p.stop)
	return p
}

func (p *proxy) address() string { return p.listener.Addr().String() }

func (p *proxy) accept() {
	for {
		client, err := p.listener.Accept()
		if err != nil {
			return
		}
		server, err := new(net.Dialer).DialContext(context.Background(), "tcp", p.target)
		if err != nil {
			_ = client.Close()
			continue
		}
		p.mu.Lock()
		if p.refusing {
			_ = client.Close()
			_ = server.Close()
			p.mu.Unlock()
			continue
		}
		p.open[client] = struct{}{}
		p.open[server] = struct{}{}
		p.mu.Unlock()
		p.goroutines.Go(func() { p.pipe(client, server, &p.responseDelay) })
		p.goroutines.Go(func() { p.pipe(server, client, new(atomic.Int64)) })
	}
}

// pipe copies data in one direction until either end closes, and then closes both ends.
func (p *proxy) pipe(to, from net.Conn, delay *atomic.Int64) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, 256)
	p.goroutines.Go(func() {
		defer close(chunks)
		buffer := make([]byte, 32<<10)
		for {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			chunks <- chunk{bytes.Clone(buffer[:n]), time.Now().Add(time.Duration(delay.Load()))}
		}
	})
	for c := range chunks {
		time.Sleep(time.Until(c.due))
		if _, err := to.Write(c.data); err != nil {
			_ = from.Close() // ends the goroutine that reads
		}
	}
	_ = to.Close()
	_ = from.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.open, to)
	delete(p.open, from)
}

// closeConnections closes all connections and returns how many there were. A forwarded connection counts
// once, although it has two entries in p.open.
func (p *proxy) closeConnections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	for conn := range p.open {
		_ = conn.Close()
	}
	return len(p.open) / 2
}

// setRefusing controls whether the proxy closes new connections immediately. Enabling it also closes all
// existing connections.
func (p *proxy) setRefusing(refuses bool) {
	p.mu.Lock()
	p.refusing = refuses
	p.mu.Unlock()
	if refuses {
		p.closeConnections()
	}
}

// connections returns the number of open connections.
func (p *proxy) connections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.open) / 2
}

func (p *proxy) stop() {
	_ = p.listener.Close()
	p.closeConnections()
	p.goroutines.Wait()
}
