package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

// serve returns a client of a board's handler.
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
	b := NewServer(Preparing, func() *Node { return &Node{Name: "rabbit@rabbit1", Data: true} })
	client, _ := serve(t, b)
	b.Set(Stopping, "told to")
	status, err := client.Status(t.Context(), "rabbit1")
	require.NoError(t, err)
	assert.Equal(t, Stopping, status.Phase)
	assert.Equal(t, "told to", status.Reason)
	assert.Equal(t, &Node{Name: "rabbit@rabbit1", Data: true}, status.Node)
}

func TestMetricsTellThePhaseAndTheTime(t *testing.T) {
	b := NewServer(Working, nil)
	b.Set(Lost, "the node left")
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
	assert.Contains(t, string(body), "warren_agent_phase{phase=\"lost\"} 1\n")
	assert.Contains(t, string(body), "warren_agent_phase{phase=\"done\"} 0\n")
	assert.Regexp(t, `warren_agent_time_seconds 1\.\d+e\+09\n`, string(body))
	assert.Contains(t, string(body), "# HELP warren_ends When it ends.\n# TYPE warren_ends gauge\n"+
		"warren_ends{host=\"rabbit1\"} 1.7e+09\nwarren_ends{host=\"rabbit2\"} 0.5\n")
	assert.NotContains(t, string(body), "the node left", "reasons may name queues, and would be a series each")
}

// TestAnAgentPassesMetricsOn because the membership of its node can't be reached from other hosts.
func TestAnAgentPassesMetricsOn(t *testing.T) {
	membership, _ := serve(t, NewServer(Lost, nil))
	b := NewServer(Running, nil)
	b.ShowMembership(membership.MetricsOf("rabbit1-membership"))
	read := func() (int, string) {
		_, url := serve(t, b)
		response, err := http.Get(url + topology.MembershipMetricsPath)
		require.NoError(t, err)
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		return response.StatusCode, string(body)
	}
	status, body := read()
	assert.Equal(t, http.StatusOK, status)
	assert.Contains(t, body, "warren_agent_phase{phase=\"lost\"} 1\n")

	b.ShowMembership(NewClient(func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("it is gone")
	}).MetricsOf("rabbit1-membership"))
	status, _ = read()
	assert.Equal(t, http.StatusBadGateway, status, "Prometheus takes it for down")
}

func TestHealthLastsUntilSomethingChanges(t *testing.T) {
	b := NewServer(Working, nil)
	_, url := serve(t, b)
	check := func() <-chan int {
		status := make(chan int, 1)
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+"/health", nil)
		require.NoError(t, err)
		go func() {
			response, err := http.DefaultClient.Do(request)
			if err != nil {
				status <- 0
				return
			}
			response.Body.Close()
			status <- response.StatusCode
		}()
		return status
	}
	first := check()
	assert.Never(t, func() bool {
		return len(first) > 0
	}, 50*time.Millisecond, 10*time.Millisecond, "the work is not done")
	b.Set(Done, "")
	assert.Equal(t, http.StatusOK, <-first)

	second := check()
	assert.Never(t, func() bool {
		return len(second) > 0
	}, 50*time.Millisecond, 10*time.Millisecond, "nothing has changed")
	b.Set(Lost, "it left")
	assert.Equal(t, http.StatusServiceUnavailable, <-second)
	assert.Equal(t, http.StatusServiceUnavailable, <-check(), "lost stays lost")
}

// TestPatienceIsForProgress: one that comes further is waited for however long the whole takes, and one that
// goes in circles is not.
func TestPatienceIsForProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewServer(Working, nil)
		go func() {
			for i := range 40 {
				time.Sleep(patience / 2)
				b.Set(Working, fmt.Sprintf("queue %d", i))
			}
			for i := range 10 { // one large queue is copied
				time.Sleep(patience / 2)
				b.SetCopied(int64(i + 1))
			}
			for range 10 {
				time.Sleep(patience / 4)
				b.Set(Working, "queue 38")
				b.Set(Working, "queue 39")
				b.SetCopied(10)
			}
		}()
		start := time.Now()
		status := b.health(t.Context())
		assert.Equal(t, Working, status.Phase)
		assert.Equal(t, 50*patience/2+patience, time.Since(start))
		time.Sleep(10 * patience)
	})
}

// TestAFailureIsNotRepeatedEverySecond: each health check is a process on the engine's machine.
func TestAFailureIsNotRepeatedEverySecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewServer(Working, nil)
		b.Set(Lost, "it left")
		start := time.Now()
		assert.Equal(t, Lost, b.health(t.Context()).Phase)
		assert.Zero(t, time.Since(start))
		assert.Equal(t, Lost, b.health(t.Context()).Phase)
		assert.Equal(t, holdFailure, time.Since(start))
	})
}

func TestARefusalFailsTheFirstCheck(t *testing.T) {
	b := NewServer(Working, nil)
	b.Set(Refused, "no")
	assert.Equal(t, Refused, b.health(t.Context()).Phase)
}
