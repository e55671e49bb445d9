package plan_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
)

// The tests in this file cover states in which a deployment once waited forever or was refused repeatedly.
//
// Expected actions are written as a verb followed by node numbers; see actionSummaries. "change 1 2"
// replaces or starts the containers of nodes 1 and 2 together. "form" runs the reconcile job, which makes
// the cluster's members match the stack. "cancel-reconcile" cancels the reconcile job of an earlier
// deployment. A join job makes a single node a healthy member.

// A node that was removed from the cluster during a partition keeps running with outdated data. Its join
// job must restart it, so that it sets that data aside and joins as a new member.
func TestRemovedNodeRestartsAsNewMember(t *testing.T) {
	removedNode := func(nodeState plan.NodeState) *plan.State {
		state := serving(3, quorum("orders", 1, 2, 3))
		n := nodeOf(state, 3)
		n.State = nodeState
		n.Member = plan.Known(false)
		state.Queues[0].Replicas = state.Queues[0].Replicas[:2]
		return state
	}
	join := withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 3)
	checkScenarios(t, []scenario{
		{name: "the node is running", state: removedNode(plan.Serving), desired: join,
			actions: []string{"restart 3"}},
		{name: "the node is drained", state: removedNode(plan.Maintenance), desired: join,
			actions: []string{"restart 3"}},
		{name: "RabbitMQ is stopped on the node", state: removedNode(plan.AppStopped), desired: join,
			actions: []string{"restart 3"}},
		{name: "its data is set aside at startup", state: removedNode(plan.Down),
			desired: withSelf(desiredStack(plan.ScopeStart, 1, 2, 3), 3),
			actions: []string{"set-data-aside 3"}},
	})
	d := plan.Plan(*removedNode(plan.Serving), join)
	require.Len(t, d.Actions, 1)
	assert.NotEmpty(t, d.Actions[0].Unmet(*serving(3), join), "a current member must not be restarted")
	assert.NotEmpty(t, d.Actions[0].Unmet(*withNodeState(removedNode(plan.Serving), plan.Down, 1), join),
		"the node must not be restarted while there is no cluster to join")
}

// A volume without a container (node 1 here) cannot be read. It may contain data that the other nodes need
// in order to start, so it must not be counted as empty.
func TestAVolumeThatCannotBeReadMayHoldData(t *testing.T) {
	state := withNodeState(withAllStopped(serving(3)), plan.AppStopped, 2)
	// Node 1 has no container, and it is unknown whether it has data. Node 3 has a container, and is known to
	// be empty. Node 2 has data.
	for _, number := range []int{1, 3} {
		n := nodeOf(state, number)
		n.HasContainer, n.Deployed = plan.Known(number == 3), plan.Known(true)
		n.HasData = plan.Maybe[bool]{}
	}
	nodeOf(state, 3).HasData = plan.Known(false)
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	checkScenarios(t, []scenario{{
		name: "nodes that may have data start first", state: state, desired: desired,
		actions: []string{"cancel-reconcile", "change 1 2", "change 3", "form"},
	}})
	nodeOf(state, 1).HasData = plan.Known(false)
	checkScenarios(t, []scenario{{
		name: "refused if most members have lost their data", state: state, desired: desired,
		refusals: []plan.RefusalKind{plan.BootstrapOverData},
	}})
}

