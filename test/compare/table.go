package compare

import (
	"fmt"
	"slices"
	"strings"
)

// docsPath is the page with the table of test results, which has a row for each messaging pattern and a
// column for each Warren command. tableBegin and tableEnd are the comments that enclose the table.
const (
	docsPath   = "README.md"
	tableBegin = "<!-- Generated: tools/cluster-tests ./test/compare -update -->\n\n"
	tableEnd   = "\n<!-- End of what is generated. -->"
)

// notApplicable is the cell for a command that does not apply to a pattern.
const notApplicable = "-"

// columns are the column headings of the table, except for the first, "pattern". The "abort to" columns are
// for `warren migrate abort`, which moves messages back to an old cluster with that RabbitMQ version.
var columns = []string{
	"migrate from 3.10", "abort to 3.10", "migrate from 4.3", "abort to 4.3",
	"move-queue", "restore", "restore --queue", "recover", "resend",
}

// table contains the test results, indexed by row title and then by column heading.
type table map[string]map[string]string

func (t table) set(row, column, cell string) {
	if t[row] == nil {
		t[row] = map[string]string{}
	}
	t[row][column] = cell
}

// parseTable reads the table of a page.
func parseTable(page string) (table, error) {
	_, text, _, err := splitPage(page)
	if err != nil {
		return nil, err
	}
	parsed := table{}
	var headings []string
	for line := range strings.Lines(text) {
		cells := strings.Split(strings.Trim(line, "|\n"), "|")
		for i := range cells {
			cells[i] = strings.TrimSpace(cells[i])
		}
		switch {
		case headings == nil:
			headings = cells
		case len(cells) != len(headings):
			return nil, fmt.Errorf("the row %q has %d cells instead of %d", cells[0], len(cells), len(headings))
		case cells[0] != "---":
			for i := 1; i < len(cells); i++ {
				parsed.set(cells[0], headings[i], cells[i])
			}
		}
	}
	return parsed, nil
}

// replaceTable returns the page with its table replaced by the given rows of t.
func replaceTable(page string, t table, rows []string) (string, error) {
	before, _, after, err := splitPage(page)
	if err != nil {
		return "", err
	}
	lines := []string{
		"| pattern | " + strings.Join(columns, " | ") + " |",
		"|" + strings.Join(slices.Repeat([]string{"---"}, 1+len(columns)), "|") + "|",
	}
	for _, row := range rows {
		cells := []string{row}
		for _, column := range columns {
			cells = append(cells, t[row][column])
		}
		lines = append(lines, "| "+strings.Join(cells, " | ")+" |")
	}
	return before + tableBegin + strings.Join(lines, "\n") + "\n" + tableEnd + after, nil
}

// splitPage returns the text before tableBegin, between tableBegin and tableEnd, and after tableEnd.
func splitPage(page string) (before, table, after string, err error) {
	before, rest, hasBegin := strings.Cut(page, tableBegin)
	table, after, hasEnd := strings.Cut(rest, tableEnd)
	if !hasBegin || !hasEnd {
		return "", "", "", fmt.Errorf("the page must contain %q and %q", tableBegin, tableEnd)
	}
	return before, table, after, nil
}
