//go:build cluster

// Package alerts_test injects faults into stacks with monitoring, and checks which alerts fire.
package alerts_test

import (
	"context"
	"encoding/json"
	"errors"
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

// notificationTimeout is how long an alert may take to reach a receiver on a busy machine.
const notificationTimeout = 2 * time.Minute

// This test checks that an alert reaches its receiver, and that a broken alert rule fails a scenario. Both
// checks share one stack. With -short, the test omits the second check.
func TestReceiverIsNotifiedAndBrokenRuleIsCaught(t *testing.T) {
	s := livestack.New(t, map[string]any{"warren:monitoring": true})
	out := s.MustUp()
	c := livetest.Connect(t, out)
	livetest.WaitHealthy(t, c)
	client, err := prometheus.NewClient(out)
	require.NoError(t, err)

	memoryAlarm, err := fault.Find("memory-alarm")
	require.NoError(t, err)
	// Clear the fault's other expectations, because this test is only about alerts.
	memoryAlarm.Expect = checker.Expectation{}

	t.Log("invalid receivers are rejected before anything is changed")
	notifications, address := startWebhook(t, s, "RabbitMQMemoryAlarm")
	receivers := fmt.Sprintf("receivers: [{name: ops, webhook_configs: [{url: '%s'}]}]\n"+
		"route: {group_wait: 1s}\n", address)
	// Misspell a key, to make the receivers invalid.
	s.SetSecret("warren:"+stackconfig.ReceiversSetting, strings.Replace(receivers, "url", "ulr", 1))
	_, err = s.Pulumi.Preview(t.Context())
	require.ErrorContains(t, err, "warren:alertReceivers is rejected by Alertmanager (field ulr not found")
	assert.NotContains(t, err.Error(), address)

	t.Log("valid receivers replace only Alertmanager, and are not visible in its container's metadata")
	s.SetSecret("warren:"+stackconfig.ReceiversSetting, receivers)
	result, err := s.Up(t.Context())
	require.NoError(t, err)
	assert.Equal(t, 1, (*result.Summary.ResourceChanges)["replace"])
	inspected, err := s.Docker.Inspect(t.Context(), out.Monitors()[0].Alertmanager)
	require.NoError(t, err)
	raw, err := json.Marshal(inspected)
	require.NoError(t, err)
	assert.NotContains(t, string(raw), address)

	scenarioReport := runFault(t, c, client, memoryAlarm)
	require.Equal(t, report.Passed, scenarioReport.Status(), "with the correct rule: %v",
		scenarioReport.Failures())
	select {
	case severity := <-notifications:
		assert.Equal(t, string(monitoring.Critical), severity)
	case <-time.After(notificationTimeout):
		t.Error("the receiver was not notified")
	}

	if testing.Short() {
		return
	}

	t.Log("the same scenario fails if the rule in the running Prometheus is broken")
	rules := monitoring.Rules(monitoring.FromOutputs(out))
	ruleIndex := slices.IndexFunc(rules, func(r monitoring.Rule) bool { return r.Name == "RabbitMQMemoryAlarm" })
	// The expression stays valid, but no longer matches when there is a memory alarm.
	rules[ruleIndex].Expr += " + 1 == 1"
	replaceRules(t, s, c, client, monitoring.RuleFile(c.Stack(), rules))
	scenarioReport = runFault(t, c, client, memoryAlarm)
	assert.Equal(t, report.Failed, scenarioReport.Status())
	kinds := map[checker.Kind]int{}
	for _, v := range scenarioReport.Verdict.Violations {
		kinds[v.Kind]++
	}
	assert.Equal(t, map[checker.Kind]int{checker.MissingAlert: 1}, kinds,
		"the missing alert must be the only violation")
	s.Destroy()
}

// startWebhook starts an alert receiver at an address that the stack's containers can reach. The returned
// channel delivers the severity of the named alert when the receiver is notified of it.
func startWebhook(t *testing.T, s *livestack.Stack, name string) (severities <-chan string, address string) {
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
		_ = json.NewDecoder(r.Body).Decode(&message) // An invalid message contains no alerts.
		for _, a := range message.Alerts {
			if a.Labels["alertname"] == name && len(severity) == 0 {
				severity <- a.Labels[monitoring.LabelSeverity]
			}
		}
	})
	server := &httptest.Server{
		Listener: listener, Config: &http.Server{ReadHeaderTimeout: notificationTimeout, Handler: handler},
	}
	server.Start()
	t.Cleanup(server.Close)
	return severity, server.URL + "/alerts"
}

