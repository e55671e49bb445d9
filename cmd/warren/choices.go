package main

import (
	"fmt"
	"io"
	"text/tabwriter"

	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/traffic"
)

// Choice is a fault or a workload of `warren verify`.
type Choice struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	Promise     string `json:"promise"`
	// Workload says that it is a workload and not a fault.
	Workload bool `json:"workload,omitempty"`
}

// ChoicesOf are faults, and after them workloads, with what is promised.
func ChoicesOf(faults []fault.Fault, workloads []traffic.Workload) []Choice {
	choices := make([]Choice, len(faults))
	usual, _ := checker.GuaranteeOf("")
	for i, f := range faults {
		choices[i] = Choice{Name: f.Name, Description: f.Description, Promise: usual.With(f.Expect)}
	}
	for _, w := range workloads {
		guarantee, _ := checker.GuaranteeOf(w.Name)
		choices = append(choices, Choice{w.Name, w.String(), guarantee.String(), true})
	}
	return choices
}

// PrintChoices lists faults and workloads for people.
func PrintChoices(out io.Writer, choices []Choice) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "FAULT\t")
	for i, c := range choices {
		if c.Workload && !choices[max(0, i-1)].Workload {
			fmt.Fprintln(table, "\t\nWORKLOAD\t")
		}
		fmt.Fprintf(table, "%s\t%s\n", c.Name, c.Description)
	}
	return table.Flush()
}
