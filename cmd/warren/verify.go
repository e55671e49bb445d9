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

// errPromiseBroken is what the command fails with when a scenario failed; the report says what happened.
var errPromiseBroken = errors.New("verification failed")

// verifyFlags is what the flags of the command say.
type verifyFlags struct {
	*options
	faults   []string
	list     bool
	duration time.Duration
	random   int
	storage  bool
	alerts   bool
	seed     uint64
	rate     float64
	size     int
	report   string
	overlap  int
	shrink   bool
	workload string
	queues   int
	remoteTarget
}

func newVerify(opts *options) *cobra.Command {
	v := &verifyFlags{options: opts}
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Break the cluster on purpose while messages flow, and judge whether any was lost",
		Long: "Send messages through the running cluster, break the cluster on purpose in one way after the " +
			"other, and\nrepair it each time. Then say whether a confirmed message was lost, and how long clients " +
			"had to wait.\nIt writes a report, and fails if a scenario fails.\n\nNever run it against a cluster in " +
			"use: it hits all clients. Ctrl-C repairs the cluster first.",
		Example: "  warren verify\n  warren verify --fault leader-killed --fault pair-cut --duration 20s\n" +
			"  warren verify --random 20 --seed 7 --duration 10m\n" +
			"  warren verify --overlap 1 --seed 7 --shrink",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return v.run(cmd.Context(), cmd.OutOrStdout()) },
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&v.faults, "fault", nil, "inject only the fault `NAME`; may be given many times")
	flags.BoolVar(&v.storage, "storage", false,
		"inject faults of disks instead of the usual ones. All nodes are killed to put them on faulty disks, "+
			"and once more to take them off")
	flags.BoolVar(&v.alerts, "alerts", false,
		"also judge the alerts: hold each fault until its alerts are due, after ten quiet minutes in which "+
			"none may fire. The stack needs warren:monitoring")
	flags.BoolVar(&v.list, "list", false, "list the faults and the workloads, and do nothing else")
	flags.DurationVar(&v.duration, "duration", 0,
		"how long each fault lasts, or with --random the whole schedule (default: by fault)")
	flags.IntVar(&v.random, "random", 0, "inject `N` random faults in one scenario, instead of each fault in "+
		"its own")
	flags.Uint64Var(&v.seed, "seed", 0, "seed of --random, --overlap and --storage; the same seed gives "+
		"the same faults (default: a new one, which is printed)")
	flags.IntVar(&v.overlap, "overlap", -1, "play a random plan of faults that overlap, with at most `N` nodes "+
		"impaired at once, for --duration (default 2m)")
	v.trafficFlags(cmd, traffic.Usual().Name)
	v.remoteFlags(cmd)
	complete(cmd, "fault", completeFaults)
	cmd.MarkFlagsMutuallyExclusive("fault", "storage", "overlap")
	cmd.MarkFlagsMutuallyExclusive("random", "overlap")
	return cmd
}

// trafficFlags are those of every command that plays faults under traffic, with the workload that it usually
// has.
func (v *verifyFlags) trafficFlags(cmd *cobra.Command, workload string) {
	flags := cmd.Flags()
	flags.StringVar(&v.workload, "workload", workload, "how the queues are used: `NAME` is one of "+
		strings.Join(traffic.WorkloadNames(), ", "))
	complete(cmd, "workload", completeWorkloads)
	flags.Float64Var(&v.rate, "rate", 100, "messages per second and path; at least a fifth of --queues")
	cmd.PreRun = func(*cobra.Command, []string) {
		if !flags.Changed("rate") {
			v.rate = max(v.rate, traffic.MinRate(v.queues))
		}
	}
	flags.IntVar(&v.queues, "queues", 0, fmt.Sprintf(
		"how many queues share the rate in the workload many-queues (default %d)", traffic.DefaultQueues))
	flags.IntVar(&v.size, "size", 256, "size of a message in bytes")
	flags.StringVar(&v.report, "report", "report", "folder to write the report to")
	flags.BoolVar(&v.shrink, "shrink", false,
		"if a plan of --overlap fails, repeat parts of it to find the fewest faults that still fail")
}

