package main

import (
	"fmt"
	"io"
	"strings"

	"warren/definitions"
	"warren/definitions/live"
)

// PrintDeclared shows what became of each thing that was declared. What was there already is only counted.
func PrintDeclared(w io.Writer, results []live.Result) error {
	present := 0
	for _, r := range results {
		if r.Done == live.Present {
			present++
			continue
		}
		if err := PrintChange(w, string(r.Done), r.ID, r.Reason, r.Differences); err != nil {
			return err
		}
	}
	if present == 0 {
		return nil
	}
	_, err := fmt.Fprintf(w, "present  %d\n", present)
	return err
}

// PrintMoved shows what was changed for a queue that moved, and what is left to do.
func PrintMoved(w io.Writer, moved live.Moved) error {
	if err := PrintDeclared(w, moved.Changes); err != nil || len(moved.Left) == 0 {
		return err
	}
	_, err := fmt.Fprintf(w,
		"\nThe old queue has been empty for a while. What is left to do, in this order:\n  %s\n",
		strings.Join(moved.Left, "\n  "))
	return err
}

// PrintChange shows one thing that was changed, or should be: word says how, and reason why not.
func PrintChange(
	w io.Writer, word string, id definitions.ID, reason string, differences []definitions.Difference,
) error {
	if reason != "" {
		reason = ": " + reason
	}
	if _, err := fmt.Fprintf(w, "%-7s  %s%s\n", word, id, reason); err != nil {
		return err
	}
	for _, d := range differences {
		if _, err := fmt.Fprintf(w, "         %s: %s, wanted %s\n", d.Property, d.Found, d.Want); err != nil {
			return err
		}
	}
	return nil
}
