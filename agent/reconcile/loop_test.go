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
	w := &fakeCluster{failuresLeft: map[plan.Verb]int{}}
	w.state = plan.State{ClusterID: "id", QueuesKnown: true, LostReplicasKnown: true}
	for _, n := range []plan.NodeName{r1, r2, r3} {
		w.state.Nodes = append(w.state.Nodes, plan.Node{
			Name: n, State: plan.Serving, Member: plan.Known(true), ClusterID: plan.Known("id"),
			HasData: plan.Known(true),
			Type:    plan.Known(plan.DesiredNode{Type: "disc"}.Type),
		})
	}
	return w
}

func (w *fakeCluster) node(name plan.NodeName) *plan.Node {
	for i := range w.state.Nodes {
		if w.state.Nodes[i].Name == name {
			return &w.state.Nodes[i]
		}
	}
	return nil
}

func (w *fakeCluster) Observe(context.Context) plan.State {
	w.fullObservations++
	return w.copyState()
}

func (w *fakeCluster) ObserveNodes(context.Context) plan.State {
	w.nodeObservations++
	return w.copyState()
}

func (w *fakeCluster) Refresh(context.Context, plan.State, plan.QueueID) plan.State {
	if w.onRefresh != nil {
		w.onRefresh(&w.state)
	}
	return w.copyState()
}

// copyState returns a copy of the state that later changes to the nodes do not affect.
func (w *fakeCluster) copyState() plan.State {
	v := w.state
	v.Nodes = append([]plan.Node(nil), v.Nodes...)
	return v
}

func (w *fakeCluster) Do(_ context.Context, action plan.Action, _ plan.State) error {
	w.attempted = append(w.attempted, action.Verb)
	if w.failuresLeft[action.Verb] > 0 {
		w.failuresLeft[action.Verb]--
		return errors.New("interrupted")
	}
	n := w.node(action.Node)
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

func (w *fakeCluster) Transfer(_ context.Context, actions []plan.Action) error {
	for range actions {
		w.attempted = append(w.attempted, plan.TransferLeadership)
	}
	return nil
}

// loop returns a loop that runs against this cluster. It adds the three nodes to the desired state.
func (w *fakeCluster) loop(d plan.Desired) *reconcile.Loop {
	for _, n := range []plan.NodeName{r1, r2, r3} {
		d.Nodes = append(d.Nodes, plan.DesiredNode{Name: n, Type: "disc", Seed: true})
	}
	return &reconcile.Loop{Observer: w, Actor: w, Desired: func() plan.Desired {
		return d
	}, Log: slog.New(slog.DiscardHandler)}
}

func TestActionsRunInOrderUntilFinalVerb(t *testing.T) {
	w := servingCluster()
	_, err := w.loop(plan.Desired{Scope: plan.ScopeStop, Self: r1}).Run(t.Context(), plan.StopNode)
	require.NoError(t, err)
	assert.Equal(t, []plan.Verb{plan.DrainNode, plan.StopNode}, w.attempted)
}

func TestAnActionThatFailsIsPlannedAgain(t *testing.T) {
	w := servingCluster()
	w.failuresLeft[plan.DrainNode] = 1
	_, err := w.loop(plan.Desired{Scope: plan.ScopeStop, Self: r1}).Run(t.Context(), plan.StopNode)
	require.NoError(t, err)
	assert.Equal(t, []plan.Verb{plan.DrainNode, plan.DrainNode, plan.StopNode}, w.attempted)
}

func TestActionWithUnmetPreconditionIsSkipped(t *testing.T) {
	w := servingCluster()
	ctx, cancel := context.WithCancel(t.Context())
	w.onRefresh = func(v *plan.State) {
		v.Nodes[1].State = plan.Down // Another node goes down between planning and acting.
		cancel()
	}
	_, err := w.loop(plan.Desired{Scope: plan.ScopeStop, Self: r1}).Run(ctx, plan.StopNode)
	require.ErrorIs(t, err, context.Canceled)
	assert.Empty(t, w.attempted)
}

func TestWaitingForNodesDoesNotObserveQueues(t *testing.T) {
	w := servingCluster()
	w.node(r1).State = plan.Starting
	ctx, cancel := context.WithCancel(t.Context())
	l := w.loop(plan.Desired{Scope: plan.ScopeJoin, Self: r1})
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
	assert.Zero(t, w.fullObservations)
	assert.Positive(t, w.nodeObservations)
}

// Every observation queries all nodes, so a waiting loop must pause to leave CPU time for the booting node.
func TestWaitingLoopPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := servingCluster()
		w.node(r1).State = plan.Starting
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		const maxObservations = 21 // One observation every half second.
		l := w.loop(plan.Desired{Scope: plan.ScopeJoin, Self: r1})
		l.OnDecision = func(plan.Decision) {
			if w.nodeObservations > maxObservations {
				cancel()
			}
		}
		_, err := l.Run(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded, "the loop observed too often")
		assert.Greater(t, w.nodeObservations, maxObservations/2)
	})
}

func TestARefusalEndsTheLoop(t *testing.T) {
	w := servingCluster()
	// rabbit4 is not part of the stack and has to be removed, but it has the only copy of a durable queue.
	w.state.Nodes = append(w.state.Nodes,
		plan.Node{Name: "rabbit@rabbit4", State: plan.Serving, Member: plan.Known(true)})
	w.state.Queues = []plan.Queue{{
		QueueID: plan.QueueID{VHost: "/", Name: "orders"}, Type: plan.Classic, Durable: true,
		Group: plan.Group{Replicas: []plan.Replica{{Node: "rabbit@rabbit4", Online: plan.Known(true),
			Voter: plan.Known(true)}}},
	}}
	decision, err := w.loop(plan.Desired{Scope: plan.ScopeReconcile}).Run(t.Context())
	require.NoError(t, err)
	require.NotEmpty(t, decision.Refusals)
	assert.Equal(t, plan.DurableQueuesOnRemoval, decision.Refusals[0].Kind)
	assert.Empty(t, w.attempted)
}

// A join job for a node that is already serving has nothing to do, so the loop must return at once.
func TestDone(t *testing.T) {
	w := servingCluster()
	decision, err := w.loop(plan.Desired{Scope: plan.ScopeJoin, Self: r1}).Run(t.Context())
	require.NoError(t, err)
	assert.True(t, decision.Done())
}
