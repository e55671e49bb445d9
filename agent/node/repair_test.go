package node

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/peer"
)

func confirmedProblem(kind peer.ProblemKind) problem {
	return problem{Problem: peer.Problem{Kind: kind}, Sightings: requiredSightings[kind]}
}

func TestWhichProblemsAreRepaired(t *testing.T) {
	inNode := []peer.ProblemKind{peer.ReplicaStopped, peer.VHostStopped, peer.StaleMaintenanceFlag}
	nodeRestarts := []peer.ProblemKind{peer.RaftSystemStopped, peer.VMFrozen, peer.BootStalled}
	allButBoot := slices.Concat(inNode, []peer.ProblemKind{peer.RaftSystemStopped, peer.VMFrozen})
	for name, test := range map[string]struct {
		situation situation
		repaired  []peer.ProblemKind
	}{
		"no obstacle":       {situation{}, peer.ProblemKinds()},
		"turned off":        {situation{Disabled: true}, nil},
		"out of service":    {situation{OutOfService: true}, nil},
		"a full disk":       {situation{DiskError: errors.New("full")}, nil},
		"an unsafe restart": {situation{RestartError: errors.New("over the limit")}, inNode},
		"no serving peer":   {situation{NoPeerServes: true}, allButBoot},
		"no descriptors":    {situation{Starved: true}, nodeRestarts},
		"in a minority":     {situation{InMinority: true}, nodeRestarts},
	} {
		t.Run(name, func(t *testing.T) {
			var repaired []peer.ProblemKind
			for _, kind := range peer.ProblemKinds() {
				test.situation.Problems = []problem{confirmedProblem(kind)}
				plan := planRepairs(test.situation)
				require.Len(t, plan.Problems, 1, "a problem is always reported")
				if len(plan.Due) > 0 {
					repaired = append(repaired, kind)
				} else {
					assert.NotEmpty(t, plan.Problems[0].Obstacle)
				}
			}
			assert.Equal(t, test.repaired, repaired)
		})
	}
}

func TestABriefProblemIsNotRepaired(t *testing.T) {
	for _, kind := range peer.ProblemKinds() {
		p := confirmedProblem(kind)
		p.Sightings = 1
		assert.Zero(t, planRepairs(situation{Problems: []problem{p}}), kind)
	}
}

func TestTheBudgetSurvivesRestarts(t *testing.T) {
	path := filepath.Join(t.TempDir(), "repairs.json")
	start := time.Now()
	var attempts []int
	for second := range 3601 {
		history, err := readRecord[repairHistory](path)
		require.NoError(t, err)
		now := start.Add(time.Duration(second) * time.Second)
		problems := []problem{confirmedProblem(peer.VMFrozen)}
		plan := planRepairs(situation{Now: now, History: history, Problems: problems})
		require.Equal(t, second > 75 && second < 3600, plan.Problems[0].Exhausted, second)
		if len(plan.Due) > 0 {
			attempts = append(attempts, second)
			require.NoError(t, writeRecord(path, history.withAttempts(plan.Due, now)))
		}
	}
	assert.Equal(t, []int{0, 5, 15, 35, 75, 3600}, attempts)
}

func TestInspectionsAreCountedOnce(t *testing.T) {
	var tracker inspectionTracker
	add := func(second int64, state appState, kinds ...peer.ProblemKind) inspection {
		next := inspection{State: state, WrittenAt: time.Unix(second, 0)}
		for _, kind := range kinds {
			next.Problems = append(next.Problems, problem{Problem: peer.Problem{Kind: kind}})
		}
		tracker.add(next)
		return tracker.current(next.WrittenAt)
	}
	add(1, appRunning, peer.VHostStopped)
	assert.Equal(t, 1, add(1, appRunning, peer.VHostStopped).Problems[0].Sightings)
	assert.Equal(t, 2, add(2, appRunning, peer.VHostStopped).Problems[0].Sightings)
	assert.Empty(t, tracker.current(time.Unix(100, 0)).Problems, "the inspection has expired")

	add(3, appDrained)
	assert.NotEmpty(t, add(4, appRunning, peer.StaleMaintenanceFlag).Problems[0].Obstacle,
		"resuming the listeners does not end a drain")
	assert.Empty(t, add(5, appRunning, peer.ReplicaStopped).Problems[0].Obstacle,
		"a revive has skipped a replica")
	assert.NotEmpty(t, add(6, appRunning, peer.ReplicaStopped, peer.StaleMaintenanceFlag).Problems[0].Obstacle,
		"a drain took place between two inspections")
}

