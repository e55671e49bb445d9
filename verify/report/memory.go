package report

import (
	"fmt"
	"html/template"
	"slices"
	"time"
)

// Memory is the memory usage of one process or container over time.
type Memory struct {
	// Name identifies a node, the load balancer, or the test harness, which is the process that runs the
	// clients.
	Name    string        `json:"name"`
	Samples []MemoryUsage `json:"samples"`
}

// MemoryUsage is one sample of memory usage.
type MemoryUsage struct {
	// At is the time since the run began.
	At    time.Duration `json:"at"`
	Bytes uint64        `json:"bytes"`
	// Restarts is the number of times that the container had restarted since the run began.
	Restarts int `json:"restarts,omitempty"`
}

// These constants define the layout of the memory plot, in SVG units. memoryTop is the margin above the
// plot area, and memoryHeight is the height of that area.
const (
	memoryTop          = 14.0
	memoryHeight       = 200.0
	memoryLegendHeight = 20.0 // the height of a line of the legend
)

// MemorySVG plots memory usage over time, with one line for each process. The scenarios are shaded in the
// background.
func (r Run) MemorySVG() template.HTML {
	end := time.Second
	peak := uint64(1 << 20)
	for _, m := range r.Memory {
		for _, s := range m.Samples {
			end = max(end, s.At)
			peak = max(peak, s.Bytes)
		}
	}

	const mebibyte = 1 << 20
	axisMaxMiB := niceCeiling(float64(peak)/mebibyte, 1, 1.5, 2, 3, 4, 5, 6, 8)
	x := func(offset time.Duration) float64 {
		return plotLeft + (plotRight-plotLeft)*min(float64(offset)/float64(end), 1)
	}
	y := func(bytes uint64) float64 {
		return memoryTop + memoryHeight*(1-float64(bytes)/mebibyte/axisMaxMiB)
	}
	bottom := memoryTop + memoryHeight

	d := &drawing{}
	fmt.Fprintf(d, `<svg viewBox="0 0 %.0f %.0f" role="img" aria-label="Memory over time">`, plotWidth,
		bottom+34+memoryLegendHeight)
	for _, s := range r.Scenarios {
		from := s.Started.Sub(r.Started)
		// The CSS class "coming" is a light shade.
		d.rect("coming", x(from), memoryTop, max(1, x(from+s.Duration)-x(from)), memoryHeight, s.Name)
	}
	for _, share := range []float64{0, 0.5, 1} {
		d.line("grid", plotLeft, memoryTop+memoryHeight*(1-share), plotRight, memoryTop+memoryHeight*(1-share))
		d.text("tick", plotLeft-8, memoryTop+memoryHeight*(1-share)+4, fmt.Sprintf("%g MiB", axisMaxMiB*share))
	}
	for i, m := range r.Memory {
		if len(m.Samples) == 0 {
			continue
		}
		color := memoryColors[i%len(memoryColors)]
		fmt.Fprintf(d, `<polyline fill="none" stroke="%s" stroke-width="1.5" points="`, color)
		for _, s := range downsample(m.Samples) {
			fmt.Fprintf(d, "%.1f,%.1f ", x(s.At), y(s.Bytes))
		}
		fmt.Fprintf(d, `"><title>%s</title></polyline>`, template.HTMLEscapeString(m.Name))
		legendX := plotLeft + 150*float64(i)
		fmt.Fprintf(d, `<rect x="%.1f" y="%.1f" width="12" height="12" fill="%s"/>`, legendX, bottom+26, color)
		d.text("memoryname", legendX+17, bottom+37, m.Name)
	}

	// Label the time axis with at most about 12 ticks, at a round number of minutes. The CSS class "second"
	// only centers a label.
	step := niceCeiling(end.Minutes()/12, 1, 2, 5)
	for minute := 0.0; minute <= end.Minutes(); minute += step {
		tickX := x(time.Duration(minute * float64(time.Minute)))
		d.line("mark", tickX, bottom+2, tickX, bottom+7)
		d.text("second", tickX, bottom+20, fmt.Sprintf("%g min", minute))
	}
	d.WriteString(`</svg>`)
	return template.HTML(d.String())
}

var memoryColors = []string{"#2563eb", "#059669", "#d97706", "#7c3aed", "#db2777", "#0891b2", "#65a30d"}

// downsample reduces samples to the number that a screen can show, by keeping the largest of each group.
func downsample(samples []MemoryUsage) []MemoryUsage {
	const maxPoints = 1000
	if len(samples) <= maxPoints {
		return samples
	}
	var kept []MemoryUsage
	for group := range slices.Chunk(samples, (len(samples)+maxPoints-1)/maxPoints) {
		kept = append(kept, slices.MaxFunc(group, func(a, b MemoryUsage) int {
			return int(int64(a.Bytes) - int64(b.Bytes))
		}))
	}
	return kept
}
