package main

import (
	"cmp"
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
	"warren/internal/progress"
	"warren/internal/project"
	"warren/lab/bench"
	"warren/operate/cluster"
	"warren/topology"
)

// benchFlags contains the flags of `warren-lab bench`.
type benchFlags struct {
	bench.Options
	stack, outputsFile string // where to get the stack outputs: --stack and --outputs
	// comparisons and sides select what to measure: --only and --side. A comparison is a benchmark that
	// measures several variants, such as two settings or two clients. Each variant is called a side.
	comparisons, sides []string
	list, json         bool
}

func newBench() *cobra.Command {
	f := &benchFlags{}
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure throughput, outages and sizes, and compare them with other settings and clients",
		Long: "Measure throughput, outages and sizes, and compare them with stock settings and other clients.\n\n" +
			"The throughput, outage, false-alarms and repairs benchmarks need a running stack. This command\n" +
			"kills and isolates the nodes of that stack. Never run it against a cluster in use.\n" +
			"It also deploys a temporary stack named bench, and deletes it afterwards.\n\n" +
			"Stop other stacks and keep the machine idle during the run, because any other load affects the\n" +
			"results. Each value is saved as soon as it has been measured.",
		Example: "  warren-lab bench --only throughput --repetitions 3\n" +
			"  warren-lab bench --only many-queues --queues 1,1000 --fault leader-killed\n" +
			"  warren-lab bench --only repairs --side vhost-crashed --side vm-frozen\n" +
			"  warren-lab bench --only sizes --side connections --scale 0.1",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.run(cmd.Context(), cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	flags := cmd.Flags()
	flags.StringVarP(&f.stack, "stack", "s", "", "name of the running stack (default: the selected stack)")
	flags.StringVar(&f.outputsFile, "outputs", "", "read the stack outputs from `FILE` (- for standard input)")
	flags.StringSliceVar(&f.comparisons, "only", nil, "run only the comparisons or groups with these `NAMES`")
	flags.StringArrayVar(&f.sides, "side", nil, "measure only the side `NAME` of each comparison (repeatable)")
	flags.BoolVar(&f.list, "list", false, "list the comparisons and their sides, then exit")
	flags.IntVar(&f.Repetitions, "repetitions", 5, "number of times to measure each side")
	flags.DurationVar(&f.LoadTime, "load-time", 3*time.Second, "duration of each throughput measurement")
	flags.DurationVar(&f.FaultDuration, "cut", 20*time.Second,
		"duration of a network partition, and of each fault in many-queues")
	flags.DurationVar(&f.AlarmTime, "alarm-time", 10*time.Minute, "how long to watch for false alarms")
	flags.IntSliceVar(&f.Queues, "queues", []int{1, 1000}, "queue counts to measure in many-queues")
	flags.StringSliceVar(&f.Faults, "fault", bench.ManyQueuesFaults, "faults to inject in many-queues")
	flags.Float64Var(&f.Scale, "scale", 1,
		"multiplier for the message, connection and queue counts in the sizes benchmarks")
	flags.StringVar(&f.ReportDir, "report", "report", "directory to write the report to")
	flags.BoolVar(&f.json, "json", false, "print the results as JSON")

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
		"load-time": f.LoadTime > 0, "alarm-time": f.AlarmTime > 0, "cut": f.FaultDuration > 0,
	} {
		if !positive {
			return fmt.Errorf("--%s must be greater than 0", flag)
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
	comparisons, err := bench.Select(bench.Comparisons(f.Options), f.comparisons)
	if err != nil {
		return err
	}
	comparisons, err = bench.OnlySides(comparisons, f.sides)
	if err != nil {
		return err
	}
	if f.list {
		return bench.PrintList(stdout, comparisons)
	}

	b := &bench.Bench{Options: f.Options, Outputs: f.readOutputs, Tables: stdout, Progress: progress.To(stderr)}
	// Keep standard output free for the JSON.
	if f.json {
		b.Tables = stderr
	}
	defer interrupt.PrintNoticeOnCancel(ctx, stderr)()
	run, err := b.Run(ctx, comparisons)
	if err != nil {
		return err
	}
	if err := f.printResults(stdout, run); err != nil {
		return err
	}
	if run.Failed() {
		return errors.New("some measurements failed")
	}
	if len(run.Broken()) > 0 {
		return errors.New("some targets are not met")
	}
	return nil
}

// printResults prints the run as JSON, or as a summary followed by the path of the report.
func (f *benchFlags) printResults(stdout io.Writer, run bench.Run) error {
	if f.json {
		return run.PrintJSON(stdout)
	}
	if err := run.PrintSummary(stdout); err != nil {
		return err
	}
	_, err := fmt.Fprintf(stdout, "\nThe report is in %s.\n", filepath.Join(f.ReportDir, bench.HTMLFile))
	return err
}

func (f *benchFlags) readOutputs(ctx context.Context) (topology.Outputs, error) {
	switch f.outputsFile {
	case "":
		root, err := project.Find(".")
		if err != nil {
			return topology.Outputs{}, err
		}
		return cluster.StackOutputs(ctx, root, cmp.Or(f.stack, project.DefaultStack(ctx, root)), "")
	case "-":
		return cluster.DecodeOutputs(os.Stdin)
	}
	return cluster.ReadOutputs(f.outputsFile)
}
