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

// TestMonitoring checks the metrics, dashboards, alerts and logs of a stack with monitoring, through node
// failures and changes of settings.
//
//cluster:long
func TestMonitoring(t *testing.T) {
	s := livestack.New(t, map[string]any{
		"warren:logFormat": "json", "warren:monitoring": map[string]any{"queues": monitoredQueues},
	})
	out := s.MustUp()
	require.NotNil(t, out.Monitoring)
	prometheus := prometheusClient{t, out, out.Monitors()[0].PrometheusURL}

	t.Log("the monitoring pages require the statistics password")
	for _, page := range []string{out.Monitors()[0].PrometheusURL, out.Monitors()[0].AlertmanagerURL} {
		status, _ := httpGet(t.Context(), page+"/-/ready", "", "")
		assert.Equal(t, 401, status, page)
		status, _ = httpGet(t.Context(), page+"/-/ready", out.Username, out.Password)
		assert.Equal(t, 401, status, "the administrator's password must not open the pages")
		status, _ = httpGet(t.Context(), page+"/-/ready", out.Username, out.StatsPassword)
		assert.Equal(t, 200, status, page)
	}
	requireNoSecrets(t, s, out.Password, out.StatsPassword)

	t.Log("every target is scraped")
	prometheus.eventually("all targets are up", func() error {
		// Each of the three nodes is scraped for its own metrics, its queues and its agent. HAProxy, Prometheus
		// and Alertmanager make up the other three targets.
		if up := prometheus.query(`sum(up)`); up != "12" {
			return fmt.Errorf("%s of 12 targets are up (nodes, queues, HAProxy, Prometheus, Alertmanager and agents)",
				up)
		}
		return nil
	})
	t.Logf("samples per node: %s, samples of HAProxy: %s, seconds to scrape a node: %s",
		prometheus.query(`max(scrape_samples_scraped{job="rabbitmq"})`),
		prometheus.query(`max(scrape_samples_scraped{job="haproxy"})`),
		prometheus.query(`max(scrape_duration_seconds{job="rabbitmq"})`))

	t.Log("every dashboard query returns data")
	output, err := s.Warren("declare").CombinedOutput()
	require.NoErrorf(t, err, "%s", output)
	monitored := monitoring.FromOutputs(out)
	prometheus.requireDashboardData(monitored)

	t.Log("a second deployment changes nothing, and no alert fires")
	result, err := s.Up(t.Context())
	require.NoError(t, err)
	assert.Equal(t, []string{"same"}, mapKeys(*result.Summary.ResourceChanges))
	require.NoError(t, wait.Sleep(t.Context(), 30*time.Second))
	assert.Empty(t, prometheus.alerts("firing", "pending"))
	assert.Equal(t, "0", prometheus.query(`sum(prometheus_rule_evaluation_failures_total)`))

	t.Log("warren logs merges the logs of all containers")
	requireLogs(t, s, out)

	t.Log("one agent exports the cluster's metrics, and the next agent takes over when that node is killed")
	requireOnlyExporter := func(agent string) {
		prometheus.eventually(agent+" to be the only exporter", func() error {
			all := prometheus.query(`count(warren_queues_down)`)
			if own := prometheus.query(`count(warren_queues_down{agent="` + agent + `"})`); all != "1" || own != "1" {
				return fmt.Errorf("%q agents export the metrics, of which %q is the expected agent", all, own)
			}
			return nil
		})
	}
	requireOnlyExporter("rabbit1")
	require.NoError(t, s.Docker.Kill(t.Context(), out.Nodes[0].Container, "KILL"))
	requireOnlyExporter("rabbit2")

	t.Log("without a majority the alert fires, and reaches Alertmanager")
	start := time.Now()
	require.NoError(t, s.Docker.Kill(t.Context(), out.Nodes[1].Container, "KILL"))
	prometheus.eventually("RabbitMQNoMajority fires", func() error {
		if firing := prometheus.alerts("firing"); !slices.Contains(firing, "RabbitMQNoMajority") {
			return fmt.Errorf("firing: %v", firing)
		}
		return nil
	})
	t.Logf("RabbitMQNoMajority fires after %.0f s", time.Since(start).Seconds())
	prometheus.eventually("the alert to reach Alertmanager", func() error {
		_, body := httpGet(t.Context(), out.Monitors()[0].AlertmanagerURL+"/api/v2/alerts", out.Username,
			out.StatsPassword)
		var alerts []struct {
			Labels map[string]string `json:"labels"`
		}
		if err := json.Unmarshal(body, &alerts); err != nil {
			return err
		}
		for _, alert := range alerts {
			if alert.Labels["alertname"] == "RabbitMQNoMajority" && alert.Labels["severity"] == "critical" {
				return nil
			}
		}
		return fmt.Errorf("the alert is missing from Alertmanager: %s", body)
	})
	for _, node := range out.Nodes[:2] {
		require.NoError(t, s.Docker.Start(t.Context(), node.Container))
	}
	requireNodesRunning(t, out)

	t.Log("new monitoring settings only replace Prometheus, which keeps its data")
	address, stopPublishing := startProducer(t, s)
	monitored.Applications = []string{address}
	s.Configure(map[string]any{"warren:monitoring": map[string]any{
		"retention": "1d", "queues": monitoredQueues, "targets": monitored.Applications,
	}})
	result, err = s.Up(t.Context())
	require.NoError(t, err)
	assert.Equal(t, 1, (*result.Summary.ResourceChanges)["replace"])
	prometheus.eventually("the earlier alert to be in the stored data", func() error {
		firedQuery := `count(max_over_time(ALERTS{alertname="RabbitMQNoMajority",alertstate="firing"}[1h]))`
		if n := prometheus.query(firedQuery); n != "1" {
			return fmt.Errorf("the query returned %s", n)
		}
		return nil
	})

	t.Log("the dashboards show the application's metrics")
	prometheus.requireDashboardData(monitored)

	t.Log("an external Prometheus monitors the stack, using the exported configuration")
	address, stop := startExternalPrometheus(t, s, out)
	s.Configure(map[string]any{"warren:monitoring": map[string]any{"remote": address}})
	assert.Equal(t, address, s.MustUp().Monitoring.Remote)
	external := prometheusClient{t, out, address}
	external.eventually("all targets to be up", func() error {
		if lowest := external.query(`min(up)`); lowest != "1" {
			return fmt.Errorf("the lowest value of up is %s", lowest)
		}
		return nil
	})
	stopPublishing()
	// The exit status reflects the cluster's health, which is irrelevant here.
	output, _ = s.Warren("status").Output()
	assert.Contains(t, strings.ToLower(string(output)), "alert")
	assert.NotContains(t, string(output), "Could not read the alerts")
	stop()

	t.Log("destroying the stack leaves nothing behind")
	s.Destroy()
	s.AssertNothingLeft()
}

