package prometheus

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

// clientWithResponse returns a client of a Prometheus that always sends the same response, and the list in
// which its requests are recorded.
func clientWithResponse(t *testing.T, status int, text string) (*Client, *[]http.Request) {
	t.Helper()
	var requests []http.Request
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.NoError(t, r.ParseForm())
		requests = append(requests, *r)
		w.WriteHeader(status)
		_, _ = w.Write([]byte(text))
	}))
	t.Cleanup(server.Close)
	client, err := NewClient(topology.Outputs{
		Username: "admin", StatsPassword: "secret",
		Monitoring: monitorsAt(server.URL),
	})
	require.NoError(t, err)
	return client, &requests
}

func TestStackWithoutPrometheusExplainsHowToEnableIt(t *testing.T) {
	_, err := NewClient(topology.Outputs{})
	require.ErrorIs(t, err, ErrNoMonitoring)
	assert.ErrorContains(t, err, "warren:monitoring")
}

func TestPrometheusIsQueriedOverTLS(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte(`{"status":"success","data":{"alerts":[]}}`))
	}))
	defer server.Close()
	queryAlerts := func(authority string) error {
		client, err := NewClient(topology.Outputs{
			CACertificate: authority, Monitoring: monitorsAt(server.URL),
		})
		require.NoError(t, err)
		_, err = client.Alerts(t.Context())
		return err
	}
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	require.NoError(t, queryAlerts(string(authority)))
	require.Error(t, queryAlerts(""), "the certificate must be rejected without the stack's CA")
}

func TestAlertsThatMatterMostComeFirst(t *testing.T) {
	//nolint:lll // test data
	client, requests := clientWithResponse(t, 200, `{"status":"success","data":{"alerts":[
		{"labels":{"alertname":"RabbitMQNodeDown","severity":"warning"},"state":"firing",
		 "activeAt":"2026-01-02T03:04:05Z",
		 "annotations":{"summary":"Node rabbit1 does not answer.","description":"It does not run.","fix":"one\ntwo"}},
		{"labels":{"alertname":"RabbitMQNoBackendServers","severity":"critical"},"state":"pending",
		 "annotations":{}},
		{"labels":{"alertname":"RabbitMQNoMajority","severity":"critical"},"state":"firing","annotations":{}}]}}`)
	alerts, err := client.Alerts(t.Context())
	require.NoError(t, err)
	var names []string
	for _, a := range alerts {
		names = append(names, a.Name)
	}
	// Firing alerts come before pending ones, and among those, critical alerts come before warnings.
	assert.Equal(t, []string{"RabbitMQNoMajority", "RabbitMQNodeDown", "RabbitMQNoBackendServers"}, names)
	assert.Equal(t, []string{"one", "two"}, alerts[1].Fix)
	// Description is the explanation of the alert's impact, from the "description" annotation.
	assert.Equal(t, "It does not run.", alerts[1].Description)
	assert.Equal(t, time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), alerts[1].Since)
	assert.Len(t, OnlyFiring(alerts), 2)
	user, password, _ := (*requests)[0].BasicAuth()
	assert.Equal(t, "admin:secret", user+":"+password)
}

func TestQueryReadsVectors(t *testing.T) {
	client, _ := clientWithResponse(t, 200, `{"status":"success","data":{"resultType":"vector","result":[
		{"metric":{"node":"rabbit1"},"value":[1700000000.5,"1.5"]}]}}`)
	vector, err := client.Query(t.Context(), "up")
	require.NoError(t, err)
	assert.Equal(t, model.Vector{
		{Metric: model.Metric{"node": "rabbit1"}, Value: 1.5, Timestamp: 1_700_000_000_500},
	}, vector)
}

func TestRangeSendsTheTimeRange(t *testing.T) {
	client, requests := clientWithResponse(t, 200, `{"status":"success","data":{"resultType":"matrix","result":[
		{"metric":{"node":"rabbit1"},"values":[[1700000000,"1"],[1700000005,"2"]]}]}}`)
	from := time.Unix(1_700_000_000, 0)
	series, err := client.Range(t.Context(), "up", from, from.Add(time.Minute), 5*time.Second)
	require.NoError(t, err)
	require.Len(t, series, 1)
	assert.Len(t, series[0].Values, 2)
	assert.Equal(t, "end=1700000060&query=up&start=1700000000&step=5", (*requests)[0].Form.Encode())
}

func TestErrorsIncludeTheResponseButNotThePassword(t *testing.T) {
	client, _ := clientWithResponse(t, 400, `{"status":"error","error":"parse error: unexpected end"}`)
	_, err := client.Query(t.Context(), "sum(")
	require.ErrorContains(t, err, "parse error: unexpected end")
	assert.NotContains(t, err.Error(), "secret")

	client, _ = clientWithResponse(t, 401, "Unauthorized\n")
	_, err = client.Alerts(t.Context())
	assert.ErrorContains(t, err, "401")

	client, err = NewClient(topology.Outputs{
		StatsPassword: "secret", Monitoring: monitorsAt("http://127.0.0.1:1"),
	})
	require.NoError(t, err)
	_, err = client.Alerts(t.Context())
	assert.ErrorContains(t, err, "connection refused")
	assert.NotContains(t, err.Error(), "secret")
}

