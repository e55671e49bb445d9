package peer

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"warren/internal/httpserver"
	"warren/topology"
)

// Server is where an agent publishes its state, for others to read and to wait for.
type Server struct {
	mu      sync.Mutex
	status  Status
	said    map[string]bool // reasons that this phase has had
	copied  int64
	result  any
	metrics []prometheus.Metric
	changed chan struct{} // closed at something new: another phase, a reason that it did not have, progress
	told    Phase         // to a health check, the last time
	node    func() *Node
	verdict http.Handler
	// membership answers with the metrics of the node's membership.
	membership http.Handler
}

// NewServer returns a board that begins with a phase. If node is not nil, it is asked for what is known of
// the node.
func NewServer(phase Phase, node func() *Node) *Server {
	return &Server{status: Status{Phase: phase, Since: time.Now()}, said: map[string]bool{"": true},
		changed: make(chan struct{}), node: node}
}

// AnswerLoadBalancers lets load balancers ask whether the node takes clients. It is called before Serve.
func (b *Server) AnswerLoadBalancers(verdict http.Handler) { b.verdict = verdict }

// ShowMembership lets other hosts read the metrics of the node's membership. It is called before Serve.
func (b *Server) ShowMembership(metrics http.Handler) { b.membership = metrics }

// Set changes the phase, or the reason for it.
func (b *Server) Set(phase Phase, reason string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.status.Phase != phase {
		b.status.Since = time.Now()
		b.said = make(map[string]bool)
	}
	b.status.Phase, b.status.Reason = phase, reason
	if b.said[reason] {
		return
	}
	b.said[reason] = true
	b.announce()
}

// announce ends the waiting for something new. The caller holds the lock.
func (b *Server) announce() {
	close(b.changed)
	b.changed = make(chan struct{})
}

// SetCopied says how far the replicas are that are being copied, or 0 if none was looked at. Any other number
// than before is progress.
func (b *Server) SetCopied(copied int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if copied != 0 && b.copied != copied {
		b.copied = copied
		b.announce()
	}
}

// SetResult keeps what GET /result answers with.
func (b *Server) SetResult(result any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.result = result
}

// SetMetrics keeps what GET /metrics answers with, next to the state of the agent.
func (b *Server) SetMetrics(metrics []prometheus.Metric) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.metrics = metrics
}

// Status is what is put up.
func (b *Server) Status() Status {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.status
}

// Handler answers other agents.
func (b *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, r *http.Request) {
		status := b.Status()
		if b.node != nil {
			status.Node = b.node()
		}
		reply(w, status)
	})
	mux.Handle("GET "+metricsPath, b.metricsHandler())
	mux.HandleFunc("GET /result", httpserver.LoopbackOnly(func(w http.ResponseWriter, _ *http.Request) {
		b.mu.Lock()
		result := b.result
		b.mu.Unlock()
		reply(w, result)
	}))
	// Only the first caller learns at once that the work is done, and that must be the health check.
	mux.HandleFunc("GET /health", httpserver.LoopbackOnly(func(w http.ResponseWriter, r *http.Request) {
		if status := b.health(r.Context()); status.Phase != Done {
			http.Error(w, string(status.Phase)+": "+status.Reason, http.StatusServiceUnavailable)
		}
	}))
	if b.verdict != nil {
		mux.Handle("GET "+topology.VerdictPath, b.verdict)
		mux.HandleFunc("GET "+topology.AlivePath, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusNoContent)
		})
	}
	if b.membership != nil {
		mux.Handle("GET "+topology.MembershipMetricsPath, b.membership)
	}
	return mux
}

// holdFor is how long a health check lasts when nothing happens. Checks are expensive for the engine: asking
// every second would use a good part of a core, and asking less often would delay deployments. So a check
// waits until something changes.
const holdFor = time.Hour

// holdFailure is how long one lasts while the agent says again that it has failed.
const holdFailure = time.Minute

// patience is how long an agent may work without making progress: doing or waiting for something that it has
// not done or waited for before, or getting further with replicas that are copied. It is many times what a
// node with much data takes to start. How long the whole takes does not matter: 1,000 queues get their
// replicas one after the other.
const patience = 15 * time.Minute

// health is the health check. The first call returns when the agent has done its work, or makes no progress.
// Each later call returns when that changes, or after a while.
func (b *Server) health(ctx context.Context) Status {
	status := b.await(ctx, Working, patience)
	b.mu.Lock()
	again := b.told == status.Phase
	b.told = status.Phase
	b.mu.Unlock()
	switch {
	case !again || status.Phase == Working:
		return status
	case status.Phase == Done:
		return b.await(ctx, Done, holdFor)
	default:
		return b.await(ctx, status.Phase, holdFailure)
	}
}

// await returns the status when the phase is another, when nothing new happens for some time, or when ctx
// ends.
func (b *Server) await(ctx context.Context, phase Phase, limit time.Duration) Status {
	for {
		b.mu.Lock()
		status, changed := b.status, b.changed
		b.mu.Unlock()
		if status.Phase != phase {
			return status
		}
		select {
		case <-ctx.Done():
			return status
		case <-time.After(limit):
			return b.Status()
		case <-changed:
		}
	}
}

func reply(w http.ResponseWriter, value any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(value) // the other side has left
}

// Serve answers other agents at a port until ctx ends.
func (b *Server) Serve(ctx context.Context, port int) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", ":"+strconv.Itoa(port))
	if err != nil {
		return err
	}
	return httpserver.Serve(ctx, listener, b.Handler())
}
