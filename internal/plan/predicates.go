package plan

import "slices"

// Each comment below states when the predicate holds. Node and Queue refer to the fields of the
// [Condition].
const (
	// IsServing holds if Node itself reports that it is serving clients.
	IsServing Predicate = "Serves"
	// Reachable holds if Node is serving clients, and other nodes can connect to it.
	Reachable Predicate = "Reachable"
	// IsRunning holds if RabbitMQ is running on Node.
	IsRunning Predicate = "Runs"
	// NotRunning holds if RabbitMQ is not yet running on Node, or is no longer running.
	NotRunning Predicate = "NotRunning"
	// Stopped holds if RabbitMQ is known to be stopped on Node, so that nothing can reach its queues.
	Stopped Predicate = "Stopped"
	// PeersSeeStopped holds if the other members report that RabbitMQ is not running on Node. It is evaluated
	// in the same way as Stopped. A starting node waits for it until its peers have noticed its previous stop.
	PeersSeeStopped Predicate = "SeenStopped"
	// Drained holds if Node is in maintenance mode, so that no clients are connected and no queues are placed
	// on it.
	Drained Predicate = "Drained"
	// NotStopping holds if Node has not been asked to stop.
	NotStopping Predicate = "NotStopping"
	// DataKnown holds if it is known whether Node has data.
	DataKnown Predicate = "DataSeen"
	// HasNoData holds if Node is known to have no data.
	HasNoData Predicate = "HasNoData"
	// QueuesListed holds if all queues and the record of lost replicas could be read. That record lists, for
	// each node that has lost its data, the queues that had a replica on it; see [LostReplicas].
	QueuesListed Predicate = "Listed"
	// IsMember holds if Node is a member of the cluster.
	IsMember Predicate = "IsMember"
	// IsNotMember holds if Node is known not to be a member of the cluster.
	IsNotMember Predicate = "IsNoMember"
	// IsLeaving holds if Node is not part of the stack.
	IsLeaving Predicate = "Leaves"

	// WithoutQueues holds if a Raft system of Node has stopped.
	WithoutQueues Predicate = "WithoutQueues"
	// RaftNotRestarting holds unless RabbitMQ itself is restarting a Raft system of Node.
	RaftNotRestarting Predicate = "RaftNotRestarting"
	// RestartSettled holds unless replicas or virtual hosts on Node have only just been restarted.
	RestartSettled Predicate = "RestartSettled"
	// RestartCannotHelp holds if restarting the replica of Queue on Node has failed, or is impossible because
	// Node has no data or is not a member.
	RestartCannotHelp Predicate = "RestartCannotHelp"

	// ClusterHasMajority holds if a cluster is running with a majority of its members.
	ClusterHasMajority Predicate = "ClusterServes"
	// KeepsMajority holds if every Raft group keeps a majority when Node stops. If one of a group's voters is
	// unavailable, a bare majority is not enough, because waiting could bring that voter back. Queues that
	// have no majority even though all their nodes are serving are ignored.
	KeepsMajority Predicate = "KeepsMajority"
	// KeepsBareMajority is like KeepsMajority, but does not wait for unavailable voters if a bare majority
	// remains without them.
	KeepsBareMajority Predicate = "KeepsBareMajority"
	// ClusterKeepsMajority holds if the cluster can remove Node. A majority of the other members must be
	// running, and must include the leader of the metadata store or be able to elect one.
	ClusterKeepsMajority Predicate = "ClusterKeepsMajority"
	// QueueKeepsMajority holds if Queue has a majority now, and keeps it when its replica on Node is removed.
	QueueKeepsMajority Predicate = "QueueKeepsMajority"
	// QueuesKeepMajority holds if QueueKeepsMajority holds for every queue with a replica on Node.
	QueuesKeepMajority Predicate = "QueuesKeepMajority"
	// QueuesSurviveDrain holds if every quorum queue keeps a majority while its replica on Node is stopped.
	// Unlike [KeepsMajority], it makes no exception for a queue with one or two voters.
	QueuesSurviveDrain Predicate = "QueuesSurviveDrain"
	// QueueCanGrow holds if Queue has a majority, and keeps it if a new replica becomes a voter before it has
	// caught up.
	QueueCanGrow Predicate = "QueueCanGrow"
	// NoStaleVoter holds if no queue still lists a replica on Node. Such a replica would vote as if it still
	// had the data that it has lost.
	NoStaleVoter Predicate = "NoVoter"

	// QueueNotElecting holds if Queue is not electing a leader.
	QueueNotElecting Predicate = "QueueElected"
	// NoAlarm holds if at least one node that could take a replica of Queue has no resource alarm.
	NoAlarm Predicate = "NoAlarm"
	// NoPendingPromotion holds if no replica of Queue is waiting to be promoted to voter, so that its
	// membership may be changed.
	NoPendingPromotion Predicate = "QueueSettled"
	// ReplicaCaughtUp holds if the replica of Queue on Node is a voter and has caught up.
	ReplicaCaughtUp Predicate = "ReplicaCaughtUp"
	// ReplicaUnneeded holds if the replica of Queue on Node must be removed, because it is lost, or because
	// its node is leaving or is not a member.
	ReplicaUnneeded Predicate = "ReplicaUnneeded"
	// QueueKeepsReplicaCount holds if Queue has the desired number of caught-up voters without its replica on
	// Node, if that replica is not online, or if the queue has been deleted.
	QueueKeepsReplicaCount Predicate = "QueueKeepsWanted"

	// NoDurableQueues holds if no durable queue exists only on Node.
	NoDurableQueues Predicate = "NothingDurable"
	// NoReplicas holds if no queue or stream has a replica on Node.
	NoReplicas Predicate = "NoReplicas"
	// AloneWithoutQueues holds if Node is the only member of its cluster and has no queues.
	AloneWithoutQueues Predicate = "NothingOwn"

	// DownOrOthersServe holds if Node is known not to be a serving member, or if all other members are
	// serving. A node that its peers cannot reach does not count as serving.
	DownOrOthersServe Predicate = "DownOrOthersServe"
	// DownOrKeepsMajority holds if Node is known not to be a running member, or if every Raft group keeps a
	// majority without it. A node whose quorum queues have all stopped does not count as running.
	DownOrKeepsMajority Predicate = "DownOrKeepsMajority"

	// NoDataElsewhere holds if all other seeds (the nodes that may form a new cluster) are known to be empty,
	// and no other node is known to have data. Agents are not informed when non-seed nodes are added or
	// removed, so only a deployment checks the data of all nodes.
	NoDataElsewhere Predicate = "NoDataElsewhere"
	// NoStrayCluster holds if the running cluster has several members, or if all nodes that are known to have
	// data from another cluster are running. Otherwise the running cluster may be a node that was reset
	// manually, and the other cluster may be the real one.
	NoStrayCluster Predicate = "NoStrayCluster"
	// BootstrapAllowed holds if the stack had no data when Node's container was created.
	BootstrapAllowed Predicate = "FoundingAllowed"
	// DataFromThisCluster holds if Node's data comes from this cluster, from the time before the node was
	// removed from it.
	DataFromThisCluster Predicate = "DataOfCluster"

	// LostReplicasRecorded holds if every replica on Node is in the cluster's record of lost replicas.
	LostReplicasRecorded Predicate = "ReplicasRemembered"
	// LostReplicaRecorded holds if the replica of Queue on Node is in the cluster's record of lost replicas.
	LostReplicaRecorded Predicate = "ReplicaRemembered"
	// RecordStaysComplete holds if every entry that the action drops from Node's record of lost replicas is no
	// longer needed. An entry is no longer needed if the replica is restored, the queue is deleted, or Node is
	// not part of the stack.
	RecordStaysComplete Predicate = "NothingForgotten"

	// SameVersion holds if all members are running the same version.
	SameVersion Predicate = "OneVersion"
	// SeriesCompatible holds if the desired RabbitMQ release series can use Node's data, or if the version
	// that wrote the data is unknown. That version comes from a label on the container. If there is no label,
	// the node's agent checks the data before it starts RabbitMQ.
	SeriesCompatible Predicate = "SeriesFits"
	// OwnedByStack holds if Node's volume was created from this stack's Pulumi state, or if there is no
	// volume.
	OwnedByStack Predicate = "Owned"
	// RemovedFromCluster holds if Node is neither part of the stack nor a member of the cluster, or if the
	// stack is being destroyed.
	RemovedFromCluster Predicate = "LetGo"
)