// Nodes that never came up must not be mistaken for nodes that have lost their data.
func TestInterruptedFirstDeploymentResumes(t *testing.T) {
	state := withoutData(withAllStopped(serving(5)), 4, 5)
	for _, number := range []int{1, 2, 3, 4, 5} {
		nodeOf(state, number).Deployed = plan.Known(false)
	}
	checkScenarios(t, []scenario{{
		name: "two of five nodes were never created", state: state,
		desired: desiredStack(plan.ScopeDeployment, 1, 2, 3, 4, 5),
		actions: []string{"cancel-reconcile", "change 1 2 3", "change 4", "change 5", "form"},
	}})
	booting := withoutData(withAllStopped(serving(2)), 1)
	nodeOf(booting, 1).HasContainer, nodeOf(booting, 2).State = plan.Known(true), plan.Starting
	checkScenarios(t, []scenario{{
		name: "notice for a node that waits for members without data", state: booting,
		desired: withSelf(desiredStack(plan.ScopeJoin, 1, 2), 2),
		waiting: []string{"rabbit@rabbit2 serves clients"},
		notices: []plan.RefusalKind{plan.BootstrapOverData},
	}})
	firstBoot := withoutData(withAllStopped(serving(2)), 1)
	nodeOf(firstBoot, 2).State = plan.Starting
	nodeOf(firstBoot, 2).ClusterID = plan.Maybe[string]{}
	checkScenarios(t, []scenario{{
		name: "no notice for a node that is booting for the first time", state: firstBoot,
		desired: withSelf(desiredStack(plan.ScopeJoin, 1, 2), 2),
		waiting: []string{"rabbit@rabbit2 serves clients"},
	}})
	// An interrupted destroy has deleted the other member.
	running := withoutData(serving(2), 1)
	nodeOf(running, 2).Member = plan.Maybe[bool]{}
	checkScenarios(t, []scenario{{
		name: "notice for a node that runs without those members", state: running,
		desired: withSelf(desiredStack(plan.ScopeJoin, 1, 2), 2),
		waiting: []string{"rabbit@rabbit2 is a member of the cluster"},
		notices: []plan.RefusalKind{plan.BootstrapOverData},
	}, {
		name: "notice in the join job of the empty node", state: running,
		desired: withSelf(desiredStack(plan.ScopeJoin, 1, 2), 1),
		waiting: []string{"rabbit@rabbit1 serves clients"},
		notices: []plan.RefusalKind{plan.BootstrapOverData},
	}})
}

// A node that is still starting is only waiting for a majority. It therefore counts towards that majority,
// even if it is no longer part of the stack and will be removed afterwards, like node 4 here.
func TestStartingLeavingNodeCountsTowardsMajority(t *testing.T) {
	newState := func(leavingNodeState plan.NodeState) *plan.State {
		return withoutData(withNodeState(withNodeState(serving(4), plan.AppStopped, 1), leavingNodeState, 4), 3)
	}
	checkScenarios(t, []scenario{{
		name: "a starting node counts once the other nodes are back", state: newState(plan.Starting),
		desired: desiredStack(plan.ScopeDeployment, 1, 2, 3),
		actions: []string{"cancel-reconcile", "change 1", "change 3", "change 2", "form", "delete 4"},
	}, {
		name: "a leaving node that is down does not count", state: newState(plan.Down),
		desired:  desiredStack(plan.ScopeDeployment, 1, 2, 3),
		refusals: []plan.RefusalKind{plan.ClusterMinority},
	}})
}

// A node that has lost its data is removed from the cluster before it rejoins. That removal is only
// possible if every queue with a replica on the node has a majority.
func TestANodeDoesNotRejoinWithoutAMajority(t *testing.T) {
	newState := func() *plan.State { return withoutData(serving(5, quorum("orders", 5, 1, 2)), 1) }
	checkScenarios(t, []scenario{{
		name:     "the missing node is not in the stack, so it would never be started",
		state:    withNodeState(newState(), plan.AppStopped, 5),
		desired:  desiredStack(plan.ScopeDeployment, 1, 2, 3, 4),
		refusals: []plan.RefusalKind{plan.QueueMinorityOnRejoin},
	}, {
		name:    "the missing node is in the stack and is started first",
		state:   withNodeState(newState(), plan.AppStopped, 5),
		desired: desiredStack(plan.ScopeDeployment, 1, 2, 3, 4, 5),
		actions: []string{"cancel-reconcile", "change 5", "change 1", "change 2", "change 3", "change 4", "form"},
	}})
	d := plan.Plan(*withNodeState(newState(), plan.AppStopped, 5),
		desiredStack(plan.ScopeDeployment, 1, 2, 3, 4))
	require.Len(t, d.Refusals, 1)
	assert.Contains(t, d.Refusals[0].Text(), `rabbit@rabbit1 has lost its data and cannot rejoin the cluster`)
	assert.Contains(t, d.Refusals[0].Text(), `Start RabbitMQ on the missing nodes (rabbit@rabbit5)`)

	d = plan.Plan(*withoutData(serving(3, quorum("single", 1)), 1), desiredStack(plan.ScopeDeployment, 1, 2, 3))
	require.Len(t, d.Refusals, 1)
	assert.Contains(t, d.Refusals[0].Text(), `Only its old volume can restore the majority`)
	assert.Contains(t, d.Refusals[0].Text(), `docker exec warren-dev-rabbit2 rabbitmqctl delete_queue --vhost / -- single`)
}

