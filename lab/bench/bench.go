// Package bench compares Warren with stock RabbitMQ settings, with plain amqp091-go and with go-rabbitmq.
//
// Each [Benchmark] measures several variants in the same run on the same machine, alternately and several
// times. The result contains the median and range of each metric, and the outcome of each [Target].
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
	// Repetitions is the number of times that each variant is measured.
	Repetitions int
	// LoadDuration is the duration of a throughput measurement.
	LoadDuration time.Duration
	// StressDuration is how long the false-alarms benchmark overloads the clusters in each repetition.
	StressDuration time.Duration
	// FaultDuration is how long a node is partitioned or frozen, and how long it stays killed in the benchmarks
	// with many queues or with temporary queues.
	FaultDuration time.Duration
	// Queues lists the queue counts that the many-queues benchmark measures. Faults is the subset of
	// ManyQueuesFaults that this benchmark injects.
	Queues []int
	Faults []string
	// Commands is the subset of [CommandNames] that the commands benchmark measures. If it is empty, all are.
	Commands []string
	// Scale multiplies the counts and durations of the commands and sizing benchmarks.
	Scale float64
	// ReportDir is the directory in which the results are saved.
	ReportDir string
}

// All returns all benchmarks in the order in which they run. Benchmarks that need the same stacks
// are adjacent.
func All(o Options) []Benchmark {
	return slices.Concat(throughputBenchmarks(), outages(), []Benchmark{
		temporaryQueues(), falseAlarms(), autoRepairs(), repairCPU(), commands(o), remoteHosts(),
		rollingDeployment(), queueTypes(), manyQueues(o), electionStorm(), fastProducer(o.Scale),
		recoveryTimes(o.Scale),
	})
}

// Bench runs benchmarks. It opens and deploys stacks when they are first needed.
type Bench struct {
	Options
	// Outputs returns the stack outputs of the running stack under test.
	Outputs func(context.Context) (topology.Outputs, error)
	// Tables receives the result table of each benchmark when the benchmark finishes.
	Tables io.Writer
	// Progress receives each value as soon as it has been measured.
	Progress progress.Func

	run            Run    // the results so far
	currentVariant string // the name of the variant being measured

	testedCluster *cluster.Cluster   // the stack under test
	scratch       *scratchStack      // the temporary stack, or nil if none is deployed
	onFaultyDisks []*cluster.Cluster // the clusters that the current benchmark has put on faulty disks
}

// Run runs the benchmarks in order, and then removes the temporary (scratch) stack if it deployed one. If
// a variant fails, the failure is recorded in the result and the run continues. Run only returns an error if
// ctx is cancelled or the results cannot be saved or printed.
func (b *Bench) Run(ctx context.Context, benchmarks []Benchmark) (Run, error) {
	defer b.closeTestedCluster()
	defer b.removeScratch(ctx)
	b.run = Run{Machine: describeMachine(), Started: time.Now()}
	if err := os.MkdirAll(b.ReportDir, 0o755); err != nil {
		return b.run, err
	}
	for i, benchmark := range benchmarks {
		b.logf("[%d/%d] %s", i+1, len(benchmarks), benchmark.Name)
		b.measure(ctx, benchmark)
		// Print the table even if saving fails, so that the measurements are not lost.
		err := errors.Join(b.save(), b.result().print(b.Tables), context.Cause(ctx))
		if err != nil {
			return b.run, err
		}
	}
	return b.run, nil
}

// measure measures the variants of a benchmark alternately, once per repetition.
func (b *Bench) measure(ctx context.Context, benchmark Benchmark) {
	b.run.Benchmarks = append(b.run.Benchmarks, Result{
		Name: benchmark.Name, Description: benchmark.Description, Metrics: benchmark.Metrics,
		Baseline: benchmark.Baseline, Repetitions: cmp.Or(benchmark.Repetitions, b.Repetitions),
		LoadAverage: loadAverage(), targets: benchmark.Targets,
	})
	result := b.result()
	began := time.Now()
	skipped := map[string]bool{}
	for range result.Repetitions {
		for _, variant := range benchmark.Variants {
			if skipped[variant.Name] || ctx.Err() != nil {
				continue
			}
			b.currentVariant = variant.Name
			// An error after ctx was cancelled is not a failure of the variant.
			switch err := variant.Measure(ctx, b); {
			case err == nil, ctx.Err() != nil:
			case errors.As(err, new(skipError)):
				skipped[variant.Name] = true
				b.record(Sample{Skipped: err.Error()})
			default:
				b.recordFailure(variant.Name, err)
				b.removeScratch(ctx) // The stack is in an unknown state after a failure.
			}
		}
	}
	b.unmountFaultyDisks(ctx)
	result.Duration = time.Since(began)
}

// skipError explains why a variant cannot be measured in this environment and how to fix that.
type skipError string

func (e skipError) Error() string { return string(e) }

// result returns the result of the benchmark that is currently running.
func (b *Bench) result() *Result { return &b.run.Benchmarks[len(b.run.Benchmarks)-1] }

// record adds a sample for the variant being measured. It prints and saves the sample immediately, so that
// the sample survives an interrupted run.
func (b *Bench) record(s Sample) {
	s.Row = cmp.Or(s.Row, b.currentVariant)
	b.result().add(s)
	b.logf("  %s: %s", s.Row, s.describe(b.result().Metrics))
	if err := b.save(); err != nil {
		b.logf("%v", err) // Run stops if saving fails again at the end of this benchmark.
	}
}

// recordFailure adds the error of a measurement to a row.
func (b *Bench) recordFailure(name string, err error) {
	row := b.result().findOrAddRow(name)
	row.Errors = append(row.Errors, err.Error())
	b.logf("  %s FAILED: %v", name, err)
}

func (b *Bench) save() error {
	b.result().checkTargets()
	b.run.Duration = time.Since(b.run.Started)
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
