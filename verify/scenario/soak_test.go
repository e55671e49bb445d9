package scenario

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
	"warren/verify/traffic"
)

// memory is what is used at each of a hundred moments.
func memory(of string, mebibytes func(i int) int) report.Memory {
	m := report.Memory{Of: of}
	for i := range 100 {
		m.Samples = append(m.Samples, report.MemoryUsage{
			At: time.Duration(i) * sampleEvery, Bytes: uint64(mebibytes(i)) << 20})
	}
	return m
}

func TestGrowth(t *testing.T) {
	assert.Empty(t, growth([]report.Memory{
		memory("rabbit1", func(int) int { return 400 }),
		memory("rabbit2", func(i int) int { return 300 + 200*(i%5) }), // comes and goes
		memory("rabbit3", func(i int) int { return min(100+20*i, 600) }),
		memory("harness", func(i int) int { return 100 + i/2 }),
	}))
	assert.Equal(t, []string{
		"The memory of rabbit1 grew from 225 MiB to 475 MiB.",
		"The memory of harness grew from 100 MiB to 300 MiB.",
	}, growth([]report.Memory{
		memory("rabbit1", func(i int) int { return 100 + 5*i + 200*(i%5) }),
		memory("harness", func(i int) int { return 100 + 200*(i/70) }),
	}))
	few := []report.MemoryUsage{{Bytes: 1}, {Bytes: 1 << 40}}
	assert.Empty(t, growth([]report.Memory{{Of: "harness", Samples: few}}),
		"too few to tell")
}

// A node that has just booted uses little, whatever it used before.
func TestEachStartIsJudgedByItself(t *testing.T) {
	started := func(m report.Memory, at int) report.Memory {
		for i := range m.Samples[at:] {
			m.Samples[at+i].Start++
		}
		return m
	}
	boots := started(memory("rabbit1", func(i int) int {
		if i >= 45 {
			i -= 45
		}
		return 150 + 10*min(i, 30)
	}), 45)
	assert.Empty(t, growth([]report.Memory{boots}), "the second quarter has a boot, and the last has none")

	leaks := memory("rabbit2", func(i int) int { return 300 + 5*i })
	leaks.Samples = append(leaks.Samples, memory("", func(int) int { return 150 }).Samples[:20]...)
	assert.Equal(t, []string{"The memory of rabbit2 grew from 425 MiB to 675 MiB."},
		growth([]report.Memory{started(leaks, 100)}), "the boot at the end does not hide it")
}

// Who is restarted again and again frees memory each time, and can't show that it grows.
func TestMemoryThatWasNeverJudgedIsTold(t *testing.T) {
	balancer := memory("load balancer", func(i int) int { return 100 + 10*i })
	for i := range balancer.Samples {
		balancer.Samples[i].Start = i / 25
	}
	used := []report.Memory{memory("rabbit1", func(int) int { return 400 }), balancer, {Of: "rabbit2"}}
	problems, notes := judgeMemory(used, false)
	assert.Empty(t, problems, "the soak was too short")
	require.Len(t, notes, 1)
	assert.Contains(t, notes[0], "without a restart: load balancer, rabbit2.")

	problems, again := judgeMemory(used, true)
	assert.Equal(t, notes, problems)
	assert.Empty(t, again)

	problems, notes = judgeMemory(used[:1], true)
	assert.Empty(t, problems)
	assert.Empty(t, notes)
}

// The kernel may count no memory for containers.
func TestAnEngineThatTellsNoMemoryIsNoProblem(t *testing.T) {
	used := []report.Memory{
		{Of: "rabbit1"}, {Of: "load balancer"}, memory(harnessName, func(int) int { return 400 })}
	problems, notes := judgeMemory(used, true)
	assert.Empty(t, problems)
	assert.Equal(t, []string{"The engine does not tell how much memory its containers use."}, notes)
}

