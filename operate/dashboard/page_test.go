package dashboard

import (
	"context"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/prometheus"
	"warren/topology/monitoring"
)

// screenshotsVariable names a folder to write screenshots of the page to, for people to look at.
const screenshotsVariable = "WARREN_SCREENSHOTS"

// waves is a source with three series that go up and down, and a gap a while ago.
type waves struct{ alerts []prometheus.Alert }

func (waves) Range(
	_ context.Context, expr string, from, to time.Time, step time.Duration,
) (model.Matrix, error) {
	var series model.Matrix
	for i, node := range []model.LabelValue{"rabbit1", "rabbit2", "rabbit3"} {
		one := &model.SampleStream{Metric: model.Metric{"node": node, "server": node, "balancer": "haproxy"}}
		for at := from; !at.After(to); at = at.Add(step) {
			ago := to.Sub(at)
			if i == 1 && ago > 3*time.Minute && ago < 5*time.Minute {
				continue // the node was away
			}
			value := float64(len(expr)) * (3 + float64(i) + math.Sin(float64(at.Unix())/90+float64(i)))
			one.Values = append(one.Values, model.SamplePair{Timestamp: stamp(at), Value: model.SampleValue(value)})
		}
		series = append(series, one)
		if !strings.Contains(expr, "node") && !strings.HasPrefix(expr, "rabbitmq_") {
			break
		}
	}
	return series, nil
}

func (w waves) Alerts(context.Context) ([]prometheus.Alert, error) { return w.alerts, nil }

// hurt is a stack whose second node was killed.
var hurt = Server{
	Stack: monitoring.Stack{Name: "dev"},
	Source: waves{[]prometheus.Alert{
		{
			Name: "NoServers", Severity: monitoring.Critical, State: prometheus.Firing,
			Since:   time.Now().Add(-40 * time.Second),
			Summary: "Load balancer haproxy has no node to send clients to.", Means: "No node is part of a majority.",
			Fix: []string{"warren doctor --stack dev"},
		},
		{
			Name: "NodeDown", Severity: monitoring.Warning, State: prometheus.Pending,
			Since:   time.Now().Add(-40 * time.Second),
			Summary: "Node <b>rabbit2</b> does not answer.", Means: "The node does not run.",
		},
	}},
	Look: func(context.Context) (Picture, error) {
		return Picture{
			Nodes: []Node{
				{Name: "rabbit1", State: "serving", Good: true, Leaders: 5, Connections: 12, Memory: 0.31,
					Peers: []string{"rabbit3"}},
				{Name: "rabbit2", State: "exited", Peers: []string{}},
				{Name: "rabbit3", State: "serving", Good: true, Leaders: 4, Connections: 9, Memory: 0.28,
					Peers: []string{"rabbit1"}},
			},
			Balancers: []Balancer{{Name: "haproxy", State: "running", Good: true,
				Servers: []string{"rabbit1", "rabbit3"}}},
			Sidecars: 4, AllSidecars: 5, Problems: []string{"rabbit2: its container is exited"},
		}, nil
	},
}

// large is the picture of five nodes, the last of which takes no clients. They are spread over the hosts.
func large(hosts ...string) Picture {
	p := Picture{Problems: []string{}}
	on := func(i int) string {
		if len(hosts) == 0 {
			return ""
		}
		return hosts[i%len(hosts)]
	}
	names := []string{"rabbit1", "rabbit2", "rabbit3", "rabbit4", "rabbit5"}
	for i, name := range names {
		p.Nodes = append(p.Nodes, Node{
			Name: name, Host: on(i), State: "serving", Good: true, Leaders: 12, Connections: 1024, Memory: 0.4,
			Peers: names[:4],
		})
	}
	p.Nodes[4] = Node{Name: names[4], Host: on(4), State: "takes no clients", Peers: []string{}}
	p.Balancers = []Balancer{{Name: "haproxy", State: "running", Good: true, Servers: names[:4]}}
	if len(hosts) > 0 {
		p.Balancers = []Balancer{
			{Name: "haproxy-" + hosts[0], Host: hosts[0], State: "running", Good: true, Servers: names[:4]},
			{Name: "haproxy-" + hosts[1], Host: hosts[1], State: "exited", Servers: []string{}},
		}
	}
	return p
}

