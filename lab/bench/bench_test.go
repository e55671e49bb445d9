package bench

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSelectAcceptsNamesAndGroups(t *testing.T) {
	all := []Benchmark{{Name: "throughput/path"}, {Name: "throughput/client"}, {Name: "queue-types"}}
	names := func(b []Benchmark) (names []string) {
		for _, c := range b {
			names = append(names, c.Name)
		}
		return names
	}
	selected, err := Select(all, nil)
	require.NoError(t, err)
	assert.Len(t, selected, 3)

	selected, err = Select(all, []string{"queue-types", "throughput"})
	require.NoError(t, err)
	assert.Equal(t, []string{"throughput/path", "throughput/client", "queue-types"}, names(selected))

	_, err = Select(all, []string{"through", "x"})
	assert.ErrorContains(t, err, `no benchmark "through"`)
	assert.ErrorContains(t, err, `no benchmark "x"`)
}

func TestOnlyVariantsFiltersByName(t *testing.T) {
	all := []Benchmark{
		{Name: "outage", Variants: []Variant{{Name: "Warren"}, {Name: "stock"}, {Name: "peer"}}},
		{Name: "queue-types", Variants: []Variant{{Name: "by hand"}}},
	}
	selected, err := OnlyVariants(all, []string{"Warren", "stock"})
	require.NoError(t, err)
	require.Len(t, selected, 1)
	assert.Equal(t, []string{"Warren", "stock"}, VariantNames(selected))
	assert.Len(t, all[0].Variants, 3, "the input must not be modified")

	selected, err = OnlyVariants(all, nil)
	require.NoError(t, err)
	assert.Len(t, selected, 2)

	_, err = OnlyVariants(all, []string{"Warren", "stok"})
	assert.ErrorContains(t, err, `no benchmark has a variant "stok"; did you mean "stock"?`)
}

func TestSummarizeOddAndEvenCounts(t *testing.T) {
	assert.Equal(t, Summary{Median: 2, Min: 1, Max: 9, Values: []float64{9, 1, 2}},
		summarize([]float64{9, 1, 2}))
	assert.Equal(t, Summary{Median: 2.5, Min: 1, Max: 4, Values: []float64{4, 1, 2, 3}},
		summarize([]float64{4, 1, 2, 3}))
	assert.Equal(t, 7.0, summarize([]float64{7}).Median)
}

// testBench returns a Bench that is not connected to any stack.
func testBench(t *testing.T, repetitions int) *Bench {
	return &Bench{Options: Options{Repetitions: repetitions, ReportDir: t.TempDir()}, Tables: io.Discard}
}

// readSavedRun reads the run that b has saved in its report directory.
func readSavedRun(t *testing.T, b *Bench) (run Run) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(b.ReportDir, jsonFile))
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &run))
	return run
}

// fakeVariant returns a variant whose first measurement records values[0], whose second records values[1],
// and so on. Each measurement also appends the variant's name to calls.
func fakeVariant(name string, calls *[]string, values ...float64) Variant {
	return Variant{Name: name, Measure: func(_ context.Context, b *Bench) error {
		*calls = append(*calls, name)
		v := values[0]
		values = values[1:]
		b.record(Sample{Values: map[string]float64{"rate": v}})
		return nil
	}}
}

func TestVariantsAreMeasuredAlternately(t *testing.T) {
	var calls []string
	b := testBench(t, 2)
	run, err := b.Run(t.Context(), []Benchmark{{Name: "x", Metrics: []Metric{{"rate", PerSecond}},
		Variants: []Variant{fakeVariant("a", &calls, 100, 200), fakeVariant("b", &calls, 30, 30)},
		Targets: []Target{{Row: "a", Metric: "rate", Against: "b", AtLeast: 5},
			{Row: "b", Metric: "rate", AtMost: 29}}}})
	require.NoError(t, err)
	assert.Equal(t, []string{"a", "b", "a", "b"}, calls)
	assert.Len(t, readSavedRun(t, b).Benchmarks, 1)
	c := run.Benchmarks[0]
	assert.Equal(t, 150.0, c.Rows[0].Values["rate"].Median)
	assert.Equal(t, []float64{30, 30}, c.Rows[1].Values["rate"].Values)
	assert.Equal(t, Met, c.Targets[0].Status)
	assert.EqualError(t, run.Err(), "x: missed target: rate of b: at most 29/s; measured 30/s")
}

