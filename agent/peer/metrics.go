package peer

import (
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// metricsPath is where an agent has its metrics, and metricsType what they are.
const (
	metricsPath = "/metrics"
	metricsType = "text/plain; version=0.0.4"
)

// phases are all there are.
var phases = []Phase{Preparing, Running, Stopping}

var (
	phaseDesc = prometheus.NewDesc("warren_agent_phase", "Whether the agent is in a phase.", []string{"phase"}, nil)
	sinceDesc = prometheus.NewDesc("warren_agent_phase_since_seconds", "When the phase began.", nil, nil)
	clockDesc = prometheus.NewDesc("warren_agent_time_seconds", "The clock of the agent's machine.", nil, nil)
)

// metricsHandler answers Prometheus.
func (b *Server) metricsHandler() http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collector{b})
	// The answer is small, and a compressor would take the agent a megabyte.
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{DisableCompression: true})
}

// collector collects the state of an agent, and the metrics that it was given.
type collector struct{ *Server }

// Describe describes nothing, because which metrics there are depends on what is known.
func (collector) Describe(chan<- *prometheus.Desc) {}

func (c collector) Collect(to chan<- prometheus.Metric) {
	c.mu.Lock()
	status, metrics := c.status, c.metrics
	c.mu.Unlock()
	for _, phase := range phases {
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
