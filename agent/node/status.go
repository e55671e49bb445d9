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
	sinceDesc = prometheus.NewDesc("warren_agent_phase_start_timestamp_seconds",
		"Unix time at which the phase began.", nil, nil)
	clockDesc = prometheus.NewDesc("warren_agent_time_seconds", "Current Unix time on the agent's host.", nil,
		nil)
	repairsDesc = prometheus.NewDesc("warren_agent_repairs_total", "Repairs that the agent has attempted.",
		[]string{"kind"}, nil)
	problemsDesc = prometheus.NewDesc("warren_agent_problems", "Current problems of the agent's node.",
		[]string{"kind"}, nil)
	exhaustedDesc = prometheus.NewDesc("warren_agent_repairs_exhausted",
		"Current problems that have used up their repair budget.", []string{"kind"}, nil)
)

// statusStore contains the agent's phase (preparing, running or stopping), its repairs and the cluster's
// metrics, and exports them as a [prometheus.Collector].
type statusStore struct {
	mu       sync.Mutex
	status   peer.Status
	metrics  []prometheus.Metric
	problems []peer.Problem
	repairs  map[peer.ProblemKind]int
	diskErr  error
}

// setPhase updates the phase and its reason.
func (s *statusStore) setPhase(phase peer.Phase, reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.status.Phase != phase {
		s.status.Since = time.Now()
	}
	s.status.Phase, s.status.Reason = phase, reason
}

// get returns the stored status. Its Node field is not set, because Agent.status fills it in.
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

func (s *statusStore) setProblems(problems []peer.Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.problems = problems
}

func (s *statusStore) setRepairs(repairs map[peer.ProblemKind]int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.repairs = repairs
}

func (s *statusStore) setDiskError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.diskErr = err
}

func (s *statusStore) lastDiskError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.diskErr
}

func (s *statusStore) problemsAndRepairs() ([]peer.Problem, map[peer.ProblemKind]int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.problems, s.repairs
}

// Describe sends no descriptors, which tells the Prometheus registry not to expect a fixed set of metrics.
// The cluster's metrics vary, depending on which values the agent was able to read.
func (*statusStore) Describe(chan<- *prometheus.Desc) {}

// Collect collects the metrics of the agent and of the cluster.
func (s *statusStore) Collect(out chan<- prometheus.Metric) {
	s.mu.Lock()
	status := s.status
	metrics := s.metrics
	s.mu.Unlock()
	for _, phase := range []peer.Phase{peer.Preparing, peer.Running, peer.Stopping} {
		value := 0.0
		if status.Phase == phase {
			value = 1
		}
		out <- prometheus.MustNewConstMetric(phaseDesc, prometheus.GaugeValue, value, string(phase))
	}
	for desc, t := range map[*prometheus.Desc]time.Time{sinceDesc: status.Since, clockDesc: time.Now()} {
		out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(t.UnixMilli())/1000)
	}
	for _, m := range metrics {
		out <- m
	}
	s.collectRepairs(out)
}

// collectRepairs collects a sample for every kind of problem, so that the first repair is an increase from 0.
func (s *statusStore) collectRepairs(out chan<- prometheus.Metric) {
	problems, repairs := s.problemsAndRepairs()
	current, exhausted := map[peer.ProblemKind]float64{}, map[peer.ProblemKind]float64{}
	for _, p := range problems {
		current[p.Kind]++
		if p.Exhausted {
			exhausted[p.Kind]++
		}
	}
	for _, kind := range peer.ProblemKinds() {
		label := string(kind)
		out <- prometheus.MustNewConstMetric(repairsDesc, prometheus.CounterValue, float64(repairs[kind]), label)
		out <- prometheus.MustNewConstMetric(problemsDesc, prometheus.GaugeValue, current[kind], label)
		out <- prometheus.MustNewConstMetric(exhaustedDesc, prometheus.GaugeValue, exhausted[kind], label)
	}
}

// status returns the status that is reported to other agents.
func (a *Agent) status() peer.Status {
	status := a.store.get()
	origin := a.data.origin()
	health := a.healthState()
	problems, repairs := a.store.problemsAndRepairs()
	status.Node = &peer.Node{
		Name: string(a.desired.Self), Booting: status.Phase == peer.Running && !a.hasBooted.Load(),
		HasData: a.data.initialized(), ClusterID: origin.ClusterID, Version: origin.Version,
		QueuesStopped: health.queuesStopped(), FreeDisk: a.data.freeDisk(),
		Serving: health.serving(), Impairment: health.Inspection.impairment(),
		Connections: health.Inspection.Connections, InspectionExpired: health.Inspection.Expired,
		Problems: problems[:min(len(problems), peer.MaxProblems)], Repairs: repairs,
		Hazards: health.Inspection.hazards(a.store.lastDiskError()),
	}
	return status
}

// statusReader returns the status of agents. It queries other agents over the network, and reads this
// agent's own status directly.
//
// The local status differs in one way from the status that other agents get: the files of an interrupted
// first boot count as data. Other nodes treat such a node as empty, so that they do not wait for it, but
// the node itself continues its boot with those files.
type statusReader struct{ *Agent }

// Status returns the status of the agent on a host.
func (r statusReader) Status(ctx context.Context, host string) (peer.Status, error) {
	if host != r.desired.Self.Host() {
		return r.peers.Status(ctx, host)
	}
	status := r.status()
	status.Node.HasData = r.data.exists()
	return status, nil
}

// handler returns the HTTP handler for other agents, Prometheus and the load balancers.
func (a *Agent) handler() http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(&a.store)
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+peer.StatusPath, func(w http.ResponseWriter, r *http.Request) {
		status := a.status()
		// An agent that is stopping includes its node's name in the request. If this agent is stopping too, it
		// records that, because a node does not wait for a majority when all nodes are stopping.
		if sender := r.URL.Query().Get(peer.StoppingParameter); sender != "" && status.Phase == peer.Stopping {
			a.setPeerStopping(plan.NodeName(sender), true)
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(status) // This only fails if the client has disconnected.
	})
	mux.HandleFunc("POST "+peer.IncarnationsPath, a.serveIncarnations)
	// The response is small, so compression would gain little, and it would cost the agent a megabyte of
	// memory.
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{DisableCompression: true}))
	mux.Handle("GET "+topology.AgentCheckPath, a.agentCheck)
	mux.HandleFunc("GET "+topology.TakeoverPath, a.serveTakeover)
	mux.HandleFunc("GET "+topology.AlivePath, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNoContent)
	})
	return mux
}

// serve serves HTTP on the agent's port until ctx is done. The load balancers take a node out of service if
// its agent does not respond.
func (a *Agent) serve(ctx context.Context) {
	const retryDelay = time.Second
	for ctx.Err() == nil {
		listener, err := new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprintf(":%d", topology.AgentPort))
		if err == nil {
			err = httpserver.Serve(ctx, listener, a.handler())
		}
		if err != nil {
			a.log.Error("cannot serve the agent's port", "error", err)
		}
		_ = wait.Sleep(ctx, retryDelay) // The loop condition checks ctx.
	}
}
