package monitoring

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/stackconfig"
)

// testStack returns a monitored stack of three nodes.
func testStack(t *testing.T) Stack {
	t.Helper()
	return stackOf(t, monitoredConfig)
}

var monitoredConfig = topology.Config{Monitoring: topology.MonitoringConfig{
	Enabled: true, Queues: []string{"orders", "invoices.*"}, Targets: []string{"orders.example.com:9100"},
	Backlogs: []topology.Backlog{{Queues: "orders", Messages: 1000, For: "5m"}},
}}

// threeHosts contains the hosts of a multi-host stack.
var threeHosts = []topology.Host{
	{Name: "h1", Engine: "tcp://192.0.2.1:2376", Address: "192.0.2.1"},
	{Name: "h2", Engine: "tcp://192.0.2.2:2376", Address: "192.0.2.2"},
	{Name: "h3", Engine: "tcp://192.0.2.3:2376", Address: "192.0.2.3"},
}

// stackOf returns the Stack for a configuration.
func stackOf(t *testing.T, config topology.Config) Stack {
	t.Helper()
	cluster, err := stackconfig.New("test", config)
	require.NoError(t, err)
	return FromOutputs(cluster.Outputs(topology.Secrets{}))
}

// promtool returns a function that runs Prometheus' promtool in a directory. By default it uses the
// promtool on PATH, which Debian's prometheus package provides. With the cluster build tag, it uses the
// promtool in the stack's Prometheus image.
var promtool = func(t *testing.T) func(dir string, args ...string) (string, error) {
	t.Helper()
	path, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip("promtool is not on PATH; run tools/cluster-tests ./topology/monitoring to use the promtool in " +
			"the image")
	}
	return func(dir string, args ...string) (string, error) {
		command := exec.CommandContext(t.Context(), path, args...)
		command.Dir = dir
		output, err := command.CombinedOutput()
		return string(output), err
	}
}

// promtoolTestFile converts scenarios to a promtool test file. A scenario (see scenarios_test.go) lists the
// time series that differ from those of a healthy stack, and the alerts that must be firing at given times.
// The result is JSON, which is also valid YAML.
func promtoolTestFile(t *testing.T, selected []scenario) []byte {
	t.Helper()
	type sample struct {
		Labels string `json:"labels"`
		Value  int    `json:"value"`
	}
	type query struct {
		Expr     string   `json:"expr"`
		EvalTime string   `json:"eval_time"`
		Samples  []sample `json:"exp_samples"`
	}
	type series struct {
		Series string `json:"series"`
		Values string `json:"values"`
	}
	type test struct {
		Name     string   `json:"name"`
		Interval string   `json:"interval"`
		Series   []series `json:"input_series"`
		Queries  []query  `json:"promql_expr_test"`
	}
	var tests []test
	for _, s := range selected {
		testCase := test{Name: s.name, Interval: "5s"}
		all := merge(healthySeries(), s.changes)
		for _, name := range slices.Sorted(maps.Keys(all)) {
			testCase.Series = append(testCase.Series, series{name, all[name]})
		}
		for _, evalTime := range slices.Sorted(maps.Keys(s.firing)) {
			// This query returns a series with the value 1 for the name of each alert that is firing.
			firing := query{Expr: `count by (alertname) (ALERTS{alertstate="firing"}) > bool 0`, EvalTime: evalTime.String()}
			for _, alert := range s.firing[evalTime] {
				firing.Samples = append(firing.Samples, sample{fmt.Sprintf(`{alertname="%s"}`, alert), 1})
			}
			testCase.Queries = append(testCase.Queries, firing)
		}
		tests = append(tests, testCase)
	}
	text, err := json.Marshal(map[string]any{
		"rule_files": []string{"rules.yml"}, "evaluation_interval": "5s", "tests": tests,
	})
	require.NoError(t, err)
	return text
}

// runScenarios tests the rules against the scenarios with promtool, and returns its output.
func runScenarios(t *testing.T, rules []Rule, selected []scenario) (string, error) {
	t.Helper()
	tool, dir := promtool(t), t.TempDir()
	// The user that runs promtool in a container must be able to read the directory.
	require.NoError(t, os.Chmod(dir, 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "rules.yml"), []byte(RuleFile("test", rules)), 0o644))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "test.yml"), promtoolTestFile(t, selected), 0o644))
	return tool(dir, "test", "rules", "test.yml")
}

//cluster:short
func TestAlertsFireWhenTheyShould(t *testing.T) {
	output, err := runScenarios(t, Rules(testStack(t)), scenarios)
	require.NoErrorf(t, err, "%s", output)
}

func TestEveryAlertHasAScenario(t *testing.T) {
	fired := map[string]bool{}
	for _, s := range scenarios {
		for _, alerts := range s.firing {
			for _, alert := range alerts {
				fired[alert] = true
			}
		}
	}
	var all []string
	for _, r := range Rules(testStack(t)) {
		all = append(all, r.Name)
	}
	assert.ElementsMatch(t, all, slices.Collect(maps.Keys(fired)))
}

func TestAlertsAreComplete(t *testing.T) {
	seen := map[string]bool{}
	for _, r := range Rules(testStack(t)) {
		assert.False(t, seen[r.Name], "%s is defined twice", r.Name)
		seen[r.Name] = true
		assert.NotEmpty(t, r.When, r.Name)
		assert.NotEmpty(t, r.Summary, r.Name)
		assert.NotEmpty(t, r.Description, r.Name)
		assert.NotEmpty(t, r.Fix, r.Name)
		assert.Contains(t, []Severity{Critical, Warning}, r.Severity, r.Name)
	}
	for _, r := range Rules(testStack(t)) {
		for _, name := range r.Inhibits {
			assert.True(t, seen[name], "%s inhibits %s, which is not an alert", r.Name, name)
		}
	}
}