func TestSkippedVariantDoesNotAffectOtherVariants(t *testing.T) {
	var calls []string
	attempts := 0
	skippedVariant := Variant{Name: "peer", Measure: func(_ context.Context, b *Bench) error {
		attempts++
		return skipError("there is no TLS: install it")
	}}
	b := testBench(t, 3)
	run, err := b.Run(t.Context(), []Benchmark{{Name: "x", Metrics: []Metric{{"rate", PerSecond}},
		Variants: []Variant{fakeVariant("a", &calls, 1, 2, 3), skippedVariant},
		Targets:  []Target{{Row: "a", Metric: "rate", Against: "peer", AtLeast: 5}}}})
	require.NoError(t, err)
	assert.Equal(t, 1, attempts, "a skipped variant must not be retried")
	assert.Len(t, calls, 3)
	c := run.Benchmarks[0]
	assert.Contains(t, c.Rows[1].Skipped, "install it")
	assert.Equal(t, Unchecked, c.Targets[0].Status)
	assert.ErrorContains(t, run.Err(), "peer was skipped")
}

func TestFailedRepetitionIsReported(t *testing.T) {
	failing := Variant{Name: "a", Measure: func(_ context.Context, b *Bench) error {
		return errors.New("no quorum")
	}}
	b := testBench(t, 2)
	run, err := b.Run(t.Context(),
		[]Benchmark{{Name: "x", Metrics: []Metric{{"rate", PerSecond}}, Variants: []Variant{failing}}})
	require.NoError(t, err)
	assert.Equal(t, []string{"no quorum", "no quorum"}, run.Benchmarks[0].Rows[0].Errors)
	assert.ErrorContains(t, run.Err(), "a failed: no quorum")
}

func TestInterruptStopsRunAndKeepsResults(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	variant := Variant{Name: "a", Measure: func(_ context.Context, b *Bench) error {
		b.record(Sample{Values: map[string]float64{"rate": 1}})
		assert.Len(t, readSavedRun(t, b).Benchmarks[0].Rows, 1, "a sample must be saved immediately")
		cancel()
		return nil
	}}
	benchmark := Benchmark{Name: "x", Metrics: []Metric{{"rate", PerSecond}}, Variants: []Variant{variant}}
	b := testBench(t, 5)
	run, err := b.Run(ctx, []Benchmark{benchmark, benchmark})
	assert.ErrorIs(t, err, context.Canceled)
	assert.Len(t, readSavedRun(t, b).Benchmarks, 1)
	require.Len(t, run.Benchmarks, 1)
	assert.Len(t, run.Benchmarks[0].Rows[0].Values["rate"].Values, 1)
}

// The median outage is 250 ms in row "a", and 1 s in row "b, fast".
func TestTargets(t *testing.T) {
	r := Result{Metrics: []Metric{{"outage", Seconds}, {"alarms", Times}}}
	for _, v := range []float64{0.2, 0.25, 0.9} {
		r.add(Sample{Row: "a", Values: map[string]float64{"outage": v, "alarms": 0}})
		r.add(Sample{Row: "b, fast", Values: map[string]float64{"outage": v * 4, "alarms": 0}})
	}
	for _, c := range []struct {
		target Target
		status Status
		text   string
	}{
		{Target{Row: "a", Metric: "outage", AtMost: 0.3}, Met, "outage of a: at most 300 ms; measured 250 ms"},
		{Target{Row: "a", Metric: "outage", AtMost: 0.24}, Missed, "outage of a: at most 240 ms; measured 250 ms"},
		{Target{Row: "b, fast", Metric: "outage", Against: "a", AtLeast: 2.5}, Met,
			`outage of "b, fast": at least 2.5 × a; measured 1.00 s, limit 625 ms`},
		{Target{Row: "b, fast", Metric: "outage", Against: "a", AtMost: 1.5}, Missed,
			`outage of "b, fast": at most 1.5 × a; measured 1.00 s, limit 375 ms`},
		{Target{Row: "b, fast", Metric: "outage", Against: "a", AtMost: 2, Margin: 0.75}, Met,
			`outage of "b, fast": at most 2 × a or 750 ms more; measured 1.00 s, limit 1.00 s`},
		{Target{Row: "b, fast", Metric: "outage", Against: "a", AtMost: 2, Margin: 0.1}, Missed,
			`outage of "b, fast": at most 2 × a or 100 ms more; measured 1.00 s, limit 500 ms`},
		{Target{Row: "a", Metric: "alarms", Against: "b, fast", AtMost: 1}, Met,
			`alarms of a: at most 1 × "b, fast"; measured 0, limit 0`},
	} {
		result := c.target.evaluate(r)
		assert.Equal(t, c.status, result.Status, c.text)
		assert.Equal(t, c.text, result.Text)
	}
	assert.Equal(t, Unchecked, Target{Row: "c", Metric: "outage", AtMost: 1}.evaluate(r).Status)
}

