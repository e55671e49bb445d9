package plan_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
)

// crashed returns a cluster of three nodes in which the replicas of "orders" on the numbered nodes have been
// stopped for a long time. The leader was on node 1.
func crashed(restartFailed bool, numbers ...int) *plan.State {
	q := quorum("orders", 1, 2, 3)
	for _, n := range numbers {
		q.Replicas[n-1] = plan.Replica{
			Node: rabbit(n), Online: plan.Known(false), Lost: true, RestartFailed: restartFailed,
		}
		if n == 1 {
			q.Leader = ""
		}
	}
	return serving(3, q)
}

func withNodes(state *plan.State, change func(*plan.Node), numbers ...int) *plan.State {
	for _, n := range numbers {
		change(nodeOf(state, n))
	}
	return state
}

func stopRaft(n *plan.Node)  { n.QueuesStopped = true }
func stopVHost(n *plan.Node) { n.StoppedServices = []string{`the virtual host "/"`} }
func freeze(n *plan.Node)    { n.State, n.Frozen = plan.StateUnknown, true }

func TestJobsRestartBeforeTheyRebuild(t *testing.T) {
	recorded := func(state *plan.State) *plan.State {
		state.LostReplicas = []plan.LostReplicas{{Node: rabbit(3), Queues: []plan.QueueID{queueID("orders")}}}
		return state
	}
	lagging := recorded(crashed(true, 3))
	lagging.Queues[0].Replicas[1].CaughtUp = plan.Known(false)
	recovering := crashed(false)
	recovering.Queues[0].Replicas[2] = plan.Replica{Node: rabbit(3)}
	settle := func(n *plan.Node) { n.RestartSettling = true }
	starve := func(n *plan.Node) { n.Starved = true }
	fillDisk := func(n *plan.Node) { n.DiskError = "the disk is full" }
	exhaust := func(n *plan.Node) { n.RestartAttempts = plan.MaxRestartAttempts }

	for name, test := range map[string]struct {
		state   *plan.State
		actions []string
		done    bool
	}{
		"a stopped replica": {state: crashed(false, 3), actions: []string{"restart-processes 3"}},
		"a stopped vhost": {state: withNodes(serving(3), stopVHost, 3),
			actions: []string{"restart-processes 3"}},
		"just restarted":  {state: withNodes(serving(3), settle, 3)},
		"restarts failed": {state: crashed(true, 3), actions: []string{"remember-replicas 3"}},
		"recorded":        {state: recorded(crashed(true, 3)), actions: []string{"remove-replica 3 orders"}},
		"removed": {state: recorded(serving(3, quorum("orders", 1, 2))),
			actions: []string{"add-replica 3 orders"}},
		"a lagging peer":   {state: lagging},
		"recovering":       {state: recovering},
		"starved":          {state: withNodes(crashed(true, 3), starve, 3), done: true},
		"a full disk":      {state: withNodes(crashed(true, 3), fillDisk, 3), done: true},
		"no majority":      {state: crashed(true, 2, 3), done: true},
		"all crashed":      {state: crashed(true, 1, 2, 3), done: true},
		"no attempts left": {state: withNodes(crashed(false, 3), exhaust, 3), done: true},
	} {
		for _, scope := range []plan.Scope{plan.ScopeJoin, plan.ScopeReconcile, plan.ScopeRepair} {
			decision := plan.Plan(*test.state, withSelf(desiredStack(scope, 1, 2, 3), 3))
			assert.Equal(t, test.actions, actionSummaries(decision), "%s: %s", scope, name)
			assert.Equal(t, test.done, decision.Done(), "%s: %s", scope, name)
		}
	}
}

func TestDamagedNodes(t *testing.T) {
	join := withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 3)
	deployment := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	fillDisk := func(n *plan.Node) { n.QueuesStopped, n.DiskError = true, "the disk is full" }
	restartRaft := func(n *plan.Node) { n.QueuesStopped, n.RaftRestarting = true, true }
	stopMetadata := func(n *plan.Node) { n.QueuesStopped, n.OnlyMetadataStopped = true, true }
	assert.Empty(t, plan.Plan(*withNodes(serving(3), restartRaft, 3), join).Actions)
	assert.Equal(t, []string{"restart-processes 2"},
		actionSummaries(plan.Plan(*withNodes(crashed(false, 2), stopMetadata, 3), join)), "a queue needs node 3")
	checkScenarios(t, []scenario{
		{name: "a rolling restart begins with the damaged node", state: crashed(false, 3), desired: deployment,
			actions: []string{"cancel-reconcile", "change 3", "change 1", "change 2", "form"}},
		{name: "nodes without Raft are changed together", state: withNodes(serving(3), stopRaft, 2, 3),
			desired: deployment, actions: []string{"cancel-reconcile", "change 2 3", "change 1", "form"}},
		{name: "a node without Raft is restarted", state: withNodes(serving(3), stopRaft, 1, 2, 3), desired: join,
			actions: []string{"restart 3"}},
		{name: "so are nodes without metadata", state: withNodes(crashed(false, 2), stopMetadata, 1, 2, 3),
			desired: join, actions: []string{"restart 3"}},
		{name: "but not with a full disk", state: withNodes(serving(3), fillDisk, 3), desired: join,
			refusals: []plan.RefusalKind{plan.RaftSystemStopped}},
		{name: "a frozen node is named", state: withNodes(serving(3), freeze, 3), desired: join,
			refusals: []plan.RefusalKind{plan.NodeFrozen}},
	})
}

