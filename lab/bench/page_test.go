package bench

import (
	"encoding/json"
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// sampleRun returns a run with one benchmark. The benchmark has two measured rows ("Warren" and "a & b"),
// a skipped row and a failed row. Of its two targets, only the first is met.
func sampleRun() Run {
	c := Result{Name: "throughput/x", Description: "What <it> shows.",
		Metrics: []Metric{{Name: "confirmed", Unit: PerSecond},
			{Name: "p99", Unit: Seconds}}, Repetitions: 2, LoadAverage: 0.4, Baseline: "Warren"}
	c.add(Sample{Row: "Warren", Values: map[string]float64{"confirmed": 12_000, "p99": 0.004}})
	c.add(Sample{Row: "Warren", Values: map[string]float64{"confirmed": 14_000, "p99": 0.006}})
	c.add(Sample{Row: "a & b", Values: map[string]float64{"confirmed": 6_500, "p99": 0.9}})
	c.findOrAddRow("peer").Skipped = "it has no TLS"
	c.findOrAddRow("broken").Errors = []string{"no quorum"}
	c.targets = []Target{{Row: "Warren", Metric: "confirmed", Against: "a & b", AtLeast: 1.5},
		{Row: "Warren", Metric: "p99", AtMost: 0.001}}
	c.checkTargets()
	c.targets = nil // This field is not serialized.
	return Run{Stack: "dev", Series: "4.3", Machine: Machine{Cores: 2, CPU: "a CPU"},
		Started:  time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
		Duration: time.Minute, Benchmarks: []Result{c}}
}

func TestPrintShowsMediansRangesRatiosAndTargets(t *testing.T) {
	var b strings.Builder
	require.NoError(t, sampleRun().Benchmarks[0].print(&b))
	require.NoError(t, sampleRun().PrintSummary(&b))
	text := b.String()
	for _, want := range []string{
		"13,000/s (12,000/s to 14,000/s)  1.00", "0.50",
		"FAIL  peer was skipped: it has no TLS",
		"FAIL  broken failed: no quorum",
		"PASS  confirmed of Warren: at least 1.5 × a & b; measured 13,000/s, limit 9,750/s",
		"FAIL  missed target: p99 of Warren: at most 1 ms; measured 5 ms",
		"Measured on 2 January 2026, on 2 cores",
	} {
		assert.Contains(t, text, want)
	}
}

func TestWriteSavesHTMLAndJSON(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, sampleRun().write(dir))

	body, err := os.ReadFile(filepath.Join(dir, jsonFile))
	require.NoError(t, err)
	var decoded Run
	require.NoError(t, json.Unmarshal(body, &decoded))
	assert.Equal(t, sampleRun(), decoded)

	page, err := os.ReadFile(filepath.Join(dir, HTMLFile))
	require.NoError(t, err)
	html := string(page)
	assert.Equal(t, 2, strings.Count(html, "<svg "), "one plot per metric")
	assert.NotContains(t, html, "<it>")
	assert.NotRegexp(t, `(src|href)=`, html, "the page must be self-contained")
	assert.NotContains(t, html, "ZgotmplZ", "html/template must not have rejected a value as unsafe")
	assert.Contains(t, html, "Some targets were missed")
}

func TestPlotIsWellFormed(t *testing.T) {
	c := sampleRun().Benchmarks[0]
	for _, m := range c.Metrics {
		decoder := xml.NewDecoder(strings.NewReader(string(plot(c, m))))
		for {
			_, err := decoder.Token()
			if errors.Is(err, io.EOF) {
				break
			}
			require.NoError(t, err)
		}
	}
	assert.Empty(t, plot(c, Metric{Name: "not measured"}))
}

// A scale maps the values of a metric to horizontal positions between barsLeft and barsRight. The metric
// here happens to be named "x", like the method that returns a position.
func TestScale(t *testing.T) {
	rows := func(values ...float64) []Row {
		var rows []Row
		for _, v := range values {
			rows = append(rows, Row{Values: map[string]Summary{"x": summarize([]float64{v})}})
		}
		return rows
	}
	linear := newScale(rows(10, 25), "x")
	assert.Equal(t, barsLeft, linear.x(0))
	assert.Equal(t, barsRight, linear.x(25))
	assert.Equal(t, []float64{0, 5, 10, 15, 20, 25}, linear.ticks())

	assert.Equal(t, barsLeft, newScale(rows(0, 0), "x").x(0))
}