// predicates contains the implementation of each predicate. A predicate is false if it depends on an
// unknown value.
var predicates = map[Predicate]func(*Evaluator, Condition) bool{
	IsServing:       func(e *Evaluator, c Condition) bool { return e.Node(c.Node).State == Serving },
	Reachable:       func(e *Evaluator, c Condition) bool { return e.Node(c.Node).inService() },
	IsRunning:       func(e *Evaluator, c Condition) bool { return e.Node(c.Node).Running() },
	NotRunning:      func(e *Evaluator, c Condition) bool { return !e.Node(c.Node).Running() },
	Stopped:         isStopped,
	PeersSeeStopped: isStopped,
	Drained:         func(e *Evaluator, c Condition) bool { return e.Node(c.Node).State == Maintenance },
	NotStopping:     func(e *Evaluator, c Condition) bool { return !e.Node(c.Node).Stopping },
	DataKnown: func(e *Evaluator, c Condition) bool {
		_, known := e.Node(c.Node).HasData.Get()
		return known
	},
	HasNoData:    func(e *Evaluator, c Condition) bool { return e.Node(c.Node).HasData.Is(false) },
	QueuesListed: func(e *Evaluator, _ Condition) bool { return e.QueuesKnown && e.LostReplicasKnown },
	IsMember:     func(e *Evaluator, c Condition) bool { return e.Node(c.Node).Member.Is(true) },
	IsNotMember:  func(e *Evaluator, c Condition) bool { return e.Node(c.Node).Member.Is(false) },
	IsLeaving:    func(e *Evaluator, c Condition) bool { return !e.Desired.Contains(c.Node) },

	WithoutQueues:     func(e *Evaluator, c Condition) bool { return e.Node(c.Node).QueuesStopped },
	RaftNotRestarting: func(e *Evaluator, c Condition) bool { return !e.Node(c.Node).RaftRestarting },
	RestartSettled:    func(e *Evaluator, c Condition) bool { return !e.Node(c.Node).RestartSettling },
	RestartCannotHelp: queuePredicate(func(e *Evaluator, q *Queue, node NodeName) bool {
		n := e.Node(node)
		return !q.NeedsRestartOn(node) && !n.LacksResources() || n.Member.Is(false) || n.HasData.Is(false)
	}),

	ClusterHasMajority:   func(e *Evaluator, _ Condition) bool { return e.ClusterHasMajority("") },
	KeepsMajority:        keepsMajority,
	KeepsBareMajority:    keepsBareMajority,
	ClusterKeepsMajority: func(e *Evaluator, c Condition) bool { return e.ClusterHasMajority(c.Node) },
	QueueKeepsMajority:   queuePredicate((*Evaluator).queueKeepsMajority),
	QueuesKeepMajority:   allQueuesPredicate((*Evaluator).queueKeepsMajority),
	QueuesSurviveDrain:   allQueuesPredicate(queueSurvivesDrain),
	QueueCanGrow:         queuePredicate(queueCanGrow),
	// Any replica on the node is a stale voter, unless its queue is half deleted, which means that the queue
	// exists only in the metadata.
	NoStaleVoter: allQueuesPredicate(func(e *Evaluator, q *Queue,
		_ NodeName) bool {
		return e.HalfDeleted(q)
	}),

	QueueNotElecting:       queuePredicate(func(_ *Evaluator, q *Queue, _ NodeName) bool { return !q.Electing }),
	NoAlarm:                queuePredicate(noAlarm),
	NoPendingPromotion:     queuePredicate(noPendingPromotion),
	ReplicaCaughtUp:        queuePredicate(replicaCaughtUp),
	ReplicaUnneeded:        queuePredicate(replicaUnneeded),
	QueueKeepsReplicaCount: queueKeepsReplicaCount,

	NoDurableQueues: func(e *Evaluator, c Condition) bool {
		return e.QueuesKnown && len(e.DurableQueuesOnlyOn(c.Node)) == 0
	},
	// The check fails for every queue with a replica on the node, so it only passes if there is none.
	NoReplicas:         allQueuesPredicate(func(*Evaluator, *Queue, NodeName) bool { return false }),
	AloneWithoutQueues: aloneWithoutQueues,

	DownOrOthersServe: func(e *Evaluator, c Condition) bool {
		n := e.Node(c.Node)
		return !n.inService() && n.State != StateUnknown || n.QueuesStopped || !e.MayBeMember(n) ||
			othersServe(e, c)
	},
	DownOrKeepsMajority: func(e *Evaluator, c Condition) bool {
		n := e.Node(c.Node)
		return !n.Running() && n.State != StateUnknown || e.countsAsDown(n) || !e.MayBeMember(n) ||
			keepsMajority(e, c)
	},

	NoDataElsewhere:     noDataElsewhere,
	NoStrayCluster:      noStrayCluster,
	BootstrapAllowed:    func(e *Evaluator, _ Condition) bool { return !e.Desired.StackHadData },
	DataFromThisCluster: dataFromThisCluster,

	LostReplicasRecorded: lostReplicasRecorded,
	LostReplicaRecorded: func(e *Evaluator, c Condition) bool {
		return slices.Contains(e.LostReplicasOf(c.Node), c.Queue)
	},

	SameVersion:      sameVersion,
	SeriesCompatible: func(e *Evaluator, c Condition) bool { return e.SeriesCompatible(e.Node(c.Node)) },
	OwnedByStack:     ownedByStack,
	RemovedFromCluster: func(e *Evaluator, c Condition) bool {
		return e.Desired.Destroy || !e.Desired.Contains(c.Node) && e.Node(c.Node).Member.Is(false)
	},
}