func TestFindDamage(t *testing.T) {
	crashedClassic := classic("mail", 3)
	crashedClassic.Leader = ""
	unlisted := serving(3)
	unlisted.QueuesKnown = false
	electing := crashed(false, 1)
	electing.Queues[0].Electing = true
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	for kind, state := range map[plan.RefusalKind]*plan.State{
		plan.NodeFrozen:        withNodes(serving(3), freeze, 3),
		plan.NodeNotServing:    withNodeState(serving(3), plan.Down, 3),
		plan.RaftSystemStopped: withNodes(serving(3), stopRaft, 3),
		plan.ServicesStopped:   withNodes(serving(3), stopVHost, 3),
		plan.QueuesUnknown:     unlisted,
		plan.QueueRecovering:   electing,
		plan.ReplicaOffline:    crashed(false, 3),
		plan.QueueLeaderless:   crashed(false, 2, 3),
		plan.HalfDeleted:       crashed(false, 1, 2, 3),
		plan.ClassicQueueDown:  serving(3, crashedClassic),
	} {
		assert.Equal(t, []plan.RefusalKind{kind}, refusalKinds(plan.FindDamage(*state, desired)))
	}

	state := serving(3, quorum("orders", 1, 2, 3), quorum("pair", 3, 1), classic("mail", 3))
	assert.Empty(t, plan.FindDamage(*state, desired))
	desired.Unreachable = []plan.NodeName{rabbit(3)}
	assert.Empty(t, plan.FindDamage(*withNodeState(state, plan.Down, 3), desired), "an unreachable host")
}

func TestReplicasThatAreBehindAreDamage(t *testing.T) {
	for want, change := range map[plan.CatchUp]func([]plan.Replica){
		{Target: 5}:      func(r []plan.Replica) { r[0].LogPosition = 5 }, // No follower has these entries.
		{NonVoter: true}: func(r []plan.Replica) { r[2].Voter = plan.Known(false) },
	} {
		state := crashed(false)
		change(state.Queues[0].Replicas)
		damage := plan.FindDamage(*state, desiredStack(plan.ScopeDeployment, 1, 2, 3))
		if assert.Equal(t, []plan.RefusalKind{plan.ReplicaBehind}, refusalKinds(damage)) {
			assert.Equal(t, want, damage[0].CatchUp)
		}
	}
}

// emptied returns a cluster in which the numbered nodes have lost their files of a queue that has messages.
func emptied(numbers ...int) *plan.State {
	state := crashed(true, numbers...)
	for i, r := range state.Queues[0].Replicas {
		if r.Online.Is(true) {
			state.Queues[0].Replicas[i].LogPosition = 10
		}
	}
	loseData := func(n *plan.Node) { n.WithoutData = []plan.QueueID{queueID("orders")} }
	return withNodes(state, loseData, numbers...)
}

// Each job would otherwise spend half a minute on restarts before the deployment can report the queue.
func TestNoJobRestartsReplicasThatCanNeitherStartNorBeRebuilt(t *testing.T) {
	withoutData := func(numbers ...int) plan.State {
		loseData := func(n *plan.Node) { n.WithoutData = []plan.QueueID{queueID("orders")} }
		return *withNodes(crashed(false, 1, 2, 3), loseData, numbers...)
	}
	join := withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 3)
	for _, desired := range []plan.Desired{join, desiredStack(plan.ScopeReconcile, 1, 2, 3)} {
		assert.True(t, plan.Plan(withoutData(1, 2, 3), desired).Done(), desired.Scope)
		withOneCopy := plan.Plan(withoutData(1, 2), desired)
		assert.Equal(t, []string{"restart-processes 3"}, actionSummaries(withOneCopy))
	}
	assert.NotEmpty(t, plan.FindDamage(withoutData(1, 2, 3), desiredStack(plan.ScopeDeployment, 1, 2, 3)))
}

// A node keeps a replica without data from voting, so such a replica is no reason to leave the node broken.
func TestANodeThatHasLostAReplicaIsRestarted(t *testing.T) {
	join := withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 3)
	checkScenarios(t, []scenario{
		{name: "the others have a majority", state: withNodes(emptied(3), stopRaft, 3), desired: join,
			actions: []string{"restart 3"}},
		{name: "the others have no majority", state: withNodes(emptied(2, 3), stopRaft, 3), desired: join,
			actions: []string{"restart 3"}},
	})
}

func TestOnlyAQueueWithoutAMajorityIsRepairedBeforeAStop(t *testing.T) {
	deployment := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	stop := plan.MaintenanceStop.Action(rabbit(3))
	assert.True(t, plan.NewEvaluator(*crashed(false, 2, 3), deployment).NeedsRepairBeforeStop(stop, rabbit(3)))
	assert.False(t, plan.NewEvaluator(*crashed(false, 3), deployment).NeedsRepairBeforeStop(stop, rabbit(3)))
}

// A restart with Docker would skip the checks of `warren stop`.
func TestDamageReportsSuggestNoUncheckedRestart(t *testing.T) {
	for _, kind := range []plan.RefusalKind{plan.NodeFrozen, plan.ReplicaBehind} {
		text := plan.Refusal{Kind: kind, Stack: "prod", Nodes: []plan.NodeName{rabbit(2)}}.Text()
		assert.NotContains(t, text, "docker")
		assert.Contains(t, text, "--stack prod`")
	}
}
