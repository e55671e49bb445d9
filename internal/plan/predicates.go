package plan

import "slices"

// The predicates.
const (
	// Serves: Node is in service, by its own word.
	Serves Predicate = "Serves"
	// Reachable: other nodes can connect to Node.
	Reachable Predicate = "Reachable"
	// Runs: RabbitMQ runs on Node.
	Runs Predicate = "Runs"
	// NotRunning: RabbitMQ does not run on Node yet, or any more.
	NotRunning Predicate = "NotRunning"
	// Stopped: RabbitMQ does not run on Node, so that nothing can reach what is on it.
	Stopped Predicate = "Stopped"
	// PeersSeeStopped: the other members see that RabbitMQ does not run on Node.
	PeersSeeStopped Predicate = "SeenStopped"
	// Drained: Node is in maintenance mode, so that no client is connected to it and no queue is placed there.
	Drained Predicate = "Drained"
	// NotStopping: nobody has told Node to stop.
	NotStopping Predicate = "NotStopping"
	// DataKnown: it is known whether Node has data.
	DataKnown Predicate = "DataSeen"
	// HasNoData: Node has none.
	HasNoData Predicate = "HasNoData"
	// Listed: the cluster's queues and what it remembers could be read in full.
	Listed Predicate = "Listed"
	// IsMember: Node is a member of the cluster.
	IsMember Predicate = "IsMember"
	// IsNoMember: Node is certainly no member of the cluster.
	IsNoMember Predicate = "IsNoMember"
	// Leaves: Node is none of the stack's.
	Leaves Predicate = "Leaves"

	// ClusterServes: a cluster runs, with a majority of its members.
	ClusterServes Predicate = "ClusterServes"
	// KeepsMajority: every group keeps a majority when Node stops; more than that where waiting gives more. A
	// queue that has none although all its nodes serve does not count.
	KeepsMajority Predicate = "KeepsMajority"
	// ClusterKeepsMajority: most members but Node run, and one of them leads the metadata store, or there is a
	// majority to elect it, so that the cluster can forget Node.
	ClusterKeepsMajority Predicate = "ClusterKeepsMajority"
	// QueueKeepsMajority: Queue has a majority now, and keeps one when its replica on Node is removed.
	QueueKeepsMajority Predicate = "QueueKeepsMajority"
	// QueuesKeepMajority: the same for every queue with a replica on Node.
	QueuesKeepMajority Predicate = "QueuesKeepMajority"
	// QueueCanGrow: Queue has a majority, and keeps one when a new replica counts before it has caught up.
	QueueCanGrow Predicate = "QueueCanGrow"
	// NoVoter: no queue has a replica on Node that would count as if it had what it has lost.
	NoVoter Predicate = "NoVoter"

	// QueueElected: Queue does not elect a leader.
	QueueElected Predicate = "QueueElected"
	// NoAlarm: a node that could take a replica of Queue has no resource alarm.
	NoAlarm Predicate = "NoAlarm"
	// QueueSettled: no replica of Queue is still to be promoted, so that its replicas may change.
	QueueSettled Predicate = "QueueSettled"
	// ReplicaCaughtUp: the replica of Queue on Node is a voter and has caught up.
	ReplicaCaughtUp Predicate = "ReplicaCaughtUp"
	// ReplicaUnneeded: the replica of Queue on Node has to go: it is lost, or its node leaves or is no member.
	ReplicaUnneeded Predicate = "ReplicaUnneeded"
	// QueueKeepsWanted: Queue has as many caught-up voters as wanted without its replica on Node, or that is
	// none.
	QueueKeepsWanted Predicate = "QueueKeepsWanted"
	// QueuesKeepWanted: the same for every queue with a replica on Node.
	QueuesKeepWanted Predicate = "QueuesKeepWanted"

	// NothingDurable: no durable queue lives on Node alone.
	NothingDurable Predicate = "NothingDurable"
	// NoReplicas: no queue or stream has a replica on Node.
	NoReplicas Predicate = "NoReplicas"
	// NothingOwn: Node is in a cluster of its own, alone and without queues.
	NothingOwn Predicate = "NothingOwn"

	// DownOrOthersServe: Node is known not to serve as a member, or all other members do. One that its peers
	// can't reach does not count as serving.
	DownOrOthersServe Predicate = "DownOrOthersServe"
	// DownOrKeepsMajority: Node is known not to run as a member, or every group keeps a majority without it.
	DownOrKeepsMajority Predicate = "DownOrKeepsMajority"

	// NoDataElsewhere: no seed but Node has data or may have some, and no other node is known to have some. The
	// nodes that are no seeds change without the others being told; a deployment asks for the data of all.
	NoDataElsewhere Predicate = "NoDataElsewhere"
	// NoStrayCluster: the cluster that runs has several members, or all nodes run that are known to have data
	// of another one. Otherwise it may be a node that somebody has reset, and the other one the stack's.
	NoStrayCluster Predicate = "NoStrayCluster"
	// FoundingAllowed: the stack had no data when Node's container was created.
	FoundingAllowed Predicate = "FoundingAllowed"
	// DataOfCluster: the data of Node are those of a former member of this cluster, which let it go.
	DataOfCluster Predicate = "DataOfCluster"

	// ReplicasRemembered: the cluster remembers every queue of which Node has a replica.
	ReplicasRemembered Predicate = "ReplicasRemembered"
	// ReplicaRemembered: the cluster remembers that Node has had a replica of Queue.
	ReplicaRemembered Predicate = "ReplicaRemembered"
	// NothingForgotten: Node has back what is remembered of it and is not among the action's queues, or the
	// queue is gone, or the node is not the stack's.
	NothingForgotten Predicate = "NothingForgotten"

	// OneVersion: all members run, and run the same version.
	OneVersion Predicate = "OneVersion"
	// SeriesFits: the image can take over the data of Node, if it is known what wrote them. A container's label
	// tells; where there is none, the node's own agent looks before it starts.
	SeriesFits Predicate = "SeriesFits"
	// Owned: Node's volume was created from this stack's state, or there is none.
	Owned Predicate = "Owned"
	// LetGo: the operator destroys the stack, or Node is none of the stack's and the cluster has let it go.
	LetGo Predicate = "LetGo"
)

