// Package bench compares Warren with stock settings, with bare amqp091-go and with go-rabbitmq. All sides of
// a comparison are measured in one run on the same machine, in turns and several times. The result is the
// median with the spread around it, and whether the comparison's claims hold.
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

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// Options are what a user may choose.
type Options struct {
	// Repetitions is how often each side is measured.
	Repetitions int
	// LoadTime is how long a load is measured, AlarmTime how long clusters are watched for false alarms.
	LoadTime, AlarmTime time.Duration
	// Cut is how long a leader is cut off from its peers, or a fault lasts among many queues.
	Cut time.Duration
	// Queues are the numbers of queues of many-queues, and Faults those of ManyQueuesFaults that it plays.
	Queues []int
	Faults []string
	// Scale multiplies the numbers of messages, connections and queues of sizes.
	Scale float64
	// Report is the folder that the results are saved in.
	Report string
}

// Comparisons returns all comparisons, in the order in which they are run. Those that need the same stacks
// follow each other.
func Comparisons(o Options) []Comparison {
	return slices.Concat(throughput(), outages(), []Comparison{
		falseAlarms(), startup(), deployments(), queueTypes(), manyQueues(o), repairs(o.Scale), statusCost(o.Scale),
	})
}

// Bench runs comparisons. It opens and deploys stacks when they are first needed.
type Bench struct {
	Options
	// Outputs returns those of the running stack under test.
	Outputs func(context.Context) (topology.Outputs, error)
	// Tables gets the table of each comparison when that ends, and Progress every value as it is measured.
	Tables, Progress io.Writer

	run  Run
	side string // which is being measured

	target  *cluster.Cluster // the stack under test
	release func()           // ends the claim on it
	scratch *scratchStack
}

// Run runs the comparisons one after the other, and removes the stack that it has deployed. What goes wrong
// with one side is in the result, and the rest goes on. The error is of the end of ctx, or of saving.
func (b *Bench) Run(ctx context.Context, comparisons []Comparison) (Run, error) {
	defer b.closeTarget()
	defer b.removeScratch(ctx)
	b.run = Run{Machine: describeMachine(), Started: time.Now()}
	if err := os.MkdirAll(b.Report, 0o755); err != nil {
		return b.run, err
	}
	for i, c := range comparisons {
		b.logf("[%d/%d] %s", i+1, len(comparisons), c.Name)
		b.compare(ctx, c)
		err := errors.Join(b.save(), b.result().print(b.Tables), context.Cause(ctx))
		if err != nil {
			return b.run, err
		}
	}
	return b.run, nil
}

// compare measures the sides of a comparison in turns.
func (b *Bench) compare(ctx context.Context, c Comparison) {
	b.run.Comparisons = append(b.run.Comparisons, Result{
		Name: c.Name, Shows: c.Shows, Metrics: c.Metrics, Repetitions: b.Repetitions, Load: loadAverage(),
		claims: c.Claims,
	})
	result, began := b.result(), time.Now()
	if c.Once {
		result.Repetitions = 1
	}
	skipped := map[string]bool{}
	for range result.Repetitions {
		for _, side := range c.Sides {
			if skipped[side.Name] || ctx.Err() != nil {
				continue
			}
			b.side = side.Name
			switch err := side.Measure(ctx, b); {
			case err == nil, ctx.Err() != nil:
			case errors.As(err, new(skipError)):
				skipped[side.Name] = true
				b.record(Sample{Missing: err.Error()})
			default:
				row := result.row(side.Name)
				row.Errors = append(row.Errors, err.Error())
				b.logf("  %s FAILED: %v", side.Name, err)
				b.removeScratch(ctx) // nobody knows what state it is in
			}
		}
	}
	result.Took = time.Since(began)
}

// skipError says why a side can't be measured here, although nothing has failed, and what to do about it.
type skipError string

func (e skipError) Error() string { return string(e) }

// result returns that of the comparison which is being run.
func (b *Bench) result() *Result { return &b.run.Comparisons[len(b.run.Comparisons)-1] }

// record adds a sample of the side that is being measured. It is shown and saved at once, so that a run which
// is cut short keeps it.
func (b *Bench) record(s Sample) {
	s.Row = cmp.Or(s.Row, b.side)
	b.result().add(s)
	b.logf("  %s: %s", s.Row, s.describe(b.result().Metrics))
	if err := b.save(); err != nil {
		b.logf("%v", err) // the run ends if it fails again after this comparison
	}
}

func (b *Bench) save() error {
	b.result().conclude()
	b.run.Took = time.Since(b.run.Started)
	return b.run.write(b.Report)
}

func (b *Bench) logf(format string, args ...any) {
	fmt.Fprintln(b.Progress, time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// cleanUp takes something away, also when ctx has ended.
func (b *Bench) cleanUp(ctx context.Context, remove func(context.Context) error) {
	const timeout = 3 * time.Minute
	if err := wait.AtMost(context.WithoutCancel(ctx), timeout, remove); err != nil {
		b.logf("clean up: %v", err)
	}
}
