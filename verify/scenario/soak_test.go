package scenario

import (
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
	"warren/verify/traffic"
)

// memorySeries returns 100 samples, whose values in MiB are computed by a function of the index.
func memorySeries(name string, mebibytes func(i int) int) report.Memory {
	m := report.Memory{Name: name}
	for i := range 100 {
		m.Samples = append(m.Samples, report.MemoryUsage{
			At: time.Duration(i) * sampleInterval, Bytes: uint64(mebibytes(i)) << 20})
	}
	return m
}

func TestGrowth(t *testing.T) {
	// None of these series is a leak: usage is constant, fluctuates, levels off, or grows by less than
	// memorySlack. "harness" is the process that runs the soak test and its clients.
	assert.Empty(t, findGrowth([]report.Memory{
		memorySeries("rabbit1", func(int) int { return 400 }),
		memorySeries("rabbit2", func(i int) int { return 300 + 200*(i%5) }), // fluctuates
		memorySeries("rabbit3", func(i int) int { return min(100+20*i, 600) }),
		memorySeries("harness", func(i int) int { return 100 + i/2 }),
	}))
	// These series leak. findGrowth compares the minimum of samples 25 to 49 with the minimum of samples 75 to
	// 99.
	assert.Equal(t, []string{
		"The memory of rabbit1 grew from 225 MiB to 475 MiB.",
		"The memory of harness grew from 100 MiB to 300 MiB.",
	}, findGrowth([]report.Memory{
		memorySeries("rabbit1", func(i int) int { return 100 + 5*i + 200*(i%5) }),
		memorySeries("harness", func(i int) int { return 100 + 200*(i/70) }),
	}))
	few := []report.MemoryUsage{{Bytes: 1}, {Bytes: 1 << 40}}
	assert.Empty(t, findGrowth([]report.Memory{{Name: "harness", Samples: few}}),
		"there are too few samples")
}

// A node that has just booted uses little memory, regardless of how much it used before. Comparing samples
// across a restart could therefore show a leak that does not exist, or hide a real leak.
func TestPeriodsBetweenRestartsAreCheckedSeparately(t *testing.T) {
	withRestart := func(m report.Memory, index int) report.Memory {
		for i := range m.Samples[index:] {
			m.Samples[index+i].Restarts++
		}
		return m
	}
	// The node's usage rises from 150 to 450 MiB after each boot, and the node restarts at sample 45.
	restarted := withRestart(memorySeries("rabbit1", func(i int) int {
		if i >= 45 {
			i -= 45
		}
		return 150 + 10*min(i, 30)
	}), 45)
	assert.Empty(t, findGrowth([]report.Memory{restarted}),
		"a restart in the second quarter must not look like growth")

	leaking := memorySeries("rabbit2", func(i int) int { return 300 + 5*i })
	leaking.Samples = append(leaking.Samples, memorySeries("", func(int) int { return 150 }).Samples[:20]...)
	assert.Equal(t, []string{"The memory of rabbit2 grew from 425 MiB to 675 MiB."},
		findGrowth([]report.Memory{withRestart(leaking, 100)}), "a restart at the end must not hide the growth")
}

// A container that restarts repeatedly frees its memory each time, so a leak cannot be detected.
func TestUncheckedMemoryIsReported(t *testing.T) {
	balancer := memorySeries("load balancer", func(i int) int { return 100 + 10*i })
	for i := range balancer.Samples {
		balancer.Samples[i].Restarts = i / 25
	}
	series := []report.Memory{memorySeries("rabbit1", func(int) int { return 400 }), balancer, {Name: "rabbit2"}}
	// hadEnoughTime says whether the soak test ran without restarts for long enough to check every
	// process. If it did not, an unchecked process is only a note. If it did, the same text is a problem.
	problems, notes := checkMemory(series, false)
	assert.Empty(t, problems, "the soak was too short")
	require.Len(t, notes, 1)
	assert.Contains(t, notes[0], "without a restart: load balancer, rabbit2.")

	problems, longSoakNotes := checkMemory(series, true)
	assert.Equal(t, notes, problems)
	assert.Empty(t, longSoakNotes)

	problems, notes = checkMemory(series[:1], true)
	assert.Empty(t, problems)
	assert.Empty(t, notes)
}

// On some kernels, Docker cannot report the memory usage of containers. That must not fail the run.
func TestMissingMemoryStatsAreOnlyANote(t *testing.T) {
	series := []report.Memory{
		{Name: "rabbit1"}, {Name: "load balancer"}, memorySeries(harnessName, func(int) int { return 400 })}
	problems, notes := checkMemory(series, true)
	assert.Empty(t, problems)
	assert.Equal(t, []string{"The Docker engine does not report the memory usage of its containers."}, notes)
}

// A long soak test ends with calm rounds, in which no container is restarted, so that a memory leak can
// show. They take up the last quarter of the test, but at least 15 minutes.
func TestLongSoaksEndWithCalmRounds(t *testing.T) {
	for length, calmFrom := range map[time.Duration]time.Duration{
		30 * time.Minute: 15 * time.Minute, time.Hour: 45 * time.Minute, 8 * time.Hour: 6 * time.Hour,
	} {
		cfg := SoakConfig{Duration: length, Workloads: traffic.Workloads()[:1]}
		roundNameAt := func(after time.Duration) string {
			killing := Schedule{{Fault: "node-killed", Node: "rabbit1"}}
			return cfg.round(FromSchedule("overlap-0", killing), 0, after).Name
		}
		assert.Equal(t, "overlap-0-quorum", roundNameAt(calmFrom-time.Second), length)
		assert.Equal(t, "calm-0-quorum", roundNameAt(calmFrom), length)
		assert.Equal(t, "calm-0-quorum", roundNameAt(length), length)
	}
	// A soak test of less than 30 minutes has no calm rounds.
	assert.False(t, SoakConfig{Duration: 29 * time.Minute}.isCalm(29*time.Minute))
}

