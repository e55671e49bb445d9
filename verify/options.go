package verify

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"time"

	"warren/internal/progress"
	"warren/internal/terminal"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// The defaults of [Options].
const (
	// DefaultRate leaves a machine with two cores enough CPU time to boot a node.
	DefaultRate = 20
	// DefaultSize is the size of a message in bytes.
	DefaultSize = 256
	// DefaultOverlapDuration is the length of a schedule of overlapping faults.
	DefaultOverlapDuration = 2 * time.Minute
)

const (
	maxRate = 10_000
	// maxSeed keeps a generated seed short enough to retype.
	maxSeed = 1_000_000
)

// Set is a predefined selection of faults.
type Set int

const (
	// Basic stops a follower, kills the leader and partitions the leader. It takes a few minutes.
	Basic Set = iota
	// All contains every fault that the stack supports, except for the disk faults. It takes about an hour.
	// The report lists the faults that the stack does not support as skipped.
	All
	// Storage contains the disk faults. It kills all nodes twice: first to move their data to simulated faulty
	// disks, and afterwards to move it back.
	Storage
)

// Options selects the faults and the traffic of a verification. The zero value runs the [Basic] set against
// quorum queues, prints nothing and writes no report files.
type Options struct {
	// Set selects predefined faults.
	Set Set
	// Faults lists the faults to inject instead of a Set. They can come from [fault.Find] or be your own.
	Faults []fault.Fault
	// Random, if it is not 0, injects this many faults in a single scenario, instead of running one scenario
	// for each fault. They are drawn at random from Faults, from the Storage set, or otherwise from All.
	Random int
	// Overlap, if it is not nil, injects a random schedule of overlapping faults instead, which impair at most
	// this many nodes at a time.
	Overlap *int
	// Shrink repeats parts of a failed Overlap schedule, to find the fewest faults that cause the failure.
	Shrink bool
	// Seed makes random choices reproducible. By default, a new seed is chosen and recorded in the report.
	Seed uint64
	// Duration is how long each fault stays in effect. With Random or Overlap, it is the length of the whole
	// schedule. The default depends on the fault.
	Duration time.Duration
	// Alerts keeps each fault in effect until its alerts have fired, and adds ten minutes to a Set in which no
	// alert may fire. It requires warren:monitoring.
	Alerts bool

	// Workload is one of [traffic.WorkloadNames]. The default uses quorum queues.
	Workload string
	// Queues is the number of queues in the many-queues workload.
	Queues int
	// Rate is the number of messages per second for each way of connecting: through the load balancer, to any
	// node, and to each node. The default is [DefaultRate], or as much more as Queues requires.
	Rate float64
	// Size is the size of a message in bytes.
	Size int
	// DrainTimeout is how long the consumers wait for another message at the end of a scenario, before the
	// missing messages count as lost. The default is two minutes.
	DrainTimeout time.Duration
	// AcceptLoss injects faults even if restarting a node discards messages of applications, such as transient
	// messages in classic queues.
	AcceptLoss bool
	// Speed is the speed of the machine from the report of an earlier run. The faults' time limits are extended
	// on a slow machine. By default, a first scenario measures the speed by restarting a node.
	Speed history.Speed

	// ReportDir, if it is set, receives the report as HTML, JSON and JUnit XML, and the scenarios' histories.
	ReportDir string
	// Progress, if it is set, receives the expected duration and the progress of each scenario.
	Progress io.Writer
}

// faultNamePattern matches the names that can be part of the name of a queue, a file and a subtest.
var faultNamePattern = regexp.MustCompile(`^[A-Za-z0-9_-]+$`)

