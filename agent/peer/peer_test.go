package peer

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// serve returns a client of a server's handler.
func serve(t *testing.T, b *Server) (*Client, string) {
	t.Helper()
	server := httptest.NewServer(b.Handler())
	t.Cleanup(server.Close)
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}
	return NewClient(dial), server.URL
}

func TestStatus(t *testing.T) {
	b := NewServer(func() *Node { return &Node{Name: "rabbit@rabbit1", Data: true} })
	client, _ := serve(t, b)
	b.Set(Stopping, "told to")
	status, err := client.Status(t.Context(), "rabbit1")
	require.NoError(t, err)
	assert.Equal(t, Stopping, status.Phase)
	assert.Equal(t, "told to", status.Reason)
	assert.Equal(t, &Node{Name: "rabbit@rabbit1", Data: true}, status.Node)
}

func TestMetricsTellThePhaseAndTheTime(t *testing.T) {
	b := NewServer(nil)
	b.Set(Stopping, "the node left")
	ends := prometheus.NewDesc("warren_ends", "When it ends.", []string{"host"}, nil)
	b.SetMetrics([]prometheus.Metric{
		prometheus.MustNewConstMetric(ends, prometheus.GaugeValue, 1_700_000_000, "rabbit1"),
		prometheus.MustNewConstMetric(ends, prometheus.GaugeValue, 0.5, "rabbit2"),
	})
	_, url := serve(t, b)
	response, err := http.Get(url + "/metrics")
	require.NoError(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	assert.Contains(t, string(body), "warren_agent_phase{phase=\"stopping\"} 1\n")
	assert.Contains(t, string(body), "warren_agent_phase{phase=\"running\"} 0\n")
	assert.Regexp(t, `warren_agent_time_seconds 1\.\d+e\+09\n`, string(body))
	assert.Contains(t, string(body), "# HELP warren_ends When it ends.\n# TYPE warren_ends gauge\n"+
		"warren_ends{host=\"rabbit1\"} 1.7e+09\nwarren_ends{host=\"rabbit2\"} 0.5\n")
	assert.NotContains(t, string(body), "the node left", "reasons may name queues, and would be a series each")
}