// This test runs the faults named in WARREN_TEST_FAULTS, which is a comma-separated list or "all". Running
// all faults takes hours. The test logs a table of the times after which the alerts have fired.
//
//cluster:manual
func TestFaultsFireTheirAlerts(t *testing.T) {
	names := os.Getenv("WARREN_TEST_FAULTS")
	if names == "" {
		t.Skip("set WARREN_TEST_FAULTS to the names of faults, or to all")
	}
	// Host faults are left out, because they need a stack on several hosts.
	faults := slices.Concat(fault.Standard(), fault.Storage(), fault.Harmless())
	if names != "all" {
		var err error
		faults, err = scenario.Select(faults, strings.Split(names, ","))
		require.NoError(t, err)
	}
	var rows strings.Builder
	onThreeNodes := slices.DeleteFunc(slices.Clone(faults), livetest.NeedsFiveNodes)
	if len(onThreeNodes) > 0 {
		t.Run("three nodes", func(t *testing.T) { fireAlerts(t, onThreeNodes, 3, &rows) })
	}
	if slices.ContainsFunc(faults, livetest.NeedsFiveNodes) {
		onFiveNodes := slices.DeleteFunc(faults, func(f fault.Fault) bool { return !livetest.NeedsFiveNodes(f) })
		t.Run("five nodes", func(t *testing.T) { fireAlerts(t, onFiveNodes, 5, &rows) })
	}
	t.Logf("| fault | alert | after | must be within |\n|---|---|---|---|\n%s", rows.String())
}

// fireAlerts runs faults on a new stack with the given number of nodes. For each alert, it writes a row of
// the table to rows.
func fireAlerts(t *testing.T, faults []fault.Fault, nodes int, rows *strings.Builder) {
	out := livestack.New(t, map[string]any{"warren:monitoring": true, "warren:nodes": nodes}).MustUp()
	c := livetest.Connect(t, out)
	client, err := prometheus.NewClient(out)
	require.NoError(t, err)
	heal := func(ctx context.Context) { assert.NoError(t, fault.HealAll(ctx, c)) }
	t.Cleanup(func() { heal(context.Background()) }) // Otherwise, faulty disks would stay mounted.
	for i, f := range faults {
		// HealAll also unmounts the simulated disks, which the previous fault needed and this one does not.
		if i > 0 && faults[i-1].FaultyDisks && !f.FaultyDisks {
			heal(t.Context())
		}
		t.Run(f.Name, func(t *testing.T) {
			result := runFault(t, c, client, f)
			if result.Skipped != "" {
				t.Skip(result.Skipped)
			}
			for _, a := range result.Alerts {
				after := "never"
				within := ""
				if a.Fired {
					after = a.After.Round(time.Second).String()
				}
				if a.Within > 0 {
					within = a.Within.String()
				}
				fmt.Fprintf(rows, "| `%s` | `%s` | %s | %s |\n", a.Fault, a.Alert, after, within)
			}
			for _, v := range result.Verdict.Violations {
				// Other kinds are tested elsewhere.
				if v.Kind == checker.MissingAlert || v.Kind == checker.UnexpectedAlert {
					assert.Fail(t, v.Text)
				}
			}
			assert.Empty(t, result.Error)
		})
	}
}

// runFault runs the scenario of one fault, and requires its alerts to fire.
func runFault(t *testing.T, c *cluster.Cluster, client *prometheus.Client, f fault.Fault) report.Scenario {
	t.Helper()
	// Sweep deletes the queues of earlier scenarios.
	env := scenario.StackEnv{
		Cluster: c, Queue: traffic.Queue{Type: "quorum"},
		Traffic: traffic.Config{Paths: traffic.Paths(c.Outputs()), Rate: 50, Size: 256},
	}
	require.NoError(t, env.Sweep(t.Context()))
	// The 0 makes the scenario hold the fault for the default time.
	result, _ := scenario.Runner{
		Cluster: c, Env: env, Limits: scenario.DefaultLimits(), RequireAlerts: true,
		Alerts: scenario.AlertsFrom(client, c.Stack()),
	}.Run(t.Context(), scenario.Single(f, 0))
	t.Logf("%s%s, alerts: %+v", result.Status(), result.Summary(), result.Alerts)
	return result
}

// replaceRules replaces the rules of a running Prometheus and waits until it has loaded them.
func replaceRules(
	t *testing.T, s *livestack.Stack, c *cluster.Cluster, client *prometheus.Client, rules string,
) {
	t.Helper()
	containerName := c.Outputs().Monitors()[0].Prometheus
	require.NoError(t,
		s.Docker.CopyTo(t.Context(), containerName, engine.File{Path: monitoring.RulesPath, Content: rules}))
	replaced := time.Now()
	require.NoError(t, s.Docker.Kill(t.Context(), containerName, "HUP"))
	query := fmt.Sprintf("prometheus_config_last_reload_success_timestamp_seconds >= %d", replaced.Unix())
	require.NoError(t, wait.Within(t.Context(), time.Minute, time.Second, "Prometheus to reload its rules",
		func(ctx context.Context) error {
			samples, err := client.Query(ctx, query)
			if err != nil {
				return err
			}
			if len(samples) == 0 {
				return errors.New("the rules have not been reloaded yet")
			}
			return nil
		}))
}
