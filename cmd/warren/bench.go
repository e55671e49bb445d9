package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"warren/bench/clusters"
	"warren/bench/compare"
	"warren/bench/present"
	"warren/bench/suite"
	"warren/internal/interrupt"
)

// errBenchFailed is what the command fails with when some measurement could not be made; the report says why.
var errBenchFailed = errors.New("some measurements failed")

// benchFlags is what the flags of `warren bench` say.
type benchFlags struct {
	*options
	only, sides []string
	queues      []int
	list        bool
	repetitions int
	loadTime    time.Duration
	alarmTime   time.Duration
	cut         time.Duration
	report      string
}

func newBench(opts *options) *cobra.Command {
	b := &benchFlags{options: opts}
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure throughput, outages and start-up, and compare them with other set-ups",
		Long: "Measure throughput, outages and start-up, and compare them with other settings and other " +
			"clients.\nEach comparison measures its sides in turns, several times. It starts clusters of its own, " +
			"named bench-...,\nand removes them again.\n\nIt also kills nodes of the stack and cuts them off. " +
			"Never run it against a cluster in use.\n\nLeave the machine alone while it runs, and stop other " +
			"stacks. Whatever else runs is measured as well.\nOf a stack with TLS, only what can use TLS is measured.",
		Example: "  warren bench\n  warren bench --only throughput --repetitions 3\n  warren bench --only " +
			"outage/leader-killed --json",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return b.run(cmd.Context(), cmd.OutOrStdout()) },
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&b.only, "only", nil,
		"run only the comparison `NAME`, or the group of them; may be given many times")
	flags.StringArrayVar(&b.sides, "side", nil,
		"measure only the side `NAME` of the comparisons; may be given many times")
	flags.BoolVar(&b.list, "list", false, "list the comparisons and end")
	flags.IntVar(&b.repetitions, "repetitions", 5, "how often each side is measured")
	flags.IntSliceVar(&b.queues, "queues", []int{1, 1000}, "the numbers of queues of the comparison many-queues")
	flags.DurationVar(&b.loadTime, "load-time", 3*time.Second, "how long each measurement of throughput takes")
	flags.DurationVar(&b.cut, "cut", 20*time.Second,
		"how long a leader is cut off, or a fault of many-queues lasts; no measured outage is much longer")
	flags.DurationVar(&b.alarmTime, "alarm-time", 10*time.Minute, "how long to watch for false alarms")
	flags.StringVar(&b.report, "report", "report", "folder to write the report to")
	complete(cmd, "only", completeComparisons)
	complete(cmd, "side", completeSides)
	return cmd
}

func (b *benchFlags) run(ctx context.Context, out io.Writer) error {
	comparisons, err := compare.Select(suite.All(b.queues...), b.only)
	if err == nil {
		comparisons, err = compare.OnlySides(comparisons, b.sides)
	}
	switch {
	case err != nil:
		return err
	case b.list:
		return present.PrintList(out, comparisons)
	}
	err = errors.Join(positive("repetitions", b.repetitions), positive("load-time", b.loadTime),
		positive("alarm-time", b.alarmTime), positive("cut", b.cut), positive("queues", slices.Min(b.queues)))
	if err != nil {
		return err
	}
	c, done, err := b.openToBreak(ctx)
	if err != nil {
		return err
	}
	defer done()
	place := clusters.New(c, clusters.Settings{LoadTime: b.loadTime, AlarmTime: b.alarmTime, Cut: b.cut,
		Progress: func(line string) { fmt.Fprintln(os.Stderr, line) },
		Warn:     func(err error) { fmt.Fprintln(os.Stderr, "warren: clean up:", err) }})
	defer place.Close(ctx)
	stop := interrupt.Explain(ctx, os.Stderr)
	err = place.Recover(ctx)
	stop()
	if err != nil {
		return err
	}
	runner := compare.Runner{Clusters: place, Repetitions: b.repetitions,
		Save: func(r compare.Run) error { return present.Write(b.report, r) }}
	run, err := runner.Run(ctx, comparisons)
	if err != nil {
		return err
	}
	if b.json {
		err = present.PrintJSON(out, run)
	} else if err = present.Print(out, run); err == nil {
		_, err = fmt.Fprintf(out, "\nThe report is in %s.\n", filepath.Join(b.report, present.HTMLFile))
	}
	if err == nil && run.Failed() {
		err = errBenchFailed
	}
	return err
}
