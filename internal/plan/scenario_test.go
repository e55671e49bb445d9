package plan_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/topology"
)

// scenario is a test case for the planner. It contains an observed state, a desired state, and the expected
// parts of the decision. The actions use the notation of actionSummaries: a verb, node numbers and a queue
// name. "change 1" replaces or starts the container of node 1, "found 1" lets node 1 form a new cluster,
// and "remember-replicas 1" records the replicas that node 1 has lost. "form" runs the reconcile job, which
// makes the cluster's members match the stack. "cancel-reconcile" stops an unfinished reconcile job of an
// earlier deployment. Each entry in waiting is a condition that the planner is waiting for, and that does
// not hold yet.
type scenario struct {
	name     string
	state    *plan.State
	desired  plan.Desired
	actions  []string
	waiting  []string
	refusals []plan.RefusalKind
	notices  []plan.RefusalKind
}

// checkScenarios runs the planner on each scenario in a subtest, and compares the decision with the
// expected one.
func checkScenarios(t *testing.T, scenarios []scenario) {
	t.Helper()
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			d := plan.Plan(*s.state, s.desired)
			assert.Equal(t, s.actions, actionSummaries(d), "actions")
			assert.Equal(t, s.waiting, waitDescriptions(d), "waiting")
			assert.Equal(t, s.refusals, refusalKinds(d.Refusals), "refusals")
			assert.Equal(t, s.notices, refusalKinds(d.Notices), "notices")
			assert.Equal(t, len(s.actions)+len(s.waiting)+len(s.refusals) == 0, d.Done(), "done")
		})
	}
}

// Regression: a classic queue that its consumer kept empty was deleted together with its node.
func TestNoNodeLeavesWithADurableClassicQueue(t *testing.T) {
	// The cluster has five nodes, of which 4 and 5 are to leave. The queues are on node 5. If nothing blocks
	// the removal, it begins by draining node 4.
	desired := desiredStack(plan.ScopeReconcile, 1, 2, 3)
	exclusive := classic("answers", 5)
	exclusive.Exclusive = true
	transient := classic("events", 5)
	transient.Durable = false
	mirrored := classic("mirrored", 5)
	mirrored.Replicas = append(mirrored.Replicas, voter(1))
	checkScenarios(t, []scenario{
		{
			name: "refused before any change, even if the queue is empty", state: serving(5, classic("orders", 5)),
			desired:  desiredStack(plan.ScopeDeployment, 1, 2, 3),
			refusals: []plan.RefusalKind{plan.DurableQueuesOnRemoval},
		},
		{
			name:    "a queue declared during the drain revives the node",
			state:   withNodeState(serving(5, classic("orders", 5)), plan.Maintenance, 5),
			desired: desired, actions: []string{"revive 5"}, refusals: []plan.RefusalKind{plan.DurableQueuesOnRemoval},
		},
		{
			name:    "a queue found in the final check restarts the node",
			state:   withNodeState(serving(5, classic("orders", 5)), plan.AppStopped, 5),
			desired: desired, actions: []string{"start-app 5"},
			refusals: []plan.RefusalKind{plan.DurableQueuesOnRemoval},
		},
		{
			name:    "a queue on a node that is down cannot be checked",
			state:   withNodeState(serving(5, classic("orders", 5)), plan.Down, 5),
			desired: desired, refusals: []plan.RefusalKind{plan.DurableQueuesOnDownNode},
		},
		{
			name: "exclusive and transient queues do not block the removal", state: serving(5, exclusive, transient),
			desired: desired, actions: []string{"drain 4"},
		},
		{
			name: "a synchronised mirror elsewhere is enough", state: serving(5, mirrored), desired: desired,
			actions: []string{"drain 4"},
		},
	})
}