// Holds reports whether a condition holds.
func (e *Evaluator) Holds(c Condition) bool { return predicates[c.Predicate](e, c) }

// Unmet returns the action's preconditions that do not hold in a state. Call it with a fresh state just
// before running the action. Only the parts of the state that describe the action's own node and queue have
// to be fresh.
func (a Action) Unmet(s State, d Desired) []Condition {
	return NewEvaluator(s, d).Unmet(a)
}

// Unmet returns the preconditions of an action that do not hold.
func (e *Evaluator) Unmet(a Action) []Condition {
	var unmet []Condition
	for _, c := range a.Preconditions {
		if !e.holdsFor(a, c) {
			unmet = append(unmet, c)
		}
	}
	return unmet
}

// queuePredicate turns a check on a queue and a node into a predicate. The predicate is false if the queue
// does not exist.
func queuePredicate(f func(*Evaluator, *Queue, NodeName) bool) func(*Evaluator, Condition) bool {
	return func(e *Evaluator, c Condition) bool {
		q, found := e.Queue(c.Queue)
		return found && f(e, &q, c.Node)
	}
}

// allQueuesPredicate returns a predicate that holds if the queues are known, and f is true for every
// replicated queue with a replica on the node.
func allQueuesPredicate(f func(*Evaluator, *Queue, NodeName) bool) func(*Evaluator, Condition) bool {
	return func(e *Evaluator, c Condition) bool {
		if !e.QueuesKnown {
			return false
		}
		for i := range e.Queues {
			if q := &e.Queues[i]; q.Replicated() && q.HasReplicaOn(c.Node) && !f(e, q, c.Node) {
				return false
			}
		}
		return true
	}
}

