package bench

import (
	"encoding/json"
	"fmt"
	"io"
	"text/tabwriter"

	"warren/verify/report"
)

// PrintSummary writes what the run was measured on, and the claims that do not hold.
func (r Run) PrintSummary(w io.Writer) error {
	fmt.Fprintf(w, "\n%s\nRabbitMQ %s, stack %s, %s, took %s\n", r.Machine, r.Series, r.Stack,
		r.Started.Format("2006-01-02 15:04 MST"), report.Duration(r.Took))
	broken := r.Broken()
	if len(broken) == 0 {
		_, err := fmt.Fprintln(w, "\nEvery claim that was measured holds.")
		return err
	}
	fmt.Fprintf(w, "\n%d claims do not hold:\n", len(broken))
	for _, j := range broken {
		fmt.Fprintf(w, "  - %s\n", j.Text)
	}
	return nil
}

// print writes the result as a table for the terminal: medians, in brackets the least and the most, and the
// ratio of the first column to that of the first row.
func (r Result) print(w io.Writer) error {
	fmt.Fprintf(w, "\n%s (repetitions: %d, load average before: %.1f)\n%s\n", r.Name, r.Repetitions, r.Load,
		r.Shows)
	table := printWide
	if len(r.Metrics) > widest {
		table = printLong
	}
	if err := table(w, r); err != nil {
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
	for _, j := range r.Claims {
		fmt.Fprintf(w, "  %s  %s\n", outcome(j), j.Text)
	}
	return nil
}

// widest is how many metrics fit beside each other.
const widest = 5

// opinions is the head of the column with what the tutorial says.
const opinions = "the tutorial says"

// printWide prints a line for every row, and in it what the tutorial says of that.
func printWide(w io.Writer, c Result) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprint(table, "\t")
	for _, m := range c.Metrics {
		fmt.Fprintf(table, "%s\t(min to max)\t", m.Name)
	}
	fmt.Fprint(table, "ratio\t")
	if c.HasOpinions() {
		fmt.Fprint(table, opinions+"\t")
	}
	fmt.Fprintln(table)
	for _, row := range c.Rows {
		fmt.Fprintf(table, "%s\t", row.Name)
		for _, m := range c.Metrics {
			if s, ok := row.Values[m.Name]; ok {
				fmt.Fprintf(table, "%s\t%s\t", format(s.Median, m.Unit), spread(s, m.Unit))
			} else {
				fmt.Fprint(table, "-\t\t")
			}
		}
		if row.Ratio != 0 {
			fmt.Fprint(table, formatRatio(row.Ratio))
		}
		fmt.Fprint(table, "\t")
		if c.HasOpinions() {
			fmt.Fprintf(table, "%s\t", row.Opinion)
		}
		fmt.Fprintln(table)
	}
	return table.Flush()
}

// printLong prints, for every metric, a line for every row that has it, with the ratio to the first of
// its size.
func printLong(w io.Writer, c Result) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, m := range c.Metrics {
		name, base, size := m.Name, Summary{}, 0
		for _, row := range c.Rows {
			s, ok := row.Values[m.Name]
			if !ok {
				continue
			}
			if name != "" || row.Size != size {
				base, size = s, row.Size
			}
			against := ""
			if base.Median != 0 {
				against = formatRatio(s.Median / base.Median)
			}
			fmt.Fprintf(table, "  %s\t%s\t%s\t%s\t%s\n", name, row.Name, format(s.Median, m.Unit),
				spread(s, m.Unit), against)
			name = ""
		}
	}
	return table.Flush()
}

// spread returns the least and the most of what was measured.
func spread(s Summary, unit Unit) string {
	if len(s.Values) < 2 {
		return ""
	}
	return fmt.Sprintf("(%s to %s)", format(s.Min, unit), format(s.Max, unit))
}

func outcome(j Judgement) string {
	switch {
	case j.Unknown:
		return "UNKNOWN"
	case j.Holds:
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

// PrintList writes the names of comparisons and what they show.
func PrintList(w io.Writer, comparisons []Comparison) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, c := range comparisons {
		fmt.Fprintf(table, "%s\t%s\n", c.Name, c.Shows)
		for _, side := range c.Sides {
			fmt.Fprintf(table, "\t  %s\n", side.Name)
		}
	}
	return table.Flush()
}