func TestLongSoaksEndCalmly(t *testing.T) {
	for length, from := range map[time.Duration]time.Duration{
		30 * time.Minute: 15 * time.Minute, time.Hour: 45 * time.Minute, 8 * time.Hour: 6 * time.Hour,
	} {
		cfg := SoakConfig{For: length, Workloads: traffic.Workloads()[:1]}
		name := func(after time.Duration) string {
			killing := Schedule{{Fault: "node-killed", Node: "rabbit1"}}
			return cfg.round(Planned("overlap-0", killing), 0, after).Name
		}
		assert.Equal(t, "overlap-0-quorum", name(from-time.Second), length)
		assert.Equal(t, "calm-0-quorum", name(from), length)
		assert.Equal(t, "calm-0-quorum", name(length), length)
	}
	assert.False(t, SoakConfig{For: 29 * time.Minute}.calm(29*time.Minute))
}

func TestCalmRoundsAreTimed(t *testing.T) {
	var rounds []report.Scenario
	began := time.Now()
	for i, name := range []string{"overlap-1-quorum", "overlap-2-stream", "calm-3-flood", "calm-4-quorum"} {
		rounds = append(rounds, report.Scenario{
			Name: name, Started: began.Add(time.Duration(i) * time.Hour), Took: 50 * time.Minute})
	}
	assert.Zero(t, calmTime(rounds[:2]))
	assert.Equal(t, 50*time.Minute, calmTime(rounds[:3]))
	assert.Equal(t, 110*time.Minute, calmTime(rounds))
}

// A calm round is that of its seed, with faults that leave containers running.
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
	stormy := Planned("overlap-9", plan(all...))
	stormy.Plan.MaxImpaired = 2
	calm := calmed(stormy)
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

func TestStartsAreCounted(t *testing.T) {
	w := memoryWatch{used: make([]report.Memory, 1), started: make([]string, 1)}
	for _, started := range []string{"12:00", "12:00", "12:07", "12:07", "12:09"} {
		w.add(0, started, 1)
	}
	var starts []int
	for _, s := range w.usage()[0].Samples {
		starts = append(starts, s.Start)
	}
	assert.Equal(t, []int{0, 0, 1, 1, 2}, starts)
}

func TestMemoryOfThisProcess(t *testing.T) {
	bytes, err := residentMemory()
	require.NoError(t, err)
	assert.Greater(t, bytes, uint64(1<<20))
	assert.Less(t, bytes, uint64(1<<34))
}

func TestRoundsEndWhenItIsLate(t *testing.T) {
	var seeds []uint64
	draw := func(seed uint64) (Scenario, bool) {
		seeds = append(seeds, seed)
		return Scenario{}, true
	}
	for range rounds(time.Now().Add(-time.Hour), 7, draw) {
	}
	assert.Equal(t, []uint64{7}, seeds, "one in any case")
	seeds = nil
	n := 0
	for range rounds(time.Now().Add(time.Hour), 7, draw) {
		if n++; n == 3 {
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
		assert.Equal(t, want, round.Rig.(ClusterRig).Traffic.Workload)
		assert.Equal(t, want.Queue, round.Rig.(ClusterRig).Queue)
	}
	for _, w := range availableWorkloads("3.10") {
		assert.NoError(t, w.Available("3.10"))
	}
	assert.Less(t, len(availableWorkloads("3.10")), len(cfg.Workloads), "some need a newer series")
}

// A report that grew with every round would be taken for a leak of the clients.
func TestRoundsThatPassedTakeNoMemory(t *testing.T) {
	seen := report.Scenario{Name: "round", Chart: &report.Chart{}, Events: make([]history.Event, 9),
		Logs: make([]report.Log, 4), HistoryFile: "history/round.jsonl.gz"}
	failed := seen
	failed.Error = "the cluster did not recover"
	rounds := []report.Scenario{seen, failed}
	dropDetails(rounds)
	assert.Equal(t, []report.Scenario{{Name: seen.Name, HistoryFile: seen.HistoryFile}, failed}, rounds)
}