func isStopped(e *Evaluator, c Condition) bool { return e.Node(c.Node).stopped() }

// ClusterHasMajority reports whether a majority of the members is running and the metadata store accepts
// changes. If without is not empty, that node is left out of the cluster.
func (e *Evaluator) ClusterHasMajority(without NodeName) bool {
	running, members := 0, 0
	for i := range e.Nodes {
		n := &e.Nodes[i]
		// A node whose membership is unknown is counted as a member.
		if n.Name == without || n.Member.Is(false) {
			continue
		}
		members++
		if n.Running() {
			running++
		}
	}
	if e.ClusterID == "" || running < majority(members) {
		return false
	}
	store := e.metadata()
	if store.countVoters(func(n NodeName) bool { return n == without }).hasMajority() {
		return true
	}
	// A leader remains the leader when its last follower stops, and can commit that follower's removal by
	// itself. This is how a cluster of two shrinks to one.
	return without != "" && store.Leader != "" && store.Leader != without && e.Node(store.Leader).Running()
}

func keepsMajority(e *Evaluator, c Condition) bool {
	return e.allGroups(func(g Group) bool { return e.groupSurvives(g, c.Node) })
}

func keepsBareMajority(e *Evaluator, c Condition) bool {
	stops := func(n NodeName) bool { return n == c.Node || e.isAboutToStop(n) }
	return e.allGroups(func(g Group) bool {
		return e.groupSurvives(g, c.Node) || g.countVoters(stops).hasMajority()
	})
}

