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

func TestSelectTakesNamesAndGroups(t *testing.T) {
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

func TestOnlySidesThatAreNamedAreMeasured(t *testing.T) {
	all := []Comparison{
		{Name: "outage", Sides: []Side{{Name: "Warren"}, {Name: "stock"}, {Name: "peer"}}},
		{Name: "startup", Sides: []Side{{Name: "by hand"}}},
	}
	selected, err := OnlySides(all, []string{"Warren", "stock"})
	require.NoError(t, err)
	require.Len(t, selected, 1)
	assert.Equal(t, []string{"Warren", "stock"}, SideNames(selected))
	assert.Len(t, all[0].Sides, 3, "what was given is as it was")

	selected, err = OnlySides(all, nil)
	require.NoError(t, err)
	assert.Len(t, selected, 2)

	_, err = OnlySides(all, []string{"Warren", "stok"})
	assert.ErrorContains(t, err, `no comparison has a side "stok"; did you mean "stock"?`)
}

func TestSummaryOfOddAndEvenNumbers(t *testing.T) {
	assert.Equal(t, Summary{Median: 2, Min: 1, Max: 9, Values: []float64{9, 1, 2}},
		summarize([]float64{9, 1, 2}))
	assert.Equal(t, Summary{Median: 2.5, Min: 1, Max: 4, Values: []float64{4, 1, 2, 3}},
		summarize([]float64{4, 1, 2, 3}))
	assert.Equal(t, 7.0, summarize([]float64{7}).Median)
}

// testBench returns a bench that has no stacks.
func testBench(t *testing.T, repetitions int) *Bench {
	return &Bench{Options: Options{Repetitions: repetitions, Report: t.TempDir()}, Tables: io.Discard,
		Progress: io.Discard}
}

// saved returns the run that a bench has saved.
func saved(t *testing.T, b *Bench) (run Run) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(b.Report, jsonFile))
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &run))
	return run
}

// fixed returns a side that measures the given values in turn and writes down that it was asked.
func fixed(name string, asked *[]string, values ...float64) Side {
	return Side{Name: name, Measure: func(_ context.Context, b *Bench) error {
		*asked = append(*asked, name)
		v := values[0]
		values = values[1:]
		b.record(Sample{Values: map[string]float64{"rate": v}})
		return nil
	}}
}

func TestSidesAreMeasuredInTurns(t *testing.T) {
	var asked []string
	r := testBench(t, 2)
	run, err := r.Run(t.Context(), []Comparison{{Name: "x", Metrics: []Metric{{"rate", PerSecond}},
		Sides: []Side{fixed("a", &asked, 100, 200), fixed("b", &asked, 30, 30)},
		Claims: []Claim{{Row: "a", Metric: "rate", Against: "b", AtLeast: 5},
			{Row: "b", Metric: "rate", AtMost: 29}}}})
	require.NoError(t, err)
	assert.Equal(t, []string{"a", "b", "a", "b"}, asked)
	assert.Len(t, saved(t, r).Comparisons, 1)
	c := run.Comparisons[0]
	assert.Equal(t, 150.0, c.Rows[0].Values["rate"].Median)
	assert.Equal(t, []float64{30, 30}, c.Rows[1].Values["rate"].Values)
	assert.Equal(t, 0.2, c.Rows[1].Ratio)
	assert.True(t, c.Claims[0].Holds)
	assert.False(t, c.Claims[1].Holds)
	assert.Len(t, run.Broken(), 1)
	assert.False(t, run.Failed())
}

func TestOneMissingSideLeavesTheOthers(t *testing.T) {
	var asked []string
	tries := 0
	missing := Side{Name: "peer", Measure: func(_ context.Context, b *Bench) error {
		tries++
		return skipError("there is no TLS: install it")
	}}
	r := testBench(t, 3)
	run, err := r.Run(t.Context(), []Comparison{{Name: "x", Metrics: []Metric{{"rate", PerSecond}},
		Sides:  []Side{fixed("a", &asked, 1, 2, 3), missing},
		Claims: []Claim{{Row: "a", Metric: "rate", Against: "peer", AtLeast: 5}}}})
	require.NoError(t, err)
	assert.Equal(t, 1, tries, "what is missing stays missing")
	assert.Len(t, asked, 3)
	c := run.Comparisons[0]
	assert.Contains(t, c.Rows[1].Missing, "install it")
	assert.True(t, c.Claims[0].Unknown)
	assert.Empty(t, run.Broken(), "what was not measured is not broken")
	assert.False(t, run.Failed())
}