// Regression: old voters were removed before the new replicas had become voters.
func TestVoterIsRemovedOnlyAfterItsReplacementIsPromoted(t *testing.T) {
	growing := quorum("orders", 3, 4, 5)
	growing.Replicas = append(growing.Replicas, promotable(1))
	grown := quorum("orders", 3, 4, 5, 1, 2)
	replaced := quorum("orders", 1, 3)
	replaced.Replicas = append(replaced.Replicas, promotable(2))
	desired := desiredStack(plan.ScopeReconcile, 1, 2, 3)
	checkScenarios(t, []scenario{
		{
			name: "a replica is added, one at a time", state: serving(5, quorum("orders", 3, 4, 5)), desired: desired,
			actions: []string{"add-replica 1 orders"},
		},
		{
			name: "the next replica waits until the first is a voter", state: serving(5, growing), desired: desired,
			waiting: []string{
				`the replica of "orders" in virtual host "/" on rabbit@rabbit1 has caught up and is a voter`,
				`"orders" in virtual host "/" has a leader, and all its replicas are voters`,
			},
		},
		{
			name: "then the first node is drained", state: serving(5, grown), desired: desired,
			actions: []string{"drain 4"},
		},
		{
			name:    "replicas are removed from the drained node",
			state:   withNodeState(serving(5, grown), plan.Maintenance, 4),
			desired: desired,
			actions: []string{"remove-replica 4 orders"},
		},
		{
			name: "a join job waits until its replicas are voters", state: serving(3, replaced),
			desired: withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 2),
			waiting: []string{
				`the replica of "orders" in virtual host "/" on rabbit@rabbit2 has caught up and is a voter`,
			},
		},
	})
}

// Regression: a rolling restart stopped a second node while another node was down.
func TestRollingRestartStartsStoppedNodesFirst(t *testing.T) {
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	checkScenarios(t, []scenario{
		{
			name: "one node is down", state: withNodeState(serving(3), plan.Down, 2), desired: desired,
			actions: []string{"cancel-reconcile", "change 2", "change 1", "change 3", "form"},
		},
		{
			name: "one node is drained", state: withNodeState(serving(3), plan.Maintenance, 3), desired: desired,
			actions: []string{"cancel-reconcile", "change 3", "change 1", "change 2", "form"},
		},
		{
			name: "all nodes are down and start together", state: withAllStopped(serving(3)), desired: desired,
			actions: []string{"cancel-reconcile", "change 1 2 3", "form"},
		},
		{
			name:  "two nodes are down and start before the third is changed",
			state: withNodeState(serving(3), plan.Down, 1, 2), desired: desired,
			actions: []string{"cancel-reconcile", "change 1 2", "change 3", "form"},
		},
	})

	// An action's preconditions are checked again before it runs. Unmet returns those that no longer hold.
	d := plan.Plan(*serving(3, quorum("orders", 1, 2, 3)), desired)
	require.Equal(t, "change 1", actionSummaries(d)[1])
	unmet := d.Actions[1].Unmet(*withNodeState(serving(3, quorum("orders", 1, 2, 3)), plan.Down, 2), desired)
	assert.Len(t, unmet, 2, "rabbit1 must not be changed after rabbit2 has gone down")
	unknown := serving(3)
	nodeOf(unknown, 2).State = plan.StateUnknown
	assert.NotEmpty(t, d.Actions[1].Unmet(*unknown, desired), "a node in an unknown state must not count as up")
}

// withAllStopped changes a state to what a deployment observes when no node is running.
func withAllStopped(state *plan.State) *plan.State {
	for i := range state.Nodes {
		n := &state.Nodes[i]
		n.State = plan.Down
		n.Member = plan.Maybe[bool]{}
		n.Alone = plan.Maybe[bool]{}
	}
	state.ClusterID = ""
	state.QueuesKnown, state.LostReplicasKnown = false, false
	state.Queues = nil
	state.Metadata = plan.Metadata{}
	return state
}