// withPicture is a stack with that picture.
func withPicture(p Picture) Server {
	s := hurt
	s.Look = func(context.Context) (Picture, error) { return p, nil }
	return s
}

// needsChromium is where Chromium is. It skips the test if there is none.
func needsChromium(t *testing.T) string {
	t.Helper()
	chromium, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("there is no chromium on PATH")
	}
	return chromium
}

// browse loads a page of the server in headless Chromium and returns what is then on it.
func browse(t *testing.T, s Server, fragment string, flags ...string) string {
	t.Helper()
	output, err := chromium(t, s.Handler(), fragment, append(flags, "--virtual-time-budget=4000")...).Output()
	require.NoError(t, err)
	return string(output)
}

// chromium is a browser that will load a page of a server. It ends with the test at the latest.
func chromium(t *testing.T, handler http.Handler, fragment string, flags ...string) *exec.Cmd {
	t.Helper()
	program := needsChromium(t)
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
		dom := browse(t, hurt, "#"+d.Name, "--dump-dom")
		for _, p := range d.Panels {
			assert.Contains(t, dom, "<h2>"+p.Title+"</h2>")
		}
		assert.GreaterOrEqual(t, strings.Count(dom, `class="series `), len(d.Panels),
			"each panel has a line: %s", d.Name)
		assert.NotContains(t, dom, "NaN")
		assert.NotContains(t, dom, "undefined")
	}
}

func TestTheBrowserShowsAlertsAndThePicture(t *testing.T) {
	dom := browse(t, hurt, "", "--dump-dom")
	assert.Contains(t, dom, "1 alert fires, 1 critical; 1 thing is wrong")
	assert.Contains(t, dom, "Load balancer haproxy has no node to send clients to.")
	assert.Contains(t, dom, "&lt;b&gt;rabbit2&lt;/b&gt;", "what alerts say is text")
	assert.Contains(t, dom, "critical, for ")
	assert.Contains(t, dom, "pending for ")
	assert.Contains(t, dom, "<span>leaders: 5</span><span>connections: 12</span>")
	assert.Regexp(t, `<b>[0-9.]+( k)?/s</b><span>confirmed</span>`, dom)
	assert.Contains(t, dom, `class="box bad"`)
	assert.Contains(t, dom, `<span id="stack">dev</span>`)
}

// without is a source in which some metrics are 0.
type without struct {
	waves
	metrics []string
}

func (w without) Range(
	ctx context.Context, expr string, from, to time.Time, step time.Duration,
) (model.Matrix, error) {
	series, err := w.waves.Range(ctx, expr, from, to, step)
	if slices.ContainsFunc(w.metrics, func(metric string) bool { return strings.Contains(expr, metric) }) {
		for _, one := range series {
			for i := range one.Values {
				one.Values[i].Value = 0
			}
		}
	}
	return series, err
}

// TestNoConfirmsAreBadIfSomebodyWaitsForThem because publishers need not ask for any.
func TestNoConfirmsAreBadIfSomebodyWaitsForThem(t *testing.T) {
	const asked, confirmed = "messages_received_confirm_total", "messages_confirmed_total"
	s := hurt
	s.Source = without{metrics: []string{confirmed}}
	assert.Contains(t, browse(t, s, "", "--dump-dom"), `<div class="bad"><b>0/s</b><span>confirmed</span>`)
	s.Source = without{metrics: []string{confirmed, asked}}
	dom := browse(t, s, "", "--dump-dom")
	assert.Contains(t, dom, `<b>0/s</b><span>confirmed</span>`)
	assert.NotContains(t, dom, `<div class="bad"><b>0/s</b><span>confirmed</span>`)
}

