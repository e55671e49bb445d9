package plan

// The actions with what they need. Every rule that an action could break is here, so that no scope can leave
// one out.

// remember writes what a node has lost instead of what was remembered of it. Somebody else may have
// remembered more since this was decided.
func (p *planner) remember(node NodeName, queues []QueueID) Action {
	return Action{Verb: RememberReplicas, Node: node, Queues: queues, Needs: p.needs(
		about(Listed, ""), RuleRemembered.of(NothingForgotten, node),
	)}
}

// forgetLost makes the cluster forget a node whose data are gone.
func (p *planner) forgetLost(node NodeName) Action {
	return Action{Verb: ForgetNode, Node: node, Needs: p.needs(
		about(IsMember, node), about(Stopped, node), about(HasNoData, node),
		RuleMajority.of(ClusterKeepsMajority, node),
		RuleMajority.of(QueuesKeepMajority, node),
		RuleRemembered.of(ReplicasRemembered, node),
	)}
}

// forgetLeaver makes the cluster forget a node that is the stack's no more.
func (p *planner) forgetLeaver(node NodeName) Action {
	return Action{Verb: ForgetNode, Node: node, Needs: p.needs(
		about(IsMember, node), about(Leaves, node), about(Stopped, node),
		RuleMajority.of(ClusterKeepsMajority, node),
		RuleReplicas.of(NoReplicas, node),
		RuleDurable.of(NothingDurable, node),
	)}
}

func (p *planner) addReplica(q *Queue, node NodeName) Action {
	return Action{Verb: AddReplica, Node: node, Queue: q.QueueID, QueueType: q.Type, Needs: p.needs(
		about(Serves, node), about(IsMember, node),
		RuleMajority.ofQueue(QueueCanGrow, node, q.QueueID),
		Condition{Predicate: QueueSettled, Queue: q.QueueID},
	)}
}

func (p *planner) removeReplica(q *Queue, node NodeName) Action {
	return Action{Verb: RemoveReplica, Node: node, Queue: q.QueueID, QueueType: q.Type, Needs: p.needs(
		RuleMajority.ofQueue(QueueKeepsMajority, node, q.QueueID),
		RuleReplicas.ofQueue(ReplicaUnneeded, node, q.QueueID),
		RuleReplicas.ofQueue(QueueKeepsWanted, node, q.QueueID),
	)}
}

// removeLost is removeReplica of one that its node is to get back.
func (p *planner) removeLost(q *Queue, node NodeName) Action {
	a := p.removeReplica(q, node)
	a.Needs = append(a.Needs, p.needs(RuleRemembered.ofQueue(ReplicaRemembered, node, q.QueueID))...)
	return a
}

func (p *planner) transfer(q *Queue, from, to NodeName) Action {
	return Action{Verb: TransferLeadership, Node: from, Target: to, Queue: q.QueueID, QueueType: q.Type,
		BestEffort: true,
		Needs:      []Condition{about(Serves, to), {Predicate: ReplicaCaughtUp, Node: to, Queue: q.QueueID}}}
}

// drainToStop drains a node that is about to stop.
func (p *planner) drainToStop(node NodeName) Action {
	return Action{Verb: DrainNode, Node: node, Needs: p.needs(RuleMajority.of(KeepsMajority, node))}
}

func (p *planner) stopNode(node NodeName) Action {
	return Action{Verb: StopNode, Node: node, Needs: p.needs(RuleMajority.of(KeepsMajority, node))}
}

// drainLeaver drains a node that leaves the cluster, for which all its queues must have their replicas
// elsewhere.
func (p *planner) drainLeaver(node NodeName) Action {
	return Action{Verb: DrainNode, Node: node, Needs: p.needs(
		about(Leaves, node), about(Serves, node),
		RuleMajority.of(KeepsMajority, node),
		RuleReplicas.of(QueuesKeepWanted, node),
		RuleDurable.of(NothingDurable, node),
	)}
}