// predicates define the predicates. What is unknown makes a predicate false.
var predicates = map[Predicate]func(*Evaluator, Condition) bool{
	Serves:          func(e *Evaluator, c Condition) bool { return e.Node(c.Node).State == Serving },
	Reachable:       func(e *Evaluator, c Condition) bool { return e.Node(c.Node).inService() },
	Runs:            func(e *Evaluator, c Condition) bool { return e.Node(c.Node).Running() },
	NotRunning:      func(e *Evaluator, c Condition) bool { return !e.Node(c.Node).Running() },
	Stopped:         stopped,
	PeersSeeStopped: stopped,
	Drained:         func(e *Evaluator, c Condition) bool { return e.Node(c.Node).State == Maintenance },
	NotStopping:     func(e *Evaluator, c Condition) bool { return !e.Node(c.Node).Stopping },
	DataKnown: func(e *Evaluator, c Condition) bool {
		_, known := e.Node(c.Node).Data.Get()
		return known
	},
	HasNoData:  func(e *Evaluator, c Condition) bool { return e.Node(c.Node).Data.Is(false) },
	Listed:     func(e *Evaluator, _ Condition) bool { return e.QueuesKnown && e.LostKnown },
	IsMember:   func(e *Evaluator, c Condition) bool { return e.Node(c.Node).Member.Is(true) },
	IsNoMember: func(e *Evaluator, c Condition) bool { return e.Node(c.Node).Member.Is(false) },
	Leaves:     func(e *Evaluator, c Condition) bool { return !e.Want.Has(c.Node) },

	ClusterServes:        func(e *Evaluator, _ Condition) bool { return e.ClusterServes("") },
	KeepsMajority:        keepsMajority,
	ClusterKeepsMajority: func(e *Evaluator, c Condition) bool { return e.ClusterServes(c.Node) },
	QueueKeepsMajority:   ofQueue((*Evaluator).queueKeepsMajority),
	QueuesKeepMajority:   ofQueuesOn((*Evaluator).queueKeepsMajority),
	QueueCanGrow:         ofQueue(queueCanGrow),
	NoVoter:              ofQueuesOn(func(e *Evaluator, q *Queue, _ NodeName) bool { return e.HalfDeleted(q) }),

	QueueElected:     ofQueue(func(_ *Evaluator, q *Queue, _ NodeName) bool { return !q.Electing }),
	NoAlarm:          ofQueue(noAlarm),
	QueueSettled:     ofQueue(queueSettled),
	ReplicaCaughtUp:  ofQueue(replicaCaughtUp),
	ReplicaUnneeded:  ofQueue(replicaUnneeded),
	QueueKeepsWanted: ofQueue((*Evaluator).queueKeepsWanted),
	QueuesKeepWanted: ofQueuesOn((*Evaluator).queueKeepsWanted),

	NothingDurable: func(e *Evaluator, c Condition) bool {
		return e.QueuesKnown && len(e.DurableOn(c.Node)) == 0
	},
	NoReplicas: ofQueuesOn(func(*Evaluator, *Queue, NodeName) bool { return false }),
	NothingOwn: nothingOwn,

	DownOrOthersServe: func(e *Evaluator, c Condition) bool {
		n := e.Node(c.Node)
		return !n.inService() && n.State != StateUnknown || !e.MayBeMember(n) || othersServe(e, c)
	},
	DownOrKeepsMajority: func(e *Evaluator, c Condition) bool {
		n := e.Node(c.Node)
		return !n.Running() && n.State != StateUnknown || !e.MayBeMember(n) || keepsMajority(e, c)
	},

	NoDataElsewhere: noDataElsewhere,
	NoStrayCluster:  noStrayCluster,
	FoundingAllowed: func(e *Evaluator, _ Condition) bool { return !e.Want.HadData },
	DataOfCluster:   dataOfCluster,

	ReplicasRemembered: replicasRemembered,
	ReplicaRemembered: func(e *Evaluator, c Condition) bool {
		return slices.Contains(e.Remembered(c.Node), c.Queue)
	},

	OneVersion: oneVersion,
	SeriesFits: func(e *Evaluator, c Condition) bool { return e.SeriesFits(e.Node(c.Node)) },
	Owned:      owned,
	LetGo: func(e *Evaluator, c Condition) bool {
		return e.Want.Destroy || !e.Want.Has(c.Node) && e.Node(c.Node).Member.Is(false)
	},
}

