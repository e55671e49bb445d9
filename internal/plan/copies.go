package plan

import "slices"

// QueuesDependingOn returns the durable queues that could lose messages, or their majority, if the data of
// the given nodes were deleted. The result is empty only if the other nodes demonstrably have all that data.
//
// known is false if the state proves nothing, because the queues could not be listed, or because the other
// nodes do not form a running majority of the cluster.
func (s State) QueuesDependingOn(nodes []NodeName) (queues []QueueID, known bool) {
	remains := func(n NodeName) bool { return !slices.Contains(nodes, n) }
	// Every confirmed message is stored on a majority of the voters, and any two majorities overlap. The
	// remaining voters therefore have every such message among them, even if some have not caught up.
	keepsMajority := func(g Group) bool {
		return g.countVotersFunc(func(r Replica) bool { return r.Online.Is(true) && remains(r.Node) }).hasMajority()
	}
	if s.ClusterID == "" || !s.QueuesKnown || !keepsMajority(NewEvaluator(s, Desired{}).metadata()) {
		return nil, false
	}

	for i := range s.Queues {
		q := &s.Queues[i]
		dependsOn := func(node NodeName) bool {
			if q.Replicated() {
				return q.HasReplicaOn(node) && !keepsMajority(q.Group)
			}
			return q.isDurable() && q.existsOnlyOn(node, remains)
		}
		if slices.ContainsFunc(nodes, dependsOn) {
			queues = append(queues, q.QueueID)
		}
	}
	return queues, true
}
