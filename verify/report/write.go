package report

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"fmt"
	"html/template"
	"os"
	"path/filepath"
	"strings"
	"time"

	"warren/internal/atomicfile"
	"warren/verify/checker"
	"warren/verify/history"
)

// These are the names of the files in a report's directory.
const (
	HTMLFile  = "index.html"
	JSONFile  = "report.json"
	JUnitFile = "junit.xml"
)

var (
	//go:embed page.html
	pageHTML string
	//go:embed style.css
	styleCSS string
)

var page = template.Must(template.New("page").Funcs(template.FuncMap{
	"duration": Duration,
	"number":   Number,
	"pathname": pathName,
	"style":    CSS,
	"confirmPause": func(s Scenario, path string) cell {
		return s.cell(path, func(p checker.PathResult) checker.Availability { return p.Confirms })
	},
	"deliveryPause": func(s Scenario, path string) cell {
		return s.cell(path, func(p checker.PathResult) checker.Availability { return p.Deliveries })
	},
	"p99": func(s Scenario) string {
		p, _ := s.pathResult(history.LoadBalancer)
		return Duration(p.ConfirmLatency.P99)
	},
	// more returns how many messages are counted but not listed by ID.
	"more":   func(m checker.Messages) int { return m.Count - len(m.IDs) },
	"offset": func(d time.Duration) string { return fmt.Sprintf("%.3f", d.Seconds()) },
	"lines":  func(text string) int { return strings.Count(text, "\n") },
	"columns": func(r Run) int { // the number of columns after the verdict in the summary table
		// The eight fixed columns are the five message counts, the longest time without a delivery, the p99 of
		// confirms and the recovery time.
		columns := 8 + len(r.Paths())
		if r.HasApplications() {
			columns++
		}
		if r.HasAlerts() {
			columns++
		}
		return columns
	},
	"anchor": func(name string) string { return strings.ReplaceAll(name, " ", "-") },
}).Parse(pageHTML))

// cell is a table cell that contains a duration. Its CSS class colors it by severity.
type cell struct {
	Text, Class string
}

// cell returns the table cell for the longest pause on a path, which is a way for clients to connect. The
// availability function selects whether that is a pause in confirms or in deliveries.
func (s Scenario) cell(path string, availability func(checker.PathResult) checker.Availability) cell {
	p, ok := s.pathResult(path)
	if !ok {
		return cell{Text: "–", Class: "none"}
	}
	longest := availability(p).Longest.Length()
	class := "long"
	switch {
	case longest < checker.MinOutage:
		class = "unnoticed"
	case longest < time.Second:
		class = "short"
	case longest < 5*time.Second:
		class = "medium"
	}
	return cell{Text: Duration(longest), Class: class}
}

// Write writes the report files into a directory, which it creates if necessary. Each file is replaced
// atomically.
func Write(dir string, r Run) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("creating the report directory: %w", err)
	}
	renderers := map[string]func(Run) ([]byte, error){HTMLFile: renderHTML, JSONFile: renderJSON,
		JUnitFile: renderJUnit}
	for name, render := range renderers {
		path := filepath.Join(dir, name)
		body, err := render(r)
		if err != nil {
			return fmt.Errorf("rendering %s: %w", path, err)
		}
		if err := atomicfile.Write(path, body, 0o644); err != nil {
			return fmt.Errorf("writing %s: %w", path, err)
		}
	}
	return nil
}

// renderHTML renders the run as an HTML page.
func renderHTML(r Run) ([]byte, error) {
	var b bytes.Buffer
	err := page.Execute(&b, r)
	return b.Bytes(), err
}

// renderJSON renders the run as JSON, adding the status of the run and of each scenario. It omits the logs,
// which appear only on the HTML page.
func renderJSON(r Run) ([]byte, error) {
	type scenarioWithStatus struct {
		Status Status `json:"status"`
		Scenario
	}
	scenarios := make([]scenarioWithStatus, len(r.Scenarios))
	for i, s := range r.Scenarios {
		s.Logs = nil
		scenarios[i] = scenarioWithStatus{s.Status(), s}
	}
	return json.MarshalIndent(struct {
		Status Status `json:"status"`
		Run
		Scenarios []scenarioWithStatus `json:"scenarios"`
	}{r.Status(), r, scenarios}, "", "  ")
}

// CSS returns the report's style sheet, for other pages that should look the same.
func CSS() template.CSS { return template.CSS(styleCSS) }
