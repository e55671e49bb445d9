package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"warren/internal/suggest"
)

// Benchmark measures the same metrics for several variants.
type Benchmark struct {
	// Name identifies the benchmark on the command line, for example "throughput/path". The part before the
	// slash is its group.
	Name string
	// Description explains to the reader of the report what the numbers mean.
	Description string
	// Metrics lists the measured quantities, which are the columns of the benchmark's table.
	Metrics []Metric
	// Baseline names a row. If it is set, the table shows the ratio of each median to the median in that row.
	Baseline string
	// Variants lists the variants to compare. They take turns, so two repetitions of the variants A and B are
	// measured in the order A, B, A, B.
	Variants []Variant
	// Targets lists the performance targets that the results should meet.
	Targets []Target
	// Repetitions overrides [Options.Repetitions] if it is not 0. A long-running benchmark sets it to 1, and a
	// benchmark of values that are close together sets it higher.
	Repetitions int
}

// Metric is a measured quantity.
type Metric struct {
	Name string `json:"name"`
	Unit Unit   `json:"unit"`
}

// Unit is the unit of a metric's values.
type Unit string

// These are the supported units. Durations are in seconds.
const (
	PerSecond Unit = "messages/s"
	Seconds   Unit = "s"
	Messages  Unit = "messages"
	Times     Unit = "times" // a count of events
	Percent   Unit = "%"
	Bytes     Unit = "bytes"
	Factor    Unit = "factor"
)

// Variant is one of the alternatives that a benchmark measures, such as Warren's settings or stock settings.
type Variant struct {
	Name string
	// Measure takes one measurement and records its samples in the Bench.
	Measure func(context.Context, *Bench) error
}

// Sample is the result of one measurement for one row of the benchmark's table. Most variants produce a
// single row. A variant that injects a fault while several clients are running has a row for each client.
type Sample struct {
	// Row names the table row that the values belong to. It defaults to the name of the variant.
	Row string
	// Values maps metric names to values. Metrics that could not be measured for this row are absent.
	Values map[string]float64
	// Texts maps the names of metrics that have no value to what is shown instead, such as "not within 30 s".
	Texts map[string]string
	// Skipped explains why this row could not be measured. It is empty if the row was measured.
	Skipped string
}

// describe formats the sample as a single line.
func (s Sample) describe(metrics []Metric) string {
	var parts []string
	for _, m := range metrics {
		if value, ok := s.Values[m.Name]; ok {
			parts = append(parts, m.Name+" "+format(value, m.Unit))
		} else if text := s.Texts[m.Name]; text != "" {
			parts = append(parts, m.Name+" "+text)
		}
	}
	return cmp.Or(s.Skipped, strings.Join(parts, ", "))
}

// Names returns the benchmark names and group names that Select accepts.
func Names(all []Benchmark) []string {
	var names []string
	for _, benchmark := range all {
		if group, _, grouped := strings.Cut(benchmark.Name, "/"); grouped && !slices.Contains(names, group) {
			names = append(names, group)
		}
		names = append(names, benchmark.Name)
	}
	return names
}

// Select returns the benchmarks whose name or group is in names, or all benchmarks if names is empty. The
// error lists every name that matches no benchmark.
func Select(all []Benchmark, names []string) ([]Benchmark, error) {
	if len(names) == 0 {
		return all, nil
	}
	matches := func(benchmark Benchmark, name string) bool {
		return benchmark.Name == name ||
			strings.HasPrefix(benchmark.Name, name+"/")
	}
	var problems []error
	for _, name := range names {
		if !slices.ContainsFunc(all, func(benchmark Benchmark) bool { return matches(benchmark, name) }) {
			problems = append(problems, fmt.Errorf("there is no benchmark %q%s (--list shows all)",
				name, suggest.DidYouMean(name, Names(all))))
		}
	}
	var selected []Benchmark
	for _, benchmark := range all {
		if slices.ContainsFunc(names, func(name string) bool { return matches(benchmark, name) }) {
			selected = append(selected, benchmark)
		}
	}
	return selected, errors.Join(problems...)
}

// VariantNames returns the distinct names of the variants in the given benchmarks.
func VariantNames(all []Benchmark) []string {
	var names []string
	for _, benchmark := range all {
		for _, variant := range benchmark.Variants {
			if !slices.Contains(names, variant.Name) {
				names = append(names, variant.Name)
			}
		}
	}
	return names
}

// OnlyVariants reduces each benchmark to the named variants, and omits benchmarks that have none of them. If
// names is empty, it keeps all variants. The error lists every name that matches no variant.
func OnlyVariants(all []Benchmark, names []string) ([]Benchmark, error) {
	if len(names) == 0 {
		return all, nil
	}
	known := VariantNames(all)
	var problems []error
	for _, name := range names {
		if !slices.Contains(known, name) {
			problems = append(problems, fmt.Errorf("no benchmark has a variant %q%s (--list shows all)", name,
				suggest.DidYouMean(name, known)))
		}
	}
	var selected []Benchmark
	for _, benchmark := range all {
		benchmark.Variants = slices.DeleteFunc(slices.Clone(benchmark.Variants), func(s Variant) bool {
			return !slices.Contains(names, s.Name)
		})
		if len(benchmark.Variants) > 0 {
			selected = append(selected, benchmark)
		}
	}
	return selected, errors.Join(problems...)
}
