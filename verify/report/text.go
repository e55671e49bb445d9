package report

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"warren/verify/history"
)

// Duration formats a duration for display, with about three significant digits and a unit.
func Duration(d time.Duration) string {
	switch {
	case d == 0:
		return "0"
	case d < time.Millisecond:
		return fmt.Sprintf("%d µs", d.Microseconds())
	case d < 10*time.Millisecond:
		return strings.Replace(fmt.Sprintf("%.1f ms", milliseconds(d)), ".0", "", 1)
	case d < time.Second:
		return fmt.Sprintf("%d ms", d.Round(time.Millisecond).Milliseconds())
	case d < 10*time.Second:
		return fmt.Sprintf("%.2f s", d.Seconds())
	case d < time.Minute:
		return fmt.Sprintf("%.1f s", d.Seconds())
	}
	d = d.Round(time.Second)
	return fmt.Sprintf("%d min %02d s", int(d.Minutes()), int(d.Seconds())%60)
}

// Number formats an integer with thousands separators.
func Number(n int) string {
	digits, negative := strings.CutPrefix(strconv.Itoa(n), "-")
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	if negative {
		return "-" + digits
	}
	return digits
}

// Print writes the run as a table for the terminal, followed by the reasons why scenarios failed.
func Print(w io.Writer, r Run) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	columns := "SCENARIO\tVERDICT\tCONFIRMED\tLOST\tUNKNOWN\tOUTAGE\tVIA BALANCER\tANY NODE\t" +
		"DELIVERIES\tRECOVERY"
	hasApplications, hasAlerts := r.HasApplications(), r.HasAlerts()
	if hasApplications {
		columns += "\tAPPS"
	}
	if hasAlerts {
		columns += "\tALERT"
	}
	fmt.Fprintln(table, columns)
	for _, s := range r.Scenarios {
		fmt.Fprintf(table, "%s\t%s\t", s.Name, strings.ToUpper(string(s.Status())))
		if s.Status() == Skipped {
			fmt.Fprintf(table, "-\t-\t-\t-\t-\t-\t-\t-\n")
			continue
		}
		v := s.Verdict
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s", Number(v.Confirmed), Number(v.Lost.Count),
			Number(v.Unknown),
			s.formatLongestPause("", confirmPause), s.formatLongestPause(history.LoadBalancer, confirmPause),
			s.formatLongestPause(history.AnyNode, confirmPause),
			s.formatLongestPause("", deliveryPause), s.formatRecovery())
		if hasApplications {
			fmt.Fprintf(table, "\t%s", s.ApplicationPause())
		}
		if hasAlerts {
			fmt.Fprintf(table, "\t%s", s.Alert())
		}
		fmt.Fprintln(table)
	}
	if err := table.Flush(); err != nil {
		return fmt.Errorf("printing the report: %w", err)
	}
	fmt.Fprintln(w, "\nOUTAGE is the longest time without a confirm on all paths together.")
	fmt.Fprintln(w,
		"VIA BALANCER is the same through the load balancer, and ANY NODE for direct connections with failover.")
	fmt.Fprintln(w, "DELIVERIES is the longest time without a delivery.")
	fmt.Fprintln(w, "RECOVERY is the time from healing the fault until the cluster was fully healthy.")
	if hasApplications {
		fmt.Fprintln(w, "APPS is the longest pause of an application with temporary queues, via the load balancer.")
	}
	if hasAlerts {
		fmt.Fprintln(w, "ALERT is the first required alert, and how long after the fault it fired.")
	}
	if note := r.SpeedNote(); note != "" {
		fmt.Fprintln(w, "\n"+note)
	}
	for _, s := range r.Scenarios {
		switch s.Status() {
		case Skipped:
			fmt.Fprintf(w, "\n%s was skipped: %s\n", s.Name, s.Skipped)
		case Failed:
			fmt.Fprintf(w, "\n%s FAILED:\n", s.Name)
			for _, failure := range s.Failures() {
				fmt.Fprintf(w, "  - %s\n", failure)
			}
			for _, violation := range s.Verdict.Violations {
				if ids := violation.Messages.IDs; len(ids) > 0 {
					fmt.Fprintf(w, "    %s: %s\n", violation.Kind, formatIDs(violation.Messages.Count, ids))
				}
			}
		case Passed:
			if n := s.Verdict.Lost.Count; n > 0 {
				fmt.Fprintf(w, "\n%s lost %s messages. The workload allows this: %s\n", s.Name, Number(n), s.Guarantee)
			}
		}
	}
	printUnchecked(w, r)
	if len(r.Problems) > 0 {
		fmt.Fprintf(w, "\nThe run as a whole FAILED:\n  - %s\n", strings.Join(r.Problems, "\n  - "))
	}
	for _, note := range r.Notes {
		fmt.Fprintf(w, "\n%s\n", note)
	}
	_, err := fmt.Fprintf(w, "\n%s\n", r.Headline())
	return err
}

