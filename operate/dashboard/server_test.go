package dashboard

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/prometheus"
	"warren/topology/monitoring"
)

func modelTime(t time.Time) model.Time { return model.Time(t.UnixMilli()) }

// fakeSource returns one series for every expression. If failOn is not empty, it returns an error instead
// for the expressions that contain failOn.
type fakeSource struct{ failOn string }

func (f fakeSource) Range(
	_ context.Context, expr string, from, to time.Time, step time.Duration,
) (model.Matrix, error) {
	if f.failOn != "" && strings.Contains(expr, f.failOn) {
		return nil, errors.New("too many samples")
	}
	var points []model.SamplePair
	for timestamp := from; !timestamp.After(to); timestamp = timestamp.Add(step) {
		points = append(points, model.SamplePair{Timestamp: modelTime(timestamp), Value: 1})
	}
	return model.Matrix{{Metric: model.Metric{"node": "rabbit1"}, Values: points}}, nil
}

func (fakeSource) Alerts(context.Context) ([]prometheus.Alert, error) {
	return []prometheus.Alert{{Name: "RabbitMQNodeDown", State: prometheus.Firing}}, nil
}

// get sends a GET request with the given Host header to the server.
func get(t *testing.T, s Server, host, path string) *httptest.ResponseRecorder {
	t.Helper()
	recorder := httptest.NewRecorder()
	request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil)
	request.Host = host
	s.Handler().ServeHTTP(recorder, request)
	return recorder
}

var testServer = Server{
	Stack: monitoring.Stack{Name: "dev"}, Source: fakeSource{},
	Observe: func(context.Context) (Diagram, error) { return Diagram{Nodes: []Node{{Name: "rabbit1"}}}, nil },
}

func TestThePageIsSelfContained(t *testing.T) {
	page := get(t, testServer, "127.0.0.1:8900", "/").Body.String()
	for _, file := range []string{"style.css", "plot.js", "diagram.js", "page.js"} {
		assert.Contains(t, page, `"`+file+`"`)
		assert.Equal(t, 200, get(t, testServer, "127.0.0.1:8900", "/"+file).Code)
	}
	assert.NotContains(t, page, "http", "the page must not load external resources")
}

// Requests for another site's domain name are rejected, even if that name resolves to this server.
func TestForeignHostHeadersAreRejected(t *testing.T) {
	for host, want := range map[string]int{
		"127.0.0.1:8900": 200, "localhost:8900": 200, "[::1]:8900": 200, "192.0.2.1": 200,
		"evil.example:8900": 403, "evil.example": 403, "localhost.evil.example": 403, "": 403,
	} {
		assert.Equal(t, want, get(t, testServer, host, "/api/alerts").Code, host)
	}
}

func TestEveryPanelHasItsSeries(t *testing.T) {
	for _, d := range monitoring.Dashboards(monitoring.Stack{}) {
		response := get(t, testServer, "localhost", "/api/series?dashboard="+d.Name+"&minutes=15")
		require.Equal(t, 200, response.Code)
		var data struct {
			Step, Count int
			Plots       []Plot
		}
		require.NoError(t, json.Unmarshal(response.Body.Bytes(), &data))
		// Fifteen minutes are 180 steps of 5 seconds, and the points include both ends.
		assert.Equal(t, 5, data.Step)
		assert.Equal(t, 181, data.Count)
		require.Len(t, data.Plots, len(d.Panels))
		for i, plot := range data.Plots {
			assert.Len(t, plot.Series, len(d.Panels[i].Queries))
			assert.Len(t, plot.Series[0].Values, data.Count)
			// The placeholders in a series name must have been filled in.
			assert.NotContains(t, plot.Series[0].Name, "{")
		}
	}
	assert.Equal(t, 404, get(t, testServer, "localhost", "/api/series?dashboard=nosuch").Code)
}

func TestFailingPanelDoesNotAffectOthers(t *testing.T) {
	failing := testServer
	failing.Source = fakeSource{failOn: "rabbitmq_connections{"}
	var data struct{ Plots []Plot }
	response := get(t, failing, "localhost", "/api/series?dashboard=overview")
	require.NoError(t, json.Unmarshal(response.Body.Bytes(), &data))
	// The fourth panel is the one that queries rabbitmq_connections.
	assert.Equal(t, "too many samples", data.Plots[3].Error)
	assert.Empty(t, data.Plots[0].Error)
	assert.NotEmpty(t, data.Plots[0].Series)
}

// The time window of a query's rate() must grow with the step between the points of a plot, or an outage
// between two points would be invisible.
func TestRateWindowCoversTheWholeStep(t *testing.T) {
	// The source fails on queries that contain the expected window, so an error shows that this window was
	// used.
	for minutes, window := range map[string]string{"15": "[30s]", "360": "[90s]"} {
		failing := testServer
		failing.Source = fakeSource{failOn: window}
		var data struct{ Plots []Plot }
		response := get(t, failing, "localhost", "/api/series?dashboard=overview&minutes="+minutes)
		require.NoError(t, json.Unmarshal(response.Body.Bytes(), &data))
		assert.NotEmpty(t, data.Plots[0].Error, "the query must use the window %s", window)
	}
}

func TestARangeHasNoMorePointsThanAScreen(t *testing.T) {
	now := time.Unix(1_700_000_003, 0)
	for length, step := range map[time.Duration]time.Duration{
		5 * time.Minute: 5 * time.Second, 15 * time.Minute: 5 * time.Second, time.Hour: 15 * time.Second,
		6 * time.Hour: 90 * time.Second, 7 * 24 * time.Hour: 2520 * time.Second,
	} {
		grid := newTimeGrid(now, length)
		assert.Equal(t, step, grid.step, length)
		// The step is rounded, so the limit may be exceeded by a few points.
		assert.LessOrEqual(t, grid.count(), maxPoints+5, length)
		assert.Zero(t, grid.to.Unix()%int64(step.Seconds()), "the grid must be aligned to whole steps")
	}
}

func TestAlignSamplesToGrid(t *testing.T) {
	grid := newTimeGrid(time.Unix(1_700_000_000, 0), time.Minute)
	values := grid.align([]model.SamplePair{
		{Timestamp: modelTime(grid.from), Value: 1},
		{Timestamp: modelTime(grid.from.Add(10 * time.Second)), Value: model.SampleValue(math.NaN())},
		{Timestamp: modelTime(grid.to), Value: 3}, {Timestamp: modelTime(grid.to.Add(time.Hour)), Value: 4},
	})
	// One minute in steps of 5 seconds has 13 points. The last sample is outside the grid and is dropped.
	require.Len(t, values, 13)
	assert.InDelta(t, 1, *values[0], 0)
	assert.Nil(t, values[2], "NaN sample")
	assert.Nil(t, values[5], "missing sample")
	assert.InDelta(t, 3, *values[12], 0)
}
