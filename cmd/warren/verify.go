package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"warren/internal/interrupt"
	"warren/internal/terminal"
	"warren/operate/cluster"
	"warren/operate/prometheus"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/report"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// errVerificationFailed is returned if a scenario fails. The report contains the details.
var errVerificationFailed = errors.New("verification failed")

// verifyFlags contains the flags of `warren verify`. `warren soak` shares some of them.
type verifyFlags struct {
	*options
	// faultNames contains the names given with --fault.
	faultNames []string
	// list prints the faults and workloads instead of running anything.
	list bool
	// duration is the duration of each fault. With --random or --overlap, it is the duration of the whole
	// schedule of faults instead. 0 selects the default.
	duration time.Duration
	// randomFaultCount is the number of random faults to inject in a single scenario, or 0 for one scenario
	// per fault.
	randomFaultCount int
	// storage selects the disk faults instead of the standard ones.
	storage bool
	// alerts also checks that the expected alerts fire, and that none fires without a fault.
	alerts bool
	// seed makes random choices reproducible. 0 selects a new seed.
	seed uint64
	// rate is the number of messages per second on each client path. A path is a way to connect: through the
	// load balancer, to any node, or to one particular node.
	rate float64
	// size is the message size in bytes.
	size int
	// reportDir is the directory to write the report to.
	reportDir string
	// maxImpairedNodes is the maximum number of nodes that overlapping faults may impair at a time, or -1 for no
	// overlapping faults.
	maxImpairedNodes int
	// shrink repeats parts of a failed --overlap run, to find the fewest faults that cause the failure.
	shrink bool
	// workload is the name of the client workload.
	workload string
	// queueCount is the number of queues in the many-queues workload, or 0 for the default.
	queueCount int
	remoteFlags
}

func newVerify(opts *options) *cobra.Command {
	v := &verifyFlags{options: opts}
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Inject faults into the cluster, and check that no message is lost",
		Long: `Send messages through the running cluster while injecting one fault after another, and healing each.
Then check whether any confirmed message was lost, and how long clients had to wait. The command writes
an HTML report, and exits with status 1 if a scenario fails.

Never run it against a cluster in use, because the faults disrupt all clients. If you press Ctrl-C, the
command heals the cluster before it exits.`,
		Example: `  # Run the standard set of faults
  warren verify

  # List the available faults and workloads
  warren verify --list

  # Run two specific faults for 20 seconds each
  warren verify --fault leader-killed --fault pair-cut --duration 20s

  # Run a reproducible sequence of 20 random faults
  warren verify --random 20 --seed 7 --duration 10m

  # Run overlapping faults, and reduce a failure to the fewest faults that cause it
  warren verify --overlap 1 --seed 7 --shrink`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return v.run(cmd.Context(), cmd.OutOrStdout()) },
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&v.faultNames, "fault", nil, "inject only the fault with this `NAME` (can be repeated)")
	flags.BoolVar(&v.storage, "storage", false,
		"inject disk faults instead of the standard ones (kills all nodes twice: first to move their data to "+
			"simulated faulty disks, and afterwards to move it back)")
	flags.BoolVar(&v.alerts, "alerts", false,
		"also check that no alert fires during ten minutes without faults, and keep each fault active long "+
			"enough for its alerts to fire (requires warren:monitoring)")
	flags.BoolVar(&v.list, "list", false, "list the faults and workloads, and exit")
	flags.DurationVar(&v.duration, "duration", 0,
		"duration of each fault, or of the whole schedule with --random (default: depends on the fault)")
	flags.IntVar(&v.randomFaultCount, "random", 0,
		"inject `N` random faults in a single scenario, instead of one scenario per fault")
	flags.Uint64Var(&v.seed, "seed", 0, "random seed that makes --random, --overlap and --storage "+
		"reproducible (default: a new seed, which is printed)")
	flags.IntVar(&v.maxImpairedNodes, "overlap", -1,
		"inject random overlapping faults that impair at most `N` nodes "+
			"at a time; runs for 2 minutes unless you set --duration; -1 means no overlapping faults")
	v.addTrafficFlags(cmd, traffic.DefaultWorkload().Name)
	v.addRemoteFlags(cmd)
	registerCompletion(cmd, "fault", completeFaults)
	cmd.MarkFlagsMutuallyExclusive("fault", "storage", "overlap")
	cmd.MarkFlagsMutuallyExclusive("random", "overlap")
	return cmd
}

// addTrafficFlags registers the flags that verify and soak share. defaultWorkload is the default of
// --workload.
func (v *verifyFlags) addTrafficFlags(cmd *cobra.Command, defaultWorkload string) {
	flags := cmd.Flags()
	flags.StringVar(&v.workload, "workload", defaultWorkload, "`NAME` of the client workload: "+
		strings.Join(traffic.WorkloadNames(), ", "))
	registerCompletion(cmd, "workload", completeWorkloads)
	flags.Float64Var(&v.rate, "rate", 100,
		"messages per second for each way of connecting (through the load balancer, to any node, and to each "+
			"node); with many-queues, it must be at least --queues divided by 5")
	cmd.PreRun = func(*cobra.Command, []string) {
		if !flags.Changed("rate") {
			v.rate = max(v.rate, traffic.MinRate(v.queueCount))
		}
	}
	flags.IntVar(&v.queueCount, "queues", 0, fmt.Sprintf(
		"number of queues in the many-queues workload, which share the rate (default %d)", traffic.DefaultQueues))
	flags.IntVar(&v.size, "size", 256, "message size in bytes")
	flags.StringVar(&v.reportDir, "report", "report", "`DIRECTORY` to write the report to")
	flags.BoolVar(&v.shrink, "shrink", false,
		"if an --overlap run fails, repeat parts of it to find the fewest faults that still cause the failure")
}

