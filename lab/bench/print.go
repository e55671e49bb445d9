package bench

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"warren/verify/report"
)

// Conditions says when, where and with which version of RabbitMQ the run was measured.
func (r Run) Conditions() string {
	text := fmt.Sprintf("Measured on %s, on %s", r.Started.Format("2 January 2006"), r.Machine)
	// The series is not set if every benchmark has used installations of its own.
	if r.Series != "" {
		text += ", with RabbitMQ " + r.Series
	}
	return text + "."
}

// PrintSummary prints the conditions and the duration of the run.
func (r Run) PrintSummary(w io.Writer) error {
	_, err := fmt.Fprintf(w, "\n%s\nThe run took %s.\n", r.Conditions(), report.Duration(r.Duration))
	return err
}

// print writes the result as a text table, followed by the targets that were met and by any problems.
func (r Result) print(w io.Writer) error {
	fmt.Fprintf(w, "\n%s (repetitions: %d, load average before: %.1f)\n%s\n", r.Name, r.Repetitions,
		r.LoadAverage, r.Description)
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, line := range r.Table() {
		fmt.Fprintf(table, "  %s\n", strings.Join(line, "\t"))
	}
	for _, t := range r.Targets {
		if t.Status == Met {
			fmt.Fprintf(table, "  PASS  %s\n", t.Text)
		}
	}
	for _, problem := range r.problems() {
		fmt.Fprintf(table, "  FAIL  %s\n", problem)
	}
	return table.Flush()
}

// Table returns the cells of the result's table, starting with the headings. Each metric is a column, unless
// there are so many metrics that the table is easier to read with a line for each.
func (r Result) Table() [][]string {
	names := []string{""}
	for _, row := range r.Rows {
		names = append(names, row.Name)
	}
	lines := [][]string{names}
	for _, m := range r.Metrics {
		values, ratios := []string{m.Name}, []string{"ratio"}
		for _, row := range r.Rows {
			values = append(values, row.cell(m))
			ratios = append(ratios, r.ratio(row.Name, r.Baseline, m.Name))
		}
		lines = append(lines, values)
		if r.Baseline != "" {
			lines = append(lines, ratios)
		}
	}
	if len(r.Metrics) > 2*len(r.Rows) {
		return lines
	}
	return transpose(lines)
}

func transpose(lines [][]string) [][]string {
	columns := make([][]string, len(lines[0]))
	for _, line := range lines {
		for i, cell := range line {
			columns[i] = append(columns[i], cell)
		}
	}
	return columns
}

// noValue is shown in place of a value that was not measured.
const noValue = "–"

// cell formats the median of a metric, followed by the minimum and the maximum if they differ.
func (r Row) cell(m Metric) string {
	s, measured := r.Values[m.Name]
	switch {
	case !measured:
		return cmp.Or(r.Texts[m.Name], noValue)
	case s.Min == s.Max:
		return format(s.Median, m.Unit)
	}
	return fmt.Sprintf("%s (%s to %s)", format(s.Median, m.Unit), format(s.Min, m.Unit), format(s.Max, m.Unit))
}

// ratio formats the median of a metric in row, divided by its median in the row baseline.
func (r Result) ratio(row, baseline, metric string) string {
	value, measured := r.median(row, metric)
	base, _ := r.median(baseline, metric)
	if !measured || base == 0 {
		return noValue
	}
	return fmt.Sprintf("%.2f", value/base)
}

// PrintJSON writes the run as JSON.
func (r Run) PrintJSON(w io.Writer) error {
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	return encoder.Encode(r)
}

// PrintList prints the name, description and variants of each benchmark.
func PrintList(w io.Writer, benchmarks []Benchmark) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, benchmark := range benchmarks {
		fmt.Fprintf(table, "%s\t%s\n", benchmark.Name, benchmark.Description)
		for _, variant := range benchmark.Variants {
			fmt.Fprintf(table, "\t  %s\n", variant.Name)
		}
	}
	return table.Flush()
}
