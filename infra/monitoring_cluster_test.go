//go:build cluster

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/test/livestack"
	"warren/topology"
	"warren/topology/monitoring"
)

// TestMonitoring takes a stack with a Prometheus through what happens to it.
func TestMonitoring(t *testing.T) {
	s := livestack.New(t, map[string]any{
		"warren:logFormat": "json", "warren:monitoring": map[string]any{"queues": chosenQueues},
	})
	out := s.MustUp()
	require.NotNil(t, out.Monitoring)
	prometheus := watcher{t, out, out.Monitors()[0].PrometheusURL}

	t.Log("nobody sees the pages without the password")
	for _, page := range []string{out.Monitors()[0].PrometheusURL, out.Monitors()[0].AlertmanagerURL} {
		status, _ := get(t.Context(), page+"/-/ready", "", "")
		assert.Equal(t, 401, status, page)
		status, _ = get(t.Context(), page+"/-/ready", out.Username, out.Password)
		assert.Equal(t, 401, status, "the administrator's password is not that of the pages")
		status, _ = get(t.Context(), page+"/-/ready", out.Username, out.StatsPassword)
		assert.Equal(t, 200, status, page)
	}
	requireNoSecrets(t, s, out.Password, out.StatsPassword)

	t.Log("every target is read")
	prometheus.eventually("all targets are up", func() error {
		if up := prometheus.query(`sum(up)`); up != "12" {
			return fmt.Errorf("of nodes, their queues, HAProxy, Prometheus, Alertmanager and three agents, %s are up",
				up)
		}
		return nil
	})
	t.Logf("samples of a node: %s, of HAProxy: %s; seconds for a node: %s",
		prometheus.query(`max(scrape_samples_scraped{job="rabbitmq"})`),
		prometheus.query(`max(scrape_samples_scraped{job="haproxy"})`),
		prometheus.query(`max(scrape_duration_seconds{job="rabbitmq"})`))

	t.Log("every expression of the dashboards has series")
	said, err := s.Warren("declare").CombinedOutput()
	require.NoErrorf(t, err, "%s", said)
	watched := monitoring.Of(out)
	prometheus.requireSeries(watched)

	t.Log("a second deployment changes nothing, and no alert fires")
	result, err := s.Up(t.Context())
	require.NoError(t, err)
	assert.Equal(t, []string{"same"}, names(*result.Summary.ResourceChanges))
	require.NoError(t, wait.Sleep(t.Context(), 30*time.Second))
	assert.Empty(t, prometheus.alerts("firing", "pending"))
	assert.Equal(t, "0", prometheus.query(`sum(prometheus_rule_evaluation_failures_total)`))

	t.Log("warren logs merges what all have logged")
	requireLogs(t, s, out)

	t.Log("one agent exports the metrics of the cluster, and the next one when its node is dead")
	exportedBy := func(agent string) {
		prometheus.eventually(agent+" alone exports", func() error {
			all := prometheus.query(`count(warren_queues_down)`)
			if own := prometheus.query(`count(warren_queues_down{agent="` + agent + `"})`); all != "1" || own != "1" {
				return fmt.Errorf("%q agents do, and %q is it", all, own)
			}
			return nil
		})
	}
	exportedBy("rabbit1")
	require.NoError(t, s.Docker.Kill(t.Context(), out.Nodes[0].Container, "KILL"))
	exportedBy("rabbit2")

	t.Log("without a majority the alert fires, and Alertmanager has it")
	start := time.Now()
	require.NoError(t, s.Docker.Kill(t.Context(), out.Nodes[1].Container, "KILL"))
	prometheus.eventually("NoMajority fires", func() error {
		if firing := prometheus.alerts("firing"); !slices.Contains(firing, "NoMajority") {
			return fmt.Errorf("firing: %v", firing)
		}
		return nil
	})
	t.Logf("NoMajority fires after %.0f s", time.Since(start).Seconds())
	prometheus.eventually("Alertmanager has it", func() error {
		_, body := get(t.Context(), out.Monitors()[0].AlertmanagerURL+"/api/v2/alerts", out.Username,
			out.StatsPassword)
		var alerts []struct {
			Labels map[string]string `json:"labels"`
		}
		if err := json.Unmarshal(body, &alerts); err != nil {
			return err
		}
		for _, alert := range alerts {
			if alert.Labels["alertname"] == "NoMajority" && alert.Labels["severity"] == "critical" {
				return nil
			}
		}
		return fmt.Errorf("Alertmanager has %s", body)
	})
	for _, node := range out.Nodes[:2] {
		require.NoError(t, s.Docker.Start(t.Context(), node.Container))
	}
	requireRunning(t, out)

	t.Log("other settings replace Prometheus alone, which keeps its data")
	address, stopPublishing := publishing(t, s)
	watched.Applications = []string{address}
	s.Configure(map[string]any{"warren:monitoring": map[string]any{
		"retention": "1d", "queues": chosenQueues, "targets": watched.Applications,
	}})
	result, err = s.Up(t.Context())
	require.NoError(t, err)
	assert.Equal(t, 1, (*result.Summary.ResourceChanges)["replace"])
	prometheus.eventually("the alert of before is there", func() error {
		fired := `count(max_over_time(ALERTS{alertname="NoMajority",alertstate="firing"}[1h]))`
		if n := prometheus.query(fired); n != "1" {
			return fmt.Errorf("%s are there", n)
		}
		return nil
	})

	t.Log("the dashboards know the application")
	prometheus.requireSeries(watched)

	t.Log("a Prometheus elsewhere watches the stack, with the files that were exported for it")
	address, stop := elsewhere(t, s, out)
	s.Configure(map[string]any{"warren:monitoring": map[string]any{"remote": address}})
	assert.Equal(t, address, s.MustUp().Monitoring.Remote)
	other := watcher{t, out, address}
	other.eventually("all that it reads is up", func() error {
		if least := other.query(`min(up)`); least != "1" {
			return fmt.Errorf("the lowest value of up is %s", least)
		}
		return nil
	})
	stopPublishing()
	said, _ = s.Warren("status").Output() // its exit status is about the cluster
	assert.Contains(t, strings.ToLower(string(said)), "alert")
	assert.NotContains(t, string(said), "Could not read the alerts")
	stop()

	t.Log("destroying leaves nothing")
	s.Destroy()
	s.NothingLeft()
}

