package reconcile

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/rabbitmq/erlang"
)

const (
	// restartSettleTime is how long restarted replicas and virtual hosts must keep running before a job
	// considers them repaired.
	restartSettleTime = 10 * time.Second
	// restartsBeforeRebuild is how often a replica must have been restarted in vain before it may be rebuilt.
	restartsBeforeRebuild = 2
)

// restartHistory wraps the observer and the actor of a job. It records the restarts that the job attempts,
// and adds them to the observed state. A job that is killed forgets them, and so tries them again.
type restartHistory struct {
	Observer
	Actor
	nodes map[plan.NodeName]nodeRestarts
	// replicas counts the completed restarts before which a replica was stopped.
	replicas map[replicaID]int
}

type nodeRestarts struct {
	attempts int
	last     time.Time
}

type replicaID struct {
	queue plan.QueueID
	node  plan.NodeName
}

func newRestartHistory(observer Observer, actor Actor) *restartHistory {
	return &restartHistory{observer, actor, map[plan.NodeName]nodeRestarts{}, map[replicaID]int{}}
}

// Do implements [Actor].
func (h *restartHistory) Do(ctx context.Context, action plan.Action, state plan.State) error {
	err := h.Actor.Do(ctx, action, state)
	switch action.Verb {
	case plan.AddReplica:
		delete(h.replicas, replicaID{action.Queue, action.Node})
	case plan.RestartProcesses:
		h.nodes[action.Node] = nodeRestarts{h.nodes[action.Node].attempts + 1, time.Now()}
		// A failed call proves nothing about the replicas. Neither does a call to a node whose metadata store has
		// stopped, because that node cannot list its queues, or to a node that lacks resources.
		node, _ := state.Node(action.Node)
		store, _ := state.Metadata.Group.ReplicaOn(action.Node)
		if err != nil || store.Online.Is(false) || node.LacksResources() {
			return err
		}
		for i := range state.Queues {
			if q := &state.Queues[i]; q.NeedsRestartOn(action.Node) {
				h.replicas[replicaID{q.QueueID, action.Node}]++
			}
		}
	}
	return err
}

// Observe implements [Observer].
func (h *restartHistory) Observe(ctx context.Context) plan.State {
	return h.annotate(time.Now(), h.Observer.Observe(ctx))
}

// Refresh implements [Observer].
func (h *restartHistory) Refresh(ctx context.Context, state plan.State, queue plan.QueueID) plan.State {
	return h.annotate(time.Now(), h.Observer.Refresh(ctx, state, queue))
}

// annotate adds the history to a state whose observation began at the given time.
func (h *restartHistory) annotate(began time.Time, state plan.State) plan.State {
	for i := range state.Nodes {
		n := &state.Nodes[i]
		n.RestartAttempts = h.nodes[n.Name].attempts
		n.RestartSettling = began.Sub(h.nodes[n.Name].last) < restartSettleTime
	}
	for _, q := range state.Queues {
		for i := range q.Replicas {
			r := &q.Replicas[i]
			restarts := h.replicas[replicaID{q.QueueID, r.Node}]
			r.RestartFailed = r.Online.Is(false) && restarts >= restartsBeforeRebuild
		}
	}
	return state
}

// lossGuard wraps the actor of a job. It calls [observe.Restart.Check] before an action stops classic queues,
// and fails the job if the action would have to wait.
type lossGuard struct {
	Actor
	evaluator  func(node string) erlang.Evaluator
	acceptLoss bool
	log        *slog.Logger
	failJob    context.CancelCauseFunc
}

// Do implements [Actor].
func (g lossGuard) Do(ctx context.Context, action plan.Action, state plan.State) error {
	node, _ := state.Node(action.Node)
	restartsNode := action.Verb == plan.RestartNode && node.QueuesStopped
	restartsVHosts := action.Verb == plan.RestartProcesses && len(node.StoppedServices) > 0
	isLeaving := func(c plan.Condition) bool { return c.Predicate == plan.IsLeaving }
	removesNode := action.Verb == plan.DrainNode && plan.RestartMayDiscard(state, node.Name) &&
		slices.ContainsFunc(action.Preconditions, isLeaving)
	if restartsNode || restartsVHosts || removesNode {
		err := observe.Restart{
			Node: node.Name, Evaluate: g.evaluator(string(node.Name)), AlreadyStopped: restartsVHosts,
			Unresponsive: node.Unresponsive(), AcceptLoss: g.acceptLoss,
			Warn: func(line string) { g.log.Warn(line) },
		}.Check(ctx)
		if err != nil {
			err = fmt.Errorf("%s was not stopped: %w", node.Name.Host(), err)
			g.failJob(err)
			return err
		}
	}
	return g.Actor.Do(ctx, action, state)
}
