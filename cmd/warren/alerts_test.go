package main

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

// outputsWithPrometheus returns the outputs of a stack whose Prometheus always sends the given response.
func outputsWithPrometheus(t *testing.T, response string) topology.Outputs {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte(response))
	}))
	t.Cleanup(server.Close)
	monitors := []topology.MonitorOutput{{PrometheusURL: server.URL}}
	return topology.Outputs{Monitoring: &topology.MonitoringOutput{Monitors: monitors}}
}

func TestStatusShowsTheAlertsThatFire(t *testing.T) {
	// This is 30 s after the activeAt time of the firing alert below.
	now := time.Date(2026, 1, 2, 3, 4, 35, 0, time.UTC)
	for name, tc := range map[string]struct {
		outputs topology.Outputs
		want    string
	}{
		"no Prometheus": {topology.Outputs{}, ""},
		"no alert is firing": {outputsWithPrometheus(t, `{"status":"success","data":{"alerts":[
			{"labels":{"alertname":"RabbitMQNodeDown"},"state":"pending"}]}}`), "No alerts are firing.\n"},
		"one alert is firing": {outputsWithPrometheus(t, `{"status":"success","data":{"alerts":[
			{"labels":{"alertname":"RabbitMQNodeDown","severity":"warning"},"state":"firing",
			 "activeAt":"2026-01-02T03:04:05Z",
			 "annotations":{"summary":"Node rabbit1 does not answer."}}]}}`),
			"\nALERT    RabbitMQNodeDown (warning, for 30s): Node rabbit1 does not answer.\n"},
		"the query fails": {outputsWithPrometheus(t, `{"status":"error","error":"too busy"}`), "Could not read the alerts: "},
	} {
		t.Run(name, func(t *testing.T) {
			var out bytes.Buffer
			require.NoError(t, fetchAlerts(t.Context(), tc.outputs).Print(&out, now))
			if tc.want == "" {
				assert.Empty(t, out.String())
				return
			}
			assert.Contains(t, out.String(), tc.want)
		})
	}
}
