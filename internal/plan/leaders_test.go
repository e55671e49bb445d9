package plan_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
)

// queuesLedBy returns one quorum queue for each element of leaders, which is the number of the node that
// leads the queue. Every queue has replicas on the nodes 1, 2 and 3.
func queuesLedBy(leaders ...int) []plan.Queue {
	var queues []plan.Queue
	for i, leader := range leaders {
		q := quorum(fmt.Sprint("q", i), 1, 2, 3)
		q.Leader = rabbit(leader)
		queues = append(queues, q)
	}
	return queues
}

// In each case, node 3 has just rejoined, and the name of the case describes its situation. want is the
// number of queue leaders that node 3 takes from each other node.
func TestANodeThatCameBackTakesItsShareOfLeaders(t *testing.T) {
	notOnNode3 := quorum("elsewhere", 1, 2)
	behind := quorum("behind", 1, 2, 3)
	behind.Replicas[2].CaughtUp = plan.Known(false)
	for name, test := range map[string]struct {
		state *plan.State
		want  map[plan.NodeName]int
	}{
		"last node of a rolling restart": {serving(3, queuesLedBy(1, 1, 1, 2, 2, 2)...),
			map[plan.NodeName]int{rabbit(1): 1, rabbit(2): 1}},
		"takes from the busiest node": {serving(3, queuesLedBy(1, 1, 1, 1, 2)...),
			map[plan.NodeName]int{rabbit(1): 2}},
		"leads a queue that was just declared": {serving(3, queuesLedBy(1, 1, 1, 1, 2, 2, 2, 2, 3)...),
			map[plan.NodeName]int{rabbit(1): 1, rabbit(2): 1}},
		"a single queue keeps its leader": {serving(3, queuesLedBy(1)...), nil},
		"leads half of its share":         {serving(3, queuesLedBy(1, 1, 1, 1, 3)...), nil},
		"has no replicas":                 {serving(3, notOnNode3, notOnNode3, notOnNode3), nil},
		"its replicas lag":                {serving(3, behind, behind, behind), nil},
		"classic queues cannot move":      {serving(3, classic("a", 1), classic("b", 1), classic("c", 1)), nil},
		"no queues":                       {serving(3), nil},
	} {
		t.Run(name, func(t *testing.T) {
			transfers := plan.ReclaimLeaders(*test.state, withSelf(desiredStack(plan.ScopeJoin, 1, 2, 3), 3))
			taken := map[plan.NodeName]int{}
			for _, a := range transfers {
				assert.Equal(t, rabbit(3), a.Target)
				taken[a.Node]++
			}
			assert.True(t, maps.Equal(test.want, taken), "want %v, got %v", test.want, taken)
		})
	}
}

func TestBalancedLeadersDifferByAtMostOne(t *testing.T) {
	for _, leaders := range [][]int{{1, 1, 1, 1, 1, 1, 1}, {1, 1, 1, 1, 2, 2, 2, 3}, {1, 2, 3, 3}} {
		state := serving(3, queuesLedBy(leaders...)...)
		leaderCounts := state.Leaders()
		for _, a := range plan.BalanceLeaders(*state, desiredStack(plan.ScopeJoin, 1, 2, 3)) {
			leaderCounts[a.Node]--
			leaderCounts[a.Target]++
		}
		counts := []int{leaderCounts[rabbit(1)], leaderCounts[rabbit(2)], leaderCounts[rabbit(3)]}
		assert.LessOrEqual(t, slices.Max(counts)-slices.Min(counts), 1, leaders)
	}
}

// In each case, node 1 stops. want is the number of queue leaders that each other node takes over.
func TestAStoppingNodeSpreadsItsLeaders(t *testing.T) {
	for name, test := range map[string]struct {
		state *plan.State
		want  map[plan.NodeName]int
	}{
		"the other nodes share the load": {serving(3, queuesLedBy(1, 1, 2, 2, 3, 3)...),
			map[plan.NodeName]int{rabbit(2): 1, rabbit(3): 1}},
		"a node without leaders comes first": {serving(3, queuesLedBy(1, 1, 2, 2)...),
			map[plan.NodeName]int{rabbit(3): 2}},
		"only a node with a replica can lead": {serving(4, quorum("a", 1, 2, 4), quorum("b", 1, 2, 4)),
			map[plan.NodeName]int{rabbit(2): 1, rabbit(4): 1}},
	} {
		t.Run(name, func(t *testing.T) {
			received := map[plan.NodeName]int{}
			for _, a := range plan.Plan(*test.state, withSelf(desiredStack(plan.ScopeStop, 1, 2, 3), 1)).Actions {
				if a.Verb == plan.TransferLeadership {
					received[a.Target]++
				}
			}
			assert.Equal(t, test.want, received)
		})
	}
}
