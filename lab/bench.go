package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"warren/internal/interrupt"
	"warren/lab/bench"
	"warren/operate/cluster"
	"warren/topology"
)

// benchFlags are the flags of `warren-lab bench`.
type benchFlags struct {
	bench.Options
	stack, outputs string
	only, sides    []string
	list, json     bool
}

func newBench() *cobra.Command {
	f := &benchFlags{}
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure throughput, outages and sizes, and compare them with other settings and clients",
		Long: "Measure throughput, outages and sizes, and compare them with stock settings and other clients.\n" +
			"throughput, outage and false-alarms need a running stack, whose nodes they kill and cut off.\n" +
			"Never run it against a cluster in use. It also deploys the stack bench, and deletes it.\n\n" +
			"Leave the machine alone while it runs, and stop other stacks: whatever else runs is measured as well.\n" +
			"Every value is saved as soon as it is measured.",
		Example: "  warren-lab bench --only throughput --repetitions 3\n" +
			"  warren-lab bench --only many-queues --queues 1,1000 --fault leader-killed\n" +
			"  warren-lab bench --only sizes --side connections --scale 0.1",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.run(cmd.Context(), cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	flags := cmd.Flags()
	flags.StringVarP(&f.stack, "stack", "s", "dev", "name of the running stack")
	flags.StringVar(&f.outputs, "outputs", "", "read its outputs from `FILE` (- for standard input)")
	flags.StringSliceVar(&f.only, "only", nil, "run only the comparisons, or groups of them, with these `NAMES`")
	flags.StringArrayVar(&f.sides, "side", nil, "measure only the side `NAME`; may be given many times")
	flags.BoolVar(&f.list, "list", false, "list the comparisons and their sides, and end")
	flags.IntVar(&f.Repetitions, "repetitions", 5, "how often each side is measured")
	flags.DurationVar(&f.LoadTime, "load-time", 3*time.Second, "how long each measurement of throughput takes")
	flags.DurationVar(&f.Cut, "cut", 20*time.Second, "how long a cut, or a fault of many-queues, lasts")
	flags.DurationVar(&f.AlarmTime, "alarm-time", 10*time.Minute, "how long to watch for false alarms")
	flags.IntSliceVar(&f.Queues, "queues", []int{1, 1000}, "the numbers of queues of many-queues")
	flags.StringSliceVar(&f.Faults, "fault", bench.ManyQueuesFaults, "the faults of many-queues")
	flags.Float64Var(&f.Scale, "scale", 1, "multiply the messages, connections and queues of sizes by this")
	flags.StringVar(&f.Report, "report", "report", "folder to write the report to")
	flags.BoolVar(&f.json, "json", false, "print JSON, for programs")
	all := bench.Comparisons(f.Options)
	for flag, names := range map[string][]string{
		"only": bench.Names(all), "side": bench.SideNames(all), "fault": bench.ManyQueuesFaults,
	} {
		cobra.CheckErr(
			cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(names, cobra.ShellCompDirectiveNoFileComp)))
	}
	return cmd
}

func (f *benchFlags) validate() error {
	for flag, positive := range map[string]bool{
		"repetitions": f.Repetitions > 0, "queues": slices.Min(f.Queues) > 0, "scale": f.Scale > 0,
		"load-time": f.LoadTime > 0, "alarm-time": f.AlarmTime > 0, "cut": f.Cut > 0,
	} {
		if !positive {
			return fmt.Errorf("--%s must be more than 0", flag)
		}
	}
	for _, name := range f.Faults {
		if !slices.Contains(bench.ManyQueuesFaults, name) {
			return fmt.Errorf("many-queues has no fault %q: use %s", name, strings.Join(bench.ManyQueuesFaults, ", "))
		}
	}
	return nil
}

func (f *benchFlags) run(ctx context.Context, stdout, stderr io.Writer) error {
	if err := f.validate(); err != nil {
		return err
	}
	comparisons, err := bench.Select(bench.Comparisons(f.Options), f.only)
	if err == nil {
		comparisons, err = bench.OnlySides(comparisons, f.sides)
	}
	switch {
	case err != nil:
		return err
	case f.list:
		return bench.PrintList(stdout, comparisons)
	}
	b := &bench.Bench{Options: f.Options, Outputs: f.readOutputs, Tables: stdout, Progress: stderr}
	if f.json {
		b.Tables = stderr
	}
	defer interrupt.Explain(ctx, stderr)()
	run, err := b.Run(ctx, comparisons)
	if err != nil {
		return err
	}
	if f.json {
		err = run.PrintJSON(stdout)
	} else if err = run.PrintSummary(stdout); err == nil {
		_, err = fmt.Fprintf(stdout, "\nThe report is in %s.\n", filepath.Join(f.Report, bench.HTMLFile))
	}
	if err == nil && run.Failed() {
		err = errors.New("some measurements failed")
	}
	return err
}

func (f *benchFlags) readOutputs(ctx context.Context) (topology.Outputs, error) {
	switch f.outputs {
	case "":
		return cluster.StackOutputs(ctx, ".", f.stack, "")
	case "-":
		return cluster.DecodeOutputs(os.Stdin)
	}
	return cluster.ReadOutputs(f.outputs)
}
