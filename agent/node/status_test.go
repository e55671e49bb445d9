package node

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
	"warren/internal/plan"
)

// startAgents starts an agent's HTTP server for each of the given nodes, and connects the agents to each
// other. All nodes are configured as seeds, which are the nodes that may form a new cluster. RabbitMQ is
// not started.
func startAgents(t *testing.T, names ...plan.NodeName) (testAgents []*Agent, servers []*httptest.Server) {
	t.Helper()
	var seeds []plan.DesiredNode
	addresses := map[string]string{}
	peers := peer.NewClient(func(ctx context.Context, network, address string) (net.Conn, error) {
		host, _, _ := net.SplitHostPort(address)
		return new(net.Dialer).DialContext(ctx, network, addresses[host])
	})
	for _, name := range names {
		seeds = append(seeds, plan.DesiredNode{Name: name, Seed: true})
	}
	for _, name := range names {
		a := New(plan.Desired{Self: name, Nodes: seeds}, "COOKIE", slog.New(slog.DiscardHandler))
		server := httptest.NewServer(a.handler())
		t.Cleanup(server.Close)
		a.peers = peers
		addresses[name.Host()] = server.Listener.Addr().String()
		testAgents = append(testAgents, a)
		servers = append(servers, server)
	}
	return testAgents, servers
}

func TestStatus(t *testing.T) {
	testAgents, _ := startAgents(t, "rabbit@rabbit1")
	testAgents[0].data.volumePath = t.TempDir()
	testAgents[0].store.setPhase(peer.Stopping, "some reason")
	status, err := testAgents[0].peers.Status(t.Context(), "rabbit1")
	require.NoError(t, err)
	assert.Equal(t, peer.Stopping, status.Phase)
	assert.Equal(t, "some reason", status.Reason)
	assert.Equal(t, "rabbit@rabbit1", status.Node.Name)
	assert.Positive(t, status.Node.FreeDisk)
}

func TestMetricsIncludePhaseAndTime(t *testing.T) {
	testAgents, _ := startAgents(t, "rabbit@rabbit1")
	testAgents[0].store.setPhase(peer.Stopping, "some reason")
	// warren_ends is a made-up metric, which shows that the agent serves the metrics in its store.
	expiryDesc := prometheus.NewDesc("warren_ends", "When it ends.", []string{"host"}, nil)
	testAgents[0].store.setMetrics([]prometheus.Metric{
		prometheus.MustNewConstMetric(expiryDesc, prometheus.GaugeValue, 0.5, "rabbit2"),
	})
	body := assert.HTTPBody(testAgents[0].handler().ServeHTTP, http.MethodGet, "/metrics", nil)
	assert.Contains(t, body, `warren_agent_phase{phase="stopping"} 1`)
	assert.Contains(t, body, `warren_agent_phase{phase="running"} 0`)
	// The current Unix time is between 1e9 and 2e9 seconds.
	assert.Regexp(t, `warren_agent_time_seconds 1\.\d+e\+09\n`, body)
	assert.Contains(t, body, `warren_ends{host="rabbit2"} 0.5`)
	assert.NotContains(t, body, "some reason", "each reason would create a new time series")
}

func TestTheFirstSeedThatIsUpExportsTheMetricsOfTheCluster(t *testing.T) {
	testAgents, servers := startAgents(t, "rabbit@rabbit1", "rabbit@rabbit2", "rabbit@rabbit3")
	// exporters returns the host names of the agents that consider themselves responsible for the cluster's
	// metrics.
	exporters := func(agents []*Agent) (names []string) {
		for _, a := range agents {
			if a.isExporter(t.Context()) {
				names = append(names, a.desired.Self.Host())
			}
		}
		return names
	}
	for _, a := range testAgents {
		a.store.setPhase(peer.Running, "")
	}
	assert.Empty(t, exporters(testAgents), "all nodes are still booting")
	for _, a := range testAgents {
		a.hasBooted.Store(true)
	}
	assert.Equal(t, []string{"rabbit1"}, exporters(testAgents))
	testAgents[0].store.setPhase(peer.Stopping, "")
	assert.Equal(t, []string{"rabbit2"}, exporters(testAgents))
	servers[1].Close()
	assert.Equal(t, []string{"rabbit3"}, exporters(testAgents[2:]), "rabbit2 is dead")
}
