// Package bench compares Warren with stock RabbitMQ settings, with plain amqp091-go and with go-rabbitmq.
//
// Each benchmark is a [Comparison] of several variants, called sides. All sides are measured in the same
// run on the same machine, alternately and several times. The result contains the median and range of each
// metric, and shows whether the comparison meets its performance targets (see [Claim]).
package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"warren/internal/progress"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// Options contains the settings that the user can choose on the command line.
type Options struct {
	// Repetitions is the number of times that each side is measured.
	Repetitions int
	// LoadTime is the duration of a throughput measurement. AlarmTime is how long the clusters are watched for
	// false alarms.
	LoadTime, AlarmTime time.Duration
	// FaultDuration is how long a leader is isolated from its peers in the outage comparisons, and how long
	// each fault lasts in the many-queues comparison.
	FaultDuration time.Duration
	// Queues lists the queue counts that the many-queues comparison measures. Faults is the subset of
	// ManyQueuesFaults that this comparison injects.
	Queues []int
	Faults []string
	// Scale multiplies the message, connection and queue counts of the comparisons that measure several sizes:
	// repairTimes and statusCost.
	Scale float64
	// ReportDir is the directory in which the results are saved.
	ReportDir string
}

// Comparisons returns all comparisons in the order in which they run. Comparisons that need the same stacks
// are adjacent.
func Comparisons(o Options) []Comparison {
	return slices.Concat(throughputComparisons(), outages(), []Comparison{
		falseAlarms(), autoRepairs(), repairCPU(), startup(), remoteHosts(), deployments(), queueTypes(),
		manyQueues(o), repairTimes(o.Scale), statusCost(o.Scale),
	})
}

// Bench runs comparisons. It opens and deploys stacks when they are first needed.
type Bench struct {
	Options
	// Outputs returns the stack outputs of the running stack under test.
	Outputs func(context.Context) (topology.Outputs, error)
	// Tables receives the result table of each comparison when the comparison finishes.
	Tables io.Writer
	// Progress receives each value as soon as it has been measured.
	Progress progress.Func

	run         Run    // the results so far
	currentSide string // the name of the side being measured

	testedCluster *cluster.Cluster   // the stack under test
	scratch       *scratchStack      // the temporary stack, or nil if none is deployed
	onFaultyDisks []*cluster.Cluster // the clusters that the current comparison has put on faulty disks
}

// Run runs the comparisons in order, and then removes the temporary (scratch) stack if it deployed one. If
// a side fails, the failure is recorded in the result and the run continues. Run only returns an error if
// ctx is cancelled or the results cannot be saved or printed.
func (b *Bench) Run(ctx context.Context, comparisons []Comparison) (Run, error) {
	defer b.closeTestedCluster()
	defer b.removeScratch(ctx)
	b.run = Run{Machine: describeMachine(), Started: time.Now()}
	if err := os.MkdirAll(b.ReportDir, 0o755); err != nil {
		return b.run, err
	}
	for i, c := range comparisons {
		b.logf("[%d/%d] %s", i+1, len(comparisons), c.Name)
		b.compare(ctx, c)
		// Print the table even if saving fails, so that the measurements are not lost.
		err := errors.Join(b.save(), b.result().print(b.Tables), context.Cause(ctx))
		if err != nil {
			return b.run, err
		}
	}
	return b.run, nil
}

// compare measures the sides of a comparison alternately, once per repetition.
func (b *Bench) compare(ctx context.Context, c Comparison) {
	b.run.Comparisons = append(b.run.Comparisons, Result{
		Name: c.Name, Description: c.Description, Metrics: c.Metrics, NoRatios: c.NoRatios,
		Repetitions: cmp.Or(c.Repetitions, b.Repetitions), Load: loadAverage(), claims: c.Claims,
	})
	result := b.result()
	began := time.Now()
	skipped := map[string]bool{}
	for range result.Repetitions {
		for _, side := range c.Sides {
			if skipped[side.Name] || ctx.Err() != nil {
				continue
			}
			b.currentSide = side.Name
			// An error after ctx was cancelled is not a failure of the side.
			switch err := side.Measure(ctx, b); {
			case err == nil, ctx.Err() != nil:
			case errors.As(err, new(skipError)):
				skipped[side.Name] = true
				b.record(Sample{Missing: err.Error()})
			default:
				row := result.findOrAddRow(side.Name)
				row.Errors = append(row.Errors, err.Error())
				b.logf("  %s FAILED: %v", side.Name, err)
				b.removeScratch(ctx) // The stack is in an unknown state after a failure.
			}
		}
	}
	b.unmountFaultyDisks(ctx)
	result.Took = time.Since(began)
}

// skipError explains why a side cannot be measured in this environment and how to fix that. It does not
// count as a failure.
type skipError string

func (e skipError) Error() string { return string(e) }

// result returns the result of the comparison that is currently running.
func (b *Bench) result() *Result { return &b.run.Comparisons[len(b.run.Comparisons)-1] }

// record adds a sample for the side being measured. It prints and saves the sample immediately, so that the
// sample survives an interrupted run.
func (b *Bench) record(s Sample) {
	s.Row = cmp.Or(s.Row, b.currentSide)
	b.result().add(s)
	b.logf("  %s: %s", s.Row, s.describe(b.result().Metrics))
	if err := b.save(); err != nil {
		b.logf("%v", err) // Run stops if saving fails again at the end of this comparison.
	}
}

func (b *Bench) save() error {
	b.result().finalize()
	b.run.Took = time.Since(b.run.Started)
	return b.run.write(b.ReportDir)
}

// logf reports a line of progress, prefixed with the time of day.
func (b *Bench) logf(format string, args ...any) {
	b.Progress.Printf("%s %s", time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// cleanUp calls remove even if ctx has been cancelled, and logs any error.
func (b *Bench) cleanUp(ctx context.Context, remove func(context.Context) error) {
	const timeout = 3 * time.Minute
	if err := wait.WithTimeout(context.WithoutCancel(ctx), timeout, remove); err != nil {
		b.logf("cleanup failed: %v", err)
	}
}
