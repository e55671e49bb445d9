package dashboard

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/prometheus"
	"warren/test/needs"
	"warren/topology/monitoring"
)

// screenshotsVariable is the environment variable that names a directory for screenshots of the page.
const screenshotsVariable = "WARREN_SCREENSHOTS"

// waveSource is a Source that returns a sine wave for each of three nodes, or a single wave if the
// expression is not about nodes. The wave of rabbit2 has a gap.
type waveSource struct{ alerts []prometheus.Alert }

func (waveSource) Range(
	_ context.Context, expr string, from, to time.Time, step time.Duration,
) (model.Matrix, error) {
	var series model.Matrix
	for i, node := range []model.LabelValue{"rabbit1", "rabbit2", "rabbit3"} {
		stream := &model.SampleStream{Metric: model.Metric{"node": node, "server": node, "balancer": "haproxy"}}
		for timestamp := from; !timestamp.After(to); timestamp = timestamp.Add(step) {
			ago := to.Sub(timestamp)
			if i == 1 && ago > 3*time.Minute && ago < 5*time.Minute {
				continue // The node was down.
			}
			// The values are arbitrary. They only have to differ between expressions and between nodes.
			value := float64(len(expr)) * (3 + float64(i) + math.Sin(float64(timestamp.Unix())/90+float64(i)))
			stream.Values = append(stream.Values,
				model.SamplePair{Timestamp: modelTime(timestamp), Value: model.SampleValue(value)})
		}
		series = append(series, stream)
		if !strings.Contains(expr, "node") && !strings.HasPrefix(expr, "rabbitmq_") {
			break
		}
	}
	return series, nil
}

func (w waveSource) Alerts(context.Context) ([]prometheus.Alert, error) { return w.alerts, nil }

// degradedServer serves a stack whose second node was killed.
var degradedServer = Server{
	Stack: monitoring.Stack{Name: "dev"},
	Source: waveSource{[]prometheus.Alert{
		{
			Name: "RabbitMQNoBackendServers", Severity: monitoring.Critical, State: prometheus.Firing,
			Since:       time.Now().Add(-40 * time.Second),
			Summary:     "Load balancer haproxy has no node to send clients to.",
			Description: "No node is part of a majority.",
			Fix:         []string{"warren doctor --stack dev"},
		},
		{
			Name: "RabbitMQNodeDown", Severity: monitoring.Warning, State: prometheus.Pending,
			Since:   time.Now().Add(-40 * time.Second),
			Summary: "Node <b>rabbit2</b> does not answer.", Description: "The node does not run.",
		},
	}},
	Observe: func(context.Context) (Diagram, error) {
		return Diagram{
			Nodes: []Node{
				{Name: "rabbit1", State: "serving", Healthy: true, Leaders: 5, Connections: 12, Memory: 0.31,
					Peers: []string{"rabbit3"}},
				{Name: "rabbit2", State: "exited", Peers: []string{}},
				{Name: "rabbit3", State: "serving", Healthy: true, Leaders: 4, Connections: 9, Memory: 0.28,
					Peers: []string{"rabbit1"}},
			},
			Balancers: []Balancer{{Name: "haproxy", State: "running", Healthy: true,
				Servers: []string{"rabbit1", "rabbit3"}}},
			Problems: []string{"rabbit2: its container is exited"},
		}, nil
	},
}

// fiveNodeDiagram returns the data for a cluster diagram of five nodes that are spread over the given
// hosts. The last node does not accept clients.
func fiveNodeDiagram(hosts ...string) Diagram {
	p := Diagram{Problems: []string{}}
	hostOf := func(i int) string {
		if len(hosts) == 0 {
			return ""
		}
		return hosts[i%len(hosts)]
	}
	names := []string{"rabbit1", "rabbit2", "rabbit3", "rabbit4", "rabbit5"}
	for i, name := range names {
		p.Nodes = append(p.Nodes, Node{
			Name: name, Host: hostOf(i), State: "serving", Healthy: true, Leaders: 12, Connections: 1024, Memory: 0.4,
			Peers: names[:4],
		})
	}
	p.Nodes[4] = Node{Name: names[4], Host: hostOf(4), State: "not listening", Peers: []string{}}
	p.Balancers = []Balancer{{Name: "haproxy", State: "running", Healthy: true, Servers: names[:4]}}
	if len(hosts) > 0 {
		p.Balancers = []Balancer{
			{Name: "haproxy-" + hosts[0], Host: hosts[0], State: "running", Healthy: true, Servers: names[:4]},
			{Name: "haproxy-" + hosts[1], Host: hosts[1], State: "exited", Servers: []string{}},
		}
	}
	return p
}

// withDiagram returns a copy of degradedServer that serves the given diagram.
func withDiagram(p Diagram) Server {
	s := degradedServer
	s.Observe = func(context.Context) (Diagram, error) { return p, nil }
	return s
}