// Regression: one half-deleted queue (a queue whose deletion was interrupted) blocked all progress, and
// made every other queue lose a replica.
func TestHalfDeletedQueueDoesNotAffectOthers(t *testing.T) {
	newState := func() *plan.State {
		return serving(3, quorum("orders", 1, 2, 3), halfDeleted("sick", 1, 2, 3), quorum("mail", 2, 3, 1))
	}
	lost := newState()
	lost.Queues[0].Replicas[1] = plan.Replica{Node: rabbit(2), Online: plan.Known(false),
		Voter: plan.Known(true), Lost: true, RestartFailed: true}
	wantNotices := []plan.RefusalKind{plan.HalfDeleted}
	join := withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 2)
	checkScenarios(t, []scenario{
		{name: "a join job is done", state: newState(), desired: join, notices: wantNotices},
		{name: "the reconcile job is done", state: newState(), desired: desiredStack(plan.ScopeReconcile, 1, 2, 3),
			notices: wantNotices},
		{
			name: "a node stops as usual", state: newState(),
			desired: withSelf(desiredStack(plan.ScopeStop, 1, 2, 3), 3),
			actions: []string{"drain 3", "stop 3"},
		},
		{
			name: "a lost replica is recorded first", state: lost, desired: join, notices: wantNotices,
			actions: []string{"remember-replicas 2"},
		},
	})
	lost.LostReplicas = []plan.LostReplicas{{Node: rabbit(2), Queues: []plan.QueueID{queueID("orders")}}}
	checkScenarios(t, []scenario{{
		name: "then the lost replica is removed", state: lost, desired: join, notices: wantNotices,
		actions: []string{"remove-replica 2 orders"},
	}})
	d := plan.Plan(*newState(), join)
	assert.Contains(t, d.Notices[0].Text(), `docker exec warren-dev-rabbit1 rabbitmqctl delete_queue --vhost / -- sick`)

	withLeavingNode := serving(4, halfDeleted("sick", 2, 3, 4))
	checkScenarios(t, []scenario{{
		name: "it blocks the removal of one of its own nodes", state: withLeavingNode,
		desired:  desiredStack(plan.ScopeDeployment, 1, 2, 3),
		refusals: []plan.RefusalKind{plan.HalfDeletedOnRemoval},
	}})
}

// Regression: after the administrator was renamed in the configuration, the old user and its password
// remained.
func TestStaleUsersAreDeleted(t *testing.T) {
	newState := func() *plan.State {
		state := serving(3)
		// The tag "warren" marks the users that Warren has created. Of these, "admin" is no longer configured.
		state.Users = []plan.User{
			{Name: "admin", Tags: []string{"administrator", "warren"}},
			{Name: "boss", Tags: []string{"administrator", "warren"}},
			{Name: "orders", Tags: nil}, {Name: "kept", Tags: []string{"administrator"}},
		}
		return state
	}
	reconcile := desiredStack(plan.ScopeReconcile, 1, 2, 3)
	withUsers := reconcile
	withUsers.Users = []string{"boss", "warren-agent"}
	d := plan.Plan(*newState(), withUsers)
	require.Len(t, d.Actions, 1)
	assert.Equal(t, plan.DeleteUser, d.Actions[0].Verb)
	assert.Equal(t, "admin", d.Actions[0].User)
	assert.Empty(t, d.Actions[0].Unmet(*newState(), withUsers))
	checkScenarios(t, []scenario{
		{name: "no users are deleted if none are configured", state: newState(), desired: reconcile},
		{
			name:  "a node that is down could still import the old users",
			state: withNodeState(newState(), plan.Down, 3), desired: withUsers,
			waiting: []string{"rabbit@rabbit3 serves clients"},
		},
	})
}

// Regression: when the containers of the stack's jobs had been removed, a stopping node assumed that the
// whole stack was being destroyed, and stopped without draining.
func TestOnlyAnExplicitDestroyStopsANodeAtOnce(t *testing.T) {
	stop := withSelf(desiredStack(plan.ScopeStop, 1, 2, 3), 1)
	destroy := stop
	destroy.Destroy = true
	drainOnly := stop
	drainOnly.DrainOnly = true
	pastDeadline := stop
	pastDeadline.DeadlinePassed = true
	booted, bootedPastDeadline := stop, pastDeadline
	booted.HasBooted, bootedPastDeadline.HasBooted = true, true
	queue := func() plan.Queue { return quorum("orders", 1, 2, 3) }
	checkScenarios(t, []scenario{
		{
			name: "transfers leaders, drains and stops", state: serving(3, queue()), desired: stop,
			actions: []string{"transfer-leadership 1 orders", "drain 1", "stop 1"},
		},
		{name: "drain only", state: serving(3, queue()), desired: drainOnly,
			actions: []string{"drain 1", "stop 1"}},
		{name: "destroy", state: serving(3, queue()), desired: destroy, actions: []string{"stop 1"}},
		{name: "the node is booting", state: withNodeState(serving(3, queue()), plan.Starting, 1), desired: stop,
			actions: []string{"stop 1"}},
		{
			name:  "waits if the node has booted and its state is unknown",
			state: withNodeState(serving(3, queue()), plan.StateUnknown, 1), desired: booted,
			waiting: []string{"RabbitMQ is running on rabbit@rabbit1"},
		},
		{name: "stops after the deadline if the state is still unclear",
			state: withNodeState(serving(3, queue()), plan.Starting, 1), desired: bootedPastDeadline,
			actions: []string{"drain 1", "stop 1"}},
		{
			name: "waits if no other node responds", state: isolatedState(), desired: stop,
			waiting: []string{"every queue and the metadata store have a majority without rabbit@rabbit1"},
		},
		{
			name: "waits if another node is down", state: withNodeState(serving(3, queue()), plan.Down, 3),
			desired: stop,
			waiting: []string{"every queue and the metadata store have a majority without rabbit@rabbit1"},
		},
		// If several nodes are drained, the first by name has priority and stays drained. The others yield by
		// going back into service.
		{
			name:    "yields to a drained node with priority",
			state:   withNodeState(serving(3, queue()), plan.Maintenance, 1, 2),
			desired: withSelf(stop, 2), actions: []string{"revive 2"},
			waiting: []string{"every queue and the metadata store have a majority without rabbit@rabbit2"},
		},
		{
			name:    "waits for a drained node without priority to yield",
			state:   withNodeState(serving(3, queue()), plan.Maintenance, 1, 2),
			desired: stop,
			waiting: []string{"every queue and the metadata store have a majority without rabbit@rabbit1"},
		},
		{name: "stops after the deadline", state: withNodeState(serving(3, queue()), plan.Down, 3),
			desired: pastDeadline,
			actions: []string{"drain 1", "stop 1"}},
		{name: "does not wait for a queue with one replica", state: serving(3, quorum("orders", 1)),
			desired: stop,
			actions: []string{"drain 1", "stop 1"}},
	})
}