// checkTraffic says what is wrong with trafficFlags, and returns the workload that they name.
func (v *verifyFlags) checkTraffic() (traffic.Workload, error) {
	if math.IsNaN(v.rate) || v.rate <= 0 || v.rate > 10_000 {
		return traffic.Workload{}, fmt.Errorf(
			"--rate %g: must be more than 0 and at most 10000 messages a second", v.rate)
	}
	if err := errors.Join(notNegative("size", v.size), notNegative("queues", v.queues)); err != nil {
		return traffic.Workload{}, err
	}
	workload, err := traffic.FindWorkload(cmp.Or(v.workload, traffic.Usual().Name))
	queues := cmp.Or(v.queues, workload.Queue.Count)
	switch least := traffic.MinRate(queues); {
	case err != nil || queues == 0:
		return workload, err
	case workload.Queue.Count == 0:
		return workload, errors.New("--queues needs --workload many-queues")
	case v.rate < least:
		return workload, fmt.Errorf("--rate %g is too low to see a pause in each of %d queues: "+
			"use at least --rate %g, or fewer --queues", v.rate, queues, least)
	}
	return traffic.ManyQueues(queues), nil
}

// table are the faults that are injected or listed if none is named. A schedule drawn at random has no
// harmless ones: the longest lasts for ten minutes, whatever --duration says.
func (v *verifyFlags) table() []fault.Fault {
	faults := fault.Usual()
	switch {
	case v.storage:
		faults = fault.Storage()
	case v.list:
		faults = fault.All()
	}
	if v.alerts && !v.list && v.random == 0 {
		faults = append(fault.Harmless(), faults...)
	}
	return faults
}

func (v *verifyFlags) run(ctx context.Context, out io.Writer) error {
	faults := v.table()
	if len(v.faults) > 0 {
		var err error
		if faults, err = scenario.Select(fault.All(), v.faults); err != nil {
			return err
		}
	}
	workload, err := v.checkTraffic()
	err = errors.Join(err, notNegative("random", v.random), notNegative("duration", v.duration))
	switch {
	case err != nil:
		return err
	case v.shrink && v.overlap < 0:
		return errors.New("--shrink needs --overlap: it looks for the fewest faults of such a plan that still fail")
	case v.list:
		return v.printFaults(out, faults)
	case v.byAddresses():
		return v.verifyRemote(ctx, out, workload)
	}

	defer interrupt.Explain(ctx, os.Stderr)()
	c, done, err := v.openHealed(ctx)
	if err != nil {
		return err
	}
	defer done()
	if len(v.faults) == 0 && !v.storage && len(c.Outputs().Hosts) > 0 {
		faults = append(faults, fault.OfHosts()...)
	}
	rig := v.rig(c, workload)
	scenarios, err := v.scenarios(ctx, rig, faults)
	if err != nil {
		return err
	}
	scenarios = scenario.Measured(scenarios, workload.Name)
	suite, err := v.suite(rig, len(scenarios))
	if err != nil {
		return err
	}
	run, err := suite.Play(ctx, slices.Values(scenarios))
	return v.finish(ctx, out, run, err)
}

// openHealed opens the cluster, and heals what an earlier run left behind when it was killed. Otherwise a
// host that is still off could not tell which faults the cluster can have.
func (v *verifyFlags) openHealed(ctx context.Context) (c *cluster.Cluster, done func(), err error) {
	if c, done, err = v.openToBreak(ctx); err != nil {
		return nil, nil, err
	}
	if left, _ := fault.Leftovers(ctx, c); len(left) > 0 { // healing reports what it can't reach
		fmt.Fprintf(os.Stderr, "Healing what an earlier run left behind. That may restart all nodes.\n  %s\n",
			strings.Join(left, "\n  "))
	}
	err = scenario.Heal(ctx, scenario.ClusterRig{Cluster: c}, scenario.DefaultLimits().Heal)
	if err != nil {
		done()
		return nil, nil, fmt.Errorf("heal what an earlier run left behind: %w", err)
	}
	return c, done, nil
}

// finish prints how a run ended. An error with which it ended early is returned with it.
func (v *verifyFlags) finish(ctx context.Context, out io.Writer, run report.Run, err error) error {
	if err != nil && len(run.Scenarios) == 0 {
		return err
	}
	err = errors.Join(err, v.conclude(out, run))
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("%w: interrupted (%w)", err, ctx.Err())
	}
	return err
}

