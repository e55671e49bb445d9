package plan

import "slices"

// MaxRestartAttempts is how often one job restarts the stopped replicas and virtual hosts of a node. The job
// then continues without them, and the deployment reports them at its end; see [FindDamage].
const MaxRestartAttempts = 3

// minFreeDisk is the number of free bytes below which a node is not restarted, because it could not boot.
const minFreeDisk = 64 << 20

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
func (s *State) HasStoppedProcesses(n Node) bool {
	return len(n.StoppedServices) > 0 ||
		slices.ContainsFunc(s.Queues, func(q Queue) bool { return q.NeedsRestartOn(n.Name) })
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
	return q.NeedsRestartOn(node) && e.Node(node).RestartAttempts >= MaxRestartAttempts
}

// needsRebuild reports whether a queue's replica on a node has to be removed and added again.
func (p *planner) needsRebuild(q *Queue, node NodeName) bool {
	r, _ := q.ReplicaOn(node)
	return r.Lost && (!q.NeedsRestartOn(node) || !p.rules.has(RuleRestartFirst))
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

// recoverRaftSystem restarts a node whose Raft system has stopped, unless its disk is still full.
func (p *planner) recoverRaftSystem(n Node) {
	// A FreeDisk of 0 can also mean that the free space is unknown.
	if n.FreeDisk < minFreeDisk && (n.FreeDisk > 0 || slices.Contains(n.Alarms, "disk")) {
		p.refuse(Refusal{Kind: RaftSystemStopped, Nodes: []NodeName{n.Name}})
		return
	}
	p.try(p.restartWithoutQueues(n.Name))
}