// isolatedState returns the state observed by a node that cannot reach any other node.
func isolatedState() *plan.State {
	return &plan.State{Nodes: []plan.Node{{Name: rabbit(1), State: plan.Serving, HasData: plan.Known(true)}}}
}

// Regression: a new cookie was applied with a rolling restart, and the first node could never rejoin.
func TestCookieChangeIsRefused(t *testing.T) {
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	desired.Cookie = "another"
	noContainers := serving(3)
	for i := range noContainers.Nodes {
		n := &noContainers.Nodes[i]
		n.HasContainer, n.Cookie = plan.Known(false), plan.Maybe[string]{}
	}
	checkScenarios(t, []scenario{
		{name: "refused", state: serving(3), desired: desired, refusals: []plan.RefusalKind{plan.CookieChange}},
		{
			name: "nodes without containers start together", state: withAllStopped(noContainers), desired: desired,
			actions: []string{"cancel-reconcile", "change 1 2 3", "form"},
		},
	})
	text := plan.Plan(*serving(3), desired).Refusals[0].Text()
	for _, want := range []string{
		"rabbit@rabbit1, rabbit@rabbit2 and rabbit@rabbit3 would get another Erlang cookie",
		"deploy from the clone or with the state that created the stack",
		"docker cp warren-dev-rabbit1:/etc/warren/erlang.cookie - | tar -xO | " +
			"pulumi config set --secret warren:erlangCookie --stack dev",
		"docker stop warren-dev-rabbit1 warren-dev-rabbit2 warren-dev-rabbit3 && docker rm warren-dev-rabbit1 ",
	} {
		assert.Contains(t, text, want)
	}

	oneDiffers := serving(3)
	nodeOf(oneDiffers, 2).Cookie = plan.Known("cookie of a node that is to leave")
	checkScenarios(t, []scenario{{
		name: "only one node has another cookie", state: oneDiffers,
		desired:  desiredStack(plan.ScopeDeployment, 1, 3),
		refusals: []plan.RefusalKind{plan.CookieChange},
	}})
}

