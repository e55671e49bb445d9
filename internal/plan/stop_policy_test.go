package plan_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
)

// responseOf finds out what a policy does about stopping node 1 in a state.
func responseOf(policy plan.StopPolicy, state plan.State) plan.Response {
	down := plan.ImpactOfStop(state, rabbit(1)).Down
	var desired plan.Desired
	for _, node := range state.Nodes {
		desired.Nodes = append(desired.Nodes, plan.DesiredNode{Name: node.Name})
	}
	if policy.OtherNodeDown == plan.Proceed {
		desired.Unreachable = down
	}
	_, mustAsk := policy.Effects(state, rabbit(1))
	switch {
	case policy.Check(state, rabbit(1)) != nil:
		return plan.Refuse
	case len(policy.Action(rabbit(1), down...).Unmet(state, desired)) > 0:
		return plan.Wait
	case mustAsk:
		return plan.Ask
	}
	return plan.Proceed
}

func TestEveryPolicyRespondsAsItsTableSays(t *testing.T) {
	notDurable, autoDelete := classic("not durable", 1), classic("auto-delete", 1)
	notDurable.Durable, autoDelete.AutoDelete = false, true
	oneOfFiveDown := withNodeState(serving(5, quorum("a", 1, 2, 3)), plan.Down, 5)
	for _, policy := range []plan.StopPolicy{plan.DeploymentStop, plan.BackupStop, plan.MaintenanceStop} {
		assert.Equal(t, plan.Proceed, responseOf(policy, *serving(3, quorum("a", 1, 2, 3), autoDelete)))
		assert.Equal(t, policy.OtherNodeDown, responseOf(policy, *oneOfFiveDown))
		assert.Equal(t, policy.TooFewReplicas, responseOf(policy, *serving(3, quorum("a", 1, 2))))
		assert.Equal(t, policy.DurableClassicQueue, responseOf(policy, *serving(3, classic("a", 1))))
		assert.Equal(t, policy.QueueNotDurable, responseOf(policy, *serving(3, notDurable)))
	}
}

func TestABackupIsRefusedIfTheClusterCannotSpareAnotherNode(t *testing.T) {
	check := func(nodes, stopping int, replicas ...int) error {
		state := withNodeState(serving(nodes, quorum("orders", replicas...)), plan.Down, nodes)
		return plan.BackupStop.Check(*state, rabbit(stopping))
	}
	assert.ErrorContains(t, check(3, 1, 1, 2, 3), "rabbit3 is down, so the cluster cannot spare another node")
	assert.ErrorContains(t, check(3, 1, 1, 2, 3), `no majority for the metadata store or for "orders"`)
	assert.ErrorContains(t, check(5, 3, 3, 4, 5), `no majority for "orders"`)
	assert.NoError(t, check(5, 1, 1, 2, 3, 4, 5))
	assert.NoError(t, check(5, 1, 1, 2, 3))
	assert.NoError(t, check(5, 1, 1, 2), "the operator is asked about a queue that every backup interrupts")
}

func TestABackupAvoidsANodeIfAnotherWillDo(t *testing.T) {
	nodes := func(state *plan.State) []plan.NodeName { return plan.Backup(*state, rabbit(1)).Nodes }
	assert.Equal(t, []plan.NodeName{rabbit(2)}, nodes(serving(3)))
	assert.Equal(t, []plan.NodeName{rabbit(2)}, nodes(serving(3, quorum("a", 1, 2, 3))))
	assert.Equal(t, []plan.NodeName{rabbit(2), rabbit(3)},
		nodes(serving(3, quorum("a", 1, 2), quorum("b", 1, 3))))
	assert.Equal(t, []plan.NodeName{rabbit(1)}, nodes(serving(3, quorum("a", 1, 2, 3), classic("b", 1))))
}