// scenarios are those that the flags ask for. A fault that was asked for by name must be available.
func (v *verifyFlags) scenarios(
	ctx context.Context, rig scenario.ClusterRig, faults []fault.Fault,
) ([]scenario.Scenario, error) {
	flips := slices.ContainsFunc(faults, func(f fault.Fault) bool { return f.FaultyDisks }) // bits at random
	if v.seed == 0 && (v.random > 0 || v.overlap >= 0 || flips) {
		v.seed = newSeed()
	}
	if v.overlap >= 0 {
		s, err := scenario.Overlapping(ctx, rig, v.overlap, cmp.Or(v.duration, 2*time.Minute), v.seed)
		return []scenario.Scenario{s}, err
	}
	possible, unavailable := scenario.Possible(rig.Cluster, faults)
	harmless := fault.Names(fault.Harmless())
	breaks := func(f fault.Fault) bool { return !slices.Contains(harmless, f.Name) }
	switch {
	case errors.Is(unavailable, fault.ErrUnknown):
		return nil, unavailable
	case unavailable != nil && (len(v.faults) > 0 || !slices.ContainsFunc(possible, breaks)):
		return nil, fmt.Errorf("the cluster can't have these faults:\n%w", unavailable)
	}
	if v.random > 0 {
		return []scenario.Scenario{scenario.Random(possible, v.random, v.seed, v.duration)}, nil
	}
	return scenario.Table(faults, v.duration), nil // the report says which are skipped, and why
}

// newSeed is a short one, to be typed again.
func newSeed() uint64 { return rand.Uint64N(1_000_000) + 1 }

// rig makes the traffic that the flags ask for.
func (v *verifyFlags) rig(c *cluster.Cluster, workload traffic.Workload) scenario.ClusterRig {
	return scenario.ClusterRig{Cluster: c, Traffic: traffic.Config{
		Paths: traffic.Paths(c.Outputs()), Rate: v.rate, Size: v.size}}.Using(workload)
}

// suite plays scenarios, of which there are so many, and shows how far it is.
func (v *verifyFlags) suite(rig scenario.ClusterRig, total int) (scenario.Suite, error) {
	c := rig.Cluster
	if err := rig.Traffic.Workload.Available(c.Outputs().RabbitMQSeries); err != nil {
		return scenario.Suite{}, err
	}
	printer := newProgress(total)
	runner := scenario.Runner{
		Cluster: c, Rig: rig, Limits: rig.Limits(), Progress: printer.Show, MustAlert: v.alerts,
	}
	client, err := prometheus.Of(c.Outputs())
	switch {
	case err == nil:
		runner.Alerts = scenario.AlertsFrom(client, c.Stack())
	case v.alerts:
		return scenario.Suite{}, fmt.Errorf("--alerts: %w", err)
	}
	return scenario.Suite{
		Runner: runner,
		Run:    scenario.NewRun(rig, v.seed),
		Dir:    v.report,
		Before: rig.Sweep,
		Done:   printer.Done,
		Shrink: v.shrink,
	}, nil
}

// newProgress shows how far a run of so many scenarios is.
func newProgress(total int) *scenario.Printer {
	return scenario.NewPrinter(os.Stderr, terminal.Is(os.Stderr), total)
}

// conclude prints the result and says where the report is.
func (v *verifyFlags) conclude(out io.Writer, run report.Run) error {
	var err error
	if v.json {
		err = report.PrintJSON(out, run)
	} else if err = report.Print(out, run); err == nil {
		_, err = fmt.Fprintf(out, "The report is in %s.\n", filepath.Join(v.report, report.HTMLFile))
	}
	if err == nil && run.Status() != report.Passed {
		err = errPromiseBroken
	}
	return err
}

// printFaults lists the faults, and the workloads unless only some faults were asked for.
func (v *verifyFlags) printFaults(out io.Writer, faults []fault.Fault) error {
	var workloads []traffic.Workload
	if len(v.faults) == 0 {
		workloads = traffic.AllWorkloads()
	}
	choices := choicesOf(faults, workloads)
	return v.print(out, choices, func() error { return printChoices(out, choices) })
}

// choice is a fault or a workload of `warren verify`.
type choice struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	Promise     string `json:"promise"`
	// Workload says that it is a workload and not a fault.
	Workload bool `json:"workload,omitempty"`
}

// choicesOf are faults, and after them workloads, with what is promised.
func choicesOf(faults []fault.Fault, workloads []traffic.Workload) []choice {
	choices := make([]choice, len(faults))
	usual, _ := checker.GuaranteeOf("")
	for i, f := range faults {
		choices[i] = choice{Name: f.Name, Description: f.Description, Promise: usual.With(f.Expect)}
	}
	for _, w := range workloads {
		guarantee, _ := checker.GuaranteeOf(w.Name)
		choices = append(choices, choice{w.Name, w.String(), guarantee.String(), true})
	}
	return choices
}

// printChoices lists faults and workloads for people.
func printChoices(out io.Writer, choices []choice) error {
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
