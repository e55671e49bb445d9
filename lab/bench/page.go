package bench

import (
	"bytes"
	"cmp"
	_ "embed"
	"errors"
	"fmt"
	"html/template"
	"math"
	"path/filepath"
	"strings"

	"warren/internal/atomicfile"
	"warren/verify/report"
)

// These are the file names of the report.
const (
	HTMLFile = "bench.html"
	jsonFile = "bench.json"
)

//go:embed page.html
var pageHTML string

var page = template.Must(template.New("page").Funcs(template.FuncMap{
	"style":    report.CSS,
	"duration": report.Duration,
	"plot":     plot,
}).Parse(pageHTML))

// write saves the run in dir as a self-contained HTML page and as JSON.
func (r Run) write(dir string) error {
	var html, data bytes.Buffer
	if err := page.Execute(&html, r); err != nil {
		return fmt.Errorf("rendering the report: %w", err)
	}
	if err := r.PrintJSON(&data); err != nil {
		return fmt.Errorf("encoding the results: %w", err)
	}

	// Try to write both files, so that the results survive if only one write fails.
	htmlErr := atomicfile.Write(filepath.Join(dir, HTMLFile), html.Bytes(), 0o644)
	jsonErr := atomicfile.Write(filepath.Join(dir, jsonFile), data.Bytes(), 0o644)
	if err := errors.Join(htmlErr, jsonErr); err != nil {
		return fmt.Errorf("saving the results: %w", err)
	}
	return nil
}

// These constants define the layout of a plot, in SVG view box units.
const (
	plotWidth  = 1000.0
	titleSpace = 34.0  // the height of the title above the bars
	namesRight = 365.0 // where the row names end; the medians follow
	barsLeft   = 450.0 // where the bars start
	barsRight  = 970.0 // where the longest bar ends
	barHeight  = 20.0
	barGap     = 8.0
	axisSpace  = 26.0 // the height of the axis labels below the bars
)

// plotStyle is part of each plot, so that a plot can also be used as an image on its own.
const plotStyle = `<style>
svg text { font: 13px system-ui, "DejaVu Sans", sans-serif; fill: #1d2530; }
svg .name { text-anchor: end; }
svg .label { text-anchor: middle; fill: #5b6675; }
svg .bold { font-weight: bold; }
svg .grid { stroke: #dde2e8; }
svg .bar { fill: #c3cad3; }
svg .bar.warren { fill: #4a97d6; }
svg .range { stroke: #1d2530; stroke-width: 1.4; }
svg .dot { fill: #1d2530; fill-opacity: .55; }
</style><rect width="100%" height="100%" fill="#fff"/>`

// plot draws one metric of a benchmark as SVG. Each row has a bar from the start of the axis to the
// median, a line from the minimum to the maximum, and a dot for each repetition.
func plot(result Result, m Metric) template.HTML {
	var rows []Row
	for _, row := range result.Rows {
		if _, ok := row.Values[m.Name]; ok {
			rows = append(rows, row)
		}
	}
	if len(rows) == 0 {
		return ""
	}
	scale := newScale(rows, m.Name)
	height := titleSpace + axisSpace + (barHeight+barGap)*float64(len(rows))
	var b strings.Builder
	fmt.Fprintf(&b,
		`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %.0f %.0f" role="img" aria-label="%s">`,
		plotWidth, height, template.HTMLEscapeString(result.Name+": "+m.Name))
	b.WriteString(plotStyle)
	fmt.Fprintf(&b, `<text class="bold" x="%.1f" y="20">%s</text>`, barsLeft, template.HTMLEscapeString(m.Name))
	for _, tick := range scale.ticks() {
		x := scale.x(tick)
		fmt.Fprintf(&b, `<line class="grid" x1="%.1f" y1="%.1f" x2="%.1f" y2="%.1f"/>`, x, titleSpace-4,
			x, height-axisSpace+4)
		fmt.Fprintf(&b, `<text class="label" x="%.1f" y="%.1f">%s</text>`, x, height-6,
			template.HTMLEscapeString(format(tick, m.Unit)))
	}
	for i, row := range rows {
		s := row.Values[m.Name]
		y := titleSpace + (barHeight+barGap)*float64(i)
		middle := y + barHeight/2
		fmt.Fprintf(&b, `<text class="name" x="%.1f" y="%.1f">%s</text>`, namesRight, middle+4,
			template.HTMLEscapeString(row.Name))
		class := "bar"
		if strings.Contains(row.Name, rowWarren) {
			class += " warren"
		}
		fmt.Fprintf(&b, `<rect class="%s" x="%.1f" y="%.1f" width="%.1f" height="%.1f"/>`, class, barsLeft, y,
			max(1, scale.x(s.Median)-barsLeft), barHeight)
		fmt.Fprintf(&b, `<line class="range" x1="%.1f" y1="%.1f" x2="%.1f" y2="%.1f"/>`, scale.x(s.Min), middle,
			scale.x(s.Max), middle)
		for _, value := range s.Values {
			fmt.Fprintf(&b, `<circle class="dot" cx="%.1f" cy="%.1f" r="2.4"/>`, scale.x(value), middle)
		}
		fmt.Fprintf(&b, `<text class="name bold" x="%.1f" y="%.1f">%s</text>`, barsLeft-10, middle+4,
			template.HTMLEscapeString(format(s.Median, m.Unit)))
	}
	b.WriteString(`</svg>`)
	return template.HTML(b.String())
}

// scale maps the values from 0 to high to x coordinates between barsLeft and barsRight.
type scale struct{ high float64 }

func newScale(rows []Row, metric string) scale {
	high := 0.0
	for _, row := range rows {
		high = max(high, row.Values[metric].Max)
	}
	return scale{high: cmp.Or(high, 1)}
}

func (s scale) x(value float64) float64 { return barsLeft + (barsRight-barsLeft)*max(value, 0)/s.high }

// ticks returns the round values at which the axis is labelled.
func (s scale) ticks() []float64 {
	var ticks []float64
	step := math.Pow(10, math.Floor(math.Log10(s.high)))
	switch {
	case s.high/step < 2:
		step /= 5
	case s.high/step < 5:
		step /= 2
	}
	// The factor 1.0001 keeps a rounding error from dropping a tick at exactly s.high.
	for i := 0.0; i*step <= s.high*1.0001; i++ {
		ticks = append(ticks, i*step)
	}
	return ticks
}
