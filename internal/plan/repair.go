package plan

import "slices"

// MaxRestartAttempts is how often one job restarts the stopped replicas and virtual hosts of a node. The job
// then continues without them, and the deployment reports them at its end; see [FindDamage].
const MaxRestartAttempts = 3

// repair restarts what has stopped on the serving members, and rebuilds the replicas that do not start.
func (p *planner) repair() {
	for _, n := range p.Members {
		p.restartProcessesOn(*n)
	}
	if p.hasPendingWork() {
		return
	}
	for _, n := range p.Members {
		if n.Serves() && p.Desired.Contains(n.Name) {
			p.restoreReplicas(n.Name)
		}
	}
}

// restartProcessesOn restarts the stopped replicas and virtual hosts of a node. It then waits for a while,
// because a replica with corrupted data can start, and crash moments later.
func (p *planner) restartProcessesOn(n Node) {
	switch {
	case !n.Serves() || n.Stopping || !p.rules.has(RuleRestartFirst):
	case n.RestartSettling:
		p.wait(requires(RestartSettled, n.Name))
	case n.RestartAttempts < MaxRestartAttempts && p.HasStoppedProcesses(n):
		p.try(p.restartProcesses(n.Name))
	}
}

// HasStoppedProcesses reports whether a node has a stopped replica or virtual host that is worth restarting.
// That excludes a replica without data whose queue has no leader, because it cannot start or be rebuilt.
func (s *State) HasStoppedProcesses(n Node) bool {
	return len(n.StoppedServices) > 0 || slices.ContainsFunc(s.Queues, func(q Queue) bool {
		return q.NeedsRestartOn(n.Name) && (q.Leader != "" || !slices.Contains(n.WithoutData, q.QueueID))
	})
}

// NeedsRestartOn reports whether a quorum queue has a stopped replica on a node, and restarts of that replica
// have not failed yet. The replicas of streams are restarted by RabbitMQ's stream coordinator.
func (q *Queue) NeedsRestartOn(node NodeName) bool {
	r, _ := q.ReplicaOn(node)
	return q.Type == Quorum && r.Online.Is(false) && !r.RestartFailed
}

// isAbandoned reports whether this job can neither restart nor rebuild a replica, so that it must not wait
// for the replica.
func (e *Evaluator) isAbandoned(q *Queue, node NodeName) bool {
	n := e.Node(node)
	r, _ := q.ReplicaOn(node)
	return q.NeedsRestartOn(node) && n.RestartAttempts >= MaxRestartAttempts || r.Lost && n.LacksResources()
}

// needsRebuild reports whether a queue's replica on a node has to be removed and added again.
func (p *planner) needsRebuild(q *Queue, node NodeName) bool {
	r, _ := q.ReplicaOn(node)
	return r.Lost && !p.Node(node).LacksResources() &&
		(!q.NeedsRestartOn(node) || !p.rules.has(RuleRestartFirst))
}

// removeUnrestartable begins to rebuild the replicas that the join jobs had to leave, for example because
// the other replicas of their queues had not been restarted yet.
func (p *planner) removeUnrestartable() {
	for _, n := range p.Desired.Nodes {
		if len(p.Actions) > 0 {
			return
		}
		var queues []*Queue
		for i := range p.Queues {
			if q := &p.Queues[i]; q.Replicated() && p.needsRebuild(q, n.Name) && !p.skipIfUnhealthy(q) {
				queues = append(queues, q)
			}
		}
		p.replaceLost(n.Name, queues)
	}
}

// recoverRaftSystem restarts a node whose Raft system has stopped, unless its agent finds the disk unfit. If
// the restart depends on the replicas of the other nodes, it repairs those first.
func (p *planner) recoverRaftSystem(n Node) {
	if n.DiskError != "" {
		p.refuse(Refusal{Kind: RaftSystemStopped, Nodes: []NodeName{n.Name}, Cause: n.DiskError})
		return
	}
	restart := p.restartWithoutQueues(n.Name)
	if len(p.Unmet(restart)) > 0 && !p.hasPendingWork() {
		p.repair()
	}
	p.try(restart)
}

// countsAsDown reports whether a node with a stopped Raft system may be restarted regardless of majorities.
// If only its metadata store has stopped, queues may still depend on its replicas. That is ignored if most
// nodes are not serving, because they then need each other's restart.
func (e *Evaluator) countsAsDown(n Node) bool {
	if !n.QueuesStopped || !n.OnlyMetadataStopped {
		return n.QueuesStopped
	}
	serving := 0
	for _, member := range e.Members {
		if member.Serves() {
			serving++
		}
	}
	return serving < majority(len(e.Members))
}

// NeedsRepairBeforeStop reports whether a deployment should run [ScopeRepair] before it changes a node with
// the given action. A queue without a majority does not hold up that action, but gets a chance to recover.
func (e *Evaluator) NeedsRepairBeforeStop(change Action, node NodeName) bool {
	lacksMajority := func(q Queue) bool { return q.Type == Quorum && !q.HasMajority() }
	return len(e.Unmet(change.ForNode(node))) > 0 ||
		e.Node(node).Serves() && slices.ContainsFunc(e.Queues, lacksMajority)
}
