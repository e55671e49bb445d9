package bench

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"warren/verify/report"
)

// These are the metrics of the commands benchmark, in addition to peakMemory.
var (
	warrenTime = Metric{Name: "Warren", Unit: Seconds}
	plainTime  = Metric{Name: "plain", Unit: Seconds}
	timeRatio  = Metric{Name: "ratio", Unit: Factor}
	plainTool  = Metric{Name: "plain alternative"} // It only has a text.
)

const (
	// growth is the ratio of the large size to the usual size.
	growth = 10
	// repeatedRounds is how often a command that is quick, or varies much, is measured in each repetition.
	repeatedRounds = 3
	// rowAgent is the row with the memory of the agents, which monitor all queues of the large size.
	rowAgent    = "an agent"
	stopCommand = "stop"
)

// commandSize is the size of the commands' input.
type commandSize struct {
	items, messages int
	isLarge         bool
}

// commandSizes returns the usual size and the large size.
func commandSizes(scale float64) (usual, large commandSize) {
	usual = commandSize{items: scaled(5, scale) * itemsPerTeam, messages: scaled(100, scale) * 100}
	return usual, commandSize{items: growth * usual.items, messages: growth * usual.messages, isLarge: true}
}

// input says what the work of a command depends on.
type input int

const (
	// ofItems means the number of definitions in the cluster or in the file.
	ofItems input = iota
	ofMessages
	// ofHead means the messages at the head of a long queue.
	ofHead
	// ofImage means whether Warren has tested the image before. It has for the large size.
	ofImage
)

func (i input) describe(size commandSize) string {
	switch {
	case i == ofItems:
		return report.Number(size.items) + " items"
	case i == ofMessages:
		return report.Number(size.messages) + " messages"
	case i == ofHead:
		return report.Number(size.head()) + " messages"
	case size.isLarge:
		return "tested image"
	}
	return "new image"
}

// head returns the number of messages that are looked at in a long queue. The management API closes the
// connection before it has read 10,000 messages of a quorum queue.
func (s commandSize) head() int { return s.messages / 100 }

// comparison is a command together with its plain alternative.
type comparison struct {
	// name selects the comparison on the command line, and begins the names of its rows.
	name, plain string
	input       input
	// limit is the highest acceptable ratio of Warren's time to the time of the plain alternative.
	limit float64
	// measure runs both sides once on a cluster that has all items, and checks their work. It is nil for the
	// comparisons in which each side needs a cluster of its own.
	measure func(*workbench, context.Context) (timing, error)
	// isRepeated is true if the comparison runs several times, and is judged by its median.
	isRepeated bool
}

// timing is one measurement of a comparison.
type timing struct {
	warren execution
	plain  time.Duration
}

// These comparisons have no measure function; see [workbench.compareAll].
var (
	upComparison      = comparison{name: "up", plain: "Docker's API", input: ofImage, limit: 2}
	declareComparison = comparison{name: "declare", plain: "import_definitions", limit: 1.2}
	downComparison    = comparison{name: "down", plain: "Docker's API", limit: 2}
)

// comparisons returns all comparisons, in the order in which Warren's sides run.
func comparisons() []comparison {
	quick := func(
		name, plain string, limit float64, measure func(*workbench, context.Context) (timing, error),
	) comparison {
		return comparison{name: name, plain: plain, limit: limit, measure: measure, isRepeated: true}
	}
	const export, unchanged, shovel = "export_definitions", "up without a change", "a shovel with confirms"
	const client = "pulumi stack output and amqp091-go"
	return []comparison{
		upComparison,
		declareComparison,
		quick("declare-policy", "set_policy", 2, (*workbench).declarePolicy),
		quick("declare-permission", "set_permissions", 2, (*workbench).declarePermission),
		quick("up-policy", unchanged, 1.3, (*workbench).deployPolicy),
		quick("up-permission", unchanged, 1.3, (*workbench).deployPermission),
		quick("declare-check", export, 2, (*workbench).checkDrift),
		quick("export-definitions", export, 2, (*workbench).exportDefinitions),
		quick("import", export, 2, (*workbench).importDefinitions),
		quick("status", "list_queues", 2, (*workbench).status),
		quick("doctor", "cluster_status, check_alarms and list_queues", 2, (*workbench).doctor),
		quick("logs", "docker logs of each container", 2, (*workbench).logs),
		quick("output", "pulumi stack output", 2, (*workbench).output),
		{name: "preview", plain: "pulumi preview --refresh", limit: 2, measure: (*workbench).preview},
		{name: stopCommand, plain: "a quorum check, drain and docker stop", limit: 2, measure: (*workbench).stop},
		{name: "start", plain: "docker start and rebalance", limit: 2, measure: (*workbench).start},
		{
			name: "move-queue", plain: shovel, input: ofMessages, limit: 1.25,
			measure: (*workbench).moveQueue, isRepeated: true,
		},
		{
			name: "dead-letters-list", plain: "pulumi stack output and the management API", input: ofHead, limit: 2,
			measure: (*workbench).listDeadLetters,
		},
		{
			name: "dead-letters-resend", plain: shovel, input: ofMessages, limit: 1.25,
			measure: (*workbench).resend, isRepeated: true,
		},
		{name: "consume", plain: client, input: ofMessages, limit: 2, measure: (*workbench).consume},
		{name: "produce", plain: client, input: ofMessages, limit: 2, measure: (*workbench).produce},
		{name: "backup", plain: "docker stop, cp and start", limit: 2, measure: (*workbench).backup},
		downComparison,
	}
}