func TestASlowRecoveryIsOnlyAProblemIfItKeepsCrashing(t *testing.T) {
	planAfter := func(processes string) repairPlan {
		var tracker inspectionTracker
		for i, process := range processes {
			p := problem{Problem: peer.Problem{Kind: peer.ReplicaStopped, Obstacle: "crashes"}}
			p.Process = string(process)
			tracker.add(inspection{State: appRunning, WrittenAt: time.Unix(int64(i), 0), Problems: []problem{p}})
		}
		return planRepairs(situation{Problems: tracker.last.Problems})
	}
	assert.Zero(t, planAfter("aaaaaaaaaaaa"))
	assert.True(t, planAfter("aabbccddeeff").Problems[0].Exhausted)
}

func TestOnlyABootThatStandsStillIsAProblem(t *testing.T) {
	for name, test := range map[string]struct {
		change   func(sample *diagnostics, i int)
		repaired bool
	}{
		"stuck":       {func(*diagnostics, int) {}, true},
		"computing":   {func(d *diagnostics, i int) { d.Busy = i%5 == 0 }, false},
		"catching up": {func(d *diagnostics, i int) { d.RaftIndex = int64(i / 5) }, false},
		"moving on":   {func(d *diagnostics, i int) { d.Waiting = make([]string, i/5) }, false},
		"cut off":     {func(d *diagnostics, _ int) { d.Peers = nil }, false},
		"finished":    {func(d *diagnostics, _ int) { d.Booting = false }, false},
		"too slow":    {func(d *diagnostics, _ int) { d.Err = assert.AnError }, false},
	} {
		var tracker bootTracker
		for i := range 100 {
			sample := diagnostics{Booting: true, Waiting: []string{"global:sync"}, Peers: []string{"rabbit@rabbit2"}}
			test.change(&sample, i)
			tracker.add(sample)
		}
		plan := planRepairs(situation{Problems: []problem{tracker.problem()}})
		assert.Equal(t, test.repaired, len(plan.Due) > 0, name)
	}
}

func TestASlowVMIsNotFrozen(t *testing.T) {
	for state, probes := range map[string]int{"T": 2, "S": 2, "R": 0, "D": 0} {
		proc := t.TempDir()
		require.NoError(t, os.MkdirAll(proc+"/7/task/8", 0o700))
		require.NoError(t, os.WriteFile(proc+"/7/cmdline", []byte("beam.smp\x00"+startupScriptPath), 0o600))
		require.NoError(t, os.WriteFile(proc+"/7/task/8/stat", []byte("8 (a (b) c) "+state+" 1 1"), 0o600))
		var tracker pulseTracker
		tracker.addProbe(false, vmThreads(proc), time.Now())
		tracker.addProbe(false, vmThreads(proc), time.Now())
		assert.Equal(t, probes, tracker.state.FrozenProbes, state)
		tracker.addPulse(pulseReport{}, time.Now())
		assert.Zero(t, tracker.state.FrozenProbes)
	}
}

func TestImpairedNodesAreOnlyAvoidedIfEnoughNodesRemain(t *testing.T) {
	conditions := map[rune]inspection{
		'-': {},
		'r': {Problems: []problem{confirmedProblem(peer.ReplicaStopped)}},
		'v': {Problems: []problem{confirmedProblem(peer.VHostStopped)}},
		'L': {Limit: "connection_max"},
		'b': {Problems: []problem{{Problem: peer.Problem{Kind: peer.VHostStopped}, Sightings: 1}}},
	}
	// A node is healthy (-), is down (x), has reached a limit (L), or has a stopped replica (r), a stopped
	// virtual host (v) or a virtual host that is being created (b). The result marks the avoided nodes with A.
	for cluster, want := range map[string]string{
		"---": "...", "b--": "...", "r--": "A..", "v--": "A..", "rr-": "...", "rv-": "...", "vvv": "...",
		"r-x": "...", "L--": "A..", "LL-": "AA.", "LLL": "...", "Lr-": "A..", "Lrx": "A..",
		"---rv": "...AA", "--rrv": ".....", "r-x-r": ".....",
	} {
		got := ""
		for i, own := range cluster {
			health := healthState{Inspection: conditions[own], Pulse: &pulseReport{Members: len(cluster)}}
			for j, other := range cluster {
				if j != i && other != 'x' {
					health.ServingPeers = append(health.ServingPeers, conditions[other].impairment())
				}
			}
			if readinessOf(health).State == stateDrain {
				got += "A"
			} else {
				got += "."
			}
		}
		assert.Equal(t, want, got, cluster)
	}
}

