package watch

import (
	"slices"

	"warren/agent/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// queues counts what is wrong with the queues of a cluster.
type queues struct {
	// withoutLeader are quorum queues and streams of whose replicas no majority takes part.
	withoutLeader int
	// down are classic queues that do not run.
	down int
	// lackReplicas have fewer replicas than they were declared with, as far as the nodes can hold them.
	lackReplicas int
	// replicasOffline have a leader, and replicas that do not take part.
	replicasOffline int
}

// of counts what is wrong with one queue in a cluster of so many nodes.
func of(q rabbitmq.Queue, nodes int) queues {
	switch {
	case q.Exclusive:
		return queues{} // it goes with its client
	case q.Type == topology.ClassicQueue && !q.State.Runs():
		return queues{down: 1}
	case q.Type != topology.QuorumQueue && q.Type != topology.StreamQueue:
		return queues{}
	case len(q.Members) == 0 && q.State.Runs():
		return queues{} // 3.10 does not tell who has a replica of a stream
	}
	var c queues
	switch {
	case !slices.Contains(q.Online, q.Leader), !hasMajority(q):
		c.withoutLeader = 1
	case len(q.Online) < len(q.Members):
		c.replicasOffline = 1
	}
	if len(q.Members) < min(wanted(q), nodes) {
		c.lackReplicas = 1
	}
	return c
}

// hasMajority takes every member for a voter: a list of queues does not say which do not vote yet.
func hasMajority(q rabbitmq.Queue) bool {
	return plan.GroupOf(q.Members, q.Online, nil).HasMajority()
}

func (c queues) plus(other queues) queues {
	return queues{
		withoutLeader: c.withoutLeader + other.withoutLeader, down: c.down + other.down,
		lackReplicas:    c.lackReplicas + other.lackReplicas,
		replicasOffline: c.replicasOffline + other.replicasOffline,
	}
}

// count counts what is wrong with all queues. RabbitMQ lists a replica as online while its node is up. So
// those on the nodes that run without their queues are left out, and a leader on a node that boots is added.
func count(infos []rabbitmq.Queue, states nodeStates, nodes int) queues {
	var c queues
	for _, q := range infos {
		if q.Type == topology.QuorumQueue { // streams need no Raft
			q.Online = slices.DeleteFunc(slices.Clone(q.Online), func(node string) bool {
				return slices.Contains(states.withoutQueues, node)
			})
			if slices.Contains(states.booting, q.Leader) && !slices.Contains(q.Online, q.Leader) &&
				hasMajority(q) { // without a majority, it may be the leader of long ago
				q.Online = append(q.Online, q.Leader)
			}
		}
		c = c.plus(of(q, nodes))
	}
	return c
}

// better tells whether a count comes from a node that sees more than the other. A node that is cut off takes
// the replicas on other nodes for gone.
func (c queues) better(other queues) bool {
	return c.withoutLeader+c.down < other.withoutLeader+other.down
}

// wanted is how many replicas a queue was declared with.
func wanted(q rabbitmq.Queue) int {
	if asked := q.Asked(); asked > 0 {
		return asked
	}
	return plan.DefaultReplicas
}
