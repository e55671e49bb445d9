package bench

import (
	"bytes"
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
	"format":   format,
	"ratio":    formatRatio,
	"spread":   formatRange,
	"outcome":  outcome,
	"opinions": func() string { return opinionHeading },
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
	plotWidth = 1000.0
	barsLeft  = 330.0 // where the bars start; the row names are to the left
	barsRight = 850.0 // where the longest bar ends
	barHeight = 20.0
	barGap    = 8.0
	axisSpace = 26.0 // the height of the axis labels below the bars
)

// plot draws one metric of a comparison as SVG. Each row has a bar from the start of the axis to the
// median, a line from the minimum to the maximum, and a dot for each repetition. The scale is logarithmic
// if the values differ by more than a factor of 100.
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
	height := axisSpace + (barHeight+barGap)*float64(len(rows))
	var b strings.Builder
	fmt.Fprintf(&b, `<svg viewBox="0 0 %.0f %.0f" role="img" aria-label="%s">`, plotWidth, height,
		template.HTMLEscapeString(result.Name+": "+m.Name))
	for _, tick := range scale.ticks() {
		x := scale.x(tick)
		fmt.Fprintf(&b, `<line class="grid" x1="%.1f" y1="0" x2="%.1f" y2="%.1f"/>`, x, x, height-axisSpace+4)
		fmt.Fprintf(&b, `<text class="second" x="%.1f" y="%.1f">%s</text>`, x, height-6,
			template.HTMLEscapeString(format(tick, m.Unit)))
	}
	for i, row := range rows {
		s := row.Values[m.Name]
		y := (barHeight + barGap) * float64(i)
		middle := y + barHeight/2
		fmt.Fprintf(&b, `<text class="tick" x="%.1f" y="%.1f">%s</text>`, barsLeft-10, middle+4,
			template.HTMLEscapeString(row.Name))
		fmt.Fprintf(&b, `<rect class="bar%s" x="%.1f" y="%.1f" width="%.1f" height="%.1f"><title>%s</title></rect>`,
			barClass(rows, i), barsLeft, y,
			max(1, scale.x(s.Median)-barsLeft), barHeight, template.HTMLEscapeString(row.Name+": "+
				format(s.Median, m.Unit)+" "+formatRange(s, m.Unit)))
		fmt.Fprintf(&b, `<line class="spread" x1="%.1f" y1="%.1f" x2="%.1f" y2="%.1f"/>`, scale.x(s.Min), middle,
			scale.x(s.Max), middle)
		for _, value := range s.Values {
			fmt.Fprintf(&b, `<circle class="dot" cx="%.1f" cy="%.1f" r="2.4"/>`, scale.x(value), middle)
		}
		fmt.Fprintf(&b, `<text class="value" x="%.1f" y="%.1f">median %s</text>`, scale.x(s.Max)+8, middle+4,
			template.HTMLEscapeString(format(s.Median, m.Unit)))
	}
	b.WriteString(`</svg>`)
	return template.HTML(b.String())
}

// barClass returns the extra CSS class for the bar of rows[i]. The rows are grouped by Row.Size, the scale
// of the measurement, such as the number of queues. The first bar of each group is highlighted, because it
// is the baseline for the others.
func barClass(rows []Row, i int) string {
	if i == 0 || rows[i].Size != rows[i-1].Size {
		return " first"
	}
	return ""
}

// scale maps values to x coordinates between barsLeft and barsRight.
type scale struct {
	low, high   float64
	logarithmic bool
}

func newScale(rows []Row, metric string) scale {
	low, high := math.Inf(1), 0.0
	for _, row := range rows {
		s := row.Values[metric]
		high = max(high, s.Max)
		if s.Min > 0 {
			low = min(low, s.Min)
		}
	}
	if high <= 0 {
		return scale{high: 1}
	}
	const maxLinearRatio = 100
	if high/low > maxLinearRatio {
		return scale{low: math.Pow(10, math.Floor(math.Log10(low))), high: high, logarithmic: true}
	}
	return scale{high: high}
}

func (s scale) x(value float64) float64 {
	fraction := value / s.high
	if s.logarithmic {
		fraction = math.Log10(max(value, s.low)/s.low) / math.Log10(s.high/s.low)
	}
	return barsLeft + (barsRight-barsLeft)*min(max(fraction, 0), 1)
}

// ticks returns the round values at which the axis is labelled.
func (s scale) ticks() []float64 {
	var ticks []float64
	if s.logarithmic {
		for t := s.low; t <= s.high; t *= 10 {
			ticks = append(ticks, t)
		}
		return ticks
	}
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