// If a queue has lost its majority but one replica with messages survives, the refusal must suggest
// shrinking the queue to that replica. It may only suggest deleting a queue that has no surviving replica.
func TestRefusalSuggestsShrinkingToSurvivingReplica(t *testing.T) {
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	state := withoutData(serving(3, quorum("orders", 1, 2), quorum("größe", 1, 3), quorum("single", 1)), 1)
	d := plan.Plan(*state, desired)
	require.Len(t, d.Refusals, 1)
	text := d.Refusals[0].Text()
	assert.Contains(t, text, `docker exec warren-dev-rabbit2 rabbitmqctl eval `+
		`'rabbit_quorum_queue:force_shrink_member_to_current_member(<<"/">>, <<"orders">>).'`)
	// The second binary contains the UTF-8 bytes of "größe".
	assert.Contains(t, text, `docker exec warren-dev-rabbit3 rabbitmqctl eval `+
		`'rabbit_quorum_queue:force_shrink_member_to_current_member(<<"/">>, <<103,114,195,182,195,159,101>>).'`)
	assert.Contains(t, text, "delete_queue --vhost / -- single")
	assert.NotContains(t, text, "-- orders")

	nodeOf(state, 2).Version, nodeOf(state, 3).Version = plan.Known("3.10.8"), plan.Known("3.10.8")
	assert.NotContains(t, plan.Plan(*state, desired).Refusals[0].Text(), "eval",
		"RabbitMQ 3.10 cannot force a queue to shrink")
}

// A cluster without a majority cannot report its members. A node that runs in another cluster is still
// known not to be one of them.
func TestNodeInAnotherClusterIsNotAMember(t *testing.T) {
	state := serving(4, quorum("orders", 1, 3, 4))
	withNodeState(state, plan.Down, 3, 4)
	state.QueuesKnown, state.LostReplicasKnown = false, false
	state.Queues = nil
	state.Metadata = plan.Metadata{}
	for i := range state.Nodes {
		state.Nodes[i].Member = plan.Maybe[bool]{}
	}
	other := nodeOf(state, 2)
	other.ClusterID = plan.Known("other")
	other.Alone = plan.Known(true)
	other.QueueCount = plan.Known(0)
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3, 4)
	for _, nodeState := range []plan.NodeState{plan.Serving, plan.Maintenance} {
		other.State = nodeState
		d := plan.Plan(*state, desired)
		require.Equal(t, []string{"cancel-reconcile", "change 2 3 4", "change 1", "form"}, actionSummaries(d),
			nodeState)
		assert.Empty(t, d.Actions[1].ForNode(rabbit(2)).Unmet(*state, desired), nodeState)
		assert.NotEmpty(t, d.Actions[2].Unmet(*state, desired), "the last running node must not be changed")
	}
}

// The cluster's remaining majority may depend on a drained node. That node is therefore changed after the
// nodes that are down have come back, not together with them.
func TestADrainedNodeIsChangedWhenTheOthersAreBack(t *testing.T) {
	checkScenarios(t, []scenario{{
		name:    "one of two is drained, the other is down",
		state:   withNodeState(withNodeState(serving(2), plan.Maintenance, 1), plan.Down, 2),
		desired: desiredStack(plan.ScopeDeployment, 1, 2),
		actions: []string{"cancel-reconcile", "change 2", "change 1", "form"},
	}, {
		name: "all other nodes are serving", state: withNodeState(serving(3), plan.Maintenance, 3),
		desired: desiredStack(plan.ScopeDeployment, 1, 2, 3),
		actions: []string{"cancel-reconcile", "change 3", "change 1", "change 2", "form"},
	}})
}

