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
	all := []Comparison{{Name: "throughput/path"}, {Name: "throughput/size"}, {Name: "startup"}}
	names := func(b []Comparison) (names []string) {
		for _, c := range b {
			names = append(names, c.Name)
		}
		return names
	}
	selected, err := Select(all, nil)
	require.NoError(t, err)
	assert.Len(t, selected, 3)

	selected, err = Select(all, []string{"startup", "throughput"})
	require.NoError(t, err)
	assert.Equal(t, []string{"throughput/path", "throughput/size", "startup"}, names(selected))

	_, err = Select(all, []string{"through", "x"})
	assert.ErrorContains(t, err, `no comparison "through"`)
	assert.ErrorContains(t, err, `no comparison "x"`)
}

// A side is one of the variants that a comparison measures, such as Warren's settings or stock settings.
func TestOnlySidesFiltersByName(t *testing.T) {
	all := []Comparison{
		{Name: "outage", Sides: []Side{{Name: "Warren"}, {Name: "stock"}, {Name: "peer"}}},
		{Name: "startup", Sides: []Side{{Name: "by hand"}}},
	}
	selected, err := OnlySides(all, []string{"Warren", "stock"})
	require.NoError(t, err)
	require.Len(t, selected, 1)
	assert.Equal(t, []string{"Warren", "stock"}, SideNames(selected))
	assert.Len(t, all[0].Sides, 3, "the input must not be modified")

	selected, err = OnlySides(all, nil)
	require.NoError(t, err)
	assert.Len(t, selected, 2)

	_, err = OnlySides(all, []string{"Warren", "stok"})
	assert.ErrorContains(t, err, `no comparison has a side "stok"; did you mean "stock"?`)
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

// fakeSide returns a side whose first measurement records values[0], whose second records values[1], and so
// on. Each measurement also appends the side's name to calls.
func fakeSide(name string, calls *[]string, values ...float64) Side {
	return Side{Name: name, Measure: func(_ context.Context, b *Bench) error {
		*calls = append(*calls, name)
		v := values[0]
		values = values[1:]
		b.record(Sample{Values: map[string]float64{"rate": v}})
		return nil
	}}
}

func TestSidesAreMeasuredAlternately(t *testing.T) {
	var calls []string
	b := testBench(t, 2)
	run, err := b.Run(t.Context(), []Comparison{{Name: "x", Metrics: []Metric{{"rate", PerSecond}},
		Sides: []Side{fakeSide("a", &calls, 100, 200), fakeSide("b", &calls, 30, 30)},
		Claims: []Claim{{Row: "a", Metric: "rate", Against: "b", AtLeast: 5},
			{Row: "b", Metric: "rate", AtMost: 29}}}})
	require.NoError(t, err)
	assert.Equal(t, []string{"a", "b", "a", "b"}, calls)
	assert.Len(t, readSavedRun(t, b).Comparisons, 1)
	c := run.Comparisons[0]
	assert.Equal(t, 150.0, c.Rows[0].Values["rate"].Median)
	assert.Equal(t, []float64{30, 30}, c.Rows[1].Values["rate"].Values)
	// The ratio is the median of b (30) divided by the median of a (150).
	assert.Equal(t, 0.2, c.Rows[1].Ratio)
	assert.True(t, c.Claims[0].Holds)
	assert.False(t, c.Claims[1].Holds)
	// Broken lists the claims (performance targets) that were not met. They do not make the run count as
	// failed.
	assert.Len(t, run.Broken(), 1)
	assert.False(t, run.Failed())
}

func TestSkippedSideDoesNotAffectOtherSides(t *testing.T) {
	var calls []string
	attempts := 0
	skippedSide := Side{Name: "peer", Measure: func(_ context.Context, b *Bench) error {
		attempts++
		return skipError("there is no TLS: install it")
	}}
	b := testBench(t, 3)
	run, err := b.Run(t.Context(), []Comparison{{Name: "x", Metrics: []Metric{{"rate", PerSecond}},
		Sides:  []Side{fakeSide("a", &calls, 1, 2, 3), skippedSide},
		Claims: []Claim{{Row: "a", Metric: "rate", Against: "peer", AtLeast: 5}}}})
	require.NoError(t, err)
	assert.Equal(t, 1, attempts, "a skipped side must not be retried")
	assert.Len(t, calls, 3)
	c := run.Comparisons[0]
	assert.Contains(t, c.Rows[1].Missing, "install it")
	assert.True(t, c.Claims[0].Unknown)
	assert.Empty(t, run.Broken(), "a target that was not measured must not count as broken")
	assert.False(t, run.Failed())
}

func TestFailedRepetitionIsReported(t *testing.T) {
	failing := Side{Name: "a", Measure: func(_ context.Context, b *Bench) error {
		return errors.New("no quorum")
	}}
	b := testBench(t, 2)
	run, err := b.Run(t.Context(),
		[]Comparison{{Name: "x", Metrics: []Metric{{"rate", PerSecond}}, Sides: []Side{failing}}})
	require.NoError(t, err)
	assert.Equal(t, []string{"no quorum", "no quorum"}, run.Comparisons[0].Rows[0].Errors)
	assert.True(t, run.Failed())
}

func TestInterruptStopsRunAndKeepsResults(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	side := Side{Name: "a", Measure: func(_ context.Context, b *Bench) error {
		b.record(Sample{Values: map[string]float64{"rate": 1}})
		assert.Len(t, readSavedRun(t, b).Comparisons[0].Rows, 1, "a sample must be saved immediately")
		cancel()
		return nil
	}}
	comparison := Comparison{Name: "x", Metrics: []Metric{{"rate", PerSecond}}, Sides: []Side{side}}
	b := testBench(t, 5)
	run, err := b.Run(ctx, []Comparison{comparison, comparison})
	assert.ErrorIs(t, err, context.Canceled)
	assert.Len(t, readSavedRun(t, b).Comparisons, 1)
	require.Len(t, run.Comparisons, 1)
	assert.Len(t, run.Comparisons[0].Rows[0].Values["rate"].Values, 1)
}

func TestResultWithOneMissingRow(t *testing.T) {
	r := Result{Metrics: []Metric{{"rate", PerSecond}}}
	r.add(Sample{Row: "one", Values: map[string]float64{"rate": 1}})
	r.add(Sample{Row: "two", Missing: "no TLS"})
	r.finalize()
	require.Len(t, r.Rows, 2)
	assert.Equal(t, 1.0, r.Rows[0].Ratio)
	assert.Equal(t, "no TLS", r.Rows[1].Missing)
}

// A claim is a performance target. The median outage is 250 ms in row "a", and 1 s in row "b, fast".
func TestClaims(t *testing.T) {
	r := Result{Metrics: []Metric{{"outage", Seconds}, {"alarms", Times}}}
	for _, v := range []float64{0.2, 0.25, 0.9} {
		r.add(Sample{Row: "a", Values: map[string]float64{"outage": v, "alarms": 0}})
		r.add(Sample{Row: "b, fast", Values: map[string]float64{"outage": v * 4, "alarms": 0}})
	}
	for _, c := range []struct {
		claim Claim
		holds bool
		text  string
	}{
		{Claim{Row: "a", Metric: "outage", AtMost: 0.3}, true, "outage of a: at most 300 ms; measured 250 ms"},
		{Claim{Row: "a", Metric: "outage", AtMost: 0.24}, false, "outage of a: at most 240 ms; measured 250 ms"},
		{Claim{Row: "b, fast", Metric: "outage", Against: "a", AtLeast: 2.5}, true,
			`outage of "b, fast": at least 2.5 × a; measured 1.00 s, limit 625 ms`},
		{Claim{Row: "b, fast", Metric: "outage", Against: "a", AtMost: 1.5}, false,
			`outage of "b, fast": at most 1.5 × a; measured 1.00 s, limit 375 ms`},
		{Claim{Row: "b, fast", Metric: "outage", Against: "a", AtMost: 3, Plus: "a"}, true,
			`outage of "b, fast": at most 3 × a + a; measured 1.00 s, limit 1.00 s`},
		{Claim{Row: "b, fast", Metric: "outage", Against: "a", AtMost: 2, Plus: "a"}, false,
			`outage of "b, fast": at most 2 × a + a; measured 1.00 s, limit 750 ms`},
		{Claim{Row: "b, fast", Metric: "outage", Against: "a", AtMost: 2, Margin: 0.75}, true,
			`outage of "b, fast": at most 2 × a or 750 ms more; measured 1.00 s, limit 1.00 s`},
		{Claim{Row: "b, fast", Metric: "outage", Against: "a", AtMost: 2, Margin: 0.1}, false,
			`outage of "b, fast": at most 2 × a or 100 ms more; measured 1.00 s, limit 500 ms`},
		{Claim{Row: "a", Metric: "alarms", Against: "b, fast", AtMost: 1}, true,
			`alarms of a: at most 1 × "b, fast"; measured 0, limit 0`},
	} {
		result := c.claim.evaluate(r)
		assert.Equal(t, c.holds, result.Holds, c.text)
		assert.Equal(t, c.text, result.Text)
		assert.False(t, result.Unknown)
	}
	assert.True(t, Claim{Row: "c", Metric: "outage", AtMost: 1}.evaluate(r).Unknown)
}

func TestTheTargetForAKilledNodeDependsOnTheLoad(t *testing.T) {
	for _, c := range []struct {
		name                           string
		warrenCPU, stockCPU, warrenGap float64
		broken                         int
	}{
		{"idle and fast", 50, 50, 5, 0},
		{"idle and only slightly faster", 50, 50, 9, 1},
		{"busy only with Warren's settings", 90, 70, 9, 1},
		{"busy and slightly faster", 85, 85, 9, 0},
		{"busy and slower", 85, 85, 12, 1},
	} {
		comparison := manyQueues(Options{Queues: []int{2000}})
		r := Result{Metrics: comparison.Metrics, claims: comparison.Claims}
		r.add(Sample{Row: "Warren, queues: 2000",
			Values: map[string]float64{baselineCPU.Name: c.warrenCPU, pauseKilled.Name: c.warrenGap}})
		r.add(Sample{Row: "stock settings, queues: 2000",
			Values: map[string]float64{baselineCPU.Name: c.stockCPU, pauseKilled.Name: 10}})
		r.finalize()
		assert.Len(t, Run{Comparisons: []Result{r}}.Broken(), c.broken, c.name)
	}
}

func TestRatiosCompareRowsOfTheSameSize(t *testing.T) {
	r := Result{Metrics: []Metric{{Name: "pause"}}}
	add := func(row string, size int, pause float64) {
		r.add(Sample{Row: row, Size: size, Values: map[string]float64{"pause": pause}})
	}
	// The arguments are the row, its size, and the measured pause.
	add("a, few", 1, 1)
	add("a, many", 1000, 10)
	add("b, few", 1, 2)
	add("b, many", 1000, 30)
	r.finalize()
	var ratios []float64
	for _, row := range r.Rows {
		ratios = append(ratios, row.Ratio)
	}
	// The rows are now sorted by size. Each ratio is relative to the first row of the same size.
	assert.Equal(t, []float64{1, 2, 1, 3}, ratios)
}

func TestComparisonsAreWellFormed(t *testing.T) {
	names := map[string]bool{}
	for _, c := range Comparisons(Options{Queues: []int{1, 1000}, Scale: 1}) {
		assert.False(t, names[c.Name], "two comparisons are called %s", c.Name)
		names[c.Name] = true
		assert.NotEmpty(t, c.Description, c.Name)
		require.NotEmpty(t, c.Metrics, c.Name)
		sides := map[string]bool{}
		for _, s := range c.Sides {
			assert.False(t, sides[s.Name], "%s has two sides called %s", c.Name, s.Name)
			sides[s.Name] = true
		}
		for _, claim := range c.Claims {
			known := slices.ContainsFunc(c.Metrics, func(m Metric) bool { return m.Name == claim.Metric })
			assert.True(t, known, "%s has a target for the metric %s, which it does not measure", c.Name, claim.Metric)
		}
	}
}

func TestFormat(t *testing.T) {
	assert.Equal(t, "171 ms", format(0.171, Seconds))
	assert.Equal(t, "-2 s", strings.Replace(format(-2, Seconds), ".00", "", 1))
	assert.Equal(t, "12,346/s", format(12345.6, PerSecond))
	assert.Equal(t, "10,064", format(10064, Messages))
}
