package bench

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var update = flag.Bool("update", false, "regenerate the documentation's tables and plot from results/")

// generatedBlock matches a generated table in a page. The opening comment contains "summary",
// "machine", or the name of a benchmark and the metrics to show.
var generatedBlock = regexp.MustCompile(`(<!-- benchmark ([\w/-]+)(?:: (.*))? -->\n)(?s:.*?)(<!-- end -->)`)

// usualConditions is the benchmark whose machine and RabbitMQ series the page states once for all tables.
const usualConditions = "outage/leader-killed"

func TestDocsShowTheRecordedResults(t *testing.T) {
	summaryTable, summaryPlot := compareWithStock(t)
	checkFile(t, "../../docs/benchmarks.svg", summaryPlot)
	for _, path := range []string{"../../README.md", "../../docs/benchmarks.md"} {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		checkFile(t, path, generatedBlock.ReplaceAllStringFunc(string(text), func(block string) string {
			match := generatedBlock.FindStringSubmatch(block)
			opening, name, metrics, closing := match[1], match[2], match[3], match[4]
			var content string
			switch name {
			case "summary":
				content = summaryTable
			case "machine":
				usual := recordedRun(t, usualConditions)
				content = fmt.Sprintf("Unless a table says otherwise, it was measured with RabbitMQ %s on %s.\n",
					usual.Series, usual.Machine)
			default:
				content = resultTable(t, name, strings.Split(metrics, "; "))
			}
			return opening + "\n" + content + "\n" + closing
		}))
	}
}

// checkFile compares a file with want, or replaces the file if -update is set.
func checkFile(t *testing.T, path, want string) {
	t.Helper()
	if *update {
		require.NoError(t, os.WriteFile(path, []byte(want), 0o644))
	}
	got, err := os.ReadFile(path)
	require.NoError(t, err)
	assert.Equal(t, want, string(got), "%s is out of date: run `go test ./lab/bench -update`", path)
}

// isRecorded reports whether a benchmark has a published result.
func isRecorded(name string) bool {
	_, err := os.Stat(filepath.Join("results", name+".json"))
	return err == nil
}

// recordedRun reads the saved output of `warren-lab bench --only NAME --json`.
func recordedRun(t *testing.T, name string) Run {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("results", name+".json"))
	require.NoError(t, err)
	var run Run
	require.NoError(t, json.Unmarshal(text, &run), name)
	require.Len(t, run.Benchmarks, 1, name)
	require.Equal(t, name, run.Benchmarks[0].Name)
	return run
}

// resultTable returns a benchmark's table, followed by the conditions of its run and by any problems.
func resultTable(t *testing.T, name string, metrics []string) string {
	t.Helper()
	selected, err := Select(All(Options{}), []string{name})
	require.NoError(t, err)
	shown := slices.DeleteFunc(slices.Clone(selected[0].Metrics), func(m Metric) bool {
		return !slices.Contains(metrics, m.Name)
	})
	require.Len(t, shown, len(metrics), "%s lacks one of the metrics %q", name, metrics)
	if !isRecorded(name) {
		return "*No result has been published.*\n"
	}
	run := recordedRun(t, name)
	result := run.Benchmarks[0]
	result.Metrics = shown

	conditions, usual := run.Conditions(), recordedRun(t, usualConditions)
	if run.Machine.String() == usual.Machine.String() && cmp.Or(run.Series, usual.Series) == usual.Series {
		conditions = run.Started.Format("Measured on 2 January 2006.")
	}
	paragraphs := []string{markdownTable(result.Table()), "*" + conditions + "*\n"}
	for _, problem := range result.problems() {
		paragraphs = append(paragraphs, "**Not passed:** "+problem+".\n")
	}
	return strings.Join(paragraphs, "\n")
}

// compareWithStock returns a table and a plot of the pauses with Warren's settings and with stock settings.
func compareWithStock(t *testing.T) (table, svg string) {
	t.Helper()
	const direct, thousand = "confirms, any node", ", queues: 1000"
	const temporary = "outage/temporary-queues"
	pause := Metric{Name: "Longest time without a publisher confirm (shorter is better)", Unit: Seconds}
	bars := Result{Name: "Warren and stock RabbitMQ"}
	lines := [][]string{{"Fault", "Warren", "Stock", "Ratio"}}
	for _, f := range []struct {
		title, benchmark, metric, rowSuffix string
		minFaults                           int // for each side, as docs/benchmarks.md promises
	}{
		{"Leader killed, 1 queue", "outage/leader-killed", direct, "", 9},
		{"Leader partitioned, 1 queue", "outage/leader-partitioned", direct, "", 9},
		{"Leader frozen, 1 queue", "outage/leader-paused", direct, "", 9},
		{"Node killed, temporary queues", temporary, pausePublishers.Name, ", node killed", 3},
		{"Node partitioned, temporary queues", temporary, pausePublishers.Name, ", node partitioned", 3},
		{"Node frozen, temporary queues", temporary, pausePublishers.Name, ", node frozen", 3},
		{"Node killed, 1,000 queues", "many-queues", pauseKilled.Name, thousand, 9},
		{"Node coming back, 1,000 queues", "many-queues", pauseRejoining.Name, thousand, 9},
		{"Node partitioned, 1,000 queues", "many-queues", pausePartitioned.Name, thousand, 3},
		{"Node frozen, 1,000 queues", "many-queues", pauseFrozen.Name, thousand, 3},
		{"Rolling restart, 1,000 queues", "many-queues", pauseRolling.Name, thousand, 3},
	} {
		if !isRecorded(f.benchmark) {
			continue
		}
		result := recordedRun(t, f.benchmark).Benchmarks[0]
		addBar := func(label, row string) (median string) {
			s, measured := result.findOrAddRow(row).Values[f.metric]
			require.True(t, measured, "%s: %s was not measured", f.title, row)
			assert.GreaterOrEqual(t, len(s.Values), f.minFaults, "%s: %s rests on too few faults", f.title, row)
			bars.Rows = append(bars.Rows, Row{Name: label, Values: map[string]Summary{pause.Name: s}})
			return format(s.Median, Seconds)
		}
		warren, stock := rowWarren+f.rowSuffix, rowStock+f.rowSuffix
		lines = append(lines, []string{
			f.title, addBar(f.title+": Warren", warren), addBar("stock", stock), result.ratio(warren, stock, f.metric),
		})
	}
	return markdownTable(lines), string(plot(bars, pause)) + "\n"
}

func markdownTable(lines [][]string) string {
	var table strings.Builder
	for i, cells := range lines {
		table.WriteString("| " + strings.Join(cells, " | ") + " |\n")
		if i == 0 {
			table.WriteString(strings.Repeat("|---", len(cells)) + "|\n")
		}
	}
	return table.String()
}
