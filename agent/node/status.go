package node

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"warren/internal/httpserver"
	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/wait"
	"warren/topology"
)

var (
	phaseDesc = prometheus.NewDesc("warren_agent_phase", "Whether the agent is in a phase.",
		[]string{"phase"}, nil)
	sinceDesc = prometheus.NewDesc("warren_agent_phase_since_seconds", "When the phase began.", nil, nil)
	clockDesc = prometheus.NewDesc("warren_agent_time_seconds", "The clock of the agent's machine.", nil, nil)
)

// statusStore holds the agent's phase and the cluster's metrics. It is a [prometheus.Collector] of both.
type statusStore struct {
	mu      sync.Mutex
	status  peer.Status
	metrics []prometheus.Metric
}

// set changes the phase, or the reason for it.
func (s *statusStore) set(phase peer.Phase, reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.status.Phase != phase {
		s.status.Since = time.Now()
	}
	s.status.Phase, s.status.Reason = phase, reason
}

// get returns the status, without the node.
func (s *statusStore) get() peer.Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

func (s *statusStore) setMetrics(metrics []prometheus.Metric) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.metrics = metrics
}

// Describe describes nothing, because which metrics there are depends on what is known.
func (*statusStore) Describe(chan<- *prometheus.Desc) {}

// Collect collects the metrics of the agent and of the cluster.
func (s *statusStore) Collect(to chan<- prometheus.Metric) {
	s.mu.Lock()
	status, metrics := s.status, s.metrics
	s.mu.Unlock()
	for _, phase := range []peer.Phase{peer.Preparing, peer.Running, peer.Stopping} {
		is := 0.0
		if status.Phase == phase {
			is = 1
		}
		to <- prometheus.MustNewConstMetric(phaseDesc, prometheus.GaugeValue, is, string(phase))
	}
	for desc, t := range map[*prometheus.Desc]time.Time{sinceDesc: status.Since, clockDesc: time.Now()} {
		to <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(t.UnixMilli())/1000)
	}
	for _, m := range metrics {
		to <- m
	}
}

// status is what others are told about the agent and its node.
func (a *Agent) status() peer.Status {
	status, origin := a.store.get(), a.data.origin()
	status.Node = &peer.Node{
		Name: string(a.desired.Self), Booting: status.Phase == peer.Running && !a.up.Load(),
		Data: a.data.initialized(), ClusterID: origin.ClusterID, Version: origin.Version,
		WithoutQueues: a.healthState().WithoutQueues(),
	}
	return status
}

// localFirst asks the agents of the stack, and answers for the agent's own node without the network. Files of
// a first boot that was cut short are no data to others, which need not wait for them. The node itself goes
// on with them.
type localFirst struct{ *Agent }

// Status returns the status of the agent on a host.
func (l localFirst) Status(ctx context.Context, host string) (peer.Status, error) {
	if host != l.desired.Self.Host() {
		return l.peers.Status(ctx, host)
	}
	status := l.status()
	status.Node.Data = l.data.exist()
	return status, nil
}

// handler answers other agents, Prometheus and load balancers.
func (a *Agent) handler() http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(&a.store)
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+peer.StatusPath, func(w http.ResponseWriter, r *http.Request) {
		status := a.status()
		if asker := r.URL.Query().Get(peer.StoppingParameter); asker != "" && status.Phase == peer.Stopping {
			a.noteStopping(plan.NodeName(asker), true)
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(status) // the other side has left
	})
	// The answer is small, and a compressor would take the agent a megabyte.
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{DisableCompression: true}))
	mux.Handle("GET "+topology.AgentCheckPath, a.agentCheck)
	mux.HandleFunc("GET "+topology.AlivePath, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNoContent)
	})
	return mux
}

// serve answers at the agent's port until ctx ends. Load balancers take a node out whose agent does not.
func (a *Agent) serve(ctx context.Context) {
	const rest = time.Second
	for ctx.Err() == nil {
		listener, err := new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprintf(":%d", topology.AgentPort))
		if err == nil {
			err = httpserver.Serve(ctx, listener, a.handler())
		}
		if err != nil {
			a.log.Error("can't answer other agents", "error", err)
		}
		_ = wait.Sleep(ctx, rest) // the loop sees that ctx has ended
	}
}