func TestTheTargetForAKilledNodeDependsOnTheLoad(t *testing.T) {
	for _, c := range []struct {
		name                           string
		warrenCPU, stockCPU, warrenGap float64
		missed                         int
	}{
		{"idle and fast", 50, 50, 5, 0},
		{"idle and only slightly faster", 50, 50, 9, 1},
		{"busy only with Warren's settings", 90, 70, 9, 1},
		{"busy and slightly faster", 85, 85, 9, 0},
		{"busy and slower", 85, 85, 12, 1},
	} {
		benchmark := manyQueues(Options{Queues: []int{2000}})
		r := Result{Metrics: benchmark.Metrics, targets: benchmark.Targets}
		r.add(Sample{Row: "Warren, queues: 2000",
			Values: map[string]float64{baselineCPU.Name: c.warrenCPU, pauseKilled.Name: c.warrenGap}})
		r.add(Sample{Row: "stock settings, queues: 2000",
			Values: map[string]float64{baselineCPU.Name: c.stockCPU, pauseKilled.Name: 10}})
		r.checkTargets()
		assert.Len(t, missedTargets(r), c.missed, c.name)
	}
}

func missedTargets(r Result) []TargetResult {
	return slices.DeleteFunc(r.Targets, func(t TargetResult) bool { return t.Status != Missed })
}

func TestOnlyAReturningNodeMayPauseAsLongAsWithStockSettings(t *testing.T) {
	for _, c := range []struct {
		metric        Metric
		warren, stock float64
		missed        int
	}{
		{pauseRejoining, 0.150, 0.132, 1},
		{pauseRejoining, 2.19, 2, 0},
		{pauseRejoining, 2.21, 2, 1},
		{pauseKilled, 5.1, 10, 1},
		{pausePartitioned, 5.1, 10, 1},
		{pauseFrozen, 4.9, 10, 0},
		{pauseFrozen, 5.1, 10, 1},
		{pauseRolling, 5.1, 10, 1},
	} {
		benchmark := manyQueues(Options{Queues: []int{1000}})
		r := Result{Metrics: benchmark.Metrics, targets: benchmark.Targets}
		r.add(Sample{Row: "Warren, queues: 1000", Values: map[string]float64{c.metric.Name: c.warren}})
		r.add(Sample{Row: "stock settings, queues: 1000", Values: map[string]float64{c.metric.Name: c.stock}})
		r.checkTargets()
		assert.Len(t, missedTargets(r), c.missed, "%+v", c)
	}
}

func TestUncheckedTargetFailsTheRun(t *testing.T) {
	r := Result{Name: "x", targets: []Target{{Row: "a", Metric: "lost"}}}
	r.checkTargets()
	require.ErrorContains(t, Run{Benchmarks: []Result{r}}.Err(), "x: unchecked target: lost of a")

	r.add(Sample{Row: "a", Values: map[string]float64{"lost": 0}})
	r.checkTargets()
	assert.NoError(t, Run{Benchmarks: []Result{r}}.Err())
}

func TestALostMessageFailsTheRun(t *testing.T) {
	r := Result{Name: "x"}
	for _, lost := range []float64{0, 2, 0} {
		r.add(Sample{Row: rowStock, Values: map[string]float64{lostMessages.Name: lost}})
	}
	assert.EqualError(t, Run{Benchmarks: []Result{r}}.Err(), "x: stock settings lost confirmed messages: 2")
}

func TestRollingDeploymentHasARatioButNoTarget(t *testing.T) {
	benchmark := rollingDeployment()
	benchmark.Variants = []Variant{{Name: "slow", Measure: func(_ context.Context, b *Bench) error {
		b.record(Sample{Values: map[string]float64{"time": 30}})
		b.record(Sample{Row: benchmark.Baseline, Values: map[string]float64{"time": 10}})
		return nil
	}}}
	run, err := testBench(t, 1).Run(t.Context(), []Benchmark{benchmark})
	require.NoError(t, err)
	assert.Empty(t, run.Benchmarks[0].Targets)
	assert.Equal(t, []string{"slow", "30.0 s", "3.00"}, run.Benchmarks[0].Table()[1][:3])
}

func TestBenchmarksAreWellFormed(t *testing.T) {
	names := map[string]bool{}
	for _, c := range All(Options{Queues: []int{1, 1000}, Scale: 1}) {
		assert.False(t, names[c.Name], "two benchmarks are called %s", c.Name)
		names[c.Name] = true
		assert.NotEmpty(t, c.Description, c.Name)
		require.NotEmpty(t, c.Metrics, c.Name)
		variants := map[string]bool{}
		for _, s := range c.Variants {
			assert.False(t, variants[s.Name], "%s has two variants called %s", c.Name, s.Name)
			variants[s.Name] = true
		}
		for _, target := range c.Targets {
			known := slices.ContainsFunc(c.Metrics, func(m Metric) bool { return m.Name == target.Metric })
			assert.True(t, known, "%s has a target for the unknown metric %s", c.Name, target.Metric)
		}
	}
}

func TestFormat(t *testing.T) {
	assert.Equal(t, "171 ms", format(0.171, Seconds))
	assert.Equal(t, "-2 s", strings.Replace(format(-2, Seconds), ".00", "", 1))
	assert.Equal(t, "12,346/s", format(12345.6, PerSecond))
	assert.Equal(t, "10,064", format(10064, Messages))
}