// monitoredQueues matches the queues of Warren's example application.
var monitoredQueues = []string{"ha_.*"}

// startProducer starts an application that publishes to the stack. It serves metrics at the returned
// address until stop is called.
func startProducer(t *testing.T, s *livestack.Stack) (address string, stop func()) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", s.Gateway()+":0")
	require.NoError(t, err)
	require.NoError(t, listener.Close())
	address = listener.Addr().String()
	producer := s.Warren("produce", "--queue", topology.DefaultQueue, "--count", "0", "--rate", "20",
		"--metrics", address)
	require.NoError(t, producer.Start())
	eventually(t, "the application's metrics", func(ctx context.Context) error {
		if status, _ := httpGet(ctx, "http://"+address+"/metrics", "", ""); status != 200 {
			return fmt.Errorf("the metrics endpoint returned status %d", status)
		}
		return nil
	})
	return address, func() {
		require.NoError(t, producer.Process.Signal(os.Interrupt))
		_ = producer.Wait() // The exit status reflects unconfirmed messages, which are irrelevant here.
	}
}

// startExternalPrometheus starts a Prometheus outside the stack, with the files that `warren export
// monitoring` writes. It serves at the returned address until stop is called.
func startExternalPrometheus(
	t *testing.T, s *livestack.Stack, out topology.Outputs,
) (address string, stop func()) {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, os.Chmod(dir, 0o755)) // The image's user must be able to read the files.
	output, err := s.Warren("export", "monitoring", "--dir", dir).CombinedOutput()
	require.NoErrorf(t, err, "%s", output)
	const file = "scrape_config_files: ['*.scrape.yml']\nrule_files: ['*.rules.yml']\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(file), 0o644))
	name := out.Network + "-elsewhere"
	docker := func(args ...string) string {
		output, err := exec.Command("docker", args...).CombinedOutput()
		require.NoErrorf(t, err, "%s", output)
		return strings.TrimSpace(string(output))
	}
	// The error is ignored, because the removal fails if the container is already gone.
	stop = func() { _ = exec.Command("docker", "rm", "--force", name).Run() }
	livestack.CleanUp(t, stop)
	docker("run", "--detach", "--name", name, "--network", out.Network, "--publish", "127.0.0.1::9090",
		"--volume", dir+":/config:ro", "--entrypoint", "prometheus", topology.LocalPrometheusImage,
		"--config.file=/config/prometheus.yml", "--storage.tsdb.path=/tmp")
	return "http://" + docker("port", name, "9090/tcp"), stop
}

