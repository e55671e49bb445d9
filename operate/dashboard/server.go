// Package dashboard serves a web page that shows the health of a stack: a diagram of the cluster, its
// alerts, and the same panels as in Grafana. The data comes from the stack's Prometheus. The browser only
// talks to this server, so it never sees the Prometheus password.
package dashboard

import (
	"context"
	"embed"
	"encoding/json"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/common/model"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"

	"warren/operate/prometheus"
	"warren/topology/monitoring"
)

//go:embed page
var page embed.FS

// Source provides metrics and alerts. It is implemented by [prometheus.Client].
type Source interface {
	Range(ctx context.Context, expr string, from, to time.Time, step time.Duration) (model.Matrix, error)
	Alerts(ctx context.Context) ([]prometheus.Alert, error)
}

// Server serves the page.
type Server struct {
	// Stack describes the stack whose dashboards are shown.
	Stack  monitoring.Stack
	Source Source
	// Observe returns the current data for the diagram of the cluster.
	Observe func(context.Context) (Diagram, error)
}

// Handler returns the dashboard's HTTP handler. It only accepts requests that are addressed to localhost or
// to an IP address. This prevents another site from reading the stack's data through DNS rebinding.
func (s Server) Handler() http.Handler {
	files, err := fs.Sub(page, "page")
	if err != nil {
		panic("dashboard: " + err.Error()) // This cannot happen, because the directory is embedded.
	}
	// Observe queries every node, so concurrent requests share a single call of it.
	var observations singleflight.Group
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(files))
	mux.HandleFunc("GET /api/dashboards", func(w http.ResponseWriter, _ *http.Request) {
		reply(w, map[string]any{"stack": s.Stack.Name, "dashboards": monitoring.Dashboards(s.Stack)}, nil)
	})
	mux.HandleFunc("GET /api/alerts", func(w http.ResponseWriter, r *http.Request) {
		alerts, err := s.Source.Alerts(r.Context())
		reply(w, append([]prometheus.Alert{}, alerts...), err)
	})
	mux.HandleFunc("GET /api/diagram", func(w http.ResponseWriter, r *http.Request) {
		diagram, err, _ := observations.Do("", func() (any, error) { return s.Observe(r.Context()) })
		reply(w, diagram, err)
	})
	mux.HandleFunc("GET /api/series", s.serveSeries)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isAllowedHost(r.Host) {
			http.Error(w, "open this page at the address that `warren dashboard` printed", http.StatusForbidden)
			return
		}
		header := w.Header()
		header.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; "+
			"connect-src 'self'; img-src data:; frame-ancestors 'none'; base-uri 'none'; form-action 'none'")
		header.Set("X-Content-Type-Options", "nosniff")
		header.Set("Cache-Control", "no-store")
		mux.ServeHTTP(w, r)
	})
}

// isAllowedHost reports whether the Host header of a request is localhost or an IP address, neither of
// which can be another site's domain name.
func isAllowedHost(hostPort string) bool {
	host, _, err := net.SplitHostPort(hostPort)
	if err != nil {
		host = hostPort
	}
	return host == "localhost" || net.ParseIP(host) != nil
}

// The limits and the default of the time range that the page can request, in minutes.
const (
	shortestRange = 5
	defaultRange  = 15
	longestRange  = 7 * 24 * 60
)

const (
	// maxPoints is the approximate limit on the number of values in a plot. A screen cannot show more.
	maxPoints = 240
	// shortestStep is the minimum time between two values in a plot. It equals the scrape interval of
	// Prometheus.
	shortestStep = 5 * time.Second
	// shortestWindow is the minimum time window over which a query computes a rate. The window must span
	// several samples.
	shortestWindow = 30 * time.Second
)

// Plot contains the series of one panel.
type Plot struct {
	Title  string `json:"title"`
	Series []Line `json:"series"`
	// Error is the reason why a query of the panel failed, if one did.
	Error string `json:"error,omitempty"`
}

// Line is one curve of a plot, with one value for each time step. Missing values are nil.
type Line struct {
	Name   string     `json:"name"`
	Values []*float64 `json:"values"`
}

// serveSeries responds with the plots of a dashboard.
func (s Server) serveSeries(w http.ResponseWriter, r *http.Request) {
	minutes, err := strconv.Atoi(r.FormValue("minutes"))
	if err != nil {
		minutes = defaultRange
	}
	minutes = min(max(minutes, shortestRange), longestRange)
	grid := newTimeGrid(time.Now(), time.Duration(minutes)*time.Minute)

	var panels []monitoring.Panel
	for _, d := range monitoring.Dashboards(s.Stack) {
		if d.Name == r.FormValue("dashboard") {
			panels = d.Panels
		}
	}
	if panels == nil {
		http.Error(w, "there is no such dashboard", http.StatusNotFound)
		return
	}

	plots := make([]Plot, len(panels))
	const maxConcurrentQueries = 4
	group, ctx := errgroup.WithContext(r.Context())
	group.SetLimit(maxConcurrentQueries)
	for i, panel := range panels {
		group.Go(func() error {
			plots[i] = s.queryPlot(ctx, panel, grid)
			return nil
		})
	}
	err = group.Wait()
	reply(w, map[string]any{
		"from": grid.from.Unix(), "step": int(grid.step.Seconds()), "count": grid.count(), "plots": plots,
	}, err)
}

// queryPlot queries the series of a panel. An error is stored in the plot, so that it does not affect the
// other panels.
func (s Server) queryPlot(ctx context.Context, panel monitoring.Panel, grid timeGrid) Plot {
	plot := Plot{Title: panel.Title, Series: []Line{}}
	window := fmt.Sprintf("%.0fs", max(shortestWindow, grid.step).Seconds())
	for _, query := range panel.Queries {
		series, err := s.Source.Range(ctx, query.WithRateWindow(window), grid.from, grid.to, grid.step)
		if err != nil {
			plot.Error = err.Error()
			return plot
		}
		for _, oneSeries := range series {
			plot.Series = append(plot.Series,
				Line{formatLegend(query.Legend, oneSeries.Metric), grid.align(oneSeries.Values)})
		}
	}
	return plot
}

// reply responds with value as JSON, or with err if it is not nil.
func reply(w http.ResponseWriter, value any, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(value) // An error means that the browser has disconnected.
}
