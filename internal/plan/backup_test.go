package plan_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
)

func TestABackupCopiesFewNodes(t *testing.T) {
	leaderless, transient := quorum("leaderless", 1, 2, 3), classic("transient", 2)
	leaderless.Leader, transient.Durable = "", false
	for name, test := range map[string]struct {
		view              *plan.State
		nodes             []int
		homes             map[string]int
		down, interrupted []string
	}{
		"no queues": {view: serving(3), nodes: []int{1}},
		"one node has all": {
			view:  serving(5, quorum("a", 1, 2, 4), quorum("b", 3, 4, 5), transient),
			nodes: []int{4}, homes: map[string]int{"a": 4, "b": 4},
		},
		"classic queues decide": {
			view:  serving(3, quorum("a", 1, 2, 3), classic("b", 2), classic("c", 3)),
			nodes: []int{2, 3}, homes: map[string]int{"a": 3, "b": 2, "c": 3}, interrupted: []string{"b", "c"},
		},
		"two replicas have no spare": {
			view:  serving(3, quorum("a", 2, 3), leaderless),
			nodes: []int{2}, homes: map[string]int{"a": 2}, interrupted: []string{"a"}, down: []string{"leaderless"},
		},
	} {
		want := plan.BackupPlan{Homes: map[plan.QueueID]plan.NodeName{}}
		id := func(name string) plan.QueueID { return quorum(name, 1).QueueID }
		for _, n := range test.nodes {
			want.Nodes = append(want.Nodes, rabbit(n))
		}
		for queue, n := range test.homes {
			want.Homes[id(queue)] = rabbit(n)
		}
		for _, queue := range test.down {
			want.Down = append(want.Down, id(queue))
		}
		for _, queue := range test.interrupted {
			want.Interrupted = append(want.Interrupted, id(queue))
		}
		assert.Equal(t, want, plan.Backup(*test.view), name)
	}
}

func TestABackupPausesNoNodeThatAQueueNeeds(t *testing.T) {
	view := serving(3, quorum("a", 1, 2, 3))
	assert.Empty(t, plan.PauseNode(rabbit(1)).Unmet(*view, plan.Desired{}))
	view.Queues[0].Replicas[2].CaughtUp = plan.Known(false)
	assert.NotEmpty(t, plan.PauseNode(rabbit(1)).Unmet(*view, plan.Desired{}))
}
