package plan

// This file builds the actions together with their preconditions. Every rule that an action could break is
// listed here, where the action is built, so that the planning code of no [Scope] can omit a rule. A
// condition made with requires is needed for the action to be possible at all. A condition made with
// forNode or forQueue belongs to a safety rule.

// recordLost replaces the record of a node's lost replicas. Its preconditions protect entries that another
// job has added since the decision was made.
func (p *planner) recordLost(node NodeName, queues []QueueID) Action {
	return Action{Verb: RecordLostReplicas, Node: node, Queues: queues, Preconditions: p.enforced(
		requires(QueuesListed, ""), RuleRecordLost.forNode(RecordStaysComplete, node),
	)}
}

// forgetLost removes a node from the cluster because the node has lost its data.
func (p *planner) forgetLost(node NodeName) Action {
	return Action{Verb: ForgetNode, Node: node, Preconditions: p.enforced(
		requires(IsMember, node), requires(Stopped, node), requires(HasNoData, node),
		RuleMajority.forNode(ClusterKeepsMajority, node),
		RuleMajority.forNode(QueuesKeepMajority, node),
		RuleRecordLost.forNode(LostReplicasRecorded, node),
	)}
}

// forgetLeaving removes a node from the cluster because the node is no longer part of the stack.
func (p *planner) forgetLeaving(node NodeName) Action {
	return Action{Verb: ForgetNode, Node: node, Preconditions: p.enforced(
		requires(IsMember, node), requires(IsLeaving, node), requires(Stopped, node),
		RuleMajority.forNode(ClusterKeepsMajority, node),
		RuleReplicas.forNode(NoReplicas, node),
		RuleDurableQueues.forNode(NoDurableQueues, node),
	)}
}

func (p *planner) addReplica(q *Queue, node NodeName) Action {
	return Action{Verb: AddReplica, Node: node, Queue: q.QueueID, QueueType: q.Type, Preconditions: p.enforced(
		requires(IsServing, node), requires(IsMember, node),
		RuleMajority.forQueue(QueueCanGrow, node, q.QueueID),
		Condition{Predicate: NoPendingPromotion, Queue: q.QueueID},
	)}
}

func (p *planner) removeReplica(q *Queue, node NodeName) Action {
	return Action{Verb: RemoveReplica, Node: node, Queue: q.QueueID, QueueType: q.Type,
		Preconditions: p.enforced(
			RuleMajority.forQueue(QueueKeepsMajority, node, q.QueueID),
			RuleReplicas.forQueue(ReplicaUnneeded, node, q.QueueID),
			RuleReplicas.forQueue(QueueKeepsReplicaCount, node, q.QueueID),
		)}
}

// removeLost is like removeReplica, for a lost replica that will be restored on the same node.
func (p *planner) removeLost(q *Queue, node NodeName) Action {
	a := p.removeReplica(q, node)
	a.Preconditions = append(a.Preconditions, p.enforced(
		RuleRecordLost.forQueue(LostReplicaRecorded, node, q.QueueID),
		RuleRestartFirst.forQueue(RestartCannotHelp, node, q.QueueID),
	)...)
	return a
}

// transfer moves the leadership of a queue from one node to another.
func (p *planner) transfer(q *Queue, from, to NodeName) Action {
	return Action{Verb: TransferLeadership, Node: from, Target: to, Queue: q.QueueID, QueueType: q.Type,
		BestEffort: true,
		Preconditions: []Condition{requires(IsServing, to),
			{Predicate: ReplicaCaughtUp, Node: to, Queue: q.QueueID}}}
}

// drainToStop drains a node that is about to stop.
func (p *planner) drainToStop(node NodeName) Action {
	return Action{Verb: DrainNode, Node: node,
		Preconditions: p.enforced(RuleMajority.forNode(KeepsMajority, node))}
}

func (p *planner) stopNode(node NodeName) Action {
	return Action{Verb: StopNode, Node: node,
		Preconditions: p.enforced(RuleMajority.forNode(KeepsMajority, node))}
}

// drainLeaving drains a node that is leaving the cluster. All of its queues must already have enough
// replicas on other nodes. No member may be stopping, because such a node still counts towards the majority.
func (p *planner) drainLeaving(node NodeName) Action {
	drain := Action{Verb: DrainNode, Node: node, Preconditions: p.enforced(
		requires(IsLeaving, node), requires(IsServing, node),
		RuleMajority.forNode(KeepsMajority, node),
		RuleMajority.forNode(QueuesSurviveDrain, node),
		RuleDurableQueues.forNode(NoDurableQueues, node),
	)}
	// A queue that is declared after this plan only has to keep its majority, and gets its new replica after the
	// drain. The node attracts new queues until it is drained, so waiting for them might never end.
	for _, queue := range p.ReplicasOn(node) {
		drain.Preconditions = append(drain.Preconditions,
			p.enforced(RuleReplicas.forQueue(QueueKeepsReplicaCount, node, queue))...)
	}
	for _, n := range p.Nodes {
		if !n.Member.Is(false) {
			drain.Preconditions = append(drain.Preconditions, requires(NotStopping, n.Name))
		}
	}
	return drain
}

