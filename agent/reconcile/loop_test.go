package reconcile_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/agent/reconcile"
	"warren/internal/plan"
)

const r1, r2, r3 = "rabbit@rabbit1", "rabbit@rabbit2", "rabbit@rabbit3"

// fakeCluster is a cluster of three nodes that implements both Observer and Actor.
type fakeCluster struct {
	state plan.State
	// attempted records the verb of every action that the loop has run, including actions that failed.
	attempted []plan.Verb
	// failuresLeft is the number of times that actions with each verb will fail before they succeed.
	failuresLeft map[plan.Verb]int
	// fullObservations counts the calls of Observe, and nodeObservations counts the calls of ObserveNodes.
	fullObservations int
	nodeObservations int
	// onRefresh, if not nil, changes the state just before an action's preconditions are checked.
	onRefresh func(*plan.State)
}

// servingCluster returns a cluster in which all three nodes are serving.
func servingCluster() *fakeCluster {
	cluster := &fakeCluster{failuresLeft: map[plan.Verb]int{}}
	cluster.state = plan.State{ClusterID: "id", QueuesKnown: true, LostReplicasKnown: true}
	for _, n := range []plan.NodeName{r1, r2, r3} {
		cluster.state.Nodes = append(cluster.state.Nodes, plan.Node{
			Name: n, State: plan.Serving, Member: plan.Known(true), ClusterID: plan.Known("id"),
			HasData: plan.Known(true),
			Type:    plan.Known(plan.DesiredNode{Type: "disc"}.Type),
		})
	}
	return cluster
}

func (cluster *fakeCluster) node(name plan.NodeName) *plan.Node {
	for i := range cluster.state.Nodes {
		if cluster.state.Nodes[i].Name == name {
			return &cluster.state.Nodes[i]
		}
	}
	return nil
}

func (cluster *fakeCluster) Observe(context.Context) plan.State {
	cluster.fullObservations++
	return cluster.copyState()
}

func (cluster *fakeCluster) ObserveNodes(context.Context) plan.State {
	cluster.nodeObservations++
	return cluster.copyState()
}

func (cluster *fakeCluster) Refresh(context.Context, plan.State, plan.QueueID) plan.State {
	if cluster.onRefresh != nil {
		cluster.onRefresh(&cluster.state)
	}
	return cluster.copyState()
}

// copyState returns a copy of the state that later changes to the nodes do not affect.
func (cluster *fakeCluster) copyState() plan.State {
	state := cluster.state
	state.Nodes = append([]plan.Node(nil), state.Nodes...)
	return state
}

func (cluster *fakeCluster) Do(_ context.Context, action plan.Action, _ plan.State) error {
	cluster.attempted = append(cluster.attempted, action.Verb)
	if cluster.failuresLeft[action.Verb] > 0 {
		cluster.failuresLeft[action.Verb]--
		return errors.New("interrupted")
	}
	n := cluster.node(action.Node)
	switch action.Verb {
	case plan.DrainNode:
		n.State = plan.Maintenance
	case plan.ReviveNode:
		n.State = plan.Serving
	case plan.StopNode:
		n.State = plan.Down
	}
	return nil
}

func (cluster *fakeCluster) Transfer(_ context.Context, actions []plan.Action) error {
	for range actions {
		cluster.attempted = append(cluster.attempted, plan.TransferLeadership)
	}
	return nil
}

// loop returns a loop that runs against this cluster. It adds the three nodes to the desired state.
func (cluster *fakeCluster) loop(d plan.Desired) *reconcile.Loop {
	for _, n := range []plan.NodeName{r1, r2, r3} {
		d.Nodes = append(d.Nodes, plan.DesiredNode{Name: n, Type: "disc", Seed: true})
	}
	return &reconcile.Loop{Observer: cluster, Actor: cluster, Desired: func() plan.Desired {
		return d
	}, Log: slog.New(slog.DiscardHandler)}
}

// Run returns once an action with one of its finalVerbs has succeeded.
func TestActionsRunInOrderUntilFinalVerb(t *testing.T) {
	cluster := servingCluster()
	_, err := cluster.loop(plan.Desired{Scope: plan.ScopeStop, Self: r1}).Run(t.Context(), plan.StopNode)
	require.NoError(t, err)
	assert.Equal(t, []plan.Verb{plan.DrainNode, plan.StopNode}, cluster.attempted)
}

