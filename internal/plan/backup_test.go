package plan_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
)

// In each case, nodes, sources, down and interrupted are the expected fields of the [plan.BackupPlan]: the
// nodes to copy, the node from which each queue is copied, the queues that cannot be copied, and the queues
// that are unavailable while a node is stopped for the backup. Nodes are identified by their numbers, and
// queues by their names.
func TestABackupCopiesFewNodes(t *testing.T) {
	leaderless := quorum("leaderless", 1, 2, 3)
	leaderless.Leader = ""
	transient := classic("transient", 2)
	transient.Durable = false
	starting := quorum("starting", 2, 3, 1)
	starting.Replicas[2].Online = plan.Known(false)
	for name, tc := range map[string]struct {
		state             *plan.State
		nodes             []int
		sources           map[string]int
		down, interrupted []string
	}{
		"no queues": {state: serving(3), nodes: []int{1}},
		"one node has every queue": {
			state: serving(5, quorum("a", 1, 2, 4), quorum("b", 3, 4, 5), transient),
			nodes: []int{4}, sources: map[string]int{"a": 4, "b": 4},
		},
		"classic queues determine the nodes": {
			state: serving(3, quorum("a", 1, 2, 3), classic("b", 2), classic("c", 3)),
			nodes: []int{2, 3}, sources: map[string]int{"a": 3, "b": 2, "c": 3}, interrupted: []string{"b", "c"},
		},
		"a queue is not interrupted, because the backup waits for its third replica": {
			state: serving(3, starting), nodes: []int{2}, sources: map[string]int{"starting": 2},
		},
		"a queue with two replicas is interrupted": {
			state: serving(3, quorum("a", 2, 3), leaderless),
			nodes: []int{2}, sources: map[string]int{"a": 2}, interrupted: []string{"a"}, down: []string{"leaderless"},
		},
	} {
		want := plan.BackupPlan{Sources: map[plan.QueueID]plan.NodeName{}}
		id := func(name string) plan.QueueID { return quorum(name, 1).QueueID }
		for _, n := range tc.nodes {
			want.Nodes = append(want.Nodes, rabbit(n))
		}
		for queue, n := range tc.sources {
			want.Sources[id(queue)] = rabbit(n)
		}
		for _, queue := range tc.down {
			want.Down = append(want.Down, id(queue))
		}
		for _, queue := range tc.interrupted {
			want.Interrupted = append(want.Interrupted, id(queue))
		}
		assert.Equal(t, want, plan.Backup(*tc.state), name)
	}
}

func TestBackupDoesNotStopNodeThatAQueueNeeds(t *testing.T) {
	state := serving(3, quorum("a", 1, 2, 3))
	assert.Empty(t, plan.Backup(*state).Stop(rabbit(1)).Unmet(*state, plan.Desired{}))
	// With one replica behind, stopping node 1 would leave the queue without a caught-up majority.
	state.Queues[0].Replicas[2].CaughtUp = plan.Known(false)
	assert.NotEmpty(t, plan.Backup(*state).Stop(rabbit(1)).Unmet(*state, plan.Desired{}))
}

func TestBackupNoticesAQueueThatHasLostAVoterSinceItWasPlanned(t *testing.T) {
	planned := serving(3, quorum("removed", 1, 2, 3), quorum("rebuilt", 1, 2, 3), quorum("two", 1, 2))
	backup := plan.Backup(*planned)
	assert.Empty(t, backup.NewlyInterrupted(*planned, rabbit(1)))

	removed, rebuilt := quorum("removed", 1, 2), quorum("rebuilt", 1, 2, 3)
	rebuilt.Replicas[2].Voter = plan.Known(false)
	later := serving(3, removed, rebuilt, quorum("two", 1, 2), classic("declared later", 1))
	assert.ElementsMatch(t, []plan.QueueID{removed.QueueID, rebuilt.QueueID},
		backup.NewlyInterrupted(*later, rabbit(1)))
	assert.NotContains(t, backup.NewlyInterrupted(*later, rabbit(3)), removed.QueueID)
}

func TestBackupStopsASecondNodeIfEveryQueueCanSpareIt(t *testing.T) {
	state := withNodeState(serving(5, quorum("a", 1, 2, 3, 4, 5), quorum("b", 1, 2, 3)), plan.Down, 5)
	desired := desiredStack(plan.ScopeDeployment, 1, 2, 3, 4, 5)
	desired.Unreachable = []plan.NodeName{rabbit(5)}
	stop := plan.Backup(*state).Stop(rabbit(1))
	assert.Empty(t, stop.Unmet(*state, desired))

	state.Queues[0].Replicas[2].CaughtUp = plan.Known(false)
	assert.NotEmpty(t, stop.Unmet(*state, desired), "only two of five replicas would be available")
}
