package plan

import (
	"slices"
)

// Verb identifies the kind of an [Action].
type Verb string

// Each verb is carried out by a single call, or by a sequence of calls that is safe to repeat after an
// interruption.
const (
	// StartNode starts RabbitMQ in Node's container, either on its existing data or as a new node that joins
	// the cluster through peer discovery.
	StartNode Verb = "start"
	// BootstrapCluster starts RabbitMQ in Node's container, and allows the node to form a new cluster. It is
	// used when the stack is new.
	BootstrapCluster Verb = "found"
	// SetDataAside moves Node's data to another directory on its volume before the node starts.
	SetDataAside Verb = "set-data-aside"
	// StopNode stops RabbitMQ and the Erlang VM on Node. The container then exits.
	StopNode Verb = "stop"
	// RestartNode stops RabbitMQ and the Erlang VM on Node. The container is then restarted.
	RestartNode Verb = "restart"
	// RestartProcesses restarts the stopped virtual hosts and replicas on Node, with their existing data.
	RestartProcesses Verb = "restart-processes"

	// TransferLeadership transfers the leadership of Queue from Node to Target.
	TransferLeadership Verb = "transfer-leadership"
	// DrainNode puts Node into maintenance mode, which closes its listeners and transfers its leaders.
	DrainNode Verb = "drain"
	// ReviveNode takes Node out of maintenance mode, and restarts its replicas.
	ReviveNode Verb = "revive"

	// StartApp starts RabbitMQ in the running Erlang VM of Node.
	StartApp Verb = "start-app"
	// StopApp stops RabbitMQ on Node and leaves the Erlang VM running.
	StopApp Verb = "stop-app"
	// ResetNode removes Node from its current cluster. It stops RabbitMQ, deletes the node's data and stops
	// the Erlang VM. The container is then restarted.
	ResetNode Verb = "reset"

	// RecordLostReplicas records in the cluster that Node has lost its replicas of Queues. It replaces any
	// previous record for Node. If Queues is empty, it deletes the record.
	RecordLostReplicas Verb = "remember-replicas"
	// AddReplica adds a replica of Queue on Node.
	AddReplica Verb = "add-replica"
	// RemoveReplica removes the replica of Queue on Node.
	RemoveReplica Verb = "remove-replica"
	// ForgetNode removes Node from the cluster. RabbitMQ must not be running on Node.
	ForgetNode Verb = "forget"
	// EnableFeatureFlags enables all stable feature flags.
	EnableFeatureFlags Verb = "enable-flags"
	// DeleteUser deletes User, which was created for a previous configuration of the stack.
	DeleteUser Verb = "delete-user"

	// ChangeNodes creates, replaces or starts the containers of Nodes together, and waits until each node is a
	// healthy member. Only a deployment uses this verb and the ones below.
	ChangeNodes Verb = "change"
	// CancelReconcile stops an unfinished reconcile job from a previous deployment. That job may be working
	// towards a different set of nodes, and would remove the nodes that this deployment adds. This is the
	// first action of a deployment.
	CancelReconcile Verb = "cancel-reconcile"
	// ReconcileCluster runs the reconcile job, which adds and removes members and replicas until the cluster
	// matches the stack.
	ReconcileCluster Verb = "form"
	// DeleteNode deletes the container and the volume of Node.
	DeleteNode Verb = "delete"
)

// Action is a single step of a [Decision]. Only the fields mentioned in the documentation of its verb are
// set.
type Action struct {
	Verb Verb
	// Node is the node that the action applies to. A [ChangeNodes] action uses Nodes instead.
	Node  NodeName
	Nodes []NodeName
	Queue QueueID
	// QueueType is the type of Queue. Quorum queues and streams are changed with different calls.
	QueueType QueueType
	// Target is the new leader's node in a [TransferLeadership] action.
	Target NodeName
	// User is the name of the user that a [DeleteUser] action deletes.
	User string
	// Queues lists the queues that a [RecordLostReplicas] action records.
	Queues []QueueID
	// MayBootstrap specifies whether the containers of a [ChangeNodes] action may form a new cluster. It is
	// only true while no node of the stack is known to have data. If MayBootstrap is unknown, existing
	// containers keep their setting, and new containers may not form a cluster.
	MayBootstrap Maybe[bool]
	// Preconditions must all hold in a freshly observed state before the action runs. See [Action.Unmet].
	Preconditions []Condition
	// BestEffort is true if a failure of this action does not invalidate the actions that follow it.
	BestEffort bool
}

// RemainingAfterFailure returns the actions that can still run after an action has failed. Queues are
// independent of each other, so if the failed action was for a queue, the actions for other queues can
// still run, but no others. If it was not for a queue, no action can run. If it was BestEffort, all actions
// can run.
func RemainingAfterFailure(failed Action, remaining []Action) []Action {
	if failed.BestEffort {
		return remaining
	}
	return actionsForOtherQueues(failed.Queue, remaining)
}

// RemainingAfterUnmet is like [RemainingAfterFailure], for an action that was skipped because a
// precondition no longer holds.
func RemainingAfterUnmet(unmet Condition, remaining []Action) []Action {
	return actionsForOtherQueues(unmet.Queue, remaining)
}

func actionsForOtherQueues(queue QueueID, actions []Action) []Action {
	if queue == (QueueID{}) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(actions), func(a Action) bool {
		return a.Queue == queue || a.Queue == QueueID{}
	})
}

// ForNode returns the part of a [ChangeNodes] action that applies to one of its nodes, with only that
// node's preconditions. The preconditions are checked node by node, just before each change, because the
// nodes that were changed earlier may be serving clients by then.
func (a Action) ForNode(node NodeName) Action {
	a.Nodes = []NodeName{node}
	a.Preconditions = slices.DeleteFunc(slices.Clone(a.Preconditions),
		func(c Condition) bool { return c.Node != node })
	return a
}

// Condition applies a predicate to a node, a queue or both. It is used as a precondition of an action, and
// to describe what a decision is waiting for.
type Condition struct {
	Predicate Predicate
	// Rule is the safety rule that the condition protects. It is zero if the condition belongs to no rule.
	Rule  Rule
	Node  NodeName
	Queue QueueID
}

// Predicate names a property of a [State]. The predicates are defined in predicates.go.
type Predicate string