// Nodes that use inter-node TLS cannot communicate with nodes that do not.
func TestInterNodeTLSChangeIsRefused(t *testing.T) {
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	desired.Distribution = topology.DistributionTLS
	withDistribution := func(state *plan.State, distribution string, nodes ...int) *plan.State {
		for _, n := range nodes {
			nodeOf(state, n).Distribution = plan.Known(distribution)
		}
		return state
	}
	plain := func(state *plan.State) *plan.State {
		return withDistribution(state, topology.DistributionPlain, 1, 2, 3)
	}
	alone := desiredStack(plan.ScopeDeployment, 1)
	alone.Distribution = topology.DistributionTLS
	refused := []plan.RefusalKind{plan.DistributionChange}
	checkScenarios(t, []scenario{
		{name: "refused", state: plain(serving(3)), desired: desired, refusals: refused},
		{
			name: "nodes that are stopped start together", state: withAllStopped(plain(serving(3))), desired: desired,
			actions: []string{"cancel-reconcile", "change 1 2 3", "form"},
		},
		{
			name: "unchanged", state: withDistribution(serving(3), topology.DistributionTLS, 1, 2, 3),
			desired: desired,
			actions: []string{"cancel-reconcile", "change 1", "change 2", "change 3", "form"},
		},
		{
			name: "a single node", state: withDistribution(serving(1), topology.DistributionPlain, 1), desired: alone,
			actions: []string{"cancel-reconcile", "change 1", "form"},
		},
	})
	text := plan.Plan(*plain(serving(3)), desired).Refusals[0].Text()
	assert.Contains(t, text, "rabbit@rabbit2 and rabbit@rabbit3 would connect to other nodes over TLS")
	assert.Contains(t, text, "docker stop warren-dev-rabbit1 warren-dev-rabbit2 warren-dev-rabbit3")
}

// Regression: two empty nodes formed a new cluster while a third node had the only copy of the data, which
// was then set aside.
func TestEmptyNodesDoNotFormClusterWhileDataExists(t *testing.T) {
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	onlyCopy := withoutData(withAllStopped(serving(3)), 1, 2)
	// In these three states, nodes 1 and 2 are empty. Node 3 does not respond, is empty too, or has data.
	seedSilent := &plan.State{Nodes: []plan.Node{{Name: rabbit(1), HasData: plan.Known(false)},
		{Name: rabbit(2), HasData: plan.Known(false)}}}
	allEmpty := &plan.State{Nodes: append(seedSilent.Nodes[:2:2],
		plan.Node{Name: rabbit(3), HasData: plan.Known(false)})}
	oneHasData := &plan.State{Nodes: append(seedSilent.Nodes[:2:2],
		plan.Node{Name: rabbit(3), HasData: plan.Known(true)})}
	// In the next two states, node 3 has data but is not a member. The data is either from another cluster, or
	// from the running cluster, whose ID is "cluster".
	foreignData := serving(2)
	foreignData.Nodes = append(foreignData.Nodes, plan.Node{
		Name: rabbit(3), State: plan.Down, Member: plan.Known(false), HasData: plan.Known(true),
		ClusterID: plan.Known("older"),
	})
	removedNode := serving(2)
	removedNode.Nodes = append(removedNode.Nodes, foreignData.Nodes[2])
	removedNode.Nodes[2].ClusterID = plan.Known("cluster")
	waiting := []string{"all other seeds report that they are empty, and no other node has data"}
	start := desiredStack(plan.ScopeStart, 1, 2, 3)
	startAfterStackHadData := desiredStack(plan.ScopeStart, 1, 2, 3)
	startAfterStackHadData.StackHadData = true
	checkScenarios(t, []scenario{
		{name: "refused before any change", state: onlyCopy, desired: desired,
			refusals: []plan.RefusalKind{plan.BootstrapOverData}},
		{name: "waits while another node has data", state: oneHasData, desired: withSelf(start, 1),
			waiting: waiting},
		{name: "waits while a seed does not respond", state: seedSilent, desired: withSelf(start, 1),
			waiting: waiting},
		{name: "a new stack forms a cluster", state: allEmpty, desired: withSelf(start, 1),
			actions: []string{"found 1"}},
		{
			name: "waits if the stack had data when the container was created", state: allEmpty,
			desired: withSelf(startAfterStackHadData, 1),
			waiting: []string{"the stack had no data when the container of rabbit@rabbit1 was created"},
		},
		{name: "data from another cluster is not set aside", state: foreignData, desired: withSelf(start, 3),
			actions: []string{"start 3"}},
		{name: "data of a removed node is set aside", state: removedNode, desired: withSelf(start, 3),
			actions: []string{"set-data-aside 3"}},
	})
}

