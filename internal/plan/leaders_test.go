package plan_test

import (
	"fmt"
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
			assert.Len(t, transfers, len(test.want))
			for from, count := range test.want {
				assert.Len(t, transfers[from], count, from)
				for _, a := range transfers[from] {
					assert.Equal(t, []plan.NodeName{from, rabbit(3)}, []plan.NodeName{a.Node, a.Target})
				}
			}
		})
	}
}

func TestBalancedLeadersDifferByAtMostOne(t *testing.T) {
	for _, leaders := range [][]int{{1, 1, 1, 1, 1, 1, 1}, {1, 1, 1, 1, 2, 2, 2, 3}, {1, 2, 3, 3}} {
		state := serving(3, queuesLedBy(leaders...)...)
		leaderCounts := state.Leaders()
		for from, actions := range plan.BalanceLeaders(*state, desiredStack(plan.ScopeJoin, 1, 2, 3)) {
			for _, a := range actions {
				leaderCounts[from]--
				leaderCounts[a.Target]++
			}
		}
		counts := []int{leaderCounts[rabbit(1)], leaderCounts[rabbit(2)], leaderCounts[rabbit(3)]}
		assert.LessOrEqual(t, slices.Max(counts)-slices.Min(counts), 1, leaders)
	}
}