// Two join jobs may record a node's lost replicas at the same time. The later job must not overwrite
// entries that only the first job knows about.
func TestLostReplicaRecordIsNotOverwritten(t *testing.T) {
	q0, q1 := quorum("q0", 1, 2, 5), quorum("q1", 1, 2, 3)
	state := serving(5, q0, q1)
	recordAction := plan.Action{Verb: plan.RecordLostReplicas, Node: rabbit(1),
		Queues: []plan.QueueID{q1.QueueID},
		Preconditions: []plan.Condition{
			{Predicate: plan.RecordStaysComplete, Rule: plan.RuleRecordLost, Node: rabbit(1)},
		}}
	desired := desiredStack(plan.ScopeJoin, 1, 2, 3, 4, 5)
	assert.Empty(t, recordAction.Unmet(*state, desired))
	state.LostReplicas = []plan.LostReplicas{{Node: rabbit(1), Queues: []plan.QueueID{q0.QueueID}}}
	assert.Empty(t, recordAction.Unmet(*state, desired), "the recorded replica is restored")
	// Remove node 1's replica of q0. The action would now drop the record of a replica that is still missing.
	state.Queues[0].Replicas = state.Queues[0].Replicas[1:]
	assert.Len(t, recordAction.Unmet(*state, desired), 1, "the recorded replica is still missing")
}

// Nodes that failed to start because of an invalid setting have not lost any data. Some of them cannot be
// queried, because their containers are in a restart loop.
func TestDeploymentIsRetriedIfNoNodeCameUp(t *testing.T) {
	state := withoutData(withAllStopped(serving(3)), 1, 2)
	nodeOf(state, 3).HasData = plan.Maybe[bool]{}
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	for _, number := range []int{1, 2, 3} {
		nodeOf(state, number).HasContainer, nodeOf(state, number).StackHadData = plan.Known(true), plan.Known(false)
	}
	checkScenarios(t, []scenario{{
		name: "the stack never had data", state: state, desired: desired,
		actions: []string{"cancel-reconcile", "change 1 2 3", "form"},
	}})
	for _, number := range []int{1, 2} {
		nodeOf(state, number).StackHadData = plan.Known(true)
	}
	checkScenarios(t, []scenario{{
		name: "two nodes were recreated while the stack had data", state: state, desired: desired,
		refusals: []plan.RefusalKind{plan.BootstrapOverData},
	}})
}

// This is a regression test. A join job used to start RabbitMQ inside the existing Erlang VM of a node that
// had been reset or had lost its data, even while no cluster was running. That empty node then voted when
// the other nodes came up, and another node joined the empty node. An earlier reset call, which was still
// hanging in the empty node's VM, then took effect and removed one of the two replicas of a queue.
// Restarting the whole container avoids this.
func TestStoppedNodeIsStartedByRestartingItsContainer(t *testing.T) {
	join := withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 3)
	empty := func(state *plan.State) *plan.State {
		withNodeState(withoutData(state, 3), plan.AppStopped, 3)
		return state
	}
	checkScenarios(t, []scenario{
		{name: "a cluster is running", state: empty(serving(3)), desired: join, actions: []string{"restart 3"}},
		{name: "no cluster is running", state: empty(withAllStopped(serving(3))), desired: join,
			actions: []string{"restart 3"}},
		{name: "the node has data", state: withNodeState(serving(3), plan.AppStopped, 3), desired: join,
			actions: []string{"restart 3"}},
	})
	d := plan.Plan(*empty(serving(3)), join)
	require.Len(t, d.Actions, 1)
	assert.NotEmpty(t, d.Actions[0].Unmet(*serving(3), join),
		"the node must not be restarted if it is running by then")
}

// A Raft leader keeps its role when it loses its followers. Its queue has no majority all the same, so the
// planner must not wait for a change to the queue's replicas.
func TestALeaderWithoutAMajorityIsNotWaitedFor(t *testing.T) {
	followerLost := withoutData(serving(3, quorum("pair", 2, 1)), 1)
	followerUnknown := serving(4, quorum("pair", 1, 4))
	followerUnknown.Queues[0].Replicas[1] = plan.Replica{Node: rabbit(4)}
	checkScenarios(t, []scenario{{
		name:     "the only follower has lost its data",
		state:    followerLost,
		desired:  desiredStack(plan.ScopeDeployment, 1, 2, 3),
		refusals: []plan.RefusalKind{plan.QueueMinorityOnRejoin},
	}, {
		name:     "the only follower is down and is leaving the stack",
		state:    withNodeState(serving(4, quorum("pair", 1, 4)), plan.Down, 4),
		desired:  desiredStack(plan.ScopeDeployment, 1, 2, 3),
		refusals: []plan.RefusalKind{plan.QueueMinorityOnRemoval},
	}, {
		name:    "a follower that is only stopped is started again",
		state:   withoutData(withNodeState(serving(5, quorum("orders", 1, 2, 3)), plan.Down, 2), 3),
		desired: desiredStack(plan.ScopeDeployment, 1, 2, 3, 4, 5),
		actions: []string{"cancel-reconcile", "change 2", "change 3", "change 1", "change 4", "change 5", "form"},
	}, {
		name:    "a follower whose state could not be read is no reason to refuse",
		state:   followerUnknown,
		desired: desiredStack(plan.ScopeDeployment, 1, 2, 3),
		actions: []string{"cancel-reconcile", "change 1", "change 2", "change 3", "form", "delete 4"},
	}})

	d := plan.Plan(*followerLost, desiredStack(plan.ScopeDeployment, 1, 2, 3))
	require.Len(t, d.Refusals, 1)
	assert.Contains(t, d.Refusals[0].Text(), `docker exec warren-dev-rabbit2 rabbitmqctl eval`)
	assert.Contains(t, d.Refusals[0].Text(), `force_shrink_member_to_current_member`)
}