// chosenQueues are those of the application that comes with Warren.
var chosenQueues = []string{"ha_.*"}

// publishing starts an application that publishes to the stack. It has metrics at an address, until it is
// stopped.
func publishing(t *testing.T, s *livestack.Stack) (address string, stop func()) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", s.Gateway()+":0")
	require.NoError(t, err)
	require.NoError(t, listener.Close())
	address = listener.Addr().String()
	producer := s.Warren("produce", "--count", "0", "--rate", "20", "--metrics", address)
	require.NoError(t, producer.Start())
	eventually(t, "the application's metrics", func(ctx context.Context) error {
		if status, _ := get(ctx, "http://"+address+"/metrics", "", ""); status != 200 {
			return fmt.Errorf("it answers %d", status)
		}
		return nil
	})
	return address, func() {
		require.NoError(t, producer.Process.Signal(os.Interrupt))
		_ = producer.Wait() // its exit status is about messages
	}
}

// elsewhere starts a Prometheus that is not the stack's, with the files that `warren monitoring export`
// writes. It runs at an address until it is stopped.
func elsewhere(t *testing.T, s *livestack.Stack, out topology.Outputs) (address string, stop func()) {
	t.Helper()
	folder := t.TempDir()
	require.NoError(t, os.Chmod(folder, 0o755)) // for the user in the image
	said, err := s.Warren("monitoring", "export", "--dir", folder).CombinedOutput()
	require.NoErrorf(t, err, "%s", said)
	const file = "scrape_config_files: ['*.scrape.yml']\nrule_files: ['*.rules.yml']\n"
	require.NoError(t, os.WriteFile(filepath.Join(folder, "prometheus.yml"), []byte(file), 0o644))
	name := out.Network + "-elsewhere"
	docker := func(args ...string) string {
		said, err := exec.Command("docker", args...).CombinedOutput()
		require.NoErrorf(t, err, "%s", said)
		return strings.TrimSpace(string(said))
	}
	stop = func() { _ = exec.Command("docker", "rm", "--force", name).Run() } // an error says that it is gone
	livestack.CleanUp(t, stop)
	docker("run", "--detach", "--name", name, "--network", out.Network, "--publish", "127.0.0.1::9090",
		"--volume", folder+":/config:ro", "--entrypoint", "prometheus", topology.DefaultPrometheusImage,
		"--config.file=/config/prometheus.yml", "--storage.tsdb.path=/tmp")
	return "http://" + docker("port", name, "9090/tcp"), stop
}

