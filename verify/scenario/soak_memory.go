package scenario

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/verify/report"
)

// sampleInterval is the time between two memory samples.
const sampleInterval = 5 * time.Second

// harnessName is the name of this process in the report. The clients run in this process.
const harnessName = "harness"

// memoryWatch samples the memory usage of the cluster's containers and of this process until it is stopped.
type memoryWatch struct {
	cluster *cluster.Cluster
	began   time.Time
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu sync.Mutex
	// series contains the samples of each node, then of the load balancer, and last of this process.
	series     []report.Memory
	startTimes []string // the last start time of each container, as reported by Docker
}

func watchMemory(ctx context.Context, c *cluster.Cluster) *memoryWatch {
	ctx, cancel := context.WithCancel(ctx)
	w := &memoryWatch{cluster: c, began: time.Now(), cancel: cancel}
	for _, node := range c.Nodes() {
		w.series = append(w.series, report.Memory{Name: node.Name})
	}
	w.series = append(w.series, report.Memory{Name: "load balancer"}, report.Memory{Name: harnessName})
	w.startTimes = make([]string, len(w.series))
	w.running.Go(func() {
		for {
			w.sample(ctx)
			if wait.Sleep(ctx, sampleInterval) != nil {
				return
			}
		}
	})
	return w
}

func (w *memoryWatch) stop() {
	w.cancel()
	w.running.Wait()
}

// sample takes one sample of each container and of this process. It skips containers that are not running
// or cannot be queried. A container's sample excludes its inactive file cache.
func (w *memoryWatch) sample(ctx context.Context) {
	var containers []string
	for _, node := range w.cluster.Nodes() {
		containers = append(containers, node.Container)
	}
	containers = append(containers, w.cluster.Outputs().LoadBalancer.Container)
	for i, name := range containers {
		inspected, err := w.cluster.Inspect(ctx, name)
		if err != nil {
			continue
		}
		stats, err := w.cluster.DockerOf(name).Stats(ctx, name)
		if err != nil || stats.MemoryStats.Usage == 0 {
			continue
		}
		cached := stats.MemoryStats.Stats["total_inactive_file"] // cgroups v1
		if cached == 0 {
			cached = stats.MemoryStats.Stats["inactive_file"]
		}
		w.add(i, inspected.State.StartedAt, stats.MemoryStats.Usage-min(cached, stats.MemoryStats.Usage))
	}
	if bytes, err := residentMemory(); err == nil {
		w.add(len(containers), "", bytes)
	}
}

// add appends a sample to w.series[i]. It counts a restart if the container's start time has changed since
// the previous sample.
func (w *memoryWatch) add(i int, startTime string, bytes uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	sample := report.MemoryUsage{At: time.Since(w.began), Bytes: bytes}
	if n := len(w.series[i].Samples); n > 0 {
		sample.Restarts = w.series[i].Samples[n-1].Restarts
		if startTime != w.startTimes[i] {
			sample.Restarts++
		}
	}
	w.startTimes[i] = startTime
	w.series[i].Samples = append(w.series[i].Samples, sample)
}

// usage returns a copy of the samples taken so far.
func (w *memoryWatch) usage() []report.Memory {
	w.mu.Lock()
	defer w.mu.Unlock()
	series := slices.Clone(w.series)
	for i := range series {
		series[i].Samples = slices.Clone(series[i].Samples)
	}
	return series
}

// residentMemory returns the resident set size of this process, in bytes.
func residentMemory() (uint64, error) {
	const file = "/proc/self/statm"
	text, err := os.ReadFile(file)
	if err != nil {
		return 0, fmt.Errorf("reading the memory usage of this process: %w", err)
	}
	fields := strings.Fields(string(text))
	if len(fields) < 2 {
		return 0, fmt.Errorf("reading the memory usage of this process: %s contains %q", file, text)
	}
	pages, err := strconv.ParseUint(fields[1], 10, 64)
	if err != nil {
		return 0, fmt.Errorf("reading the memory usage of this process: %s: %w", file, err)
	}
	return pages * uint64(os.Getpagesize()), nil
}

