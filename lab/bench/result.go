package bench

import (
	"slices"
	"time"
)

// Run is everything that one run of the benchmarks found.
type Run struct {
	Stack   string  `json:"stack"`
	Series  string  `json:"rabbitmqSeries"`
	Machine Machine `json:"machine"`

	Started     time.Time     `json:"started"`
	Took        time.Duration `json:"took"`
	Comparisons []Result      `json:"comparisons"`
}

// Result is what a comparison found.
type Result struct {
	Name    string   `json:"name"`
	Shows   string   `json:"shows"`
	Metrics []Metric `json:"metrics"`
	// Repetitions is how often each side was to be measured.
	Repetitions int   `json:"repetitions"`
	Rows        []Row `json:"rows"`
	// Claims are judged by what has been measured so far.
	Claims []Judgement `json:"claims,omitempty"`
	// Load is the machine's load average over the last minute when the comparison began: what else it had to do.
	Load float64       `json:"load"`
	Took time.Duration `json:"took"`

	claims []Claim
}

// Row is what was measured of one side, or of one of its clients.
type Row struct {
	Name string `json:"name"`
	// Size is that of its samples.
	Size int `json:"size,omitempty"`
	// Values are by name of the metric.
	Values map[string]Summary `json:"values"`
	// Ratio is the first metric's median to that of the first row of its size.
	Ratio float64 `json:"ratio,omitempty"`
	// Missing says why this side could not be measured, and what to do about it.
	Missing string `json:"missing,omitempty"`
	// Errors are those of repetitions that failed.
	Errors []string `json:"errors,omitempty"`
	// Opinion is what the tutorial says of the row.
	Opinion string `json:"opinion,omitempty"`
}

// HasOpinions reports whether the tutorial says something of any row.
func (r Result) HasOpinions() bool {
	return slices.ContainsFunc(r.Rows, func(row Row) bool { return row.Opinion != "" })
}

// row finds a row by its name, and makes it if it is new.
func (r *Result) row(name string) *Row {
	for i := range r.Rows {
		if r.Rows[i].Name == name {
			return &r.Rows[i]
		}
	}
	r.Rows = append(r.Rows, Row{Name: name, Values: map[string]Summary{}})
	return &r.Rows[len(r.Rows)-1]
}

// add adds a sample to its row.
func (r *Result) add(s Sample) {
	row := r.row(s.Row)
	row.Size, row.Missing, row.Opinion = s.Size, s.Missing, s.Opinion
	for metric, value := range s.Values {
		row.Values[metric] = summarize(append(row.Values[metric].Values, value))
	}
}

// conclude sorts the rows by size, takes the ratios and judges the claims.
func (r *Result) conclude() {
	main := r.Metrics[0].Name
	slices.SortStableFunc(r.Rows, func(a, b Row) int { return a.Size - b.Size })
	var base float64
	for i, row := range r.Rows {
		summary, measured := row.Values[main]
		if i == 0 || row.Size != r.Rows[i-1].Size {
			base = summary.Median
		}
		if measured && base != 0 {
			r.Rows[i].Ratio = summary.Median / base
		}
	}
	r.Claims = nil
	for _, c := range r.claims {
		r.Claims = append(r.Claims, c.judge(*r))
	}
}

// median returns the median of a row's metric, if it was measured.
func (r Result) median(row, metric string) (float64, bool) {
	for _, candidate := range r.Rows {
		if candidate.Name == row {
			summary, ok := candidate.Values[metric]
			return summary.Median, ok
		}
	}
	return 0, false
}

func (r Result) unit(metric string) Unit {
	for _, m := range r.Metrics {
		if m.Name == metric {
			return m.Unit
		}
	}
	return ""
}

// Failed reports whether some repetition failed. Sides that can't be measured here have not failed.
func (r Run) Failed() bool {
	for _, c := range r.Comparisons {
		for _, row := range c.Rows {
			if len(row.Errors) > 0 {
				return true
			}
		}
	}
	return false
}

// Broken returns the claims that do not hold.
func (r Run) Broken() []Judgement {
	var broken []Judgement
	for _, c := range r.Comparisons {
		for _, j := range c.Claims {
			if !j.Holds && !j.Unknown {
				broken = append(broken, j)
			}
		}
	}
	return broken
}

// Summary describes the values that the repetitions of a measurement gave.
type Summary struct {
	Median float64 `json:"median"`
	Min    float64 `json:"min"`
	Max    float64 `json:"max"`
	// Values are all of them, in the order in which they were measured.
	Values []float64 `json:"values"`
}

// summarize describes values, of which there must be at least one. Of an even number of values the median is
// the mean of the middle two.
func summarize(values []float64) Summary {
	sorted := slices.Sorted(slices.Values(values))
	n := len(sorted)
	return Summary{
		Median: (sorted[(n-1)/2] + sorted[n/2]) / 2,
		Min:    sorted[0],
		Max:    sorted[n-1],
		Values: values,
	}
}