// requireLogs requires that `warren logs` has the lines of all containers in the order of time, and that
// nodes and agents log JSON, as the stack's settings ask for.
func requireLogs(t *testing.T, s *livestack.Stack, out topology.Outputs) {
	t.Helper()
	said, err := s.Warren("logs", "--json", "--since", "1h").Output()
	require.NoError(t, err)
	isJSON := map[string]bool{}
	var last time.Time
	for decoder := json.NewDecoder(bytes.NewReader(said)); decoder.More(); {
		var line struct {
			Time            time.Time
			Container, Text string
		}
		require.NoError(t, decoder.Decode(&line))
		require.Less(t, last.Sub(line.Time), time.Second, "%s is late: %s", line.Container, line.Text)
		last = line.Time
		isJSON[line.Container] = isJSON[line.Container] || line.Text != "" && json.Valid([]byte(line.Text))
	}
	for _, name := range []string{out.Nodes[0].Container, out.Nodes[0].JoinJob, out.ReconcileJob} {
		assert.True(t, isJSON[name], "%s logs JSON", name)
	}
	assert.Contains(t, isJSON, out.LoadBalancer.Container)
	assert.Contains(t, isJSON, out.Monitors()[0].Prometheus)
}

// withoutSeries are metrics of dashboards of which a quiet stack has none, with the reason.
var withoutSeries = map[string]string{
	"warren_consumer_reconnects_total": "the application only publishes",
}

// watcher asks a Prometheus.
type watcher struct {
	t   *testing.T
	out topology.Outputs
	url string
}

// api is the data of an answer of the API.
func (w watcher) api(path string, data any) {
	w.t.Helper()
	var body []byte
	require.NoError(w.t, wait.Within(w.t.Context(), time.Minute, time.Second, "an answer of Prometheus",
		func(ctx context.Context) error {
			var status int
			status, body = get(ctx, w.url+"/api/v1/"+path, w.out.Username, w.out.StatsPassword)
			if status == 0 { // a machine that is busy
				return errors.New("it does not answer")
			}
			return nil
		}))
	answer := struct {
		Data any `json:"data"`
	}{data}
	require.NoErrorf(w.t, json.Unmarshal(body, &answer), "%s", body)
}

// query is the only value of an expression, or what there is instead.
func (w watcher) query(expr string) string {
	w.t.Helper()
	var data struct {
		Result []struct {
			Value [2]any `json:"value"`
		} `json:"result"`
	}
	w.api("query?query="+url.QueryEscape(expr), &data)
	if len(data.Result) != 1 {
		return fmt.Sprintf("%d series", len(data.Result))
	}
	return fmt.Sprint(data.Result[0].Value[1])
}

// alerts are the names of those in some states.
func (w watcher) alerts(states ...string) []string {
	w.t.Helper()
	var data struct {
		Alerts []struct {
			Labels map[string]string `json:"labels"`
			State  string            `json:"state"`
		} `json:"alerts"`
	}
	w.api("alerts", &data)
	var names []string
	for _, alert := range data.Alerts {
		if slices.Contains(states, alert.State) && alert.Labels["alertname"] != monitoring.Watchdog {
			names = append(names, alert.Labels["alertname"])
		}
	}
	return names
}

// requireSeries requires that every expression of the dashboards has some.
func (w watcher) requireSeries(s monitoring.Stack) {
	w.t.Helper()
	excused := func(expr string) bool {
		for metric := range withoutSeries {
			if strings.Contains(expr, metric) {
				return true
			}
		}
		return false
	}
	w.eventually("series", func() error {
		var missing []string
		for _, d := range monitoring.Dashboards(s) {
			for _, p := range d.Panels {
				for _, q := range p.Queries {
					if !excused(q.Expr) && w.query(q.Expr) == "0 series" {
						missing = append(missing, q.Expr)
					}
				}
			}
		}
		if len(missing) > 0 {
			return fmt.Errorf("these have none:\n%s", strings.Join(missing, "\n"))
		}
		return nil
	})
}

func (w watcher) eventually(what string, is func() error) {
	w.t.Helper()
	limit := 2 * time.Minute // an alert waits for 15 s, and the machine may be busy
	look := func(context.Context) error { return is() }
	require.NoError(w.t, wait.Within(w.t.Context(), limit, time.Second, what, look))
}
