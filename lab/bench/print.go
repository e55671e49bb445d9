package bench

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"text/tabwriter"

	"warren/verify/report"
)

// PrintSummary prints the environment of the run and the targets that were not met.
func (r Run) PrintSummary(w io.Writer) error {
	fmt.Fprintf(w, "\n%s\n", r.Machine)
	// The stack is not set if every comparison has used installations of its own.
	if r.Stack != "" {
		fmt.Fprintf(w, "RabbitMQ %s, stack %s, ", r.Series, r.Stack)
	}
	fmt.Fprintf(w, "%s, took %s\n", r.Started.Format("2006-01-02 15:04 MST"), report.Duration(r.Took))
	for _, c := range r.Comparisons {
		for _, claim := range c.Claims {
			if claim.Unknown {
				fmt.Fprintf(w, "Not checked: %s\n", claim.Text)
			}
		}
	}
	broken := r.Broken()
	if len(broken) == 0 {
		_, err := fmt.Fprintln(w, "\nAll measured targets were met.")
		return err
	}
	fmt.Fprintf(w, "\nTargets not met: %d\n", len(broken))
	for _, claim := range broken {
		fmt.Fprintf(w, "  - %s\n", claim.Text)
	}
	return nil
}

// print writes the result as a text table, followed by any failed measurements and the outcome of each
// target. The table shows each median, the minimum and maximum in parentheses, and the ratio of the first
// metric to its value in the first row.
func (r Result) print(w io.Writer) error {
	fmt.Fprintf(w, "\n%s (repetitions: %d, load average before: %.1f)\n%s\n", r.Name, r.Repetitions, r.Load,
		r.Description)
	printTable := printWide
	switch {
	case r.NoRatios:
		printTable = printMedians
	case len(r.Metrics) > maxWideMetrics:
		printTable = printLong
	}
	if err := printTable(w, r); err != nil {
		return err
	}
	for _, row := range r.Rows {
		if row.Missing != "" {
			fmt.Fprintf(w, "  %s was not measured: %s\n", row.Name, row.Missing)
		}
		for _, e := range row.Errors {
			fmt.Fprintf(w, "  %s FAILED once: %s\n", row.Name, e)
		}
	}
	for _, claim := range r.Claims {
		fmt.Fprintf(w, "  %s  %s\n", outcome(claim), claim.Text)
	}
	return nil
}

// maxWideMetrics is the number of metrics that fit side by side in a table.
const maxWideMetrics = 5

// opinionHeading is the heading of the column that shows how the original tutorial (see docs/tutorial.md)
// assesses each queue type.
const opinionHeading = "according to the tutorial"

// printWide prints one line per row, with a column for each metric and for the tutorial's assessment, if
// any.
func printWide(w io.Writer, result Result) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprint(table, "\t")
	for _, m := range result.Metrics {
		fmt.Fprintf(table, "%s\t(min to max)\t", m.Name)
	}
	fmt.Fprint(table, "ratio\t")
	if result.HasOpinions() {
		fmt.Fprint(table, opinionHeading+"\t")
	}
	fmt.Fprintln(table)
	for _, row := range result.Rows {
		fmt.Fprintf(table, "%s\t", row.Name)
		for _, m := range result.Metrics {
			if s, ok := row.Values[m.Name]; ok {
				fmt.Fprintf(table, "%s\t%s\t", format(s.Median, m.Unit), formatRange(s, m.Unit))
			} else {
				fmt.Fprint(table, "-\t\t")
			}
		}
		if row.Ratio != 0 {
			fmt.Fprint(table, formatRatio(row.Ratio))
		}
		fmt.Fprint(table, "\t")
		if result.HasOpinions() {
			fmt.Fprintf(table, "%s\t", row.Opinion)
		}
		fmt.Fprintln(table)
	}
	return table.Flush()
}

// printMedians prints one line per row, with only the median or the text of each metric.
func printMedians(w io.Writer, result Result) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprint(table, "\t")
	for _, m := range result.Metrics {
		fmt.Fprintf(table, "%s\t", m.Name)
	}
	fmt.Fprintln(table)
	for _, row := range result.Rows {
		fmt.Fprintf(table, "%s\t", row.Name)
		for _, m := range result.Metrics {
			cell := cmp.Or(row.Texts[m.Name], "-")
			if s, ok := row.Values[m.Name]; ok {
				cell = format(s.Median, m.Unit)
			}
			fmt.Fprintf(table, "%s\t", cell)
		}
		fmt.Fprintln(table)
	}
	return table.Flush()
}

// printLong prints one line per metric and row. Each line ends with the ratio of its median to that of the
// first row with the same Size, which is the scale of the measurement, such as the number of queues.
func printLong(w io.Writer, result Result) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, m := range result.Metrics {
		name := m.Name // This is only printed on the metric's first line.
		var base Summary
		size := 0
		for _, row := range result.Rows {
			s, ok := row.Values[m.Name]
			if !ok {
				continue
			}
			if name != "" || row.Size != size {
				base, size = s, row.Size
			}
			ratio := ""
			if base.Median != 0 {
				ratio = formatRatio(s.Median / base.Median)
			}
			fmt.Fprintf(table, "  %s\t%s\t%s\t%s\t%s\n", name, row.Name, format(s.Median, m.Unit),
				formatRange(s, m.Unit), ratio)
			name = ""
		}
	}
	return table.Flush()
}

// formatRange formats the minimum and maximum. It returns an empty string if there are fewer than two
// values.
func formatRange(s Summary, unit Unit) string {
	if len(s.Values) < 2 {
		return ""
	}
	return fmt.Sprintf("(%s to %s)", format(s.Min, unit), format(s.Max, unit))
}

// outcome returns the word that the report shows for a target's result.
func outcome(claim ClaimResult) string {
	switch {
	case claim.Unknown:
		return "UNKNOWN"
	case claim.Holds:
		return "HOLDS"
	}
	return "BROKEN"
}

// PrintJSON writes the run as JSON.
func (r Run) PrintJSON(w io.Writer) error {
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	return encoder.Encode(r)
}

// PrintList prints the name and description of each comparison, and its sides, which are the variants that
// it compares.
func PrintList(w io.Writer, comparisons []Comparison) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, c := range comparisons {
		fmt.Fprintf(table, "%s\t%s\n", c.Name, c.Description)
		for _, side := range c.Sides {
			fmt.Fprintf(table, "\t  %s\n", side.Name)
		}
	}
	return table.Flush()
}