// browse loads the page in headless Chromium and returns the browser's output. fragment is appended to the
// URL, and selects a dashboard if it is not empty. The page's scripts get 4 s of virtual time to run.
func browse(t *testing.T, s Server, fragment string, flags ...string) string {
	t.Helper()
	output, err :=
		chromiumCommand(t, s.Handler(), fragment, append(flags, "--virtual-time-budget=4000")...).Output()
	require.NoError(t, err)
	return string(output)
}

// chromiumCommand returns a command that opens the handler's page in Chromium. The browser is killed when
// the test ends.
func chromiumCommand(t *testing.T, handler http.Handler, fragment string, flags ...string) *exec.Cmd {
	t.Helper()
	program := needs.Program(t, "chromium")
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	args := append([]string{
		"--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--hide-scrollbars",
		"--user-data-dir=" + t.TempDir(),
	}, flags...)
	return exec.CommandContext(ctx, program, append(args, server.URL+"/"+fragment)...)
}

func TestTheBrowserDrawsEveryPanel(t *testing.T) {
	for _, d := range monitoring.Dashboards(monitoring.Stack{}) {
		dom := browse(t, degradedServer, "#"+d.Name, "--dump-dom")
		for _, p := range d.Panels {
			assert.Contains(t, dom, "<h2>"+p.Title+"</h2>")
		}
		assert.GreaterOrEqual(t, strings.Count(dom, `class="series `), len(d.Panels),
			"each panel has a line: %s", d.Name)
		assert.NotContains(t, dom, "NaN")
		assert.NotContains(t, dom, "undefined")
	}
}

func TestTheBrowserShowsAlertsAndTheDiagram(t *testing.T) {
	dom := browse(t, degradedServer, "", "--dump-dom")
	assert.Contains(t, dom, "1 alert is firing, 1 critical; 1 problem")
	assert.Contains(t, dom, "Load balancer haproxy has no node to send clients to.")
	assert.Contains(t, dom, "&lt;b&gt;rabbit2&lt;/b&gt;", "HTML in an alert must be escaped")
	assert.Contains(t, dom, "critical, for ")
	assert.Contains(t, dom, "pending for ")
	assert.Contains(t, dom, "<span>leaders: 5</span><span>connections: 12</span>")
	assert.Regexp(t, `<b>[0-9.]+( k)?/s</b><span>confirmed</span>`, dom)
	assert.Contains(t, dom, `class="box bad"`)
	assert.Contains(t, dom, `<span id="stack">dev</span>`)
}

// zeroedSource is a waveSource that returns 0 for the given metrics.
type zeroedSource struct {
	waveSource
	metrics []string
}

func (w zeroedSource) Range(
	ctx context.Context, expr string, from, to time.Time, step time.Duration,
) (model.Matrix, error) {
	series, err := w.waveSource.Range(ctx, expr, from, to, step)
	if slices.ContainsFunc(w.metrics, func(metric string) bool { return strings.Contains(expr, metric) }) {
		for _, stream := range series {
			for i := range stream.Values {
				stream.Values[i].Value = 0
			}
		}
	}
	return series, err
}

// Publishers do not have to use confirms, so a confirm rate of zero is only a problem if confirms were
// requested.
func TestZeroConfirmsAreFlaggedOnlyIfRequested(t *testing.T) {
	const requested, confirmed = "messages_received_confirm_total", "messages_confirmed_total"
	s := degradedServer
	s.Source = zeroedSource{metrics: []string{confirmed}}
	assert.Contains(t, browse(t, s, "", "--dump-dom"), `<div class="bad"><b>0/s</b><span>confirmed</span>`)
	s.Source = zeroedSource{metrics: []string{confirmed, requested}}
	dom := browse(t, s, "", "--dump-dom")
	assert.Contains(t, dom, `<b>0/s</b><span>confirmed</span>`)
	assert.NotContains(t, dom, `<div class="bad"><b>0/s</b><span>confirmed</span>`)
}

// The cluster diagram must be laid out horizontally on a wide screen and vertically on a phone. Each node
// must be drawn inside its host.
func TestTheDiagramFitsTheScreen(t *testing.T) {
	dom := browse(t, withDiagram(fiveNodeDiagram()), "", "--dump-dom", "--window-size=1280,800")
	assert.Contains(t, dom, `class="map across"`)
	assert.NotContains(t, dom, `class="host"`)
	multiHostServer := withDiagram(fiveNodeDiagram("worker-1", "worker-2", "worker-3"))
	dom = browse(t, multiHostServer, "", "--dump-dom", "--window-size=360,800")
	assert.Contains(t, dom, `class="map down"`)
	assert.Equal(t, 3, strings.Count(dom, `class="host"`))
	assert.Regexp(t, `<h2>worker-2</h2><div class="balancers"><div class="box bad"><b>haproxy</b>.*`+
		`<b>rabbit2</b>.*<b>rabbit5</b>.*<h2>worker-3</h2>`, dom)
	// The running load balancer has a route to each of the four serving nodes, and each of those nodes has a
	// broken connection to rabbit5.
	assert.Equal(t, 4, strings.Count(dom, `class="route"`))
	assert.Equal(t, 4, strings.Count(dom, `class="peer bad"`))
}