// allGroups reports whether the queues are known, and holds is true for the metadata store and for every
// replicated queue that is not stuck.
func (e *Evaluator) allGroups(holds func(Group) bool) bool {
	if !e.QueuesKnown {
		return false
	}
	groups := []Group{e.metadata()}
	for i := range e.Queues {
		if e.Queues[i].Replicated() && !e.isStuck(&e.Queues[i]) {
			groups = append(groups, e.Queues[i].Group)
		}
	}
	return !slices.ContainsFunc(groups, func(g Group) bool { return !holds(g) })
}

// isStuck reports whether a queue has no majority even though all the nodes with its replicas are serving.
// Waiting does not help such a queue, and a restart does not make it worse.
func (e *Evaluator) isStuck(q *Queue) bool {
	lacksMajority := e.isLeaderless(q) || q.Type == Quorum && !q.HasMajority()
	return lacksMajority && !slices.ContainsFunc(q.Replicas, func(r Replica) bool {
		_, known := r.Online.Get()
		return !known || e.Node(r.Node).State != Serving
	})
}

// groupSurvives reports whether a Raft group can tolerate a temporary stop of its replica on a node. A
// replica on another node does not count as available if that node is about to stop too.
func (e *Evaluator) groupSurvives(g Group, node NodeName) bool {
	r, found := g.ReplicaOn(node)
	if !found || r.Online.Is(false) || r.Voter.Is(false) {
		return true
	}
	count := g.countVoters(func(n NodeName) bool { return n != node && e.isAboutToStop(n) })
	if !r.Available() {
		// The replica has not caught up, so stopping it does not change the count. The other voters must already
		// be a majority.
		return count.hasMajority()
	}
	return count.canSpareOneVoter()
}

func (e *Evaluator) queueKeepsMajority(q *Queue, node NodeName) bool {
	r, found := q.ReplicaOn(node)
	if !found {
		return true
	}
	isRemoved := func(n NodeName) bool { return n == node }
	before := q.countVoters(noNode)
	after := q.countVoters(isRemoved)
	// countVoters still counts the removed replica as a voter, although not as an available one.
	if !r.Voter.Is(false) {
		after.voters--
	}
	return q.Leader != "" && before.hasMajority() && after.voters > 0 && after.hasMajority()
}

func queueSurvivesDrain(_ *Evaluator, q *Queue, node NodeName) bool {
	r, found := q.ReplicaOn(node)
	if q.Type != Quorum || !found || !r.Online.Is(true) {
		return true
	}
	return q.countVoters(func(n NodeName) bool { return n == node }).hasMajority()
}

func queueCanGrow(_ *Evaluator, q *Queue, _ NodeName) bool {
	count := q.countVoters(noNode)
	return q.Leader != "" && count.hasMajority() &&
		(count.allAvailable() || count.available >= majority(count.voters+1))
}

func noAlarm(e *Evaluator, q *Queue, _ NodeName) bool {
	return slices.ContainsFunc(e.Desired.Nodes, func(n DesiredNode) bool {
		return !q.HasReplicaOn(n.Name) && len(e.Node(n.Name).Alarms) == 0
	})
}

func noPendingPromotion(_ *Evaluator, q *Queue, _ NodeName) bool {
	return q.Leader != "" && !slices.ContainsFunc(q.Replicas, func(r Replica) bool {
		return !r.Voter.Is(true) && !r.Lost
	})
}

func replicaCaughtUp(_ *Evaluator, q *Queue, node NodeName) bool {
	r, found := q.ReplicaOn(node)
	return found && r.Available()
}

func replicaUnneeded(e *Evaluator, q *Queue, node NodeName) bool {
	r, found := q.ReplicaOn(node)
	return found &&
		(r.Lost || !e.Desired.Contains(node) || e.Node(node).Member.Is(false) || e.Node(node).HasData.Is(false))
}

func queueKeepsReplicaCount(e *Evaluator, c Condition) bool {
	q, exists := e.Queue(c.Queue)
	if !exists {
		return e.QueuesKnown
	}
	r, found := q.ReplicaOn(c.Node)
	return !found || !r.Online.Is(true) || e.countAvailable(&q, c.Node) >= e.DesiredReplicas(&q)
}

// DurableQueuesOnlyOn returns the durable queues that exist only on the given node.
func (e *Evaluator) DurableQueuesOnlyOn(node NodeName) []QueueID {
	var ids []QueueID
	remains := func(n NodeName) bool { return e.Desired.Contains(n) }
	for i := range e.Queues {
		if q := &e.Queues[i]; q.isDurable() && q.existsOnlyOn(node, remains) {
			ids = append(ids, q.QueueID)
		}
	}
	return ids
}