func (p *planner) stopLeaver(node NodeName) Action {
	return Action{Verb: StopApp, Node: node, Needs: p.needs(
		about(Leaves, node), about(Runs, node),
		RuleMajority.of(KeepsMajority, node),
		RuleMajority.of(ClusterKeepsMajority, node),
		RuleReplicas.of(NoReplicas, node),
		RuleDurable.of(Drained, node),
		RuleDurable.of(NothingDurable, node),
	)}
}

func (p *planner) revive(node NodeName) Action {
	return Action{Verb: ReviveNode, Node: node,
		Needs: []Condition{about(Drained, node), about(NotStopping, node)}}
}

func (p *planner) startApp(node NodeName) Action {
	return Action{Verb: StartApp, Node: node, Needs: []Condition{about(NotStopping, node)}}
}

// restartForgotten restarts a node that the cluster has let go, so that it starts as a new member.
func (p *planner) restartForgotten(node NodeName) Action {
	return Action{Verb: RestartNode, Node: node, Needs: p.needs(
		about(IsNoMember, node), about(NotStopping, node),
		RuleOnlyCopy.of(DataOfCluster, node),
		RuleOnlyCopy.of(ClusterServes, ""),
	)}
}

// restartStopped restarts the container of a node on which RabbitMQ is stopped.
func (p *planner) restartStopped(node NodeName) Action {
	return Action{Verb: RestartNode, Node: node,
		Needs: []Condition{about(Stopped, node), about(NotStopping, node)}}
}

func (p *planner) resetNode(node NodeName) Action {
	return Action{Verb: ResetNode, Node: node, Needs: p.needs(
		RuleOnlyCopy.of(NothingOwn, node),
		RuleDurable.of(Drained, node),
		RuleOnlyCopy.of(ClusterServes, ""),
	)}
}

func (p *planner) setDataAside(node NodeName) Action {
	return Action{Verb: SetDataAside, Node: node, Needs: p.needs(
		about(IsNoMember, node),
		RuleOnlyCopy.of(DataOfCluster, node),
		RuleOnlyCopy.of(ClusterServes, ""),
	)}
}

func (p *planner) foundCluster(node NodeName) Action {
	return Action{Verb: FoundCluster, Node: node, Needs: p.needs(
		about(HasNoData, node),
		RuleOnlyCopy.of(FoundingAllowed, node),
		RuleOnlyCopy.of(NoDataElsewhere, node),
	)}
}

// joinAsNew starts a node without data as a new member.
func (p *planner) joinAsNew(node NodeName) Action {
	return Action{Verb: StartNode, Node: node, Needs: p.needs(
		about(ClusterServes, ""),
		RuleMajority.of(IsNoMember, node),
		RuleMajority.of(NoVoter, node),
		RuleOnlyCopy.of(NoStrayCluster, ""),
	)}
}

// deleteUser deletes a user of an earlier configuration. All nodes must serve: one that does not may yet
// import that.
func (p *planner) deleteUser(name string) Action {
	a := Action{Verb: DeleteUser, User: name}
	for _, n := range p.Want.Nodes {
		a.Needs = append(a.Needs, about(Serves, n.Name))
	}
	return a
}

func (p *planner) enableFlags() Action {
	return Action{Verb: EnableFlags, Needs: []Condition{about(OneVersion, "")}}
}

// changeNodes changes the containers of nodes. One that serves by then is changed only if that breaks no
// rule.
func (p *planner) changeNodes(nodes ...NodeName) Action {
	a := Action{Verb: ChangeNodes, Nodes: nodes}
	for _, n := range nodes {
		a.Needs = append(a.Needs, p.needs(
			RuleOneAtATime.of(DownOrOthersServe, n),
			RuleMajority.of(DownOrKeepsMajority, n),
			RuleOwner.of(SeriesFits, n),
		)...)
	}
	return a
}

func (p *planner) deleteNode(node NodeName) Action {
	return Action{Verb: DeleteNode, Node: node, Needs: p.needs(
		RuleOwner.of(Owned, node),
		RuleOwner.of(LetGo, node),
	)}
}
