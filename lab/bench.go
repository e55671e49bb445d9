package main

import (
	"cmp"
	"context"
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
	stack, outputsFile   string   // where to get the stack outputs: --stack and --outputs
	benchmarks, variants []string // what to measure: --only and --variant
	list, json           bool
}

func newBench() *cobra.Command {
	f := &benchFlags{}
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure throughput, outages and recovery, and compare them with baselines",
		Long: "Measure throughput, outages and recovery, compared with stock settings and other clients.\n\n" +
			"The throughput, outage, false-alarms, auto-repair/outage and sizing/fast-producer benchmarks need a\n" +
			"running stack, and kill and partition its nodes. Never run them against a cluster in use.\n" +
			"The command also deploys a temporary stack named bench, and deletes it afterwards.\n\n" +
			"Stop other stacks and keep the machine idle during the run, because any other load affects the\n" +
			"results. Each value is saved as soon as it has been measured.\n\n" +
			"The exit status is 1 if a measurement failed or lost a message, or if a target was missed or could\n" +
			"not be checked.",
		Example: "  warren-lab bench --only throughput --repetitions 3\n" +
			"  warren-lab bench --only commands --command declare,move-queue --repetitions 1\n" +
			"  warren-lab bench --only many-queues --queues 1,1000 --fault leader-killed\n" +
			"  warren-lab bench --only auto-repair --variant vhost-crashed --variant vm-frozen\n" +
			"  warren-lab bench --only sizing --variant connections --scale 0.1",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.run(cmd.Context(), cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	flags := cmd.Flags()
	flags.StringVarP(&f.stack, "stack", "s", "", "name of the running stack (default: the selected stack)")
	flags.StringVar(&f.outputsFile, "outputs", "", "read the stack outputs from `FILE` (- for standard input)")
	flags.StringSliceVar(&f.benchmarks, "only", nil, "run only the benchmarks or groups with these `NAMES`")
	flags.StringArrayVar(&f.variants, "variant", nil, "measure only the variant `NAME` (repeatable)")
	flags.BoolVar(&f.list, "list", false, "list the benchmarks and their variants, then exit")
	flags.IntVar(&f.Repetitions, "repetitions", 5, "number of times to measure each variant")
	flags.DurationVar(&f.LoadDuration, "load-duration", 3*time.Second, "duration of a throughput measurement")
	flags.DurationVar(&f.FaultDuration, "fault-duration", 20*time.Second,
		"duration of a partition or a freeze, and of a kill with many or temporary queues")
	flags.DurationVar(&f.StressDuration, "stress-duration", 2*time.Minute,
		"how long false-alarms overloads the clusters in each repetition")
	flags.IntSliceVar(&f.Queues, "queues", []int{1, 1000}, "queue counts to measure in many-queues")
	flags.StringSliceVar(&f.Faults, "fault", bench.ManyQueuesFaults, "faults to inject in many-queues")
	flags.StringSliceVar(&f.Commands, "command", nil, "measure only these `NAMES` in the commands benchmark")
	flags.Float64Var(&f.Scale, "scale", 1,
		"multiplier for the counts and durations in the commands and sizing benchmarks")
	flags.StringVar(&f.ReportDir, "report", "report", "directory to write the report to")
	flags.BoolVar(&f.json, "json", false, "print the results as JSON")

	all := bench.All(f.Options)
	for flag, names := range map[string][]string{
		"only": bench.Names(all), "variant": bench.VariantNames(all), "fault": bench.ManyQueuesFaults,
		"command": bench.CommandNames(),
	} {
		cobra.CheckErr(
			cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(names, cobra.ShellCompDirectiveNoFileComp)))
	}
	return cmd
}

func (f *benchFlags) validate() error {
	for flag, positive := range map[string]bool{
		"repetitions": f.Repetitions > 0, "queues": slices.Min(f.Queues) > 0, "scale": f.Scale > 0,
		"load-duration": f.LoadDuration > 0, "stress-duration": f.StressDuration > 0,
		"fault-duration": f.FaultDuration > 0,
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
	for _, name := range f.Commands {
		if !slices.Contains(bench.CommandNames(), name) {
			return fmt.Errorf("the commands benchmark has no command %q: use %s", name,
				strings.Join(bench.CommandNames(), ", "))
		}
	}
	return nil
}

func (f *benchFlags) run(ctx context.Context, stdout, stderr io.Writer) error {
	if err := f.validate(); err != nil {
		return err
	}
	benchmarks, err := bench.Select(bench.All(f.Options), f.benchmarks)
	if err != nil {
		return err
	}
	benchmarks, err = bench.OnlyVariants(benchmarks, f.variants)
	if err != nil {
		return err
	}
	if f.list {
		return bench.PrintList(stdout, benchmarks)
	}

	b := &bench.Bench{Options: f.Options, Outputs: f.readOutputs, Tables: stdout, Progress: progress.To(stderr)}
	// Keep standard output free for the JSON.
	if f.json {
		b.Tables = stderr
	}
	defer interrupt.PrintNoticeOnCancel(ctx, stderr)()
	run, err := b.Run(ctx, benchmarks)
	if err != nil {
		return err
	}
	if err := f.printResults(stdout, run); err != nil {
		return err
	}
	return run.Err()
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
