package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"warren/internal/english"
	"warren/internal/plan"
	"warren/internal/terminal"
	"warren/operate/backup/archive"
	"warren/restore"
)

// manifestSummary describes an archive in the output of --json, independently of the archive format.
type manifestSummary struct {
	ID              string          `json:"id"`
	Stack           string          `json:"stack"`
	StartedAt       time.Time       `json:"startedAt"`
	FinishedAt      time.Time       `json:"finishedAt"`
	WarrenVersion   string          `json:"warrenVersion"`
	RabbitMQVersion string          `json:"rabbitmqVersion"`
	Image           string          `json:"image"`
	SizeBytes       int64           `json:"sizeBytes"`
	Nodes           []string        `json:"nodes"`
	Queues          []archive.Queue `json:"queues"`
	MissingQueues   []plan.QueueID  `json:"missingQueues,omitempty"`
	Omissions       []string        `json:"omissions,omitempty"`
}

func summarizeManifest(m archive.Manifest) manifestSummary {
	return manifestSummary{
		ID: m.ID, Stack: m.Stack, StartedAt: m.Began, FinishedAt: m.Ended,
		WarrenVersion: m.Warren, RabbitMQVersion: m.RabbitMQ, Image: m.Image, SizeBytes: m.Bytes,
		Nodes: m.Nodes, Queues: m.Queues, MissingQueues: m.Missing, Omissions: m.Omissions,
	}
}

// printReport prints the result of a restore.
func (o *options) printReport(out io.Writer, r restore.Report) error {
	printed := struct {
		restore.Report
		Manifest manifestSummary `json:"manifest"` // This field hides the report's own manifest.
	}{r, summarizeManifest(r.Manifest)}
	return o.print(out, printed, func() error {
		if err := printCounts(out, r.Counts); err != nil {
			return err
		}
		printManifest(out, r.CountedManifest())
		if r.EstimateSeconds > 0 { // Only the rehearsal of a restore makes an estimate.
			fmt.Fprintf(out, "A restore on this engine takes about %s.\n",
				(time.Duration(r.EstimateSeconds) * time.Second).Round(10*time.Second))
		}
		return nil
	})
}

// printCounts prints a table of the queues that have messages, followed by their notes and problems. Once
// the table has maxRows rows, it omits queues that were restored in full and have no remarks.
func printCounts(out io.Writer, counts []restore.Count) error {
	const maxRows = 50
	var rows, remarks []string
	var emptyQueues, omittedQueues int
	for _, c := range counts {
		uneventful := c.Restored == c.Saved && len(c.Notes)+len(c.Problems) == 0
		if uneventful && c.Saved == 0 {
			emptyQueues++
			continue
		}
		if uneventful && len(rows) >= maxRows {
			omittedQueues++
			continue
		}
		var targets []string
		for _, queue := range slices.Sorted(maps.Keys(c.DeadLetteredTo)) {
			targets = append(targets, fmt.Sprintf("%d to %s", c.DeadLetteredTo[queue], terminal.Escape(queue)))
		}
		deadLettered := fmt.Sprint(c.DeadLettered)
		if len(targets) > 0 {
			deadLettered += " (" + strings.Join(targets, ", ") + ")"
		}
		rows = append(rows, fmt.Sprintf("%s\t%s\t%s\t%d\t%d\t%s\t%d", terminal.Escape(c.VHost),
			terminal.Escape(c.Name), terminal.Escape(string(c.Type)), c.Saved, c.Restored, deadLettered, c.Discarded))
		for _, note := range c.Notes {
			remarks = append(remarks, fmt.Sprintf("Note on %q in %s: %s.", c.Name, c.VHost, note))
		}
		for _, problem := range c.Problems {
			remarks = append(remarks, fmt.Sprintf("Problem with %q in %s: %s.", c.Name, c.VHost, problem))
		}
	}
	if len(rows) > 0 {
		table := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
		fmt.Fprintln(table, "VHOST\tQUEUE\tTYPE\tSAVED\tRESTORED\tDEAD-LETTERED\tDISCARDED")
		fmt.Fprintln(table, strings.Join(rows, "\n"))
		if err := table.Flush(); err != nil {
			return err
		}
	}
	if omittedQueues > 0 {
		fmt.Fprintf(out, "Restored in full and not listed: %s. Use --json to list all queues.\n",
			english.Plural(omittedQueues, "queue"))
	}
	if emptyQueues > 0 {
		fmt.Fprintf(out, "Saved without messages: %s.\n", english.Plural(emptyQueues, "queue"))
	}
	for _, remark := range remarks {
		fmt.Fprintln(out, terminal.Escape(remark))
	}
	return nil
}
