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

// missing is a schedule in which one thing goes wrong: seeds that start at the same time do not reach each
// other. On a busy machine, three nodes over TLS have done that.
type missing struct{ *rand.Rand }

func (m missing) Choose(what string, n int) int {
	switch what {
	case "missed":
		return n - 1
	case "loop":
		return m.IntN(n)
	case "discovers": // slowly
		return m.IntN(2) * (n - 1)
	default:
		return 0
	}
}

func TestSeedsThatMissedEachOtherComeTogether(t *testing.T) {
	split := 0
	for seed := range uint64(300) {
		r := model.Run(missing{rand.New(rand.NewPCG(seed, 0))}, plan.Plan)
		assert.Empty(t, r.Violation, "%s", r)
		if strings.Contains(r.String(), "founds cluster2") {
			split++
			first, _, _ := strings.Cut(r.String(), "from here on nothing goes wrong")
			assert.Contains(t, first, "up: done", "the first deployment brings them together: %s", r)
		}
	}
	assert.Positive(t, split, "seeds have missed each other")
}

// A first deployment was interrupted when a node had founded a cluster. While that node was down, another
// one was put before it in the stack, so that it was no seed any more. The new seed did not ask it, and could
// found a second cluster.
func TestANewSeedDoesNotFoundBesideAFormerOne(t *testing.T) {
	mayFound := func(former plan.Maybe[bool], created ...int) bool {
		v := emptied(&plan.State{Nodes: serving(4).Nodes}, 1, 2, 3, 4)
		for i := range v.Nodes {
			v.Nodes[i].Member, v.Nodes[i].Deployed = plan.Maybe[bool]{}, plan.Known(false)
		}
		for _, number := range created {
			nodeOf(v, number).Container, nodeOf(v, number).HadData = plan.Known(true), plan.Known(false)
		}
		nodeOf(v, 4).Data = former
		d := plan.Plan(*v, wanted(plan.ScopeDeployment, 1, 2, 3, 4))
		assert.Equal(t, []string{"cancel-reconcile", "change 1 2 3 4", "form"}, verbs(d))
		return d.Actions[1].MayFound.Is(true)
	}
	silent, empty := plan.Maybe[bool]{}, plan.Known(false)
	assert.False(t, mayFound(silent, 2, 3, 4), "the former seed does not answer")
	assert.True(t, mayFound(empty, 2, 3, 4), "it has no data")
	assert.True(t, mayFound(silent, 1, 2, 3, 4), "no seed is new")
	assert.True(t, mayFound(empty), "nothing is there")
}

// A deployment was interrupted before one of its containers ever ran. The node is not wanted any more. Its
// container goes, since it would join the cluster as soon as it starts.
func TestAContainerThatNeverCameUpIsDeleted(t *testing.T) {
	v := emptied(serving(4), 4)
	n := nodeOf(v, 4)
	n.Member, n.State, n.Deployed = plan.Known(false), plan.Down, plan.Known(false)
	three := wanted(plan.ScopeDeployment, 1, 2, 3)
	n.Container = plan.Known(true)
	assert.Contains(t, verbs(plan.Plan(*v, three)), "delete 4")
	n.Container = plan.Known(false)
	assert.NotContains(t, verbs(plan.Plan(*v, three)), "delete 4", "there is nothing to delete")
}

// A node that is to go has founded a cluster of its own. Its queues would be deleted with it.
func TestANodeWithQueuesOfItsOwnIsNotDeleted(t *testing.T) {
	v := serving(4)
	n := nodeOf(v, 4)
	n.Member, n.ClusterID, n.Alone = plan.Known(false), plan.Known("another"), plan.Known(true)
	three := wanted(plan.ScopeDeployment, 1, 2, 3)
	n.OwnQueues = plan.Known(0)
	assert.Empty(t, plan.Plan(*v, three).Refusals)
	n.OwnQueues = plan.Known(1)
	d := plan.Plan(*v, three)
	require.Len(t, d.Refusals, 1)
	assert.Equal(t, plan.OwnQueues, d.Refusals[0].Kind)
	assert.Contains(t, d.Refusals[0].Text(), "docker exec warren-dev-rabbit4 rabbitmqctl eval")
}
