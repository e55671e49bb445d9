package plan_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
)

// inZones returns the desired state of a stack that has one node for each letter, which is the node's zone.
func inZones(scope plan.Scope, zones string) plan.Desired {
	var numbers []int
	for i := range zones {
		numbers = append(numbers, i+1)
	}
	d := desiredStack(scope, numbers...)
	for i, zone := range zones {
		d.Nodes[i].Zone = string(zone)
	}
	return d
}

// withLostReplica records that the numbered node has lost its replica of the queue "q".
func withLostReplica(state *plan.State, number int) *plan.State {
	state.LostReplicas = []plan.LostReplicas{{Node: rabbit(number), Queues: []plan.QueueID{queueID("q")}}}
	return state
}

func TestANewReplicaGoesToTheEmptiestZone(t *testing.T) {
	// Node 5, the only node in zone c, has more replicas than nodes 2 and 4.
	others := []plan.Queue{quorum("x", 1, 3, 5), quorum("y", 1, 3, 5)}
	with := func(size int, q plan.Queue) *plan.State { return serving(size, append(slices.Clone(others), q)...) }
	reconcile := inZones(plan.ScopeReconcile, "aabbc")
	alarmed := with(5, quorum("q", 1, 3))
	nodeOf(alarmed, 5).Alarms = []string{"disk"}
	checkScenarios(t, []scenario{
		{name: "without zones", state: with(5, quorum("q", 1, 3)),
			desired: desiredStack(plan.ScopeReconcile, 1, 2, 3, 4, 5), actions: []string{"add-replica 2 q"}},
		{name: "after a restore", state: with(5, quorum("q", 1)), desired: reconcile,
			actions: []string{"add-replica 4 q"}},
		{name: "the last replica", state: with(5, quorum("q", 1, 3)), desired: reconcile,
			actions: []string{"add-replica 5 q"}},
		{name: "a scale-in", state: with(6, quorum("q", 1, 3, 6)), desired: reconcile,
			actions: []string{"add-replica 5 q"}},
		{name: "not to a crowded node that has lost it", state: withLostReplica(with(5, quorum("q", 1, 3)), 2),
			desired: reconcile, actions: []string{"add-replica 5 q"}},
		{name: "redundancy comes first", state: alarmed, desired: reconcile, actions: []string{"add-replica 2 q"}},
	})
}

func TestALostReplicaDoesNotCrowdAZone(t *testing.T) {
	join := func(zones string) plan.Desired { return withSelf(inZones(plan.ScopeJoin, zones), 2) }
	lost := func(q plan.Queue) *plan.State { return withLostReplica(serving(5, q), 2) }
	catchingUp := quorum("q", 1, 3)
	catchingUp.Replicas = append(catchingUp.Replicas, promotable(5))
	checkScenarios(t, []scenario{
		{name: "its zone has no other replica", state: lost(quorum("q", 3, 5)), desired: join("aabbc"),
			actions: []string{"add-replica 2 q"}},
		{name: "another zone takes it", state: lost(quorum("q", 1, 3)), desired: join("aabbc"),
			actions: []string{"add-replica 5 q"}},
		{name: "the other zone is down", state: withNodeState(lost(quorum("q", 1, 3)), plan.Down, 5),
			desired: join("aabbc"), actions: []string{"add-replica 2 q"}},
		{name: "no zone is better", state: lost(quorum("q", 1, 3)), desired: join("aabbb"),
			actions: []string{"add-replica 2 q"}},
		{name: "the job waits for the new replica", state: lost(catchingUp), desired: join("aabbc"),
			waiting: []string{
				plan.Condition{Predicate: plan.ReplicaCaughtUp, Node: rabbit(5), Queue: queueID("q")}.String(),
			}},
		{name: "the record is then cleared", state: lost(quorum("q", 1, 3, 5)), desired: join("aabbc"),
			actions: []string{"remember-replicas 2"}},
		{name: "a queue on all nodes", state: lost(quorum("q", 1, 3, 4, 5)), desired: join("aabbc"),
			actions: []string{"add-replica 2 q"}},
		{name: "a queue on all nodes of two zones", state: lost(quorum("q", 1, 3, 4, 5)), desired: join("aaabb"),
			actions: []string{"add-replica 2 q"}},
	})
	assert.Empty(t, plan.FindDamage(*lost(quorum("q", 1, 3, 5)), join("aabbc")))
	assert.NotEmpty(t, plan.FindDamage(*lost(quorum("q", 1, 3)), join("aabbc")))
}

// placements returns every set of the given size of the numbers from 1 to nodes.
func placements(nodes, size int) [][]int {
	if size == 0 {
		return [][]int{nil}
	}
	var all [][]int
	for last := size; last <= nodes; last++ {
		for _, others := range placements(last-1, size-1) {
			all = append(all, append(others, last))
		}
	}
	return all
}

// The test follows the steps from every placement, and compares the result with the best of all placements.
func TestTheStepsAgainstCrowdingEndInTheBestPlacement(t *testing.T) {
	for _, zones := range []string{"aaa", "abc", "aaabb", "aabbc", "abcde", "aaabbbc", "aaaabbbbc"} {
		d := inZones(plan.ScopeReconcile, zones)
		fullest := func(q plan.Queue) (most int) {
			counts := map[string]int{}
			for _, node := range q.Members() {
				counts[d.Zone(node)]++
				most = max(most, counts[d.Zone(node)])
			}
			return most
		}
		for size := 1; size <= len(zones); size++ {
			best := size
			for _, numbers := range placements(len(zones), size) {
				best = min(best, fullest(quorum("q", numbers...)))
			}
			for _, numbers := range placements(len(zones), size) {
				q := quorum("q", numbers...)
				q.RequestedReplicas = size
				isAcceptable := func() bool { return 2*fullest(q) < len(q.Replicas) || fullest(q) == best }
				_, found := d.Crowding(&q)
				require.Equal(t, !isAcceptable(), found, "%s %v", zones, numbers)

				followSteps(t, d, &q)
				require.True(t, isAcceptable(), "%s %v ends with %v", zones, numbers, q.Members())
				require.GreaterOrEqual(t, len(q.Replicas), size)
			}
		}
	}
}

// followSteps adds and removes a queue's replicas until it no longer crowds a zone.
func followSteps(t *testing.T, d plan.Desired, q *plan.Queue) {
	t.Helper()
	for range 2 * len(d.Nodes) {
		crowding, found := d.Crowding(q)
		switch {
		case !found:
			return
		case crowding.Add != "":
			require.False(t, q.HasReplicaOn(crowding.Add))
			q.Replicas = append(q.Replicas, plan.Replica{Node: crowding.Add})
		default:
			require.NotEqual(t, q.Leader, crowding.Remove)
			q.Replicas = slices.DeleteFunc(q.Replicas, func(r plan.Replica) bool { return r.Node == crowding.Remove })
		}
	}
	require.Fail(t, "the steps do not end")
}