// CommandNames returns the names that [Options.Commands] can contain.
func CommandNames() (names []string) {
	for _, c := range comparisons() {
		names = append(names, c.name)
	}
	return names
}

func (c comparison) row(size commandSize) string { return c.name + ", " + c.input.describe(size) }

func (c comparison) isSelected(o Options) bool {
	return len(o.Commands) == 0 || slices.Contains(o.Commands, c.name)
}

// commands compares each everyday command with its plain alternative, at two sizes.
func commands(o Options) Benchmark {
	usual, large := commandSizes(o.Scale)
	benchmark := Benchmark{
		Name: "commands",
		Description: fmt.Sprintf("Each warren command and its plain alternative take turns on a new "+
			"three-node cluster, at two sizes. Every %d items are 16 quorum queues, 8 classic queues, 8 exchanges, "+
			"64 bindings, 2 policies, a user and a permission. Messages have %d bytes. Names with an underscore are "+
			"commands of RabbitMQ's tools. The peak memory is that of warren and its child processes.",
			itemsPerTeam, commandMessageSize),
		Metrics: []Metric{warrenTime, plainTime, timeRatio, peakMemory, plainTool},
	}
	for _, variant := range []struct {
		name string
		size commandSize
	}{{"usual-size", usual}, {"large-size", large}} {
		measure := func(ctx context.Context, b *Bench) error { return b.measureCommands(ctx, variant.size) }
		benchmark.Variants = append(benchmark.Variants, Variant{Name: variant.name, Measure: measure})
	}
	for _, c := range comparisons() {
		if c.isSelected(o) {
			benchmark.Targets = append(benchmark.Targets, c.targets(usual, large)...)
		}
	}
	if len(o.Commands) == 0 {
		benchmark.Targets = append(benchmark.Targets,
			Target{Row: rowAgent + ", " + ofItems.describe(large), Metric: peakMemory.Name, AtMost: 100 << 20})
	}
	return benchmark
}

// targets returns the limit at both sizes, and requires that time and memory grow no faster than the input.
func (c comparison) targets(usual, large commandSize) []Target {
	targets := []Target{
		{Row: c.row(usual), Metric: timeRatio.Name, AtMost: c.limit},
		{Row: c.row(large), Metric: timeRatio.Name, AtMost: c.limit},
	}
	if c.input == ofImage {
		return targets
	}
	for _, m := range []Metric{warrenTime, peakMemory} {
		targets = append(targets, Target{Row: c.row(large), Metric: m.Name, Against: c.row(usual), AtMost: growth})
	}
	return targets
}

// sample returns the sample for a timing.
func (c comparison) sample(size commandSize, t timing) Sample {
	return Sample{
		Row: c.row(size),
		Values: map[string]float64{
			warrenTime.Name: t.warren.took.Seconds(),
			plainTime.Name:  t.plain.Seconds(),
			timeRatio.Name:  t.warren.took.Seconds() / t.plain.Seconds(),
			peakMemory.Name: t.warren.peakBytes,
		},
		Texts: map[string]string{plainTool.Name: c.plain},
	}
}

// timed returns how long the steps take, one after another.
func timed(steps ...func() error) (time.Duration, error) {
	began := time.Now()
	for _, step := range steps {
		if err := step(); err != nil {
			return 0, err
		}
	}
	return time.Since(began), nil
}

// expect returns an error unless a text appears in a program's output at least the given number of times.
func (e execution) expect(text string, times int) error {
	if found := strings.Count(e.stdout, text); found < times {
		return fmt.Errorf("the output contains %q %d times instead of %d:\n%.2000s", text, found, times, e.stdout)
	}
	return nil
}