// TestThePictureFitsTheScreen and has hosts around their nodes.
func TestThePictureFitsTheScreen(t *testing.T) {
	dom := browse(t, withPicture(large()), "", "--dump-dom", "--window-size=1280,800")
	assert.Contains(t, dom, `class="map across"`)
	assert.NotContains(t, dom, `class="host"`)
	hosts := withPicture(large("worker-1", "worker-2", "worker-3"))
	dom = browse(t, hosts, "", "--dump-dom", "--window-size=360,800")
	assert.Contains(t, dom, `class="map down"`)
	assert.Equal(t, 3, strings.Count(dom, `class="host"`))
	assert.Regexp(t, `<h2>worker-2</h2><div class="balancers"><div class="box bad"><b>haproxy</b>.*`+
		`<b>rabbit2</b>.*<b>rabbit5</b>.*<h2>worker-3</h2>`, dom)
	assert.Equal(t, 4, strings.Count(dom, `class="way"`))
	assert.Equal(t, 4, strings.Count(dom, `class="peer bad"`))
}

// TestNothingCountsAsWellBeforeItAnswers notes every text of the summary.
func TestNothingCountsAsWellBeforeItAnswers(t *testing.T) {
	const note = `new MutationObserver(changes => { for (const change of changes) for (const text of change.addedNodes)
		document.body.append("[" + text.data + "]"); }).observe(document.getElementById("summary"), { childList: true });`
	said := func(s Server) string {
		script, err := page.ReadFile("page/plot.js")
		require.NoError(t, err)
		mux := http.NewServeMux()
		mux.Handle("/", s.Handler())
		mux.HandleFunc("/plot.js", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/javascript")
			_, _ = w.Write(append(script, note...))
		})
		dom, err := chromium(t, mux, "", "--dump-dom", "--virtual-time-budget=4000").Output()
		require.NoError(t, err)
		return string(dom)
	}
	const well = "[Nothing is wrong, and no alert fires.]"
	assert.NotContains(t, said(hurt), well)
	healthy := withPicture(Picture{Nodes: []Node{}, Balancers: []Balancer{}, Problems: []string{}})
	healthy.Source = waves{}
	assert.Contains(t, said(healthy), well)
}

// countedAlerts tells when somebody asks for the alerts.
type countedAlerts struct {
	waves
	asked chan<- struct{}
}

func (c countedAlerts) Alerts(context.Context) ([]prometheus.Alert, error) {
	c.asked <- struct{}{}
	return nil, nil
}

func TestAHostThatIsSilentHoldsUpNoAlerts(t *testing.T) {
	asked := make(chan struct{}, 100)
	s := hurt
	s.Source = countedAlerts{asked: asked}
	s.Look = func(ctx context.Context) (Picture, error) {
		<-ctx.Done()
		return Picture{}, ctx.Err()
	}
	browser := chromium(t, s.Handler(), "", "--remote-debugging-port=0") // which keeps it open
	browser.Cancel = func() error { return browser.Process.Signal(os.Interrupt) }
	require.NoError(t, browser.Start())
	defer func() {
		assert.NoError(t, browser.Cancel())
		_ = browser.Wait() // it was interrupted
	}()
	for range 2 {
		select {
		case <-asked:
		case <-time.After(50 * time.Second):
			require.Fail(t, "nobody asks for the alerts again")
		}
	}
}

// TestScreenshots are for people to look at.
func TestScreenshots(t *testing.T) {
	if os.Getenv(screenshotsVariable) == "" {
		t.Skip("set " + screenshotsVariable + " to a folder to have screenshots of the page")
	}
	screenshots(t, hurt, "example")
	screenshots(t, withPicture(large()), "five-nodes")
	screenshots(t, withPicture(large("worker-1", "worker-2", "worker-3")), "hosts")
}

// screenshots writes what the page looks like on a desktop and on a phone, light and dark, if somebody wants
// it.
func screenshots(t *testing.T, s Server, name string) {
	t.Helper()
	folder := os.Getenv(screenshotsVariable)
	if folder == "" {
		return
	}
	for device, size := range map[string]string{"desktop": "1280,1500", "phone": "360,2600"} {
		for shade, flags := range map[string][]string{
			"light": nil, "dark": {"--blink-settings=preferredColorScheme=0"},
		} {
			file := filepath.Join(folder, name+"-"+device+"-"+shade+".png")
			browse(t, s, "", append([]string{"--window-size=" + size, "--screenshot=" + file}, flags...)...)
		}
	}
}
