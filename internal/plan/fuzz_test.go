package plan_test

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"warren/internal/plan"
	"warren/topology"
)

// The simulated cluster in test/model only produces states that a real cluster can reach. This file
// generates arbitrary states, with contradictory nodes, replicas on unknown nodes, and any combination of
// unknown values.

// maybe draws either one of the given values or an unknown value.
func maybe[T comparable](t *rapid.T, label string, values ...T) plan.Maybe[T] {
	if i := rapid.IntRange(-1, len(values)-1).Draw(t, label); i >= 0 {
		return plan.Known(values[i])
	}
	return plan.Maybe[T]{}
}

func anyNode(t *rapid.T) plan.NodeName { return rabbit(rapid.IntRange(1, 5).Draw(t, "node")) }

func anyGroup(t *rapid.T) plan.Group {
	var g plan.Group
	if rapid.Bool().Draw(t, "led") {
		g.Leader = anyNode(t)
	}
	for n := 1; n <= 5; n++ {
		if rapid.Bool().Draw(t, "replica") {
			g.Replicas = append(g.Replicas, plan.Replica{
				Node: rabbit(n), Online: maybe(t, "online", true, false), Voter: maybe(t, "voter", true, false),
				CaughtUp: maybe(t, "caught up", true, false), Lost: rapid.Bool().Draw(t, "lost"),
				RestartFailed: rapid.Bool().Draw(t, "restart failed"),
			})
		}
	}
	return g
}

func anyState(t *rapid.T) plan.State {
	state := plan.State{
		ClusterID:   rapid.SampledFrom([]string{"cluster", ""}).Draw(t, "cluster"),
		QueuesKnown: rapid.Bool().Draw(t, "queues known"), LostReplicasKnown: rapid.Bool().Draw(t, "lost known"),
		Metadata: plan.Metadata{
			Store: rapid.SampledFrom([]plan.Store{plan.Khepri, plan.Mnesia, ""}).Draw(t, "store"), Group: anyGroup(t)},
		Flags: []plan.FeatureFlag{{Name: "flag", Stable: true, Enabled: rapid.Bool().Draw(t, "flag")}},
		Users: []plan.User{{Name: "former", Tags: []string{"warren"}}},
	}
	states := []plan.NodeState{plan.StateUnknown, plan.Serving, plan.Maintenance, plan.Starting, plan.AppStopped,
		plan.Down}
	for n := 1; n <= 5; n++ {
		// Leave about one node in six out of the state.
		if rapid.IntRange(0, 5).Draw(t, "unseen") == 5 {
			continue
		}
		state.Nodes = append(state.Nodes, plan.Node{
			Name: rabbit(n), State: rapid.SampledFrom(states).Draw(t, "state"),
			Member: maybe(t, "member", true, false), ClusterID: maybe(t, "cluster ID", "cluster", "other", ""),
			Alone: maybe(t, "alone", true, false), QueueCount: maybe(t, "own queues", 0, 1),
			Type: maybe(t, "type", topology.Disc, topology.RAM), Version: maybe(t, "version", "4.3.6", "4.2.1", "x"),
			HasData: maybe(t, "data", true, false), Stopping: rapid.Bool().Draw(t, "stopping"),
			HasContainer: maybe(t, "container", true, false), Deployed: maybe(t, "deployed", true, false),
			StackHadData: maybe(t, "had data", true, false), Cookie: maybe(t, "cookie", "cookie", "another"),
			Owner:         maybe(t, "owner", "state", "", "another"),
			QueuesStopped: rapid.IntRange(0, 9).Draw(t, "queues stopped") == 9,
		})
	}
	types := []plan.QueueType{plan.Quorum, plan.Stream, plan.Classic, "x-of-a-plugin"}
	for i := range rapid.IntRange(0, 3).Draw(t, "queues") {
		state.Queues = append(state.Queues, plan.Queue{QueueID: queueID(fmt.Sprintf("q%d\x1b", i)),
			Type: rapid.SampledFrom(types).Draw(t, "queue type"), Durable: rapid.Bool().Draw(t, "durable"),
			RequestedReplicas: rapid.IntRange(-1, 5).Draw(t, "wanted"), Group: anyGroup(t)})
	}
	for n := 1; n <= 5; n++ {
		// Give about one node in four a record of lost replicas. The queue "gone" never exists.
		if rapid.IntRange(0, 3).Draw(t, "remembered") == 3 {
			state.LostReplicas = append(state.LostReplicas,
				plan.LostReplicas{Node: rabbit(n), Queues: []plan.QueueID{queueID("q0\x1b"), queueID("gone")}})
		}
	}
	return state
}

func anyDesired(t *rapid.T) plan.Desired {
	// Draw a scope, and one of five lists of node numbers as the stack's nodes.
	d := desiredStack(rapid.SampledFrom([]plan.Scope{plan.ScopeStart, plan.ScopeStop, plan.ScopeJoin,
		plan.ScopeReconcile, plan.ScopeRepair, plan.ScopeDeployment}).Draw(t, "scope"),
		[][]int{{1, 2, 3}, {1}, {1, 2}, {2, 4, 5}, {1, 2, 3, 4, 5}}[rapid.IntRange(0, 4).Draw(t, "stack")]...)
	d.Self = d.Nodes[rapid.IntRange(0, len(d.Nodes)-1).Draw(t, "self")].Name
	d.Destroy, d.StackHadData = rapid.Bool().Draw(t, "destroy"), rapid.Bool().Draw(t, "had data")
	d.DeadlinePassed = rapid.Bool().Draw(t, "out of time")
	d.Users = []string{"boss"}
	if rapid.Bool().Draw(t, "away") {
		d.Unreachable, d.ChangedNodes = []plan.NodeName{anyNode(t)}, []plan.NodeName{anyNode(t)}
		d.MovedNodes = []plan.NodeName{anyNode(t)}
	}
	return d
}

// TestAnyStateGetsASoundDecision checks that, for any state, the planner does not panic, is deterministic,
// does not modify its input, and only returns actions whose preconditions hold in that state.
func TestAnyStateGetsASoundDecision(t *testing.T) {
	setFlag(t, "rapid.seed", "1")
	setFlag(t, "rapid.checks", "1000")
	rapid.Check(t, func(t *rapid.T) {
		state, d := anyState(t), anyDesired(t)
		before, err := json.Marshal(state)
		require.NoError(t, err)
		decision := plan.Plan(state, d)
		assert.Equal(t, decision, plan.Plan(state, d), "the planner must be deterministic")
		after, err := json.Marshal(state)
		require.NoError(t, err)
		assert.Equal(t, string(before), string(after), "the planner must not modify the state")
		// Notices are explained in the same way as refusals, so check the texts of both.
		for _, r := range append(decision.Refusals, decision.Notices...) {
			// The generated queue names contain an escape character, which must not reach a terminal.
			assert.NotContains(t, r.Text(), "\x1b")
		}
		for _, c := range decision.Waiting {
			// A condition without a description is printed as the bare name of its predicate.
			assert.NotEqual(t, string(c.Predicate), c.String(), "every condition needs a description")
		}
		if d.Scope == plan.ScopeDeployment {
			assert.False(t, len(decision.Refusals) > 0 && len(decision.Actions) > 0,
				"a refused deployment must have no actions")
			return // A deployment's actions only become valid once the earlier ones have run.
		}
		for i, a := range decision.Actions {
			assert.Empty(t, a.Unmet(state, d), "%s", a)
			for _, other := range decision.Actions[:i] {
				assert.NotEqual(t, a, other, "duplicate action")
			}
		}
	})
}
