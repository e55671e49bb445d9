package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"warren/infra/deploy"
	"warren/internal/interrupt"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/report"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// verifyFlags contains the flags of `warren verify`. `warren soak` shares some of them.
type verifyFlags struct {
	*options
	// settings receives the flags that correspond directly to an option of package verify.
	settings verify.Options
	// faultNames contains the names given with --fault.
	faultNames []string
	// all and storage each select a set of faults.
	all, storage bool
	// overlap is the maximum number of nodes that overlapping faults may impair at a time, or -1 for no
	// overlapping faults.
	overlap int
	// list prints the faults and workloads instead of running anything.
	list bool
	// history checks the saved histories that the arguments name, instead of a cluster.
	history bool
	externalFlags
}

func newVerify(opts *options) *cobra.Command {
	v := &verifyFlags{options: opts}
	cmd := &cobra.Command{
		Use:   "verify [--history FILE...]",
		Short: "Inject faults into the cluster, and check that no message is lost",
		Long: `Send messages through the running cluster while injecting one fault after another, and healing each.
Then check whether any confirmed message was lost, and how long clients had to wait. The command writes
an HTML report, and exits with status 1 if a scenario fails or is inconclusive.

By default, a follower is stopped, the leader is killed, and the leader is partitioned. The load
balancer must route around each of them. This takes a few minutes. The command builds the container
images that the faults need, and says at the start how long it will take.

Never run it against a cluster in use, because the faults disrupt all clients. If you press Ctrl-C, the
command heals the cluster before it exits.`,
		Example: `  # Check a cluster after a deployment
  warren verify

  # Run every fault except for the disk faults, which takes about an hour
  warren verify --all

  # List the available faults and workloads
  warren verify --list

  # Run two specific faults for 20 seconds each
  warren verify --fault leader-killed --fault pair-partitioned --duration 20s

  # Run a reproducible sequence of 20 random faults
  warren verify --random 20 --seed 7 --duration 10m

  # Run overlapping faults, and reduce a failure to the fewest faults that cause it
  warren verify --overlap 1 --seed 7 --shrink

  # Check the saved histories of an earlier run again, without a cluster
  warren verify --history report/history/*.jsonl.gz`,
		Args: func(cmd *cobra.Command, args []string) error {
			if v.history {
				return cobra.MinimumNArgs(1)(cmd, args)
			}
			return cobra.NoArgs(cmd, args)
		},
		RunE: v.run,
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&v.faultNames, "fault", nil, "inject only the fault with this `NAME` (can be repeated)")
	flags.BoolVar(&v.all, "all", false, "inject every fault that the stack supports, except for the disk faults")
	flags.BoolVar(&v.storage, "storage", false,
		"inject the disk faults (kills all nodes twice: first to move their data to "+
			"simulated faulty disks, and afterwards to move it back)")
	flags.BoolVar(&v.settings.Alerts, "alerts", false,
		"also check that no alert fires during ten minutes without faults, and keep each fault active long "+
			"enough for its alerts to fire (requires warren:monitoring)")
	flags.BoolVar(&v.list, "list", false, "list the faults and workloads, and exit")
	flags.DurationVar(&v.settings.Duration, "duration", 0,
		"duration of each fault, or of the whole schedule with --random (default: depends on the fault)")
	flags.IntVar(&v.settings.Random, "random", 0,
		"inject `N` random faults in a single scenario, instead of one scenario per fault")
	flags.Uint64Var(&v.settings.Seed, "seed", 0, "random seed that makes --random, --overlap and --storage "+
		"reproducible (default: a new seed, which is printed)")
	flags.IntVar(&v.overlap, "overlap", -1,
		"inject random overlapping faults that impair at most `N` nodes "+
			"at a time; runs for 2 minutes unless you set --duration; -1 means no overlapping faults")
	v.addTrafficFlags(cmd, traffic.DefaultWorkload().Name)
	v.addExternalFlags(cmd)
	flags.BoolVar(&v.history, "history", false,
		"check the history files that are given as arguments, instead of a cluster")
	flags.VisitAll(func(other *pflag.Flag) {
		if other.Name != "history" {
			cmd.MarkFlagsMutuallyExclusive("history", other.Name)
		}
	})
	registerCompletion(cmd, "fault", completeFaults)
	cmd.MarkFlagsMutuallyExclusive("fault", "all", "storage", "overlap")
	cmd.MarkFlagsMutuallyExclusive("random", "overlap")
	return cmd
}

// addTrafficFlags registers the flags that verify and soak share. defaultWorkload is the default of
// --workload.
func (v *verifyFlags) addTrafficFlags(cmd *cobra.Command, defaultWorkload string) {
	flags := cmd.Flags()
	flags.StringVar(&v.settings.Workload, "workload", defaultWorkload, "`NAME` of the client workload: "+
		strings.Join(traffic.WorkloadNames(), ", "))
	registerCompletion(cmd, "workload", completeWorkloads)
	flags.Float64Var(&v.settings.Rate, "rate", verify.DefaultRate,
		"messages per second for each way of connecting (through the load balancer, to any node, and to each "+
			"node); with many-queues, it must be at least --queues divided by 5")
	flags.IntVar(&v.settings.Queues, "queues", 0, fmt.Sprintf(
		"number of queues in the many-queues workload, which share the rate (default %d)", traffic.DefaultQueues))
	addAcceptLossFlag(cmd, &v.settings.AcceptLoss)
	flags.IntVar(&v.settings.Size, "size", verify.DefaultSize, "message size in bytes")
	flags.StringVar(&v.settings.ReportDir, "report", "report", "`DIRECTORY` to write the report to")
	flags.BoolVar(&v.settings.Shrink, "shrink", false,
		"if an --overlap run fails, repeat parts of it to find the fewest faults that still cause the failure")
}

