package dashboard

import (
	"math"
	"regexp"
	"time"

	"github.com/prometheus/common/model"
)

// timeGrid is the time range of a plot, divided into equal steps.
type timeGrid struct {
	from, to time.Time
	step     time.Duration
}

// newTimeGrid returns a grid of the given length that ends at the last multiple of its step before now.
// This alignment ensures that a plot keeps the same timestamps when it is refreshed.
func newTimeGrid(now time.Time, length time.Duration) timeGrid {
	step := max(shortestStep, (length / maxPoints).Round(shortestStep))
	stepSeconds := int64(step.Seconds())
	to := time.Unix(now.Unix()/stepSeconds*stepSeconds, 0)
	return timeGrid{to.Add(-length.Truncate(step)), to, step}
}

// count returns the number of points in the grid.
func (t timeGrid) count() int { return int(t.to.Sub(t.from)/t.step) + 1 }

// align returns one value for each point of the grid, by assigning each sample to the nearest point. The
// value is nil if the sample is missing, NaN or infinite.
func (t timeGrid) align(points []model.SamplePair) []*float64 {
	values := make([]*float64, t.count())
	for _, p := range points {
		i := int((p.Timestamp.Time().Sub(t.from) + t.step/2) / t.step)
		if v := float64(p.Value); i >= 0 && i < len(values) && !math.IsNaN(v) && !math.IsInf(v, 0) {
			values[i] = &v
		}
	}
	return values
}

// labelInLegend matches a placeholder such as {{node}}, and captures the label's name.
var labelInLegend = regexp.MustCompile(`\{\{(\w+)\}\}`)

// formatLegend returns the name of a series, by replacing each {{label}} in template with the label's
// value.
func formatLegend(template string, labels model.Metric) string {
	return labelInLegend.ReplaceAllStringFunc(template, func(label string) string {
		return string(labels[model.LabelName(labelInLegend.FindStringSubmatch(label)[1])])
	})
}
