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

// Comparison is a benchmark that measures the same metrics for several variants, called sides.
type Comparison struct {
	// Name identifies the comparison on the command line, for example "throughput/path". The part before the
	// slash is its group.
	Name string
	// Description explains to the reader of the report what the numbers mean.
	Description string
	// Metrics lists the measured quantities, which are the columns of the comparison's table. The table also
	// shows a ratio for each row: the row's median for the first metric, divided by that of the first row with
	// the same [Sample.Size].
	Metrics []Metric
	// Sides lists the variants to compare. They take turns, so two repetitions of the sides A and B are
	// measured in the order A, B, A, B.
	Sides []Side
	// Claims lists the performance targets that the results should meet.
	Claims []Claim
	// Repetitions overrides [Options.Repetitions] if it is not 0. A long-running comparison sets it to 1, and a
	// comparison of values that are close together sets it higher.
	Repetitions int
	// NoRatios is true if the rows measure different things, so that a ratio between them means nothing.
	NoRatios bool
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

// Side is one of the variants in a comparison, such as Warren's settings or stock settings.
type Side struct {
	Name string
	// Measure takes one measurement and records its samples in the Bench.
	Measure func(context.Context, *Bench) error
}

// Sample is the result of one measurement for one row of the comparison's table. Most sides produce a
// single row. A side that injects a fault while several clients are running produces a row for each client.
type Sample struct {
	// Row names the table row that the values belong to. It defaults to the name of the side.
	Row string
	// Size is the scale of the measurement, such as the number of queues. A row is only compared with rows of
	// the same size.
	Size int
	// Values maps metric names to values. Metrics that could not be measured for this row are absent.
	Values map[string]float64
	// Texts maps the names of metrics that have no value to what is shown instead, such as "not within 30 s".
	Texts map[string]string
	// Missing explains why this row could not be measured. It is empty if the row was measured.
	Missing string
	// Opinion is what the tutorial that Warren grew out of (see docs/tutorial.md) says about the queue type in
	// this row. If set, it is shown next to the measurements.
	Opinion string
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
	return cmp.Or(s.Missing, strings.Join(parts, ", "))
}

// Names returns the comparison names and group names that Select accepts.
func Names(all []Comparison) []string {
	var names []string
	for _, c := range all {
		if group, _, grouped := strings.Cut(c.Name, "/"); grouped && !slices.Contains(names, group) {
			names = append(names, group)
		}
		names = append(names, c.Name)
	}
	return names
}

// Select returns the comparisons whose name or group is in names, or all comparisons if names is empty. The
// error lists every name that matches no comparison.
func Select(all []Comparison, names []string) ([]Comparison, error) {
	if len(names) == 0 {
		return all, nil
	}
	matches := func(c Comparison, name string) bool {
		return c.Name == name ||
			strings.HasPrefix(c.Name, name+"/")
	}
	var problems []error
	for _, name := range names {
		if !slices.ContainsFunc(all, func(c Comparison) bool { return matches(c, name) }) {
			problems = append(problems, fmt.Errorf("there is no comparison %q%s (--list shows all)",
				name, suggest.DidYouMean(name, Names(all))))
		}
	}
	var selected []Comparison
	for _, c := range all {
		if slices.ContainsFunc(names, func(name string) bool { return matches(c, name) }) {
			selected = append(selected, c)
		}
	}
	return selected, errors.Join(problems...)
}

// SideNames returns the distinct names of the sides in the given comparisons.
func SideNames(all []Comparison) []string {
	var names []string
	for _, c := range all {
		for _, side := range c.Sides {
			if !slices.Contains(names, side.Name) {
				names = append(names, side.Name)
			}
		}
	}
	return names
}

// OnlySides reduces each comparison to the named sides, and omits comparisons that have none of them. If
// names is empty, it keeps all sides. The error lists every name that matches no side.
func OnlySides(all []Comparison, names []string) ([]Comparison, error) {
	if len(names) == 0 {
		return all, nil
	}
	known := SideNames(all)
	var problems []error
	for _, name := range names {
		if !slices.Contains(known, name) {
			problems = append(problems, fmt.Errorf("no comparison has a side %q%s (--list shows all)", name,
				suggest.DidYouMean(name, known)))
		}
	}
	var selected []Comparison
	for _, c := range all {
		c.Sides = slices.DeleteFunc(slices.Clone(c.Sides), func(s Side) bool {
			return !slices.Contains(names, s.Name)
		})
		if len(c.Sides) > 0 {
			selected = append(selected, c)
		}
	}
	return selected, errors.Join(problems...)
}