// verifyOptions validates the flags, and returns the options that they select.
func (v *verifyFlags) verifyOptions(cmd *cobra.Command) (verify.Options, error) {
	opts := v.settings
	opts.Progress = cmd.ErrOrStderr()
	switch {
	case v.all:
		opts.Set = verify.All
	case v.storage:
		opts.Set = verify.Storage
	}
	if v.overlap != -1 {
		opts.Overlap = &v.overlap
	}
	if opts.Rate == 0 {
		return opts, usageErrorf("--rate 0: must be greater than 0")
	}
	if !cmd.Flags().Changed("rate") {
		opts.Rate = 0 // The default grows with --queues.
	}
	var err error
	opts.Faults, err = scenario.Select(fault.All(), v.faultNames)
	return opts, errors.Join(err, opts.Validate())
}

func (v *verifyFlags) run(cmd *cobra.Command, historyFiles []string) error {
	if v.history {
		run, err := verify.CheckHistories(historyFiles...)
		return errors.Join(err, v.printReport(cmd.OutOrStdout(), run))
	}
	opts, err := v.verifyOptions(cmd)
	if err != nil {
		return err
	}
	if v.list {
		return v.printFaults(cmd.OutOrStdout(), opts)
	}
	return v.runAndPrint(cmd, func(outputs topology.Outputs) (report.Run, error) {
		if v.isExternal() {
			return verify.RunExternal(cmd.Context(), outputs, v.commands, opts)
		}
		return verify.Run(cmd.Context(), outputs, opts)
	})
}

// runAndPrint calls verification with the outputs of the selected cluster, and prints its report.
func (v *verifyFlags) runAndPrint(
	cmd *cobra.Command, verification func(topology.Outputs) (report.Run, error),
) error {
	if len(v.urls) == 0 {
		v.announceStack(cmd)
	}
	outputs, err := v.selectedOutputs(cmd.Context())
	if err != nil {
		return err
	}
	stopNotice := interrupt.PrintNoticeOnCancel(cmd.Context(), cmd.ErrOrStderr())
	defer stopNotice()
	run, err := verification(outputs)
	return errors.Join(err, v.printReport(cmd.OutOrStdout(), run))
}

// selectedOutputs returns the outputs of the cluster to verify. For an external cluster, they may contain
// only URLs.
func (v *verifyFlags) selectedOutputs(ctx context.Context) (topology.Outputs, error) {
	if len(v.urls) > 0 {
		return topology.Outputs{AMQPURLs: v.urls}, nil
	}
	if v.outputsFile == "" && !v.noFaults {
		deploy.StartLogins(ctx, ".", v.stack)
	}
	outputs, err := v.readOutputs(ctx)
	if errors.Is(err, cluster.ErrOnlyURLs) && v.isExternal() {
		return outputs, nil
	}
	return outputs, err
}

// printReport prints the result of a run and the location of its report.
func (v *verifyFlags) printReport(out io.Writer, run report.Run) error {
	if len(run.Scenarios) == 0 {
		return nil
	}
	if v.json {
		return report.PrintJSON(out, run)
	}
	if err := report.Print(out, run); err != nil {
		return err
	}
	if v.settings.ReportDir == "" || v.history {
		return nil
	}
	_, err := fmt.Fprintf(out, "The report is in %s.\n", filepath.Join(v.settings.ReportDir, report.HTMLFile))
	return err
}

// printFaults implements --list. It omits the workloads if --fault is given.
func (v *verifyFlags) printFaults(out io.Writer, opts verify.Options) error {
	faults := fault.All()
	if len(v.faultNames) > 0 || v.storage {
		faults = opts.SelectedFaults(topology.Outputs{})
	}
	var workloads []traffic.Workload
	if len(v.faultNames) == 0 {
		workloads = traffic.AllWorkloads()
	}
	entries := listEntries(faults, workloads)
	return v.print(out, entries, func() error { return printListEntries(out, entries) })
}

// listEntry is a fault or a workload in the output of `warren verify --list`.
type listEntry struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	// Guarantee describes the guarantee that is checked for the fault or workload.
	Guarantee string `json:"guarantee"`
	// Workload is true for a workload, and false for a fault.
	Workload bool `json:"workload,omitempty"`
}

// listEntries returns an entry for each fault and then for each workload, with its guarantee.
func listEntries(faults []fault.Fault, workloads []traffic.Workload) []listEntry {
	entries := make([]listEntry, len(faults))
	// The empty name stands for the default workload.
	defaultGuarantee, _ := checker.GuaranteeOf("")
	for i, f := range faults {
		entries[i] = listEntry{Name: f.Name, Description: f.Description,
			Guarantee: defaultGuarantee.Describe(f.Expect)}
	}
	for _, w := range workloads {
		guarantee, _ := checker.GuaranteeOf(w.Name)
		entries = append(entries, listEntry{w.Name, w.String(), guarantee.String(), true})
	}
	return entries
}

// printListEntries prints faults and workloads as a table.
func printListEntries(out io.Writer, entries []listEntry) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "FAULT\t")
	for i, entry := range entries {
		if entry.Workload && !entries[max(0, i-1)].Workload {
			fmt.Fprintln(table, "\t\nWORKLOAD\t")
		}
		fmt.Fprintf(table, "%s\t%s\n", entry.Name, entry.Description)
	}
	return table.Flush()
}