// Regression: the only running node was one that had been reset manually, and an empty node joined it.
// There were then two clusters with several members each, which only an operator could merge.
func TestAnEmptyNodeDoesNotJoinOneThatWasReset(t *testing.T) {
	start := withSelf(desiredStack(plan.ScopeStart, 1, 2, 3), 3)
	// withSecondNode returns a state in which node 1 is serving alone, node 2 is as given, and node 3 is empty
	// and about to start.
	withSecondNode := func(second plan.Node) *plan.State {
		state := serving(1)
		second.Name, second.Member = rabbit(2), plan.Known(false)
		state.Nodes = append(state.Nodes, second, plan.Node{
			Name: rabbit(3), State: plan.Down, Member: plan.Known(false), HasData: plan.Known(false),
			ClusterID: plan.Known(""),
		})
		return state
	}
	nodeWithData := func(state plan.NodeState, cluster string) plan.Node {
		return plan.Node{State: state, HasData: plan.Known(true), ClusterID: plan.Known(cluster)}
	}
	// The running cluster, which node 1 formed after its reset, has the ID "cluster". The stack's original
	// cluster has the ID "the stack's". Node 4 is added to give the running cluster a second member.
	severalMembers := withSecondNode(nodeWithData(plan.AppStopped, "the stack's"))
	severalMembers.Nodes = append(severalMembers.Nodes, serving(4).Nodes[3])
	waiting := []string{"the running cluster has more than one member, " +
		"or all nodes with data from another cluster are running"}
	joins := []string{"start 3"}
	checkScenarios(t, []scenario{
		{name: "RabbitMQ is stopped on a node of the stack's cluster",
			state: withSecondNode(nodeWithData(plan.AppStopped, "the stack's")), desired: start, waiting: waiting},
		{name: "that node is booting", state: withSecondNode(nodeWithData(plan.Starting, "the stack's")),
			desired: start,
			waiting: waiting},
		{name: "that node was removed from the running cluster",
			state:   withSecondNode(nodeWithData(plan.AppStopped, "cluster")),
			desired: start, actions: joins},
		{name: "that node is running and will rejoin by itself",
			state: withSecondNode(nodeWithData(plan.Serving, "its own")), desired: start,
			actions: joins},
		{name: "that node has no data",
			state:   withSecondNode(plan.Node{State: plan.Down, HasData: plan.Known(false)}),
			desired: start, actions: joins},
		{name: "that node has not been created yet", state: withSecondNode(plan.Node{State: plan.Down}),
			desired: start,
			actions: joins},
		{name: "the running cluster has several members", state: severalMembers, desired: start, actions: joins},
	})
}

// Regression: replicas that could not be restored immediately were never restored.
func TestLostReplicasStayRecordedUntilRestored(t *testing.T) {
	// withLostRecord records that node 2 has lost its replicas of "orders", of the deleted queue "gone", and
	// of any further queues.
	withLostRecord := func(state *plan.State, more ...string) *plan.State {
		state.LostReplicas = []plan.LostReplicas{{Node: rabbit(2),
			Queues: []plan.QueueID{queueID("orders"), queueID("gone")}}}
		for _, name := range more {
			state.LostReplicas[0].Queues = append(state.LostReplicas[0].Queues, queueID(name))
		}
		return state
	}
	unhealthy := quorum("sick", 2, 4, 5)
	unhealthy.Replicas[1].Online, unhealthy.Replicas[1].CaughtUp = plan.Known(false), plan.Known(false)
	unhealthy.Leader = ""
	fiveReplicas := func(numbers ...int) plan.Queue {
		q := quorum("orders", numbers...)
		q.RequestedReplicas = 5
		return q
	}
	join := withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3, 4, 5), 2)
	catchingUp := fiveReplicas(1, 3, 4, 5)
	catchingUp.Replicas = append(catchingUp.Replicas, promotable(2))
	checkScenarios(t, []scenario{
		{
			name:    "all lost replicas are recorded before the node joins",
			state:   withoutData(serving(5, fiveReplicas(1, 2, 3, 4, 5)), 2),
			desired: withSelf(desiredStack(plan.ScopeStart, 1, 2, 3, 4, 5), 2),
			actions: []string{"remember-replicas 2"},
		},
		{
			name:    "the node waits for a queue without a majority and names it",
			state:   withLostRecord(withoutData(serving(5, fiveReplicas(1, 2, 3, 4, 5), unhealthy), 2), "sick"),
			desired: withSelf(desiredStack(plan.ScopeStart, 1, 2, 3, 4, 5), 2),
			waiting: []string{`"sick" in virtual host "/" has a majority without its replica on rabbit@rabbit2`},
		},
		{
			name:    "a replica is restored even while another node is down",
			state:   withNodeState(withLostRecord(serving(5, fiveReplicas(1, 3, 4, 5))), plan.AppStopped, 5),
			desired: join, actions: []string{"add-replica 2 orders"},
		},
		{
			name:  "a replica that would endanger the majority is postponed",
			state: withNodeState(withLostRecord(serving(5, fiveReplicas(1, 3, 4))), plan.AppStopped, 4), desired: join,
			actions: []string{"remember-replicas 2"}, notices: []plan.RefusalKind{plan.ReplicaPostponed},
		},
		{
			name: "a replica stays recorded while it catches up", state: withLostRecord(serving(5, catchingUp)),
			desired: join,
			waiting: []string{
				`the replica of "orders" in virtual host "/" on rabbit@rabbit2 has caught up and is a voter`,
			},
		},
		{
			name:  "restored replicas and deleted queues are cleared from the record",
			state: withLostRecord(serving(5, fiveReplicas(1, 3, 4, 5, 2))), desired: join,
			actions: []string{"remember-replicas 2"},
		},
		{
			name:    "the reconcile job restores what the join job has postponed",
			state:   withLostRecord(serving(5, quorum("orders", 1, 3, 4), halfDeleted("half", 1, 3, 4)), "half"),
			desired: desiredStack(plan.ScopeReconcile, 1, 2, 3, 4, 5), actions: []string{"add-replica 2 orders"},
			notices: []plan.RefusalKind{plan.HalfDeleted},
		},
	})
}