const (
	// memorySlack is the growth, in bytes, that is treated as noise.
	memorySlack = 64 << 20
	// maxGrowthFactor is the factor by which memory usage may grow, in addition to memorySlack.
	maxGrowthFactor = 1.25
	// minWatchTime is how long it takes to distinguish growth from a temporary peak. A node finishes booting
	// within the first quarter of this time.
	minWatchTime = 8 * time.Minute
	// minSamples is the minimum number of samples needed to detect growth.
	minSamples = 20
)

// enoughSamples reports whether there are enough samples, over a long enough time, to detect growth.
func enoughSamples(samples []report.MemoryUsage) bool {
	n := len(samples)
	return n >= minSamples && samples[n-1].At-samples[0].At >= minWatchTime
}

// findGrowth returns a message for each process whose memory usage grew between the second quarter and the
// last quarter of its samples. It compares the minima of these two quarters, because memory that traffic
// uses temporarily is freed again, whereas leaked memory is not. The first quarter is ignored, because
// caches are still filling. Each period between two restarts is checked separately, and periods that are
// too short are skipped.
func findGrowth(series []report.Memory) []string {
	var problems []string
	for _, m := range series {
		for _, samples := range splitAtRestarts(m.Samples) {
			if !enoughSamples(samples) {
				continue
			}
			n := len(samples)
			before := minUsage(samples[n/4 : n/2])
			after := minUsage(samples[3*n/4:])
			if float64(after) > maxGrowthFactor*float64(before)+memorySlack {
				problems = append(problems,
					fmt.Sprintf("The memory of %s grew from %d MiB to %d MiB.", m.Name, before>>20, after>>20))
			}
		}
	}
	return problems
}

// describeUnchecked returns a message that lists the processes that findGrowth could never check. It is
// empty if there are none.
func describeUnchecked(series []report.Memory) string {
	var names []string
	for _, m := range series {
		if !slices.ContainsFunc(splitAtRestarts(m.Samples), enoughSamples) {
			names = append(names, m.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("Memory growth could not be checked for the following, because they were never "+
		"monitored for %s without a restart: %s.", minWatchTime, strings.Join(names, ", "))
}

// checkMemory returns the problems with memory usage, and notes that do not fail the run. A process that
// could not be checked is a problem if hadEnoughTime is true, which means that the soak test ran without
// restarts for long enough to check every process. Otherwise it is only a note.
func checkMemory(series []report.Memory, hadEnoughTime bool) (problems, notes []string) {
	// If no container has any samples, the engine does not report memory usage. Check only this process then.
	hasNoSamples := func(m report.Memory) bool { return m.Name != harnessName && len(m.Samples) == 0 }
	sampled := slices.DeleteFunc(slices.Clone(series), hasNoSamples)
	if len(sampled) == 1 && sampled[0].Name == harnessName {
		series = sampled
		notes = append(notes, "The Docker engine does not report the memory usage of its containers.")
	}

	problems = findGrowth(series)
	if message := describeUnchecked(series); message != "" {
		if hadEnoughTime {
			problems = append(problems, message)
		} else {
			notes = append(notes, message)
		}
	}
	return problems, notes
}

// splitAtRestarts splits samples at each restart of their container.
func splitAtRestarts(samples []report.MemoryUsage) [][]report.MemoryUsage {
	var periods [][]report.MemoryUsage
	first := 0
	for i := range samples {
		if i+1 == len(samples) || samples[i+1].Restarts != samples[i].Restarts {
			periods = append(periods, samples[first:i+1])
			first = i + 1
		}
	}
	return periods
}

func minUsage(samples []report.MemoryUsage) uint64 {
	return slices.MinFunc(samples, func(a, b report.MemoryUsage) int {
		return int(int64(a.Bytes) - int64(b.Bytes))
	}).Bytes
}
