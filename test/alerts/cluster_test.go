//go:build cluster

// Package alerts_test plays faults on stacks with monitoring, and judges their alerts.
package alerts_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/prometheus"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology/monitoring"
	"warren/topology/stackconfig"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/report"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// patience is how long an alert may take to reach somebody, on a machine that does other things as well.
const patience = 2 * time.Minute

// TestSomebodyIsToldAndABrokenRuleIsCaught takes one stack through both.
func TestSomebodyIsToldAndABrokenRuleIsCaught(t *testing.T) {
	s := livestack.New(t, map[string]any{"warren:monitoring": true})
	out := s.MustUp()
	c := livetest.Connect(t, out)
	livetest.Healthy(t, c)
	client, err := prometheus.Of(out)
	require.NoError(t, err)

	memoryAlarm, err := fault.Find("memory-alarm")
	require.NoError(t, err)
	memoryAlarm.Expect = checker.Expectation{} // nothing about how soon messages flow again

	t.Log("receivers that Alertmanager does not take are refused before anything is touched")
	told, address := webhook(t, s, "MemoryAlarm")
	text := fmt.Sprintf("receivers: [{name: ops, webhook_configs: [{url: '%s'}]}]\n"+
		"route: {group_wait: 1s}\n", address)
	s.SetSecret("warren:"+stackconfig.ReceiversKey, strings.Replace(text, "url", "ulr", 1))
	_, err = s.Pulumi.Preview(t.Context())
	require.ErrorContains(t, err, "warren:alertReceivers is refused by Alertmanager (field ulr not found")
	assert.NotContains(t, err.Error(), address)

	t.Log("others replace Alertmanager alone, and are nowhere to be read")
	s.SetSecret("warren:"+stackconfig.ReceiversKey, text)
	result, err := s.Up(t.Context())
	require.NoError(t, err)
	assert.Equal(t, 1, (*result.Summary.ResourceChanges)["replace"])
	inspected, err := s.Docker.Inspect(t.Context(), out.Monitors()[0].Alertmanager)
	require.NoError(t, err)
	raw, err := json.Marshal(inspected)
	require.NoError(t, err)
	assert.NotContains(t, string(raw), address)

	verdict := play(t, c, client, memoryAlarm)
	require.Equal(t, report.Passed, verdict.Status(), "with the right rule: %v", verdict.Failures())
	select {
	case severity := <-told:
		assert.Equal(t, string(monitoring.Critical), severity)
	case <-time.After(patience):
		t.Error("nobody was told")
	}

	t.Log("a mistake in a rule of the running Prometheus fails the same fault")
	rules := monitoring.Rules(monitoring.Of(out))
	broken := slices.IndexFunc(rules, func(r monitoring.Rule) bool { return r.Name == "MemoryAlarm" })
	rules[broken].Expr += " + 1 == 1"
	replaceRules(t, s, c, client, monitoring.RuleFile(c.Stack(), rules))
	verdict = play(t, c, client, memoryAlarm)
	assert.Equal(t, report.Failed, verdict.Status())
	kinds := map[checker.Kind]int{}
	for _, v := range verdict.Verdict.Violations {
		kinds[v.Kind]++
	}
	assert.Equal(t, map[checker.Kind]int{checker.AlertMissing: 1}, kinds, "and nothing else")
	s.Destroy()
}

// webhook starts what is told of alerts, at an address that the containers of a stack reach. It returns the
// severity of one alert once it is told of that.
func webhook(t *testing.T, s *livestack.Stack, name string) (told <-chan string, address string) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", s.Gateway()+":0")
	require.NoError(t, err)
	severity := make(chan string, 1)
	handler := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var message struct {
			Alerts []struct {
				Labels map[string]string `json:"labels"`
			} `json:"alerts"`
		}
		_ = json.NewDecoder(r.Body).Decode(&message) // what is no message has no alerts
		for _, a := range message.Alerts {
			if a.Labels["alertname"] == name && len(severity) == 0 {
				severity <- a.Labels[monitoring.LabelSeverity]
			}
		}
	})
	server := &httptest.Server{
		Listener: listener, Config: &http.Server{ReadHeaderTimeout: patience, Handler: handler},
	}
	server.Start()
	t.Cleanup(server.Close)
	return severity, server.URL + "/alerts"
}

