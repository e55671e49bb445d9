package plan_test

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/test/model"
)

// missedSeeds makes the choices for a run of the simulated cluster in test/model, with a single kind of
// fault: seed nodes (the nodes that may form a new cluster) start at the same time, fail to find each
// other, and form separate clusters. This has happened with three nodes using TLS on a busy machine.
type missedSeeds struct{ *rand.Rand }

// Choose picks one of n options for the simulation's decision that label names.
func (m missedSeeds) Choose(label string, n int) int {
	switch label {
	// The last option makes a seed miss the running cluster, so always pick it.
	case "missed":
		return n - 1
	// The control loops take their steps in random order.
	case "loop":
		return m.IntN(n)
	// Pick the first or the last option at random. The last one delays peer discovery by a step.
	case "discovers":
		return m.IntN(2) * (n - 1)
	default:
		return 0
	}
}

func TestSeedsThatMissedEachOtherAreMerged(t *testing.T) {
	splitRuns := 0
	// This seed is for the random number generator, and is unrelated to seed nodes.
	for seed := range uint64(300) {
		r := model.Run(missedSeeds{rand.New(rand.NewPCG(seed, 0))}, plan.Plan)
		assert.Empty(t, r.Violation, "%s", r)
		if strings.Contains(r.String(), "forms cluster2") {
			splitRuns++
			firstDeployment, _, _ := strings.Cut(r.String(), "no more faults from here on")
			assert.Contains(t, firstDeployment, "up: done", "the first deployment must merge the clusters: %s", r)
		}
	}
	assert.Positive(t, splitRuns, "at least one schedule must form a second cluster")
}

// This is a regression test. A first deployment was interrupted after one of the seeds had formed a
// cluster. While that seed was down, a new node was inserted before it in the stack's list of nodes. The
// new node became a seed, and the previous seed (node 4 here) no longer was one. The new seed therefore did
// not query the previous seed, and could form a second cluster.
func TestNewSeedDoesNotFormASecondCluster(t *testing.T) {
	// mayBootstrap plans a deployment in which only the nodes in withContainer already have containers, and
	// reports whether the nodes may form a new cluster. previousSeedData specifies whether node 4 has data.
	mayBootstrap := func(previousSeedData plan.Maybe[bool], withContainer ...int) bool {
		state := withoutData(&plan.State{Nodes: serving(4).Nodes}, 1, 2, 3, 4)
		for i := range state.Nodes {
			state.Nodes[i].Member, state.Nodes[i].Deployed = plan.Maybe[bool]{}, plan.Known(false)
		}
		for _, number := range withContainer {
			nodeOf(state, number).HasContainer, nodeOf(state, number).StackHadData = plan.Known(true),
				plan.Known(false)
		}
		nodeOf(state, 4).HasData = previousSeedData
		d := plan.Plan(*state, desiredStack(plan.ScopeDeployment, 1, 2, 3, 4))
		// "form" is the summary of the action that runs the reconcile job; see actionSummaries.
		assert.Equal(t, []string{"cancel-reconcile", "change 1 2 3 4", "form"}, actionSummaries(d))
		return d.Actions[1].MayBootstrap.Is(true)
	}
	unknown, empty := plan.Maybe[bool]{}, plan.Known(false)
	assert.False(t, mayBootstrap(unknown, 2, 3, 4), "the previous seed does not respond")
	assert.True(t, mayBootstrap(empty, 2, 3, 4), "the previous seed has no data")
	assert.True(t, mayBootstrap(unknown, 1, 2, 3, 4), "no seed is new")
	assert.True(t, mayBootstrap(empty), "no container exists yet")
}

// A deployment was interrupted before one of its containers had ever run, and the node has since been
// removed from the stack. Its container must be deleted, because it would join the cluster as soon as it
// started.
func TestAContainerThatNeverCameUpIsDeleted(t *testing.T) {
	state := withoutData(serving(4), 4)
	n := nodeOf(state, 4)
	n.Member = plan.Known(false)
	n.State = plan.Down
	n.Deployed = plan.Known(false)
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	n.HasContainer = plan.Known(true)
	assert.Contains(t, actionSummaries(plan.Plan(*state, desired)), "delete 4")
	n.HasContainer = plan.Known(false)
	assert.NotContains(t, actionSummaries(plan.Plan(*state, desired)), "delete 4", "there is nothing to delete")
}

// A leaving node has formed a cluster of its own. Deleting the node would delete its queues.
func TestANodeWithQueuesOfItsOwnIsNotDeleted(t *testing.T) {
	state := serving(4)
	n := nodeOf(state, 4)
	n.Member = plan.Known(false)
	n.ClusterID = plan.Known("another")
	n.Alone = plan.Known(true)
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
	n.QueueCount = plan.Known(0)
	assert.Empty(t, plan.Plan(*state, desired).Refusals)
	n.QueueCount = plan.Known(1)
	d := plan.Plan(*state, desired)
	require.Len(t, d.Refusals, 1)
	assert.Equal(t, plan.StandaloneWithQueues, d.Refusals[0].Kind)
	assert.Contains(t, d.Refusals[0].Text(), "docker exec warren-dev-rabbit4 rabbitmqctl eval")
}

// A leaving node is not a member, and cannot be asked for its queues. It may only be deleted if its data is
// from this cluster, which has then removed the node.
func TestASilentNodeWithDataOfAnotherClusterIsNotDeleted(t *testing.T) {
	for _, nodeState := range []plan.NodeState{plan.Down, plan.AppStopped, plan.Starting, plan.Serving} {
		t.Run(string(nodeState), func(t *testing.T) {
			state := serving(4)
			n := nodeOf(state, 4)
			*n = plan.Node{Name: n.Name, State: nodeState, Member: plan.Known(false)}
			desired := desiredStack(plan.ScopeDeployment, 1, 2, 3)
			n.ClusterID = plan.Known(state.ClusterID)
			assert.Contains(t, actionSummaries(plan.Plan(*state, desired)), "delete 4")
			n.ClusterID = plan.Known("another")
			assert.Equal(t, []plan.RefusalKind{plan.ForeignData}, refusalKinds(plan.Plan(*state, desired).Refusals))
		})
	}
}

// The agents do not know of a node that has been forgotten and has no container, so its membership is unknown
// although the cluster is running.
func TestAVolumeThatCannotBeReadIsNotDeleted(t *testing.T) {
	state := serving(4)
	n := nodeOf(state, 4)
	*n = plan.Node{Name: n.Name, State: plan.Down, HasContainer: plan.Known(false)}
	refusals := plan.Plan(*state, desiredStack(plan.ScopeDeployment, 1, 2, 3)).Refusals
	assert.Equal(t, []plan.RefusalKind{plan.UnreadableVolume}, refusalKinds(refusals))
}