// externalClient returns a client of an external Prometheus that has the given rule groups, and that also
// monitors other systems.
func externalClient(t *testing.T, groups string) *Client {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _, hasBasicAuth := r.BasicAuth()
		assert.False(t, hasBasicAuth, "the stack's password must not be sent to an external Prometheus")
		data := `{"groups":` + groups + `}`
		if r.URL.Path == "/api/v1/alerts" {
			data = `{"alerts":[
				{"labels":{"alertname":"RabbitMQNodeDown","stack":"dev"},"state":"firing"},
				{"labels":{"alertname":"RabbitMQNodeDown","stack":"staging"},"state":"firing"},
				{"labels":{"alertname":"HostOutOfMemory"},"state":"firing"}]}`
		}
		_, _ = w.Write([]byte(`{"status":"success","data":` + data + `}`))
	}))
	t.Cleanup(server.Close)
	client, err := NewClient(topology.Outputs{
		Stack: "dev", Username: "admin", StatsPassword: "secret",
		Monitoring: &topology.MonitoringOutput{Remote: server.URL},
	})
	require.NoError(t, err)
	return client
}

// Without the rules no alert can fire, so an empty list of alerts would be misleading.
func TestAlertsFailIfRulesAreNotLoaded(t *testing.T) {
	for _, groups := range []string{`[]`, `[{"name":"warren-staging"},{"name":"hosts"}]`} {
		_, err := externalClient(t, groups).Alerts(t.Context())
		assert.ErrorContains(t, err, "run `warren export monitoring --stack dev`")
	}
}

func TestAlertsOfOtherStacksAreLeftOut(t *testing.T) {
	alerts, err := externalClient(t, `[{"name":"warren-staging"},{"name":"warren-dev"}]`).Alerts(t.Context())
	require.NoError(t, err)
	require.Len(t, alerts, 1)
	assert.Equal(t, "dev", alerts[0].Labels["stack"])
}

// monitorsAt returns the monitoring output of a stack with its own Prometheus servers at the given URLs.
func monitorsAt(urls ...string) *topology.MonitoringOutput {
	monitoring := &topology.MonitoringOutput{}
	for _, url := range urls {
		monitoring.Monitors = append(monitoring.Monitors, topology.MonitorOutput{PrometheusURL: url})
	}
	return monitoring
}

// startPrometheus starts a fake Prometheus that responds to every request with the same data, and returns
// its URL.
func startPrometheus(t *testing.T, data string) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte(`{"status":"success","data":` + data + `}`))
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// The Watchdog alert always fires, to show that alerting works, so Alerts must leave it out. The first of
// the three servers is unreachable, and the other two report the same RabbitMQNodeDown alert.
func TestAlertsOfAllServersAreListedOnceWithoutTheWatchdog(t *testing.T) {
	client, err := NewClient(topology.Outputs{Monitoring: monitorsAt(
		"http://127.0.0.1:1",
		startPrometheus(t, `{"alerts":[{"labels":{"alertname":"Watchdog"},"state":"firing"},
			{"labels":{"alertname":"RabbitMQNodeDown"},"state":"pending","activeAt":"2026-01-02T03:05:00Z"}]}`),
		startPrometheus(t, `{"alerts":[
			{"labels":{"alertname":"RabbitMQNodeDown"},"state":"firing","activeAt":"2026-01-02T03:04:00Z"}]}`),
	)})
	require.NoError(t, err)
	alerts, err := client.Alerts(t.Context())
	require.NoError(t, err)
	require.Len(t, alerts, 1)
	assert.Equal(t, Firing, alerts[0].State, "the alert that became active first must win")
}

func TestAGapOfOneServerIsFilledByTheOther(t *testing.T) {
	// withValues starts a Prometheus that returns one series with the given [timestamp, value] pairs.
	withValues := func(values string) string {
		return startPrometheus(t, `{"resultType":"matrix","result":[{"metric":{"node":"a"},"values":[`+values+`]}]}`)
	}
	client, err := NewClient(topology.Outputs{
		Monitoring: monitorsAt(withValues(`[10,"1"],[30,"1"]`), withValues(`[10,"2"],[20,"2"]`)),
	})
	require.NoError(t, err)
	series, err := client.Range(t.Context(), "up", time.Unix(10, 0), time.Unix(30, 0), 10*time.Second)
	require.NoError(t, err)
	require.Len(t, series, 1)
	// Where both servers have a sample, the first server's is used. The timestamps are in milliseconds here.
	assert.Equal(t, []model.SamplePair{
		{Timestamp: 10_000, Value: 1}, {Timestamp: 20_000, Value: 2}, {Timestamp: 30_000, Value: 1},
	}, series[0].Values)
}