// Regression: a long list of long queue names did not fit into one command-line argument or pattern.
func TestEachQueueGetsItsOwnAction(t *testing.T) {
	var queues []plan.Queue
	for i := range 3000 {
		queues = append(queues, quorum(fmt.Sprintf("%040d", i), 1, 2, 3))
	}
	queues = append(queues, quorum("a|b.*\n", 1, 2, 3))
	state := withoutData(serving(3, queues...), 2)
	d := plan.Plan(*state, withSelf(desiredStack(plan.ScopeStart, 1, 2, 3), 2))
	require.Equal(t, []string{"remember-replicas 2"}, actionSummaries(d))
	assert.Len(t, d.Actions[0].Queues, 3001)

	for i := range state.Queues {
		state.Queues[i].Replicas = []plan.Replica{voter(1), voter(3)}
	}
	withNodeState(state, plan.Serving, 2)
	nodeOf(state, 2).HasData = plan.Known(true)
	nodeOf(state, 2).ClusterID = plan.Known("cluster")
	state.LostReplicas = []plan.LostReplicas{{Node: rabbit(2), Queues: d.Actions[0].Queues}}
	d = plan.Plan(*state, withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 2))
	require.Len(t, d.Actions, 3001)
	for i, a := range d.Actions {
		assert.Equal(t, plan.AddReplica, a.Verb)
		assert.Equal(t, state.Queues[i].QueueID, a.Queue)
	}
}

// Regression: a suggested command destroyed the only copy of the data, and names were not quoted in
// commands.
func TestSuggestedCommandsAreSafe(t *testing.T) {
	state := serving(3)
	n := nodeOf(state, 3)
	n.ClusterID = plan.Known("other")
	n.Member = plan.Known(false)
	n.Alone = plan.Known(true)
	n.QueueCount = plan.Known(2)
	d := plan.Plan(*state, withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 3))
	require.Equal(t, []plan.RefusalKind{plan.StandaloneWithQueues}, refusalKinds(d.Refusals))
	assert.NotContains(t, d.Refusals[0].Text(), "rabbitmqctl reset")

	n.QueueCount = plan.Known(0)
	d = plan.Plan(*state, withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 3))
	assert.Equal(t, []string{"drain 3"}, actionSummaries(d),
		"the node must be drained first, so that no queue is declared between the check and the reset")
	n.State = plan.Maintenance
	d = plan.Plan(*state, withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 3))
	assert.Equal(t, []string{"reset 3"}, actionSummaries(d))
	n.QueueCount = plan.Known(1)
	assert.NotEmpty(t, d.Actions[0].Unmet(*state, withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 3)))

	q := classic("it's; rm -rf /\x1b[2J\n", 4)
	q.VHost = "my vhost"
	d = plan.Plan(*serving(4, q), desiredStack(plan.ScopeDeployment, 1, 2, 3))
	require.Len(t, d.Refusals, 1)
	text := d.Refusals[0].Text()
	assert.Contains(t, text, `--vhost 'my vhost' --if-empty --if-unused -- $'it\'s; rm -rf /\x1b[2J\x0a'`)
	assert.NotContains(t, text, "\x1b")
}