// selectWorkload validates the traffic flags and returns the workload that they select.
func (v *verifyFlags) selectWorkload() (traffic.Workload, error) {
	if math.IsNaN(v.rate) || v.rate <= 0 || v.rate > 10_000 {
		return traffic.Workload{}, fmt.Errorf(
			"--rate %g: must be greater than 0 and at most 10000 messages per second", v.rate)
	}
	if err := errors.Join(checkNotNegative("size", v.size),
		checkNotNegative("queues", v.queueCount)); err != nil {
		return traffic.Workload{}, err
	}

	workload, err := traffic.FindWorkload(cmp.Or(v.workload, traffic.DefaultWorkload().Name))
	if err != nil {
		return workload, err
	}
	queues := cmp.Or(v.queueCount, workload.Queue.Count)
	if queues == 0 {
		return workload, nil
	}
	if workload.Queue.Count == 0 {
		return workload, errors.New("--queues requires --workload many-queues")
	}
	if minRate := traffic.MinRate(queues); v.rate < minRate {
		return workload, fmt.Errorf("--rate %g is too low to detect a pause in each of %d queues: use at least "+
			"--rate %g, or fewer --queues", v.rate, queues, minRate)
	}
	return traffic.ManyQueues(queues), nil
}

// defaultFaults returns the faults to inject or list if --fault is not given. With --alerts, they include
// the harmless faults, during which no alert may fire. With --random, the harmless faults are left out even
// then, because the longest of them lasts ten minutes regardless of --duration.
func (v *verifyFlags) defaultFaults() []fault.Fault {
	faults := fault.Standard()
	switch {
	case v.storage:
		faults = fault.Storage()
	case v.list:
		faults = fault.All()
	}
	if v.alerts && !v.list && v.randomFaultCount == 0 {
		faults = append(fault.Harmless(), faults...)
	}
	return faults
}

func (v *verifyFlags) run(ctx context.Context, out io.Writer) error {
	faults := v.defaultFaults()
	if len(v.faultNames) > 0 {
		var err error
		faults, err = scenario.Select(fault.All(), v.faultNames)
		if err != nil {
			return err
		}
	}
	workload, err := v.selectWorkload()
	err = errors.Join(err, checkNotNegative("random", v.randomFaultCount),
		checkNotNegative("duration", v.duration))
	switch {
	case err != nil:
		return err
	case v.shrink && v.maxImpairedNodes < 0:
		return errors.New("--shrink requires --overlap, because it reduces a failing plan of overlapping faults")
	case v.list:
		return v.printFaults(out, faults)
	case v.isRemote():
		return v.verifyRemote(ctx, out, workload)
	}

	stopNotice := interrupt.PrintNoticeOnCancel(ctx, os.Stderr)
	defer stopNotice()
	c, err := v.openHealed(ctx)
	if err != nil {
		return err
	}
	defer c.Close()

	if len(v.faultNames) == 0 && !v.storage && len(c.Outputs().Hosts) > 0 {
		faults = append(faults, fault.HostFaults()...)
	}
	rig := v.newRig(c, workload)
	scenarios, err := v.scenarios(ctx, rig, faults)
	if err != nil {
		return err
	}
	scenarios = scenario.WithCalibration(scenarios, workload.Name)
	suite, err := v.suite(rig, len(scenarios))
	if err != nil {
		return err
	}
	run, err := suite.RunAll(ctx, slices.Values(scenarios))
	return v.finish(ctx, out, run, err)
}

// openHealed opens the cluster and heals any faults that a killed run left behind. The caller must close the
// cluster. Healing must come before the faults for this run are selected, because a host that is still
// switched off cannot report which faults it supports.
func (v *verifyFlags) openHealed(ctx context.Context) (*cluster.Cluster, error) {
	c, err := v.openForFaults(ctx)
	if err != nil {
		return nil, err
	}
	// The list is only used for the message. The error is ignored, because scenario.Heal below reports
	// anything that cannot be reached.
	leftovers, _ := fault.Leftovers(ctx, c)
	if len(leftovers) > 0 {
		fmt.Fprintf(os.Stderr,
			"Healing the faults that an earlier run left behind. This may restart all nodes.\n  %s\n",
			strings.Join(leftovers, "\n  "))
	}
	err = scenario.Heal(ctx, scenario.ClusterRig{Cluster: c}, scenario.DefaultLimits().Heal)
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("healing the faults that an earlier run left behind: %w", err)
	}
	return c, nil
}

