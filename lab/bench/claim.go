package bench

import (
	"fmt"
	"strings"
	"time"

	"warren/verify/report"
)

// Claim is a bound that a comparison is to hold on the median of a row's metric: a fixed one, or one that
// depends on the median of another row.
type Claim struct {
	Row, Metric string
	// Against is the other row; empty for a fixed bound.
	Against string
	// AtLeast and AtMost are the bounds: in the metric's unit, or with Against as multiples of its median.
	// AtMost is used if AtLeast is 0.
	AtLeast, AtMost float64
	// Plus is added to the multiple, in the metric's unit.
	Plus float64
}

// Judgement is a claim and what became of it.
type Judgement struct {
	// Text says what is claimed and what was measured.
	Text  string `json:"text"`
	Holds bool   `json:"holds"`
	// Unknown claims could not be judged since a row is missing.
	Unknown bool `json:"unknown,omitempty"`
}

// judge holds the claim against the result.
func (c Claim) judge(r Result) Judgement {
	unit := r.unit(c.Metric)
	bound, word := c.AtMost, "at most"
	if c.AtLeast != 0 {
		bound, word = c.AtLeast, "at least"
	}
	value, measured := r.median(c.Row, c.Metric)
	limit, asked, explained := bound, format(bound, unit), ""
	if c.Against != "" {
		base, ok := r.median(c.Against, c.Metric)
		measured = measured && ok
		limit, asked = bound*base+c.Plus, fmt.Sprintf("%g × %s", bound, quoted(c.Against))
		explained = ", limit " + format(limit, unit)
		if c.Plus != 0 {
			asked = format(c.Plus, unit) + " + " + asked
		}
	}

	text := fmt.Sprintf("%s of %s: %s %s", quoted(c.Metric), quoted(c.Row), word, asked)
	if !measured {
		return Judgement{Text: text + "; not measured", Unknown: true}
	}
	holds := value <= limit
	if c.AtLeast != 0 {
		holds = value >= limit
	}
	return Judgement{Text: text + "; measured " + format(value, unit) + explained, Holds: holds}
}

// quoted puts a name in quotation marks if it has a comma, so that a reader sees where it ends.
func quoted(name string) string {
	if strings.Contains(name, ",") {
		return `"` + name + `"`
	}
	return name
}

// format writes a value for people.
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
	case Percent:
		return fmt.Sprintf("%.3g %%", value)
	default:
		return report.Number(int(value))
	}
}

// formatRatio writes a ratio for people.
func formatRatio(value float64) string { return fmt.Sprintf("%.2f", value) }