// stopLeaving stops RabbitMQ on a node that is leaving the cluster. The node's Erlang VM keeps running.
func (p *planner) stopLeaving(node NodeName) Action {
	return Action{Verb: StopApp, Node: node, Preconditions: p.enforced(
		requires(IsLeaving, node), requires(IsRunning, node),
		RuleMajority.forNode(KeepsMajority, node),
		RuleMajority.forNode(ClusterKeepsMajority, node),
		RuleReplicas.forNode(NoReplicas, node),
		RuleDurableQueues.forNode(Drained, node),
		RuleDurableQueues.forNode(NoDurableQueues, node),
	)}
}

// revive takes a node out of maintenance mode, unless the node was drained in order to stop.
func (p *planner) revive(node NodeName) Action {
	a := p.undoDrain(node)
	a.Preconditions = append(a.Preconditions, requires(NotStopping, node))
	return a
}

// undoDrain takes a node out of maintenance mode.
func (p *planner) undoDrain(node NodeName) Action {
	return Action{Verb: ReviveNode, Node: node, Preconditions: []Condition{requires(Drained, node)}}
}

func (p *planner) startApp(node NodeName) Action {
	return Action{Verb: StartApp, Node: node, Preconditions: []Condition{requires(NotStopping, node)}}
}

// restartForgotten restarts a node that was removed from the cluster, so that it joins as a new member.
func (p *planner) restartForgotten(node NodeName) Action {
	return Action{Verb: RestartNode, Node: node, Preconditions: p.enforced(
		requires(IsNotMember, node), requires(NotStopping, node),
		RuleOnlyCopy.forNode(DataFromThisCluster, node),
		RuleOnlyCopy.forNode(ClusterHasMajority, ""),
	)}
}

// restartStopped restarts the container of a node on which RabbitMQ is stopped.
func (p *planner) restartStopped(node NodeName) Action {
	return Action{Verb: RestartNode, Node: node, Preconditions: p.enforced(
		requires(Stopped, node), requires(NotStopping, node),
	)}
}

// restartWithoutQueues restarts the container of a node whose Raft system has stopped. It does not wait for
// the other nodes to serve, because they may be in the same state, and may need this node in order to boot.
func (p *planner) restartWithoutQueues(node NodeName) Action {
	return Action{Verb: RestartNode, Node: node, Preconditions: p.enforced(
		requires(WithoutQueues, node), requires(NotStopping, node), requires(RaftNotRestarting, node),
		RuleMajority.forNode(DownOrKeepsMajority, node),
	)}
}

func (p *planner) restartProcesses(node NodeName) Action {
	return Action{Verb: RestartProcesses, Node: node, BestEffort: true,
		Preconditions: []Condition{requires(IsServing, node), requires(NotStopping, node)}}
}

func (p *planner) resetNode(node NodeName) Action {
	return Action{Verb: ResetNode, Node: node, Preconditions: p.enforced(
		RuleOnlyCopy.forNode(AloneWithoutQueues, node),
		RuleDurableQueues.forNode(Drained, node),
		RuleOnlyCopy.forNode(ClusterHasMajority, ""),
	)}
}

// setDataAside moves a node's data to another directory on its volume before the node starts.
func (p *planner) setDataAside(node NodeName) Action {
	return Action{Verb: SetDataAside, Node: node, Preconditions: p.enforced(
		requires(IsNotMember, node),
		RuleOnlyCopy.forNode(DataFromThisCluster, node),
		RuleOnlyCopy.forNode(ClusterHasMajority, ""),
	)}
}

func (p *planner) bootstrapCluster(node NodeName) Action {
	return Action{Verb: BootstrapCluster, Node: node, Preconditions: p.enforced(
		requires(HasNoData, node),
		RuleOnlyCopy.forNode(BootstrapAllowed, node),
		RuleOnlyCopy.forNode(NoDataElsewhere, node),
	)}
}

// joinAsNew starts a node without data as a new member.
func (p *planner) joinAsNew(node NodeName) Action {
	return Action{Verb: StartNode, Node: node, Preconditions: p.enforced(
		requires(ClusterHasMajority, ""),
		RuleMajority.forNode(IsNotMember, node),
		RuleMajority.forNode(NoStaleVoter, node),
		RuleOnlyCopy.forNode(NoStrayCluster, ""),
	)}
}

// deleteUser deletes a user from a previous configuration. All nodes must be serving, because a node that
// has not started yet could still import that configuration.
func (p *planner) deleteUser(name string) Action {
	a := Action{Verb: DeleteUser, User: name}
	for _, n := range p.Desired.Nodes {
		a.Preconditions = append(a.Preconditions, requires(IsServing, n.Name))
	}
	return a
}

func (p *planner) enableFlags() Action {
	return Action{Verb: EnableFeatureFlags, Preconditions: []Condition{requires(SameVersion, "")}}
}

// changeNodes returns the action that creates, replaces or starts the containers of the given nodes. Its
// preconditions only restrict nodes that are up when the action runs. A node that is down is changed
// regardless of the other nodes.
func (p *planner) changeNodes(nodes ...NodeName) Action {
	a := Action{Verb: ChangeNodes, Nodes: nodes}
	for _, n := range nodes {
		a.Preconditions = append(a.Preconditions, p.enforced(
			RuleOneAtATime.forNode(DownOrOthersServe, n),
			RuleMajority.forNode(DownOrKeepsMajority, n),
			RuleOwner.forNode(SeriesCompatible, n),
		)...)
	}
	return a
}

func (p *planner) deleteNode(node NodeName) Action {
	return Action{Verb: DeleteNode, Node: node, Preconditions: p.enforced(
		RuleOwner.forNode(OwnedByStack, node),
		RuleOwner.forNode(RemovedFromCluster, node),
	)}
}