// finish prints the result of a run. err is the error that ended the run early, if any, and is included in
// the returned error.
func (v *verifyFlags) finish(ctx context.Context, out io.Writer, run report.Run, err error) error {
	if err != nil && len(run.Scenarios) == 0 {
		return err
	}
	resultErr := v.printResult(out, run)
	err = errors.Join(err, resultErr)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("%w: interrupted (%w)", err, ctx.Err())
	}
	return err
}

// scenarios returns the scenarios that the flags select. It fails if a fault given with --fault is not
// available on this cluster.
func (v *verifyFlags) scenarios(
	ctx context.Context, rig scenario.ClusterRig, faults []fault.Fault,
) ([]scenario.Scenario, error) {
	// Faulty disks flip bits at random, so they need a seed too.
	needsSeed := slices.ContainsFunc(faults, func(f fault.Fault) bool { return f.FaultyDisks })
	if v.seed == 0 && (v.randomFaultCount > 0 || v.maxImpairedNodes >= 0 || needsSeed) {
		v.seed = newSeed()
	}
	if v.maxImpairedNodes >= 0 {
		s, err := scenario.Overlapping(ctx, rig, v.maxImpairedNodes, cmp.Or(v.duration, 2*time.Minute), v.seed)
		return []scenario.Scenario{s}, err
	}
	available, unavailableErr := scenario.AvailableFaults(rig.Cluster, faults)
	harmless := fault.Names(fault.Harmless())
	isHarmful := func(f fault.Fault) bool { return !slices.Contains(harmless, f.Name) }
	switch {
	case errors.Is(unavailableErr, fault.ErrAvailabilityUnknown):
		return nil, unavailableErr
	case unavailableErr != nil && (len(v.faultNames) > 0 || !slices.ContainsFunc(available, isHarmful)):
		return nil, fmt.Errorf("these faults are not available on this cluster:\n%w", unavailableErr)
	}
	if v.randomFaultCount > 0 {
		return []scenario.Scenario{scenario.Random(available, v.randomFaultCount, v.seed, v.duration)}, nil
	}
	return scenario.OnePerFault(faults, v.duration), nil // The report lists the skipped faults with the reasons.
}

// newSeed returns a random seed that is short enough to retype.
func newSeed() uint64 { return rand.Uint64N(1_000_000) + 1 }

// newRig returns the rig for a run. A rig is the test harness through which scenarios use the cluster, and
// this one generates the traffic that the flags describe.
func (v *verifyFlags) newRig(c *cluster.Cluster, workload traffic.Workload) scenario.ClusterRig {
	config := traffic.Config{Paths: traffic.Paths(c.Outputs()), Rate: v.rate, Size: v.size}
	return scenario.ClusterRig{Cluster: c, Traffic: config}.WithWorkload(workload)
}

// suite returns a suite that runs scenarios and prints its progress. total is the number of scenarios, or 0
// if it is not known in advance.
func (v *verifyFlags) suite(rig scenario.ClusterRig, total int) (scenario.Suite, error) {
	c := rig.Cluster
	if err := rig.Traffic.Workload.CheckSupported(c.Outputs().RabbitMQSeries); err != nil {
		return scenario.Suite{}, err
	}
	printer := newScenarioPrinter(total)
	runner := scenario.Runner{
		Cluster: c, Rig: rig, Limits: rig.Limits(), Progress: printer.Show, RequireAlerts: v.alerts,
	}
	client, err := prometheus.NewClient(c.Outputs())
	switch {
	case err == nil:
		runner.Alerts = scenario.AlertsFrom(client, c.Stack())
	case v.alerts:
		return scenario.Suite{}, fmt.Errorf("--alerts: %w", err)
	}
	return scenario.Suite{
		Runner: runner,
		Run:    scenario.NewRun(rig, v.seed),
		Dir:    v.reportDir,
		Before: rig.Sweep,
		Done:   printer.Done,
		Shrink: v.shrink,
	}, nil
}

// newScenarioPrinter returns a printer for the progress of a run with total scenarios.
func newScenarioPrinter(total int) *scenario.Printer {
	return scenario.NewPrinter(os.Stderr, terminal.Is(os.Stderr), total)
}

// printResult prints the result of a run and the location of its report. It returns errVerificationFailed
// unless the run passed.
func (v *verifyFlags) printResult(out io.Writer, run report.Run) error {
	if v.json {
		if err := report.PrintJSON(out, run); err != nil {
			return err
		}
	} else {
		if err := report.Print(out, run); err != nil {
			return err
		}
		page := filepath.Join(v.reportDir, report.HTMLFile)
		if _, err := fmt.Fprintf(out, "The report is in %s.\n", page); err != nil {
			return err
		}
	}
	if run.Status() != report.Passed {
		return errVerificationFailed
	}
	return nil
}

// printFaults implements --list. It omits the workloads if --fault is given.
func (v *verifyFlags) printFaults(out io.Writer, faults []fault.Fault) error {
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
	// Promise describes the guarantee that is checked for the fault or workload.
	Promise string `json:"promise"`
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
			Promise: defaultGuarantee.Describe(f.Expect)}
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