func aloneWithoutQueues(e *Evaluator, c Condition) bool {
	n := e.Node(c.Node)
	return n.Alone.Is(true) && n.QueueCount.Is(0)
}

// othersServe reports whether all the members that remain in the stack are serving. It ignores the
// condition's own node and nodes on unreachable hosts.
func othersServe(e *Evaluator, c Condition) bool {
	return !slices.ContainsFunc(e.Desired.Nodes, func(n DesiredNode) bool {
		return n.Name != c.Node && !slices.Contains(e.Desired.Unreachable, n.Name) && e.Node(n.Name).isMissing()
	})
}

// isMissing reports whether a node that is or may be a member is not in service. A node that has never run
// does not count as missing.
func (n Node) isMissing() bool { return !n.inService() && !n.Member.Is(false) && !n.IsNew() }

// inService reports whether a node is serving clients and its peers can connect to it.
func (n Node) inService() bool { return n.Serves() && !n.Unreachable }

// IsNew reports whether a node has never run, which means that it is not a known member and has no data.
func (n Node) IsNew() bool { return !n.Member.Is(true) && n.HasData.Is(false) && !n.Running() }

func noDataElsewhere(e *Evaluator, c Condition) bool {
	for _, n := range e.Desired.Nodes {
		if n.Seed && n.Name != c.Node && !e.Node(n.Name).HasData.Is(false) {
			return false
		}
	}
	return !slices.ContainsFunc(e.Nodes, func(n Node) bool { return n.Name != c.Node && n.HasData.Is(true) })
}

// noStrayCluster implements [NoStrayCluster]. It ignores nodes that do not respond, because they cannot be
// distinguished from nodes that have not been created yet. It also ignores running nodes, because
// [MainCluster] has already chosen between their clusters.
func noStrayCluster(e *Evaluator, _ Condition) bool {
	return len(e.Members) > 1 || !slices.ContainsFunc(e.Nodes, func(n Node) bool {
		return !n.Running() && n.HasData.Is(true) && n.ClusterID.Or("") != "" && e.InOtherCluster(n)
	})
}

func dataFromThisCluster(e *Evaluator, c Condition) bool {
	id, known := e.Node(c.Node).ClusterID.Get()
	return known && id != "" && id == e.ClusterID
}

func lostReplicasRecorded(e *Evaluator, c Condition) bool {
	if !e.QueuesKnown || !e.LostReplicasKnown {
		return false
	}
	recorded := setOf(e.LostReplicasOf(c.Node))
	for i := range e.Queues {
		if q := &e.Queues[i]; q.Replicated() && q.HasReplicaOn(c.Node) && !recorded[q.QueueID] {
			return false
		}
	}
	return true
}

// holdsFor reports whether a precondition of an action holds. RecordStaysComplete depends on the action's
// list of queues, so it cannot be evaluated from the condition alone.
func (e *Evaluator) holdsFor(a Action, c Condition) bool {
	if c.Predicate == RecordStaysComplete {
		return e.recordStaysComplete(a)
	}
	return e.Holds(c)
}

// recordStaysComplete reports whether every replica that an action drops from the record of lost replicas
// has been restored or is no longer needed.
func (e *Evaluator) recordStaysComplete(a Action) bool {
	if !e.QueuesKnown || !e.LostReplicasKnown {
		return false
	}
	kept := setOf(a.Queues)
	for _, id := range e.LostReplicasOf(a.Node) {
		q, found := e.Queue(id)
		if e.Desired.Contains(a.Node) && !kept[id] && found && !e.isRestored(&q, a.Node) {
			return false
		}
	}
	return true
}

func sameVersion(e *Evaluator, _ Condition) bool {
	for _, n := range e.Members {
		version, known := n.Version.Get()
		if !known || !n.Running() || !e.Members[0].Version.Is(version) {
			return false
		}
	}
	return len(e.Members) > 0
}

func ownedByStack(e *Evaluator, c Condition) bool {
	n := e.Node(c.Node)
	owner, known := n.Owner.Get()
	return known && (owner == e.Desired.Owner || owner == "") || !known && n.HasData.Is(false)
}

// setOf returns the elements of a list as a set.
func setOf[T comparable](list []T) map[T]bool {
	set := make(map[T]bool, len(list))
	for _, x := range list {
		set[x] = true
	}
	return set
}
