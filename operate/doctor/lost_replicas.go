package doctor

import (
	"slices"

	"warren/internal/peer"
	"warren/internal/plan"
)

// hasLostReplica reports whether a node keeps its replica of a queue stopped, because it has lost its data.
func (n NodeStatus) hasLostReplica(queue plan.QueueID) bool {
	return slices.Contains(n.agentReport().Hazards.WithoutData, peer.Queue(queue))
}

// lostReplicaCommands returns the steps for a queue that has no leader, and whose only stopped replicas on
// running nodes have lost their data. It returns nil for any other queue.
func (e *Examination) lostReplicaCommands(q *plan.Queue) []string {
	stopped := e.Status.stoppedReplicaNodes(q)
	canRestart := func(n NodeStatus) bool { return !n.hasLostReplica(q.QueueID) }
	if q.HasLeader() || len(stopped) == 0 || slices.ContainsFunc(stopped, canRestart) {
		return nil
	}
	fix := []string{
		"# A replica that has lost its data stays stopped, because its vote could erase messages. Start the",
		"# nodes of the other replicas. The replica is rebuilt once they have a leader and a majority:",
		e.replicaStatusCommand(q),
	}
	var best plan.Replica
	for _, r := range q.Replicas {
		if r.Online.Is(true) && (best.Node == "" || r.LogPosition > best.LogPosition) {
			best = r
		}
	}
	hasBest := func(n NodeStatus) bool { return n.NodeName == string(best.Node) }
	survivor := slices.IndexFunc(e.Status.Nodes, hasBest)
	if survivor < 0 {
		return append(fix,
			"# If the data of all replicas is gone for good, delete the queue, and restore it from a backup:",
			"#   "+queueCommand(stopped[0], q.QueueID, "rabbitmqctl", "delete_queue", nil))
	}
	return append(fix,
		"# If the data of the stopped replicas is gone for good, let the remaining replica continue alone.",
		"# This loses the messages that it has not received. Then run the doctor again:",
		"#   "+evalCommand(e.Status.Nodes[survivor], plan.ContinueAlone(q.QueueID)))
}