// The test records every text that the summary shows, to catch a healthy summary that appears only briefly.
func TestSummaryIsNotHealthyBeforeDataArrives(t *testing.T) {
	// recorder is a script that appends each new text of the summary to the page, in square brackets.
	const recorder = `new MutationObserver(changes => { for (const change of changes) for (const text of change.addedNodes)
		document.body.append("[" + text.data + "]"); }).observe(document.getElementById("summary"), { childList: true });`
	summaries := func(s Server) string {
		script, err := page.ReadFile("page/plot.js")
		require.NoError(t, err)
		mux := http.NewServeMux()
		mux.Handle("/", s.Handler())
		mux.HandleFunc("/plot.js", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/javascript")
			_, _ = w.Write(append(script, recorder...))
		})
		dom, err := chromiumCommand(t, mux, "", "--dump-dom", "--virtual-time-budget=4000").Output()
		require.NoError(t, err)
		return string(dom)
	}
	const healthySummary = "[Nothing is wrong, and no alerts are firing.]"
	assert.NotContains(t, summaries(degradedServer), healthySummary)
	healthy := withDiagram(Diagram{Nodes: []Node{}, Balancers: []Balancer{}, Problems: []string{}})
	healthy.Source = waveSource{}
	assert.Contains(t, summaries(healthy), healthySummary)
}

// notifyingSource signals on a channel whenever the alerts are requested.
type notifyingSource struct {
	waveSource
	requested chan<- struct{}
}

func (c notifyingSource) Alerts(context.Context) ([]prometheus.Alert, error) {
	c.requested <- struct{}{}
	return nil, nil
}

func TestUnresponsiveHostDoesNotDelayAlerts(t *testing.T) {
	requested := make(chan struct{}, 100)
	s := degradedServer
	s.Source = notifyingSource{requested: requested}
	s.Observe = func(ctx context.Context) (Diagram, error) {
		<-ctx.Done()
		return Diagram{}, ctx.Err()
	}
	// The debugging port keeps headless Chromium open after the page has loaded.
	browser := chromiumCommand(t, s.Handler(), "", "--remote-debugging-port=0")
	browser.Cancel = func() error { return browser.Process.Signal(os.Interrupt) }
	require.NoError(t, browser.Start())
	defer func() {
		assert.NoError(t, browser.Cancel())
		_ = browser.Wait() // The browser was interrupted, so an error is expected.
	}()
	// Observe never returns, but the page must keep polling the alerts.
	for range 2 {
		select {
		case <-requested:
		case <-time.After(50 * time.Second):
			require.Fail(t, "the page stopped requesting the alerts")
		}
	}
}

// TestScreenshots saves screenshots for manual review.
func TestScreenshots(t *testing.T) {
	if os.Getenv(screenshotsVariable) == "" {
		t.Skip("set " + screenshotsVariable + " to a directory to save screenshots of the page")
	}
	saveScreenshots(t, degradedServer, "example")
	saveScreenshots(t, withDiagram(fiveNodeDiagram()), "five-nodes")
	saveScreenshots(t, withDiagram(fiveNodeDiagram("worker-1", "worker-2", "worker-3")), "hosts")
}

// saveScreenshots saves desktop and phone screenshots of the page, in light and dark mode. It does nothing
// unless screenshotsVariable is set.
func saveScreenshots(t *testing.T, s Server, name string) {
	t.Helper()
	dir := os.Getenv(screenshotsVariable)
	if dir == "" {
		return
	}
	for device, size := range map[string]string{"desktop": "1280,1500", "phone": "360,2600"} {
		for colorScheme, flags := range map[string][]string{
			// In Blink's settings, the color scheme 0 is dark.
			"light": nil, "dark": {"--blink-settings=preferredColorScheme=0"},
		} {
			file := filepath.Join(dir, name+"-"+device+"-"+colorScheme+".png")
			browse(t, s, "", append([]string{"--window-size=" + size, "--screenshot=" + file}, flags...)...)
		}
	}
}

// page.js shows a few headline numbers, such as the confirm rate, and looks them up by panel title and
// legend. This test fails if a title or a legend is reworded without updating the script.
func TestKeyNumbersReferToExistingSeries(t *testing.T) {
	var validLookups []string
	for _, dashboard := range monitoring.Dashboards(monitoring.Stack{}) {
		for _, panel := range dashboard.Panels {
			validLookups = append(validLookups, fmt.Sprintf("%q", panel.Title))
			for _, query := range panel.Queries {
				validLookups = append(validLookups, fmt.Sprintf("%q, %q", panel.Title, query.Legend))
			}
		}
	}

	script, err := os.ReadFile("page/page.js")
	require.NoError(t, err)
	lookups := regexp.MustCompile(`total\((".*?")\)`).FindAllStringSubmatch(string(script), -1)
	require.NotEmpty(t, lookups)
	for _, lookup := range lookups {
		assert.Contains(t, validLookups, lookup[1])
	}
}
