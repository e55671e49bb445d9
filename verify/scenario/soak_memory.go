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

// sampleEvery is the time between two looks at the memory.
const sampleEvery = 5 * time.Second

// harnessName is the name of this process in the report. The clients run in it.
const harnessName = "harness"

// memoryWatch looks at the memory of the cluster's containers and of this process until it is stopped.
type memoryWatch struct {
	cluster *cluster.Cluster
	began   time.Time
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu      sync.Mutex
	used    []report.Memory
	started []string // when the container of each was started last, as the engine writes it
}

func watchMemory(ctx context.Context, c *cluster.Cluster) *memoryWatch {
	ctx, cancel := context.WithCancel(ctx)
	w := &memoryWatch{cluster: c, began: time.Now(), cancel: cancel}
	for _, node := range c.Nodes() {
		w.used = append(w.used, report.Memory{Of: node.Name})
	}
	w.used = append(w.used, report.Memory{Of: "load balancer"}, report.Memory{Of: harnessName})
	w.started = make([]string, len(w.used))
	w.running.Go(func() {
		for {
			w.sample(ctx)
			if wait.Sleep(ctx, sampleEvery) != nil {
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

// sample takes one look. What does not run, or does not answer, has no sample.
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
		cached := stats.MemoryStats.Stats["total_inactive_file"] // control groups, version 1
		if cached == 0 {
			cached = stats.MemoryStats.Stats["inactive_file"]
		}
		w.add(i, inspected.State.StartedAt, stats.MemoryStats.Usage-min(cached, stats.MemoryStats.Usage))
	}
	if bytes, err := residentMemory(); err == nil {
		w.add(len(containers), "", bytes)
	}
}

func (w *memoryWatch) add(i int, started string, bytes uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := report.MemoryUsage{At: time.Since(w.began), Bytes: bytes}
	if n := len(w.used[i].Samples); n > 0 {
		now.Start = w.used[i].Samples[n-1].Start
		if started != w.started[i] {
			now.Start++
		}
	}
	w.started[i] = started
	w.used[i].Samples = append(w.used[i].Samples, now)
}

// usage is what was seen so far.
func (w *memoryWatch) usage() []report.Memory {
	w.mu.Lock()
	defer w.mu.Unlock()
	used := slices.Clone(w.used)
	for i := range used {
		used[i].Samples = slices.Clone(used[i].Samples)
	}
	return used
}

// residentMemory is how much memory of the machine this process uses.
func residentMemory() (uint64, error) {
	const file = "/proc/self/statm"
	text, err := os.ReadFile(file)
	if err != nil {
		return 0, fmt.Errorf("memory of this process: %w", err)
	}
	fields := strings.Fields(string(text))
	if len(fields) < 2 {
		return 0, fmt.Errorf("memory of this process: %s holds %q", file, text)
	}
	pages, err := strconv.ParseUint(fields[1], 10, 64)
	if err != nil {
		return 0, fmt.Errorf("memory of this process: %s: %w", file, err)
	}
	return pages * uint64(os.Getpagesize()), nil
}

const (
	// memorySlack is the growth that is put down to chance.
	memorySlack = 64 << 20
	// mostGrowth is how many times what was used at first may be used in the end, on top of slack.
	mostGrowth = 1.25
	// minWatchTime is how long it takes to tell growth from a busy moment. A node has booted when a quarter of
	// that is over.
	minWatchTime = 8 * time.Minute
	// minSamples is how many samples it takes.
	minSamples = 20
)

// enoughSamples reports whether samples show whether memory grows.
func enoughSamples(samples []report.MemoryUsage) bool {
	n := len(samples)
	return n >= minSamples && samples[n-1].At-samples[0].At >= minWatchTime
}

// growth says whose memory grew from the second quarter of its time to the last. It compares the least that
// was used in each: what traffic needs for the time being comes and goes, and what leaks stays. The first
// quarter does not count, because caches fill in it. Each start of a container is judged by itself. A short
// time is not judged.
func growth(used []report.Memory) []string {
	var grown []string
	for _, m := range used {
		for _, samples := range byStart(m.Samples) {
			if !enoughSamples(samples) {
				continue
			}
			n := len(samples)
			before, after := minUsage(samples[n/4:n/2]), minUsage(samples[3*n/4:])
			if float64(after) > mostGrowth*float64(before)+memorySlack {
				grown = append(grown, fmt.Sprintf("The memory of %s grew from %d MiB to %d MiB.", m.Of, before>>20,
					after>>20))
			}
		}
	}
	return grown
}

// unjudged says whose memory growth has never judged; empty if nobody's.
func unjudged(used []report.Memory) string {
	var names []string
	for _, m := range used {
		if !slices.ContainsFunc(byStart(m.Samples), enoughSamples) {
			names = append(names, m.Of)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("It is not known whether the memory of these grows, because none of them was watched "+
		"for %s without a restart: %s.", minWatchTime, strings.Join(names, ", "))
}

// judgeMemory says what is wrong with the use of memory, and what else there is to say. Somebody whose memory
// was never judged is a problem only if there was the time for it.
func judgeMemory(used []report.Memory, hadTime bool) (problems, notes []string) {
	isUnknown := func(m report.Memory) bool { return m.Of != harnessName && len(m.Samples) == 0 }
	if known := slices.DeleteFunc(slices.Clone(used), isUnknown); len(known) == 1 && known[0].Of == harnessName {
		used = known
		notes = append(notes, "The engine does not tell how much memory its containers use.")
	}
	problems = growth(used)
	if text := unjudged(used); text != "" && hadTime {
		problems = append(problems, text)
	} else if text != "" {
		notes = append(notes, text)
	}
	return problems, notes
}

// byStart splits samples where their container was started again.
func byStart(samples []report.MemoryUsage) [][]report.MemoryUsage {
	var starts [][]report.MemoryUsage
	first := 0
	for i := range samples {
		if i+1 == len(samples) || samples[i+1].Start != samples[i].Start {
			starts = append(starts, samples[first:i+1])
			first = i + 1
		}
	}
	return starts
}

func minUsage(samples []report.MemoryUsage) uint64 {
	return slices.MinFunc(samples, func(a, b report.MemoryUsage) int {
		return int(int64(a.Bytes) - int64(b.Bytes))
	}).Bytes
}