func TestCalmRoundsAreTimed(t *testing.T) {
	var rounds []report.Scenario
	began := time.Now()
	for i, name := range []string{"overlap-1-quorum", "overlap-2-stream", "calm-3-overflow", "calm-4-quorum"} {
		rounds = append(rounds, report.Scenario{
			Name: name, Started: began.Add(time.Duration(i) * time.Hour), Duration: 50 * time.Minute})
	}
	assert.Zero(t, calmTime(rounds[:2]))
	assert.Equal(t, 50*time.Minute, calmTime(rounds[:3]))
	// The time runs from the start of the first calm round to the end of the last one: 60 + 50 minutes.
	assert.Equal(t, 110*time.Minute, calmTime(rounds))
}

// A calm round keeps the schedule of faults that was generated for it, but replaces each fault that
// restarts a container with a similar fault that does not.
func TestCalmRoundsRestartNothing(t *testing.T) {
	plan := func(faults ...string) (p Schedule) {
		for i, f := range faults {
			p = append(p, Entry{Fault: f, From: time.Duration(i), To: time.Minute})
		}
		return p
	}
	var all []string
	for _, f := range fault.Overlapping() {
		all = append(all, f.Name)
	}
	original := FromSchedule("overlap-9", plan(all...))
	original.Plan.MaxImpaired = 2
	calm := withoutRestarts(original)
	assert.Equal(t, "calm-9", calm.Name)
	assert.Equal(t, 2, calm.Plan.MaxImpaired)
	require.Len(t, calm.Plan.Schedule, len(all))
	for i, entry := range calm.Plan.Schedule {
		assert.NotRegexp(t, "killed|out-of-memory", entry.Fault)
		assert.NotContains(t, calm.Description, "killed")
		before, err := fault.Find(all[i])
		require.NoError(t, err)
		after, err := fault.Find(entry.Fault)
		require.NoError(t, err)
		assert.Equal(t, before.Overlap.OnNode, after.Overlap.OnNode, entry.Fault)
		assert.Equal(t, before.Overlap.Group, after.Overlap.Group, entry.Fault)
		assert.Equal(t, time.Duration(i), entry.From)
	}
}

func TestRestartsAreCounted(t *testing.T) {
	w := memoryWatch{series: make([]report.Memory, 1), startTimes: make([]string, 1)}
	// Each sample comes with the container's start time. A new start time means that the container has
	// restarted.
	for _, started := range []string{"12:00", "12:00", "12:07", "12:07", "12:09"} {
		w.add(0, started, 1)
	}
	var restarts []int
	for _, s := range w.usage()[0].Samples {
		restarts = append(restarts, s.Restarts)
	}
	assert.Equal(t, []int{0, 0, 1, 1, 2}, restarts)
}

func TestMemoryOfThisProcess(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("on other systems, a soak test reports its own memory as not checked")
	}
	bytes, err := residentMemory()
	require.NoError(t, err)
	assert.Greater(t, bytes, uint64(1<<20))
	assert.Less(t, bytes, uint64(1<<34))
}

func TestRoundsEndAtTheDeadline(t *testing.T) {
	var seeds []uint64
	generate := func(seed uint64) (Scenario, bool) {
		seeds = append(seeds, seed)
		return Scenario{}, true
	}
	for range rounds(time.Now().Add(-time.Hour), 7, generate) {
	}
	assert.Equal(t, []uint64{7}, seeds, "the first round always runs")
	seeds = nil
	n := 0
	for range rounds(time.Now().Add(time.Hour), 7, generate) {
		n++
		if n == 3 {
			break
		}
	}
	assert.Equal(t, []uint64{7, 8, 9}, seeds)
}

func TestRoundsTakeTheWorkloadsInTurn(t *testing.T) {
	cfg := SoakConfig{Seed: 7, Workloads: availableWorkloads("4.3")}
	assert.Equal(t, traffic.Workloads(), cfg.Workloads)
	for n := range 2 * len(cfg.Workloads) {
		want := cfg.Workloads[n%len(cfg.Workloads)]
		round := cfg.round(Scenario{Name: "overlap", Description: "A plan."}, cfg.Seed+uint64(n), 0)
		assert.Equal(t, "overlap-"+want.Name, round.Name)
		assert.Equal(t, want.String()+" A plan.", round.Description)
		assert.Equal(t, want, round.Env.(StackEnv).Traffic.Workload)
		assert.Equal(t, want.Queue, round.Env.(StackEnv).Queue)
	}
	for _, w := range availableWorkloads("3.10") {
		assert.NoError(t, w.CheckSupported("3.10"))
	}
	assert.Less(t, len(availableWorkloads("3.10")), len(cfg.Workloads), "some workloads need a newer series")
}

// The clients run in the same process that keeps the report in memory. If the report grew with every round,
// that growth would be mistaken for a memory leak in the clients.
func TestDetailsOfPassedRoundsAreDropped(t *testing.T) {
	passed := report.Scenario{Name: "round", Chart: &report.Chart{}, Events: make([]history.Event, 9),
		Logs: make([]report.Log, 4), HistoryFile: "history/round.jsonl.gz"}
	failed := passed
	failed.Error = "the cluster did not recover"
	rounds := []report.Scenario{passed, failed}
	dropDetails(rounds)
	assert.Equal(t, []report.Scenario{{Name: passed.Name, HistoryFile: passed.HistoryFile}, failed}, rounds)
}