func TestFailureOfARepetitionIsTold(t *testing.T) {
	failing := Side{Name: "a", Measure: func(_ context.Context, b *Bench) error {
		return errors.New("no quorum")
	}}
	r := testBench(t, 2)
	run, err := r.Run(t.Context(),
		[]Comparison{{Name: "x", Metrics: []Metric{{"rate", PerSecond}}, Sides: []Side{failing}}})
	require.NoError(t, err)
	assert.Equal(t, []string{"no quorum", "no quorum"}, run.Comparisons[0].Rows[0].Errors)
	assert.True(t, run.Failed())
}

func TestInterruptEndsTheRunAndKeepsWhatWasFound(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	side := Side{Name: "a", Measure: func(_ context.Context, b *Bench) error {
		b.record(Sample{Values: map[string]float64{"rate": 1}})
		assert.Len(t, saved(t, b).Comparisons[0].Rows, 1, "it is saved at once")
		cancel()
		return nil
	}}
	comparison := Comparison{Name: "x", Metrics: []Metric{{"rate", PerSecond}}, Sides: []Side{side}}
	r := testBench(t, 5)
	run, err := r.Run(ctx, []Comparison{comparison, comparison})
	assert.ErrorIs(t, err, context.Canceled)
	assert.Len(t, saved(t, r).Comparisons, 1)
	require.Len(t, run.Comparisons, 1)
	assert.Len(t, run.Comparisons[0].Rows[0].Values["rate"].Values, 1)
}

func TestSampleOfOneRowMissing(t *testing.T) {
	r := Result{Metrics: []Metric{{"rate", PerSecond}}}
	r.add(Sample{Row: "one", Values: map[string]float64{"rate": 1}})
	r.add(Sample{Row: "two", Missing: "no TLS"})
	r.conclude()
	require.Len(t, r.Rows, 2)
	assert.Equal(t, 1.0, r.Rows[0].Ratio)
	assert.Equal(t, "no TLS", r.Rows[1].Missing)
}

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
		{Claim{Row: "b, fast", Metric: "outage", Against: "a", AtMost: 2, Plus: 0.5}, true,
			`outage of "b, fast": at most 500 ms + 2 × a; measured 1.00 s, limit 1.00 s`},
		{Claim{Row: "b, fast", Metric: "outage", Against: "a", AtMost: 2, Plus: 0.4}, false,
			`outage of "b, fast": at most 400 ms + 2 × a; measured 1.00 s, limit 900 ms`},
		{Claim{Row: "a", Metric: "alarms", Against: "b, fast", AtMost: 1}, true,
			`alarms of a: at most 1 × "b, fast"; measured 0, limit 0`},
	} {
		j := c.claim.judge(r)
		assert.Equal(t, c.holds, j.Holds, c.text)
		assert.Equal(t, c.text, j.Text)
		assert.False(t, j.Unknown)
	}
	assert.True(t, Claim{Row: "c", Metric: "outage", AtMost: 1}.judge(r).Unknown)
}

func TestRowsAreComparedWithThoseOfTheirSize(t *testing.T) {
	r := Result{Metrics: []Metric{{Name: "pause"}}}
	add := func(row string, size int, pause float64) {
		r.add(Sample{Row: row, Size: size, Values: map[string]float64{"pause": pause}})
	}
	add("a, few", 1, 1)
	add("a, many", 1000, 10)
	add("b, few", 1, 2)
	add("b, many", 1000, 30)
	r.conclude()
	var ratios []float64
	for _, row := range r.Rows {
		ratios = append(ratios, row.Ratio)
	}
	assert.Equal(t, []float64{1, 2, 1, 3}, ratios)
}

func TestComparisonsReadLikeATable(t *testing.T) {
	names := map[string]bool{}
	for _, c := range Comparisons(Options{Queues: []int{1, 1000}, Scale: 1}) {
		assert.False(t, names[c.Name], "two comparisons are called %s", c.Name)
		names[c.Name] = true
		assert.NotEmpty(t, c.Shows, c.Name)
		require.NotEmpty(t, c.Metrics, c.Name)
		sides := map[string]bool{}
		for _, s := range c.Sides {
			assert.False(t, sides[s.Name], "%s has two sides called %s", c.Name, s.Name)
			sides[s.Name] = true
		}
		for _, claim := range c.Claims {
			known := slices.ContainsFunc(c.Metrics, func(m Metric) bool { return m.Name == claim.Metric })
			assert.True(t, known, "%s claims something of %s, which it does not measure", c.Name, claim.Metric)
		}
	}
}

func TestFormat(t *testing.T) {
	assert.Equal(t, "171 ms", format(0.171, Seconds))
	assert.Equal(t, "-2 s", strings.Replace(format(-2, Seconds), ".00", "", 1))
	assert.Equal(t, "12,346/s", format(12345.6, PerSecond))
	assert.Equal(t, "10,064", format(10064, Messages))
}