// Holds reports whether a condition holds.
func (e *Evaluator) Holds(c Condition) bool { return predicates[c.Predicate](e, c) }

// Unmet returns the conditions of the action that do not hold of a state. Ask it of a fresh one right before
// the act. A state with a fresh look at the action's own node and queue does.
func (a Action) Unmet(s State, d Desired) []Condition {
	return NewEvaluator(s, d).Unmet(a)
}

// Unmet are the conditions of an action that do not hold.
func (e *Evaluator) Unmet(a Action) []Condition {
	var unmet []Condition
	for _, c := range a.Needs {
		if !e.holdsFor(a, c) {
			unmet = append(unmet, c)
		}
	}
	return unmet
}

// ofQueue makes a predicate of one that is about a queue and a node. It is false of a queue that is not
// there.
func ofQueue(f func(*Evaluator, *Queue, NodeName) bool) func(*Evaluator, Condition) bool {
	return func(e *Evaluator, c Condition) bool {
		q, found := e.Queue(c.Queue)
		return found && f(e, &q, c.Node)
	}
}

// ofQueuesOn makes a predicate that is true if all replicated queues with a replica on the node are known and
// fulfil one.
func ofQueuesOn(f func(*Evaluator, *Queue, NodeName) bool) func(*Evaluator, Condition) bool {
	return func(e *Evaluator, c Condition) bool {
		if !e.QueuesKnown {
			return false
		}
		for i := range e.Queues {
			if q := &e.Queues[i]; q.Replicated() && q.Has(c.Node) && !f(e, q, c.Node) {
				return false
			}
		}
		return true
	}
}

func stopped(e *Evaluator, c Condition) bool {
	state := e.Node(c.Node).State
	return state == AppStopped || state == Down
}

