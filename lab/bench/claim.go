package bench

import (
	"fmt"
	"strings"
	"time"

	"warren/verify/report"
)

// Claim is a performance target, and the comments use both words. It is a bound on the median of one metric
// in one row of a benchmark's result table. The bound is either fixed or relative to the median of another
// row.
type Claim struct {
	// Row and Metric name the table row and the metric whose median is bounded.
	Row, Metric string
	// Against names the row that the bound is relative to. It is empty for a fixed bound.
	Against string
	// AtLeast and AtMost are the lower and upper bound. They are in the metric's unit or, if Against is set,
	// multiples of that row's median. AtMost only applies if AtLeast is 0.
	AtLeast, AtMost float64
	// Plus names a row whose median is added to a relative upper bound.
	Plus string
	// Margin is an amount, in the metric's unit, by which Row may always exceed Against, even if that is more
	// than AtMost allows.
	Margin float64
	// AppliesTo reports whether the target applies to a result. If it is nil, the target always applies.
	AppliesTo func(Result) bool
}

// ClaimResult is the outcome of checking a target against the measurements.
type ClaimResult struct {
	// Text describes the target and the measured value.
	Text string `json:"text"`
	// Holds is true if the target was met.
	Holds bool `json:"holds"`
	// Unknown is true if the target could not be evaluated because a row was not measured.
	Unknown bool `json:"unknown,omitempty"`
}

// evaluate checks whether the measurements in r meet the target.
func (c Claim) evaluate(r Result) ClaimResult {
	unit := r.unit(c.Metric)
	bound := c.AtMost
	relation := "at most"
	if c.AtLeast != 0 {
		bound = c.AtLeast
		relation = "at least"
	}

	value, measured := r.median(c.Row, c.Metric)
	// limit is the bound in the metric's unit. It differs from bound only if the bound is relative.
	limit := bound
	boundText := format(bound, unit)
	limitText := ""
	if c.Against != "" {
		base, ok := r.median(c.Against, c.Metric)
		measured = measured && ok
		limit = bound * base
		boundText = fmt.Sprintf("%g × %s", bound, quoteIfNeeded(c.Against))
		if c.Plus != "" {
			addend, ok := r.median(c.Plus, c.Metric)
			measured = measured && ok
			limit += addend
			boundText += " + " + quoteIfNeeded(c.Plus)
		}
		if c.Margin != 0 {
			limit = max(limit, base+c.Margin)
			boundText += " or " + format(c.Margin, unit) + " more"
		}
		limitText = ", limit " + format(limit, unit)
	}

	text := fmt.Sprintf("%s of %s: %s %s", quoteIfNeeded(c.Metric), quoteIfNeeded(c.Row), relation, boundText)
	if !measured {
		return ClaimResult{Text: text + "; not measured", Unknown: true}
	}
	holds := value <= limit
	if c.AtLeast != 0 {
		holds = value >= limit
	}
	return ClaimResult{Text: text + "; measured " + format(value, unit) + limitText, Holds: holds}
}

// quoteIfNeeded puts name in quotation marks if it contains a comma, so that the reader can see where it
// ends.
func quoteIfNeeded(name string) string {
	if strings.Contains(name, ",") {
		return `"` + name + `"`
	}
	return name
}

// format returns value and its unit in human-readable form.
func format(value float64, unit Unit) string {
	switch unit {
	case Seconds:
		if value < 0 {
			return "-" + format(-value, unit)
		}
		return report.Duration(time.Duration(value * float64(time.Second)))
	case PerSecond:
		return report.Number(int(value+0.5)) + "/s"
	case Bytes:
		return report.Number(int(value/(1<<20)+0.5)) + " MiB"
	case Factor:
		return fmt.Sprintf("%.3f", value)
	case Percent:
		return fmt.Sprintf("%.3g %%", value)
	default:
		return report.Number(int(value))
	}
}

// formatRatio formats a ratio with two decimal places.
func formatRatio(value float64) string { return fmt.Sprintf("%.2f", value) }
