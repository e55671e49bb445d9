package monitoring

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestPanelsAreComplete(t *testing.T) {
	for _, d := range Dashboards(testStack(t)) {
		seen := map[string]bool{}
		for _, p := range d.Panels {
			assert.False(t, seen[p.Title], "%s appears twice on %s", p.Title, d.Name)
			seen[p.Title] = true
			assert.NotEmpty(t, p.Help, p.Title)
			assert.Contains(t, grafanaUnits, p.Unit, p.Title)
			for _, q := range p.Queries {
				assert.NotEmpty(t, q.Legend, q.Expr)
			}
		}
	}
}

// To check the syntax of the panels' expressions, this test passes them to promtool as rules.
//
//cluster:short
func TestExpressionsParse(t *testing.T) {
	runPromtool, dir := promtool(t), t.TempDir()
	require.NoError(t, os.Chmod(dir, 0o755))
	var rules []Rule
	for _, d := range Dashboards(testStack(t)) {
		for i, p := range d.Panels {
			for j, q := range p.Queries {
				rules = append(rules, Rule{Name: fmt.Sprintf("%s_%d_%d", d.Name, i, j), Expr: q.Expr})
			}
		}
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, "rules.yml"), []byte(RuleFile("test", rules)), 0o644))
	output, err := runPromtool(dir, "check", "rules", "rules.yml")
	assert.NoErrorf(t, err, "%s", output)
}

// The panels must count the clients of both load balancers, with and without TLS.
//
//cluster:short
func TestPanelsCountAllClients(t *testing.T) {
	runPromtool, dir := promtool(t), t.TempDir()
	require.NoError(t, os.Chmod(dir, 0o755))
	// Each proxy of each load balancer has 3 sessions, and receives 1 connection and 100 bytes per second. The
	// values are in promtool's notation, with one sample every five seconds: "3x20" repeats 3, and "0+5x20"
	// starts at 0 and adds 5 twenty times. The panels must count the amqp and amqps proxies, but not the
	// management proxy.
	var series []map[string]string
	for _, balancer := range []string{"haproxy-h1", "haproxy-h2"} {
		for _, proxy := range []string{"amqp", "amqps", "management"} {
			labels := fmt.Sprintf(`{job="haproxy",balancer="%s",proxy="%s"`, balancer, proxy)
			series = append(series,
				map[string]string{
					"series": "haproxy_server_current_sessions" + labels + `,server="rabbit1"}`, "values": "3x20",
				},
				map[string]string{"series": "haproxy_frontend_connections_total" + labels + "}", "values": "0+5x20"},
				map[string]string{"series": "haproxy_frontend_bytes_in_total" + labels + "}", "values": "0+500x20"})
		}
	}
	type sample struct {
		Labels string  `json:"labels"`
		Value  float64 `json:"value"`
	}
	// The two load balancers have four client proxies in total, which gives 4 × 3 sessions, 2 connections per
	// second for each load balancer, and 4 × 100 bytes per second.
	want := map[string][]sample{
		"Sessions":        {{`{node="rabbit1"}`, 12}},
		"New connections": {{`{balancer="haproxy-h1"}`, 2}, {`{balancer="haproxy-h2"}`, 2}},
		"Traffic":         {{"{}", 400}},
	}
	var queries []map[string]any
	for _, p := range balancerPanels() {
		if samples, wanted := want[p.Title]; wanted {
			queries = append(queries,
				map[string]any{"expr": p.Queries[0].Expr, "eval_time": "1m", "exp_samples": samples})
		}
	}
	require.Len(t, queries, len(want))
	text, err := json.Marshal(map[string]any{"tests": []any{
		map[string]any{"interval": "5s", "input_series": series, "promql_expr_test": queries},
	}})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "test.yml"), text, 0o644))
	output, err := runPromtool(dir, "test", "rules", "test.yml")
	assert.NoErrorf(t, err, "%s", output)
}

func TestGrafanaHasEveryPanel(t *testing.T) {
	s := testStack(t)
	for _, d := range Dashboards(s) {
		var rendered struct {
			Title  string `json:"title"`
			Panels []struct {
				Title   string `json:"title"`
				Targets []struct {
					Expr   string `json:"expr"`
					Legend string `json:"legendFormat"`
				} `json:"targets"`
			} `json:"panels"`
		}
		require.NoError(t, json.Unmarshal([]byte(Grafana(s, d)), &rendered))
		require.Len(t, rendered.Panels, len(d.Panels))
		for i, p := range d.Panels {
			assert.Equal(t, p.Title, rendered.Panels[i].Title)
			require.Len(t, rendered.Panels[i].Targets, len(p.Queries))
			for j, q := range p.Queries {
				assert.Equal(t, q.WithRateWindow("$__rate_interval"), rendered.Panels[i].Targets[j].Expr)
				assert.Equal(t, q.Legend, rendered.Panels[i].Targets[j].Legend)
			}
		}
	}
}

// The window of every rate() must grow with the time range that is plotted. With a fixed window, a plot of
// a long range would skip most of the data.
func TestRatesFollowTheRange(t *testing.T) {
	for _, d := range Dashboards(testStack(t)) {
		for _, p := range d.Panels {
			for _, q := range p.Queries {
				// Every "[" starts a rate window, so all of them must have become "[1h]".
				assert.Equal(t, strings.Count(q.Expr, "["), strings.Count(q.WithRateWindow("1h"), "[1h]"), q.Expr)
			}
		}
	}
}

// Each stack needs its own uids, because Grafana overwrites a dashboard that has the same uid.
func TestGrafanaUIDsAreUniquePerStack(t *testing.T) {
	uids := map[string]bool{}
	for _, stack := range []string{"dev", "staging", strings.Repeat("long", 20)} {
		for _, d := range Dashboards(Stack{}) {
			var rendered struct{ UID, Title string }
			require.NoError(t, json.Unmarshal([]byte(Grafana(Stack{Name: stack}, d)), &rendered))
			assert.Equal(t, "Warren "+stack+": "+d.Title, rendered.Title)
			assert.LessOrEqual(t, len(rendered.UID), 40, "Grafana limits the length of a uid")
			assert.False(t, uids[rendered.UID], rendered.UID)
			uids[rendered.UID] = true
		}
	}
}
