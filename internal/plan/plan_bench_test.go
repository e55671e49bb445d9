package plan_test

import (
	"fmt"
	"testing"

	"warren/internal/plan"
)

// BenchmarkPlan measures planning for a cluster with 1,000 quorum queues and 10,000 classic queues.
func BenchmarkPlan(b *testing.B) {
	var queues []plan.Queue
	// The helpers identify the nodes by the numbers 1 to 3. Each quorum queue has a 40-character name and a
	// replica on every node, and the leader, which is listed first, rotates.
	for i := range 1000 {
		queues = append(queues, quorum(fmt.Sprintf("%040d", i), 1+i%3, 1+(i+1)%3, 1+(i+2)%3))
	}
	for i := range 10_000 {
		queues = append(queues, classic(fmt.Sprintf("classic%d", i), 1+i%3))
	}
	state := *serving(3, queues...)
	for _, scope := range []plan.Scope{plan.ScopeStart, plan.ScopeStop, plan.ScopeJoin,
		plan.ScopeReconcile, plan.ScopeDeployment} {
		b.Run(string(scope), func(b *testing.B) {
			// The stack consists of nodes 1 to 3, and node 2 is the one that starts, stops or joins.
			d := withSelf(desiredStack(scope, 1, 2, 3), 2)
			for b.Loop() {
				plan.Plan(state, d)
			}
		})
	}
}