// Validate returns an error that lists all invalid options. [Run] calls it before it does anything.
func (o Options) Validate() error {
	workload, err := o.workload()
	problems := []error{
		err, checkNotNegative("random", o.Random), checkNotNegative("duration", o.Duration),
		checkNotNegative("queues", o.Queues), checkNotNegative("size", o.Size),
		checkNotNegative("drain timeout", o.DrainTimeout),
	}
	reject := func(format string, args ...any) { problems = append(problems, fmt.Errorf(format, args...)) }

	minRate := traffic.MinRate(workload.Queue.Count)
	switch {
	case math.IsNaN(o.Rate) || o.Rate < 0 || o.Rate > maxRate:
		reject("rate %g: must be greater than 0 and at most %d messages per second", o.Rate, maxRate)
	case o.Rate > 0 && o.Rate < minRate:
		reject("rate %g is too low to detect a pause in each of %d queues: use a rate of at least %g, or fewer "+
			"queues", o.Rate, workload.Queue.Count, minRate)
	}
	if len(o.Faults) > 0 && o.Set != Basic {
		reject("both a set of faults and individual faults are selected: choose one of the two")
	}
	if o.Overlap != nil && (len(o.Faults) > 0 || o.Set != Basic || o.Random > 0) {
		reject("overlap chooses its own faults: do not select any others")
	}
	if o.Overlap != nil {
		problems = append(problems, checkNotNegative("overlap", *o.Overlap))
	}
	if o.Shrink && o.Overlap == nil {
		reject("shrink requires overlap, because it reduces a failing plan of overlapping faults")
	}
	for _, f := range o.Faults {
		if !faultNamePattern.MatchString(f.Name) {
			reject("fault %q needs a Name that consists of letters, digits, hyphens and underscores", f.Name)
		}
		if f.Inject == nil {
			reject("fault %q needs an Inject function", f.Name)
		}
	}
	return errors.Join(problems...)
}

func checkNotNegative[T int | time.Duration](option string, value T) error {
	if value < 0 {
		return fmt.Errorf("%s %v: must be at least 0", option, value)
	}
	return nil
}

// withDefaults returns the options with the defaults that do not depend on the stack.
func (o Options) withDefaults() Options {
	o.Rate = cmp.Or(o.Rate, max(DefaultRate, traffic.MinRate(o.Queues)))
	o.Size = cmp.Or(o.Size, DefaultSize)
	o.DrainTimeout = cmp.Or(o.DrainTimeout, scenario.DefaultLimits().Drain)
	if o.Progress == nil {
		o.Progress = io.Discard
	}
	if o.Overlap != nil {
		o.Duration = cmp.Or(o.Duration, DefaultOverlapDuration)
	}
	if o.Random > 0 && o.Set == Basic && len(o.Faults) == 0 {
		o.Set = All
	}
	// Faulty disks flip bits at random, so they need a seed too.
	usesFaultyDisks := o.Set == Storage ||
		slices.ContainsFunc(o.Faults, func(f fault.Fault) bool { return f.FaultyDisks })
	if o.Seed == 0 && (o.Random > 0 || o.Overlap != nil || usesFaultyDisks) {
		o.Seed = rand.Uint64N(maxSeed) + 1
	}
	return o
}

// workload returns the workload that Workload and Queues select.
func (o Options) workload() (traffic.Workload, error) {
	workload, err := traffic.FindWorkload(cmp.Or(o.Workload, traffic.DefaultWorkload().Name))
	if err != nil || o.Queues <= 0 {
		return workload, err
	}
	if workload.Queue.Count == 0 {
		return workload, errors.New("a number of queues requires the workload many-queues")
	}
	return traffic.ManyQueues(o.Queues), nil
}

func (o Options) progress() progress.Func { return progress.To(o.Progress) }

// withPrinter returns a copy of suite that prints its progress. total is the number of scenarios, or 0 if it
// is not known in advance.
func (o Options) withPrinter(suite scenario.Suite, total int) scenario.Suite {
	printer := scenario.NewPrinter(o.Progress, terminal.Is(o.Progress), total)
	suite.Runner.Progress = printer.Show
	suite.Done = printer.Done
	return suite
}