// The operator runs the command that a refusal suggests, so that command must keep as many messages as
// possible.
func TestRefusalSuggestsTheReplicaWithTheMostMessages(t *testing.T) {
	refusalText := func(t *testing.T, state *plan.State) string {
		t.Helper()
		d := plan.Plan(*state, desiredStack(plan.ScopeDeployment, 1, 2, 3, 4, 5))
		require.NotEmpty(t, d.Refusals)
		assert.NotContains(t, d.Refusals[0].Text(), "delete_queue")
		return d.Refusals[0].Text()
	}

	t.Run("the leader", func(t *testing.T) {
		orders := quorum("orders", 1, 2, 3, 4)
		orders.Leader = rabbit(2)
		text := refusalText(t, withoutData(serving(5, orders), 3, 4))
		assert.Contains(t, text, "docker exec warren-dev-rabbit2 rabbitmqctl eval")
	})
	t.Run("the follower with the longest log", func(t *testing.T) {
		orders := quorum("orders", 4, 3, 1, 2)
		orders.Replicas[2].LogPosition = 10
		orders.Replicas[3].LogPosition = 20
		text := refusalText(t, withoutData(serving(5, orders), 3, 4))
		assert.Contains(t, text, "docker exec warren-dev-rabbit2 rabbitmqctl eval")
	})
	t.Run("a replica on a node that is only stopped", func(t *testing.T) {
		state := withNodeState(serving(5, quorum("orders", 1, 2)), plan.Down, 2)
		text := refusalText(t, withoutData(state, 1))
		assert.Contains(t, text, "docker exec warren-dev-rabbit2 rabbitmqctl eval")
	})
	t.Run("the stopped replica of a stream that has lost its leader", func(t *testing.T) {
		events := quorum("events", 1, 2)
		events.Type = plan.Stream
		takeOffline(events.Replicas, 2)
		text := refusalText(t, withoutData(serving(5, events), 1))
		assert.Contains(t, text, "rabbitmq-streams delete_replica --vhost / -- events rabbit@rabbit1")
		assert.NotContains(t, text, "Start RabbitMQ", "rabbit2 is running")
	})
}

func TestALeavingNodeIsNotDrainedWhileAnotherNodeIsStopping(t *testing.T) {
	state, desired := serving(4), desiredStack(plan.ScopeReconcile, 1, 2, 3)
	require.NotEmpty(t, plan.Plan(*state, desired).Actions)

	nodeOf(state, 2).Stopping = true

	assert.Empty(t, plan.Plan(*state, desired).Actions)
}

// Two leaving nodes are drained, by an operator or because an observation missed the first of them. Neither
// may stop while the other is about to stop, so the second node has to be revived.
func TestAScaleInContinuesIfTwoLeavingNodesAreDrained(t *testing.T) {
	state := serving(5)
	nodeOf(state, 4).State = plan.Maintenance
	nodeOf(state, 5).State = plan.Maintenance
	desired := desiredStack(plan.ScopeReconcile, 1, 2, 3)
	assert.Equal(t, []string{"revive 5"}, actionSummaries(plan.Plan(*state, desired)))
	nodeOf(state, 5).State = plan.Serving
	assert.Equal(t, []string{"stop-app 4"}, actionSummaries(plan.Plan(*state, desired)))
}
