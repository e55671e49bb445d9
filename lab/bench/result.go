package bench

import (
	"slices"
	"time"
)

// Run contains all results of one benchmark run.
type Run struct {
	Stack   string  `json:"stack"`          // the name of the measured stack
	Series  string  `json:"rabbitmqSeries"` // the RabbitMQ release series, such as "4.3"
	Machine Machine `json:"machine"`

	Started     time.Time     `json:"started"`
	Took        time.Duration `json:"took"`
	Comparisons []Result      `json:"comparisons"`
}

// Result contains the measurements of one comparison. A comparison measures several variants, which are
// called its sides.
type Result struct {
	Name        string   `json:"name"`
	Description string   `json:"shows"`
	Metrics     []Metric `json:"metrics"`
	// Repetitions is the planned number of measurements per side.
	Repetitions int   `json:"repetitions"`
	Rows        []Row `json:"rows"`
	// NoRatios is a copy of [Comparison.NoRatios].
	NoRatios bool `json:"noRatios,omitempty"`
	// Claims contains the outcome of each performance target (see [Claim]), based on the measurements so far.
	Claims []ClaimResult `json:"claims,omitempty"`
	// Load is the machine's one-minute load average at the start of the comparison. It shows how busy the
	// machine was with other work.
	Load float64       `json:"load"`
	Took time.Duration `json:"took"`

	claims []Claim // the performance targets from which Claims is calculated
}

// Row contains the measurements of one side (a variant in the comparison), or of one of that side's
// clients.
type Row struct {
	Name string `json:"name"`
	// Size is the scale of the measurement, such as the number of queues. See [Sample.Size].
	Size int `json:"size,omitempty"`
	// Values maps metric names to their summaries.
	Values map[string]Summary `json:"values"`
	// Texts contains what is shown for metrics that have no value. See [Sample.Texts].
	Texts map[string]string `json:"texts,omitempty"`
	// Ratio is this row's median of the first metric in Result.Metrics, divided by the corresponding median of
	// the first row that has the same Size.
	Ratio float64 `json:"ratio,omitempty"`
	// Missing explains why this row could not be measured and how to fix that.
	Missing string `json:"missing,omitempty"`
	// Errors contains the error message of each failed repetition.
	Errors []string `json:"errors,omitempty"`
	// Opinion is the original tutorial's assessment of the queue type in this row (see docs/tutorial.md).
	Opinion string `json:"opinion,omitempty"`
}

// HasOpinions reports whether any row has an assessment from the tutorial.
func (r Result) HasOpinions() bool {
	return slices.ContainsFunc(r.Rows, func(row Row) bool { return row.Opinion != "" })
}

// findOrAddRow returns the row with the given name, and creates it if necessary.
func (r *Result) findOrAddRow(name string) *Row {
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
	row := r.findOrAddRow(s.Row)
	row.Size = s.Size
	row.Texts = s.Texts
	row.Missing = s.Missing
	row.Opinion = s.Opinion
	for metric, value := range s.Values {
		row.Values[metric] = summarize(append(row.Values[metric].Values, value))
	}
}

// finalize sorts the rows by size, calculates the ratios and evaluates the targets.
func (r *Result) finalize() {
	firstMetric := r.Metrics[0].Name
	slices.SortStableFunc(r.Rows, func(a, b Row) int { return a.Size - b.Size })
	var base float64
	for i, row := range r.Rows {
		summary, measured := row.Values[firstMetric]
		if i == 0 || row.Size != r.Rows[i-1].Size {
			base = summary.Median
		}
		if measured && base != 0 && !r.NoRatios {
			r.Rows[i].Ratio = summary.Median / base
		}
	}
	r.Claims = nil
	for _, c := range r.claims {
		if c.AppliesTo == nil || c.AppliesTo(*r) {
			r.Claims = append(r.Claims, c.evaluate(*r))
		}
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

// Failed reports whether any repetition failed. A skipped side does not count as a failure.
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

// Broken returns the performance targets that were measured and not met.
func (r Run) Broken() []ClaimResult {
	var broken []ClaimResult
	for _, c := range r.Comparisons {
		for _, claim := range c.Claims {
			if !claim.Holds && !claim.Unknown {
				broken = append(broken, claim)
			}
		}
	}
	return broken
}

// Summary contains the statistics of a metric over all repetitions.
type Summary struct {
	Median float64 `json:"median"`
	Min    float64 `json:"min"`
	Max    float64 `json:"max"`
	// Values contains the individual values in the order in which they were measured.
	Values []float64 `json:"values"`
}

// summarize calculates the statistics of values, which must not be empty. For an even number of values, the
// median is the mean of the middle two.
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
