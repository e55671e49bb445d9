package peer

import (
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Server has an agent's status and metrics, for others to read.
type Server struct {
	node func() *Node

	mu      sync.Mutex
	status  Status
	metrics []prometheus.Metric
}

// NewServer returns a server in the phase Preparing, which asks a function for what is known of the node.
func NewServer(node func() *Node) *Server {
	return &Server{status: Status{Phase: Preparing, Since: time.Now()}, node: node}
}

// Set changes the phase, or the reason for it.
func (s *Server) Set(phase Phase, reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.status.Phase != phase {
		s.status.Since = time.Now()
	}
	s.status.Phase, s.status.Reason = phase, reason
}

// SetMetrics sets the metrics that are shown beside those of the agent itself.
func (s *Server) SetMetrics(metrics []prometheus.Metric) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.metrics = metrics
}

// Status returns the status, without the node.
func (s *Server) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

// Handler answers requests for the status and the metrics.
func (s *Server) Handler() *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		status := s.Status()
		status.Node = s.node()
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(status) // the other side has left
	})
	mux.Handle("GET "+metricsPath, s.metricsHandler())
	return mux
}