// TestFaultsFireTheirAlerts plays the faults that WARREN_TEST_FAULTS names, separated by commas, or "all". It
// logs the rows of the table in docs/monitoring.md. All of them take hours.
func TestFaultsFireTheirAlerts(t *testing.T) {
	names := os.Getenv("WARREN_TEST_FAULTS")
	if names == "" {
		t.Skip("set WARREN_TEST_FAULTS to the names of faults, or to all")
	}
	faults := slices.Concat(fault.Usual(), fault.Storage(), fault.Harmless()) // the stack is on one engine
	if names != "all" {
		var err error
		faults, err = scenario.Select(faults, strings.Split(names, ","))
		require.NoError(t, err)
	}
	var rows strings.Builder
	ofFive := func(f fault.Fault) bool { return slices.Contains(fiveNodes, f.Name) }
	if three := slices.DeleteFunc(slices.Clone(faults), ofFive); len(three) > 0 {
		t.Run("three nodes", func(t *testing.T) { fireAlerts(t, three, 3, &rows) })
	}
	if slices.ContainsFunc(faults, ofFive) {
		five := slices.DeleteFunc(faults, func(f fault.Fault) bool { return !ofFive(f) })
		t.Run("five nodes", func(t *testing.T) { fireAlerts(t, five, 5, &rows) })
	}
	t.Logf("| fault | alert | after | must be within |\n|---|---|---|---|\n%s", rows.String())
}

// fiveNodes are the faults that a cluster of three can't have.
var fiveNodes = []string{"majorities-ring", "minority-paused"}

// fireAlerts plays faults on a stack of so many nodes, and adds their rows to the table.
func fireAlerts(t *testing.T, faults []fault.Fault, nodes int, rows *strings.Builder) {
	out := livestack.New(t, map[string]any{"warren:monitoring": true, "warren:nodes": nodes}).MustUp()
	c := livetest.Connect(t, out)
	client, err := prometheus.Of(out)
	require.NoError(t, err)
	heal := func(ctx context.Context) { assert.NoError(t, fault.HealAll(ctx, c)) }
	t.Cleanup(func() { heal(context.Background()) }) // a disk that can lie stays mounted otherwise
	for i, f := range faults {
		if i > 0 && faults[i-1].FaultyDisks && !f.FaultyDisks {
			heal(t.Context())
		}
		t.Run(f.Name, func(t *testing.T) {
			result := play(t, c, client, f)
			if result.Skipped != "" {
				t.Skip(result.Skipped)
			}
			for _, a := range result.Alerts {
				after, within := "never", ""
				if a.Fired {
					after = a.After.Round(time.Second).String()
				}
				if a.Within > 0 {
					within = a.Within.String()
				}
				fmt.Fprintf(rows, "| `%s` | `%s` | %s | %s |\n", a.Fault, a.Alert, after, within)
			}
			for _, v := range result.Verdict.Violations {
				if v.Kind == checker.AlertMissing || v.Kind == checker.FalseAlarm { // others are tested elsewhere
					assert.Fail(t, v.Text)
				}
			}
			assert.Empty(t, result.Error)
		})
	}
}

// play plays a fault and judges its alerts.
func play(t *testing.T, c *cluster.Cluster, client *prometheus.Client, f fault.Fault) report.Scenario {
	t.Helper()
	rig := scenario.ClusterRig{
		Cluster: c, Queue: traffic.Queue{Type: "quorum"},
		Traffic: traffic.Config{Paths: traffic.Paths(c.Outputs()), Rate: 50, Size: 256},
	}
	require.NoError(t, rig.Sweep(t.Context()))
	result, _ := scenario.Runner{
		Cluster: c, Rig: rig, Limits: scenario.DefaultLimits(), MustAlert: true,
		Alerts: scenario.AlertsFrom(client, c.Stack()),
	}.Play(t.Context(), scenario.Single(f, 0))
	t.Logf("%s%s, alerts: %+v", result.Status(), result.Remark(), result.Alerts)
	return result
}

// replaceRules gives a running Prometheus other rules and waits until it has read them.
func replaceRules(
	t *testing.T, s *livestack.Stack, c *cluster.Cluster, client *prometheus.Client, rules string,
) {
	t.Helper()
	in := c.Outputs().Monitors()[0].Prometheus
	require.NoError(t, s.Docker.CopyTo(t.Context(), in, engine.File{Path: monitoring.RulesPath, Content: rules}))
	replaced := time.Now()
	require.NoError(t, s.Docker.Kill(t.Context(), in, "HUP"))
	read := fmt.Sprintf("prometheus_config_last_reload_success_timestamp_seconds >= %d", replaced.Unix())
	require.NoError(t, wait.Within(t.Context(), time.Minute, time.Second, "Prometheus reads its rules",
		func(ctx context.Context) error {
			found, err := client.Query(ctx, read)
			if err == nil && len(found) == 0 {
				err = fmt.Errorf("it has not yet")
			}
			return err
		}))
}