// requireLogs requires that `warren logs` prints the lines of all containers in chronological order, and
// that nodes and agents log JSON, as the stack's settings require.
func requireLogs(t *testing.T, s *livestack.Stack, out topology.Outputs) {
	t.Helper()
	output, err := s.Warren("logs", "--json", "--since", "1h").Output()
	require.NoError(t, err)
	hasJSONLine := map[string]bool{}
	var last time.Time
	for decoder := json.NewDecoder(bytes.NewReader(output)); decoder.More(); {
		var line struct {
			Time            time.Time
			Container, Text string
		}
		require.NoError(t, decoder.Decode(&line))
		// A line may be up to a second older than the line before it.
		require.Less(t, last.Sub(line.Time), time.Second, "%s is out of order: %s", line.Container, line.Text)
		last = line.Time
		hasJSONLine[line.Container] = hasJSONLine[line.Container] || line.Text != "" &&
			json.Valid([]byte(line.Text))
	}
	for _, name := range []string{out.Nodes[0].Container, out.Nodes[0].JoinJob, out.ReconcileJob} {
		assert.True(t, hasJSONLine[name], "%s logs JSON", name)
	}
	assert.Contains(t, hasJSONLine, out.LoadBalancer.Container)
	assert.Contains(t, hasJSONLine, out.Monitors()[0].Prometheus)
}

// metricsWithoutData lists the dashboard metrics for which this test's stack has no series, with the
// reason.
var metricsWithoutData = map[string]string{
	"warren_consumer_reconnects_total": "the application only publishes",
}

// prometheusClient queries a Prometheus server.
type prometheusClient struct {
	t *testing.T
	// outputs provides the credentials, and url is the address of the server.
	outputs topology.Outputs
	url     string
}

// getData calls an endpoint of the Prometheus API, and decodes the data field of the response into data.
func (client prometheusClient) getData(path string, data any) {
	client.t.Helper()
	var body []byte
	require.NoError(client.t,
		wait.Within(client.t.Context(), time.Minute, time.Second, "a response from Prometheus",
			func(ctx context.Context) error {
				var status int
				status, body =
					httpGet(ctx, client.url+"/api/v1/"+path, client.outputs.Username, client.outputs.StatsPassword)
				// Status 0 means that there was no response, which can happen on a busy machine.
				if status == 0 {
					return errors.New("no response")
				}
				return nil
			}))
	response := struct {
		Data any `json:"data"`
	}{data}
	require.NoErrorf(client.t, json.Unmarshal(body, &response), "%s", body)
}

// query returns the value of an expression that has exactly one series. Otherwise it returns the number of
// series, such as "0 series".
func (client prometheusClient) query(expr string) string {
	client.t.Helper()
	var data struct {
		Result []struct {
			Value [2]any `json:"value"`
		} `json:"result"`
	}
	client.getData("query?query="+url.QueryEscape(expr), &data)
	if len(data.Result) != 1 {
		return fmt.Sprintf("%d series", len(data.Result))
	}
	return fmt.Sprint(data.Result[0].Value[1])
}

// alerts returns the names of the alerts that are in one of the given states. It omits the watchdog alert,
// which always fires.
func (client prometheusClient) alerts(states ...string) []string {
	client.t.Helper()
	var data struct {
		Alerts []struct {
			Labels map[string]string `json:"labels"`
			State  string            `json:"state"`
		} `json:"alerts"`
	}
	client.getData("alerts", &data)
	var names []string
	for _, alert := range data.Alerts {
		if slices.Contains(states, alert.State) && alert.Labels["alertname"] != monitoring.Watchdog {
			names = append(names, alert.Labels["alertname"])
		}
	}
	return names
}

// requireDashboardData requires that every dashboard query returns at least one series.
func (client prometheusClient) requireDashboardData(s monitoring.Stack) {
	client.t.Helper()
	isExempt := func(expr string) bool {
		for metric := range metricsWithoutData {
			if strings.Contains(expr, metric) {
				return true
			}
		}
		return false
	}
	client.eventually("series", func() error {
		var missing []string
		for _, d := range monitoring.Dashboards(s) {
			for _, p := range d.Panels {
				for _, q := range p.Queries {
					if !isExempt(q.Expr) && client.query(q.Expr) == "0 series" {
						missing = append(missing, q.Expr)
					}
				}
			}
		}
		if len(missing) > 0 {
			return fmt.Errorf("these queries return no series:\n%s", strings.Join(missing, "\n"))
		}
		return nil
	})
}

// eventually waits until check returns nil.
func (client prometheusClient) eventually(description string, check func() error) {
	client.t.Helper()
	// An alert is pending for 15 seconds before it fires, and the machine may be busy.
	const timeout = 2 * time.Minute
	poll := func(context.Context) error { return check() }
	require.NoError(client.t, wait.Within(client.t.Context(), timeout, time.Second, description, poll))
}