func TestAnActionThatFailsIsPlannedAgain(t *testing.T) {
	cluster := servingCluster()
	cluster.failuresLeft[plan.DrainNode] = 1
	_, err := cluster.loop(plan.Desired{Scope: plan.ScopeStop, Self: r1}).Run(t.Context(), plan.StopNode)
	require.NoError(t, err)
	assert.Equal(t, []plan.Verb{plan.DrainNode, plan.DrainNode, plan.StopNode}, cluster.attempted)
}

func TestActionWithUnmetPreconditionIsSkipped(t *testing.T) {
	cluster := servingCluster()
	ctx, cancel := context.WithCancel(t.Context())
	cluster.onRefresh = func(state *plan.State) {
		state.Nodes[1].State = plan.Down // Another node goes down between planning and acting.
		cancel()
	}
	_, err := cluster.loop(plan.Desired{Scope: plan.ScopeStop, Self: r1}).Run(ctx, plan.StopNode)
	require.ErrorIs(t, err, context.Canceled)
	assert.Empty(t, cluster.attempted)
}

// While the loop only waits for a node, it must call ObserveNodes instead of Observe, which also lists the
// queues.
func TestWaitingForNodesDoesNotObserveQueues(t *testing.T) {
	cluster := servingCluster()
	cluster.node(r1).State = plan.Starting
	ctx, cancel := context.WithCancel(t.Context())
	l := cluster.loop(plan.Desired{Scope: plan.ScopeJoin, Self: r1})
	decisions := 0
	l.OnDecision = func(d plan.Decision) {
		assert.NotEmpty(t, d.Waiting)
		decisions++
		if decisions == 2 {
			cancel()
		}
	}
	_, err := l.Run(ctx)
	require.ErrorIs(t, err, context.Canceled)
	assert.Zero(t, cluster.fullObservations)
	assert.Positive(t, cluster.nodeObservations)
}

// Every observation queries all nodes, so a waiting loop must pause to leave CPU time for the booting node.
func TestWaitingLoopPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := servingCluster()
		cluster.node(r1).State = plan.Starting
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		// Allow one observation at the start, and one every half second for 10 s.
		const maxObservations = 21
		l := cluster.loop(plan.Desired{Scope: plan.ScopeJoin, Self: r1})
		l.OnDecision = func(plan.Decision) {
			if cluster.nodeObservations > maxObservations {
				cancel()
			}
		}
		_, err := l.Run(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded, "the loop observed too often")
		assert.Greater(t, cluster.nodeObservations, maxObservations/2)
	})
}

func TestARefusalEndsTheLoop(t *testing.T) {
	cluster := servingCluster()
	// rabbit4 is not part of the stack and has to be removed, but it has the only copy of a durable queue.
	cluster.state.Nodes = append(cluster.state.Nodes,
		plan.Node{Name: "rabbit@rabbit4", State: plan.Serving, Member: plan.Known(true)})
	cluster.state.Queues = []plan.Queue{{
		QueueID: plan.QueueID{VHost: "/", Name: "orders"}, Type: plan.Classic, Durable: true,
		Group: plan.Group{Replicas: []plan.Replica{{Node: "rabbit@rabbit4", Online: plan.Known(true),
			Voter: plan.Known(true)}}},
	}}
	decision, err := cluster.loop(plan.Desired{Scope: plan.ScopeReconcile}).Run(t.Context())
	require.NoError(t, err)
	require.NotEmpty(t, decision.Refusals)
	assert.Equal(t, plan.DurableQueuesOnRemoval, decision.Refusals[0].Kind)
	assert.Empty(t, cluster.attempted)
}

// A join job for a node that is already serving has nothing to do, so the loop must return at once.
func TestDone(t *testing.T) {
	cluster := servingCluster()
	decision, err := cluster.loop(plan.Desired{Scope: plan.ScopeJoin, Self: r1}).Run(t.Context())
	require.NoError(t, err)
	assert.True(t, decision.Done())
}