// When the node of a stream's leader dies, the stream stops all its replicas and starts them again, and
// meanwhile looks like a half-deleted queue. This must not cause the removal of a node to be refused, or a
// leaving node to be revived.
func TestElectionsAreWaitedFor(t *testing.T) {
	events := halfDeleted("events", 1, 2, 4)
	events.Type = plan.Stream
	electing := events
	electing.Electing = true
	reconcile := desiredStack(plan.ScopeReconcile, 1, 2, 3)
	checkScenarios(t, []scenario{
		{
			name: "during the election", state: withNodeState(serving(5, electing), plan.Down, 5), desired: reconcile,
			waiting: []string{`"events" in virtual host "/" has elected a leader`},
		},
		{
			name: "a drained node is not revived", state: withNodeState(serving(4, electing), plan.Maintenance, 4),
			desired: reconcile, waiting: []string{`"events" in virtual host "/" has elected a leader`},
		},
		{
			name: "a join job waits as well", state: serving(3, electing),
			desired: withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 1),
			waiting: []string{`"events" in virtual host "/" has elected a leader`},
		},
		{
			name: "refused if no leader is elected for a long time", state: serving(4, events), desired: reconcile,
			refusals: []plan.RefusalKind{plan.HalfDeletedOnRemoval},
		},
	})
}

// An upgrade is checked against the version that wrote the data, and volumes from another Pulumi state are
// never changed.
func TestDeploymentRefusals(t *testing.T) {
	older := serving(3)
	for i := range older.Nodes {
		older.Nodes[i].Version = plan.Known("4.0.5")
	}
	newer := serving(3)
	nodeOf(newer, 2).Version = plan.Known("4.4.0")
	flagsDisabled := serving(3)
	for i := range flagsDisabled.Nodes {
		flagsDisabled.Nodes[i].Version = plan.Known("4.2.1")
	}
	flagsDisabled.Flags = []plan.FeatureFlag{{Name: "khepri_db", Stable: true}}
	otherOwner := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	otherOwner.Owner = "another"
	destroy := otherOwner
	destroy.Destroy = true
	ownDestroy := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	ownDestroy.Destroy = true
	noOwner := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	noOwner.Owner = ""
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	checkScenarios(t, []scenario{
		{name: "an upgrade that skips a series", state: older, desired: desired,
			refusals: []plan.RefusalKind{plan.UpgradeSkipsSeries}},
		{name: "a downgrade", state: newer, desired: desired, refusals: []plan.RefusalKind{plan.Downgrade}},
		{name: "an upgrade with disabled feature flags", state: flagsDisabled, desired: desired,
			refusals: []plan.RefusalKind{plan.FlagsDisabled}},
		{name: "a deployment from a second clone", state: serving(3), desired: otherOwner,
			refusals: []plan.RefusalKind{plan.ForeignStack}},
		{name: "allowed if the owner is not known yet", state: serving(3), desired: noOwner, actions: []string{
			"cancel-reconcile", "change 1", "change 2", "change 3", "form",
		}},
		{name: "a destroy from a second clone", state: serving(3), desired: destroy,
			refusals: []plan.RefusalKind{plan.ForeignStack}},
		{name: "a destroy by the owner is allowed", state: serving(3), desired: ownDestroy,
			actions: []string{"delete 1", "delete 2", "delete 3"}},
		{
			name: "keeping no node with data", state: serving(3), desired: desiredStack(plan.ScopeDeployment, 4, 5, 6),
			refusals: []plan.RefusalKind{plan.NoDataNodeKept},
		},
		{
			name: "removing nodes while no node is running", state: withAllStopped(serving(3)),
			desired:  desiredStack(plan.ScopeDeployment, 1, 2),
			refusals: []plan.RefusalKind{plan.MembershipUnknown},
		},
		// Nodes 4 and 5 are both to be removed, so the refusal is expected twice.
		{
			name:     "removing nodes without a majority",
			state:    withNodeState(serving(5, quorum("orders", 4, 5)), plan.Down, 4, 5),
			desired:  desiredStack(plan.ScopeDeployment, 1, 2, 3),
			refusals: []plan.RefusalKind{plan.QueueMinorityOnRemoval, plan.QueueMinorityOnRemoval},
		},
	})
	text := plan.Plan(*older, desired).Refusals[0].Text()
	assert.Contains(t, text, "set warren:image to 4.2, then 4.3, with a `pulumi up` for each")
}