func TestRebuildsDoNotHoldUpOtherRepairs(t *testing.T) {
	var problems []problem
	for i := range 1000 {
		p := confirmedProblem(peer.ReplicaStopped)
		p.ID, p.NoData, p.Rebuild = strconv.Itoa(i), true, true
		if i < 500 {
			p.Postponed, p.Sightings = "no majority", postponedSightings
		}
		problems = append(problems, p)
	}
	problems = append(problems, confirmedProblem(peer.VHostStopped), confirmedProblem(peer.VMFrozen))

	plan := planRepairs(situation{Problems: problems})

	assert.Equal(t, "no majority", plan.Problems[0].Obstacle)
	assert.Equal(t, slices.Concat(problems[500:500+maxRebuilds], problems[1000:]), plan.Due)
}

func TestAQueueThatIsBeingDeletedIsNoProblem(t *testing.T) {
	p := confirmedProblem(peer.ReplicaStopped)
	p.NoData, p.Rebuild, p.Postponed = true, true, "no leader"

	assert.Zero(t, planRepairs(situation{Problems: []problem{p}}))
	assert.Zero(t, inspection{Problems: []problem{p}}.impairment())
	assert.True(t, p.lacksData(), "a restart must still be checked")
}

func TestOnlyALengthLimitCanBeOverruled(t *testing.T) {
	problems := []problem{confirmedProblem(peer.RaftSystemStopped)}
	overLimit := func(s situation) bool {
		s.Problems = problems
		return planRepairs(s).Problems[0].WouldDiscard
	}
	assert.True(t, overLimit(situation{RestartError: lossError{assert.AnError}}))
	assert.False(t, overLimit(situation{RestartError: assert.AnError}))
	assert.False(t, overLimit(situation{RestartError: lossError{assert.AnError}, Disabled: true}))
}

func TestHazardsOutlastAGapInTheInspections(t *testing.T) {
	var tracker inspectionTracker
	add := func(problems ...problem) peer.Hazards {
		now := tracker.last.WrittenAt.Add(time.Second)
		tracker.add(inspection{State: appRunning, WrittenAt: now, Problems: problems})
		return tracker.current(now).hazards(nil)
	}
	replica := peer.Problem{Kind: peer.ReplicaStopped, VHost: "/", Name: "orders"}
	orders := []peer.Queue{{VHost: "/", Name: "orders"}}

	for _, process := range "abcdef" {
		assert.Empty(t, add(problem{Problem: replica, ID: "uid"}).CrashLooping)
		add(problem{Problem: replica, ID: "server", Process: string(process)})
	}
	assert.Equal(t, orders, add().CrashLooping)
	assert.Empty(t, add().CrashLooping, "the replica has recovered")

	for range requiredSightings[peer.ReplicaStopped] {
		add(problem{Problem: replica, NoData: true})
	}
	assert.Equal(t, peer.Hazards{WithoutData: orders, RaftRestarting: true},
		add(problem{Problem: peer.Problem{Kind: peer.RaftSystemStopped}, Restarting: true}))
	assert.Zero(t, add())
}

func TestAnUnreadableHistoryDoesNotRenewTheBudget(t *testing.T) {
	agent := &Agent{data: nodeData{volumePath: t.TempDir()}, log: slog.New(slog.DiscardHandler)}
	path := agent.data.repairsFile()
	require.NoError(t, os.WriteFile(path, []byte("{"), 0o600))
	s := newSupervisor(agent)
	due := func() []problem {
		s.loadHistory()
		problems := []problem{confirmedProblem(peer.ReplicaStopped)}
		return planRepairs(situation{HistoryError: s.historyErr, Problems: problems}).Due
	}
	assert.Empty(t, due())

	require.NoError(t, s.checkDisk())
	assert.Empty(t, due(), "the test write must not replace the history")

	require.NoError(t, os.Chtimes(path, time.Time{}, time.Now().Add(-repairWindow)))
	assert.NotEmpty(t, due(), "all recorded attempts have expired")
}
