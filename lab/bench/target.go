package bench

import (
	"fmt"
	"strings"
	"time"

	"warren/verify/report"
)

// Target is a bound on the median of one metric in one row of a benchmark's table. The bound is either fixed
// or relative to the median of another row. A target without a bound requires the metric to be 0.
type Target struct {
	// Row and Metric name the table row and the metric whose median is bounded.
	Row, Metric string
	// Against names the row that the bound is relative to. It is empty for a fixed bound.
	Against string
	// AtLeast and AtMost are the lower and upper bound. They are in the metric's unit or, if Against is set,
	// multiples of that row's median. AtMost only applies if AtLeast is 0.
	AtLeast, AtMost float64
	// Margin is an amount, in the metric's unit, by which Row may always exceed Against, even if that is more
	// than AtMost allows.
	Margin float64
	// BeyondRange compares the smallest value of Row with the largest value of Against, instead of their
	// medians. It suits values that should be equal, of which either median is as likely to be the larger.
	BeyondRange bool
	// AppliesTo reports whether the target applies to a result. If it is nil, the target always applies.
	AppliesTo func(Result) bool
}

// TargetResult is the outcome of checking a target against the measurements.
type TargetResult struct {
	// Text describes the target and the measured value.
	Text   string `json:"text"`
	Status Status `json:"status"`
}

// Status says whether a target was met.
type Status string

// A target is Unchecked if a value that it depends on was not measured.
const (
	Met       Status = "met"
	Missed    Status = "missed"
	Unchecked Status = "unchecked"
)

// evaluate checks whether the measurements in r meet the target.
func (t Target) evaluate(r Result) TargetResult {
	unit := r.unit(t.Metric)
	bound := t.AtMost
	relation := "at most"
	if t.AtLeast != 0 {
		bound = t.AtLeast
		relation = "at least"
	}

	value, measured := r.median(t.Row, t.Metric)
	// limit is the bound in the metric's unit. It differs from bound only if the bound is relative.
	limit := bound
	boundText := format(bound, unit)
	limitText := ""
	if t.Against != "" {
		base, ok := r.median(t.Against, t.Metric)
		measured = measured && ok
		boundText = fmt.Sprintf("%g × %s", bound, quoteIfNeeded(t.Against))
		if t.BeyondRange && measured {
			value = r.findOrAddRow(t.Row).Values[t.Metric].Min
			base = r.findOrAddRow(t.Against).Values[t.Metric].Max
			boundText += ", comparing the best run with the worst"
		}
		limit = bound * base
		if t.Margin != 0 {
			limit = max(limit, base+t.Margin)
			boundText += " or " + format(t.Margin, unit) + " more"
		}
		limitText = ", limit " + format(limit, unit)
	}

	text := fmt.Sprintf("%s of %s: %s %s", quoteIfNeeded(t.Metric), quoteIfNeeded(t.Row), relation, boundText)
	if !measured {
		return TargetResult{Text: text + "; not measured", Status: Unchecked}
	}
	met := value <= limit
	if t.AtLeast != 0 {
		met = value >= limit
	}
	text += "; measured " + format(value, unit) + limitText
	if !met {
		return TargetResult{Text: text, Status: Missed}
	}
	return TargetResult{Text: text, Status: Met}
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