// ClusterServes reports whether most members run without a node, and the metadata store can be changed
// without it.
func (e *Evaluator) ClusterServes(without NodeName) bool {
	running, members := 0, 0
	for i := range e.Nodes {
		n := &e.Nodes[i]
		if n.Name == without || n.Member.Is(false) { // one that may be a member counts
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
	// A leader stays one when its last follower stops, and commits by itself that it is alone: so two become
	// one.
	return without != "" && store.Leader != "" && store.Leader != without && e.Node(store.Leader).Running()
}

func keepsMajority(e *Evaluator, c Condition) bool {
	if !e.QueuesKnown {
		return false
	}
	groups := []Group{e.metadata()}
	for i := range e.Queues {
		if e.Queues[i].Replicated() && !e.isStuck(&e.Queues[i]) {
			groups = append(groups, e.Queues[i].Group)
		}
	}
	return !slices.ContainsFunc(groups, func(g Group) bool { return !e.groupSurvives(g, c.Node) })
}

// isStuck reports whether a queue has no majority although all nodes with its replicas serve. Waiting does
// not help it, and a restart takes nothing from it.
func (e *Evaluator) isStuck(q *Queue) bool {
	return q.Leaderless() && !slices.ContainsFunc(q.Replicas, func(r Replica) bool {
		_, known := r.Online.Get()
		return !known || e.Node(r.Node).State != Serving
	})
}

// groupSurvives reports whether a group may do without its replica on a node for a while. What other nodes
// have that are about to stop does not count.
func (e *Evaluator) groupSurvives(g Group, node NodeName) bool {
	r, found := g.On(node)
	if !found || r.Online.Is(false) || r.Voter.Is(false) {
		return true
	}
	c := g.countVoters(func(n NodeName) bool { return n != node && e.leaving(n) })
	if !r.Available() {
		// It has not caught up yet: without it the rest is what it is. It must be enough already.
		return c.hasMajority()
	}
	return c.survivesPause()
}

func (e *Evaluator) queueKeepsMajority(q *Queue, node NodeName) bool {
	r, found := q.On(node)
	if !found {
		return true
	}
	gone := func(n NodeName) bool { return n == node }
	now, then := q.countVoters(noNode), q.countVoters(gone)
	if !r.Voter.Is(false) {
		then.voters--
	}
	return q.Leader != "" && now.hasMajority() && then.voters > 0 && then.hasMajority()
}

func queueCanGrow(_ *Evaluator, q *Queue, _ NodeName) bool {
	c := q.countVoters(noNode)
	return q.Leader != "" && c.hasMajority() && (c.complete() || c.available >= majority(c.voters+1))
}

func noAlarm(e *Evaluator, q *Queue, _ NodeName) bool {
	return slices.ContainsFunc(e.Want.Nodes, func(n DesiredNode) bool {
		return !q.Has(n.Name) && len(e.Node(n.Name).Alarms) == 0
	})
}

func queueSettled(_ *Evaluator, q *Queue, _ NodeName) bool {
	return q.Leader != "" && !slices.ContainsFunc(q.Replicas, func(r Replica) bool {
		return !r.Voter.Is(true) && !r.Lost
	})
}

func replicaCaughtUp(_ *Evaluator, q *Queue, node NodeName) bool {
	r, found := q.On(node)
	return found && r.Available()
}

func replicaUnneeded(e *Evaluator, q *Queue, node NodeName) bool {
	r, found := q.On(node)
	return found && (r.Lost || !e.Want.Has(node) || e.Node(node).Member.Is(false) || e.Node(node).Data.Is(false))
}

func (e *Evaluator) queueKeepsWanted(q *Queue, node NodeName) bool {
	r, found := q.On(node)
	return !found || !r.Online.Is(true) || e.ready(q, node) >= e.Wanted(q)
}

// DurableOn are the durable queues that live on a node alone.
func (e *Evaluator) DurableOn(node NodeName) []QueueID {
	var ids []QueueID
	stays := func(n NodeName) bool { return e.Want.Has(n) }
	for i := range e.Queues {
		if q := &e.Queues[i]; q.isDurable() && q.livesOn(node, stays) {
			ids = append(ids, q.QueueID)
		}
	}
	return ids
}

func nothingOwn(e *Evaluator, c Condition) bool {
	n := e.Node(c.Node)
	return n.Alone.Is(true) && n.OwnQueues.Is(0)
}

// othersServe reports whether all members that the stack keeps serve, the node and those on hosts that are
// unreachable excepted.
func othersServe(e *Evaluator, c Condition) bool {
	return !slices.ContainsFunc(e.Want.Nodes, func(n DesiredNode) bool {
		return n.Name != c.Node && !slices.Contains(e.Want.Unreachable, n.Name) && e.Node(n.Name).missing()
	})
}

// missing reports whether a node that is a member, or may be one, does not serve.
func (n Node) missing() bool { return !n.inService() && !n.Member.Is(false) && !n.IsNew() }

// inService reports whether a node serves clients, and its peers can connect to it.
func (n Node) inService() bool { return n.State == Serving && !n.Unreachable }

// IsNew reports whether a node was never there: the cluster does not know it, and it has no data.
func (n Node) IsNew() bool { return !n.Member.Is(true) && n.Data.Is(false) && !n.Running() }

func noDataElsewhere(e *Evaluator, c Condition) bool {
	for _, n := range e.Want.Nodes {
		if n.Seed && n.Name != c.Node && !e.Node(n.Name).Data.Is(false) {
			return false
		}
	}
	return !slices.ContainsFunc(e.Nodes, func(n Node) bool { return n.Name != c.Node && n.Data.Is(true) })
}

// noStrayCluster does not ask for the data of nodes that do not answer: those that are yet to be created do
// not either. Of clusters that run, [MainCluster] has chosen.
func noStrayCluster(e *Evaluator, _ Condition) bool {
	return len(e.Members) > 1 || !slices.ContainsFunc(e.Nodes, func(n Node) bool {
		return !n.Running() && n.Data.Is(true) && n.ClusterID.Or("") != "" && e.InOtherCluster(n)
	})
}

func dataOfCluster(e *Evaluator, c Condition) bool {
	id, known := e.Node(c.Node).ClusterID.Get()
	return known && id != "" && id == e.ClusterID
}

func replicasRemembered(e *Evaluator, c Condition) bool {
	if !e.QueuesKnown || !e.LostKnown {
		return false
	}
	remembered := setOf(e.Remembered(c.Node))
	for i := range e.Queues {
		if q := &e.Queues[i]; q.Replicated() && q.Has(c.Node) && !remembered[q.QueueID] {
			return false
		}
	}
	return true
}

// holdsFor reports whether a condition of an action holds. One is about all that the action does not name, so
// that the condition alone can't tell it.
func (e *Evaluator) holdsFor(a Action, c Condition) bool {
	if c.Predicate == NothingForgotten {
		return e.nothingForgotten(a)
	}
	return e.Holds(c)
}

// nothingForgotten reports whether a node has back what an action stops to remember of it.
func (e *Evaluator) nothingForgotten(a Action) bool {
	if !e.QueuesKnown || !e.LostKnown {
		return false
	}
	named := setOf(a.Queues)
	for _, id := range e.Remembered(a.Node) {
		q, found := e.Queue(id)
		if e.Want.Has(a.Node) && !named[id] && found && !replicaCaughtUp(e, &q, a.Node) {
			return false
		}
	}
	return true
}

func oneVersion(e *Evaluator, _ Condition) bool {
	for _, n := range e.Members {
		version, known := n.Version.Get()
		if !known || !n.Running() || !e.Members[0].Version.Is(version) {
			return false
		}
	}
	return len(e.Members) > 0
}

func owned(e *Evaluator, c Condition) bool {
	n := e.Node(c.Node)
	owner, known := n.Owner.Get()
	return known && (owner == e.Want.Owner || owner == "") || !known && n.Data.Is(false)
}

// setOf makes a set of a list.
func setOf[T comparable](list []T) map[T]bool {
	set := make(map[T]bool, len(list))
	for _, x := range list {
		set[x] = true
	}
	return set
}