// printUnchecked lists the scenarios that have passed although a client may have stalled.
func printUnchecked(w io.Writer, r Run) {
	var lines []string
	for _, s := range r.Scenarios {
		if s.Status() == Passed && len(s.Verdict.NotChecked) > 0 {
			lines = append(lines, s.Name+": "+strings.Join(s.Verdict.NotChecked, " "))
		}
	}
	if len(lines) > 0 {
		fmt.Fprintf(w, "\nA client that stalled would not have failed these scenarios:\n  - %s\n",
			strings.Join(lines, "\n  - "))
	}
}

// PrintJSON writes the run as JSON, in the same format as JSONFile.
func PrintJSON(w io.Writer, r Run) error {
	body, err := renderJSON(r)
	if err != nil {
		return fmt.Errorf("encoding the report: %w", err)
	}
	if _, err := fmt.Fprintf(w, "%s\n", body); err != nil {
		return fmt.Errorf("printing the report: %w", err)
	}
	return nil
}

// Summary returns a one-line summary of the scenario. It starts with a comma, so that it can be printed
// directly after the result of Status.
func (s Scenario) Summary() string {
	switch s.Status() {
	case Skipped:
		return ", " + s.Skipped
	case Failed:
		return ", " + s.Failures()[0]
	}
	// For workloads that limit the pause of each queue, the text in parentheses shows the longest pause of any
	// single queue. For other workloads, it shows the pause through the load balancer.
	var longest time.Duration
	for _, f := range s.Verdict.Faults {
		longest = max(longest, f.QueuePause)
	}
	detail := "load balancer " + s.formatLongestPause(history.LoadBalancer, confirmPause)
	if longest > 0 {
		detail = "a single queue " + Duration(longest)
	}
	recovery := "recovered in " + Duration(s.Recovery)
	if len(s.Outages) == 1 && len(s.Verdict.Faults) == 1 {
		recovery = "repaired itself in " + Duration(s.Outages[0].Duration)
	}
	summary := fmt.Sprintf(", %s confirmed, %s lost, longest time without a confirm %s (%s), %s",
		Number(s.Verdict.Confirmed), Number(s.Verdict.Lost.Count), s.formatLongestPause("", confirmPause),
		detail, recovery)
	if len(s.Verdict.NotChecked) > 0 {
		summary += ", availability not checked"
	}
	return summary
}

// Headline summarizes the run in one sentence.
func (r Run) Headline() string {
	confirmed, lost, unexpected := r.Totals()
	executed := len(r.Scenarios) - r.Count(Skipped)
	verdict := fmt.Sprintf("All %d scenarios passed", executed)
	switch {
	case executed == 0:
		return "No scenario was run."
	case r.Count(Failed) > 0:
		verdict = fmt.Sprintf("%d of %d scenarios failed", r.Count(Failed), executed)
	case executed == 1:
		verdict = "The scenario passed"
	}
	if n := r.Count(Skipped); n > 0 {
		verdict += fmt.Sprintf(" (%d skipped)", n)
	}
	if r.Count(Failed) == 0 && len(r.Problems) > 0 {
		verdict += ", but the run as a whole failed"
	}
	return fmt.Sprintf("%s: of %s confirmed messages, %s were lost, and %s unexpected messages were delivered.",
		verdict, Number(confirmed), Number(lost), Number(unexpected))
}

// formatIDs lists the given message IDs, which are a sample of count messages, followed by the number of
// messages that are not listed.
func formatIDs(count int, ids []string) string {
	list := strings.Join(ids, ", ")
	if more := count - len(ids); more > 0 {
		list += fmt.Sprintf(" and %s more", Number(more))
	}
	return list
}

// These are the two kinds of pauses that the table shows: a time without any confirm, and a time without
// any delivery.
const (
	confirmPause = iota
	deliveryPause
)

// formatRecovery formats the time until the cluster was fully healthy, or returns "-" if it did not recover.
func (s Scenario) formatRecovery() string {
	if s.Recovery == 0 {
		return "-"
	}
	return Duration(s.Recovery)
}

// formatLongestPause formats the longest pause on a path, or returns "-" if the path had no traffic. A path
// is a way for clients to connect, and "" stands for all paths together. The kind is confirmPause or
// deliveryPause.
func (s Scenario) formatLongestPause(path string, kind int) string {
	p, ok := s.pathResult(path)
	switch {
	case !ok:
		return "-"
	case kind == deliveryPause:
		return Duration(p.Deliveries.Longest.Length())
	}
	return Duration(p.Confirms.Longest.Length())
}
