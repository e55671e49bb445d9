package plan

// Rule is an invariant that the planner maintains. Each safety precondition of an action names the rule
// that it protects.
type Rule int

// These are the nine rules.
const (
	// RuleMajority protects the majority of every Raft group: every queue, every stream and the metadata
	// store. No action leaves a group with fewer caught-up voters than a majority. If it can be avoided, no
	// action leaves a group with exactly a majority either. A group of one or two voters is an exception,
	// because it loses its majority whenever a voter stops. The node of such a voter may still be restarted
	// once all voters are available, because waiting would not help.
	RuleMajority Rule = 1 + iota
	// RuleReplicas limits the removal of replicas. A replica is only removed for the sake of its own queue,
	// and only if that queue keeps the desired number of caught-up voters. Removals proceed one queue at a
	// time. An unhealthy queue is reported by name. It does not block unrelated work, and never causes a
	// change to another queue.
	RuleReplicas
	// RuleDurableQueues allows a node to leave only if no durable queue exists only on that node. This is
	// checked at a point where no new queue can be placed on the node.
	RuleDurableQueues
	// RuleOneAtATime forbids changing a node that is up while another member is missing, except to bring that
	// member back. A node is up if it is serving clients.
	RuleOneAtATime
	// RuleOnlyCopy protects data that may be the only copy. An empty node never forms a new cluster while any
	// volume of its stack may contain data. Nor does an empty node join a single-node cluster while a stopped
	// node is known to have data from another cluster. The only copy of any data is never set aside, that is,
	// moved out of the way so that its node starts empty.
	RuleOnlyCopy
	// RuleRecordLost requires that the cluster keeps a record of the replicas that a node has lost. A replica
	// stays in that record until it has been observed to be restored.
	RuleRecordLost
	// RuleRefusal requires that a refused deployment changes nothing.
	RuleRefusal
	// RuleOwner has two parts. First, if a change cannot be applied with a rolling restart, the deployment is
	// refused before anything is changed. Second, a node's data is only deleted after the node has been
	// removed from the cluster, or by an explicit destroy of the stack that created the data.
	RuleOwner
	// RuleRestartFirst allows a stopped replica of a quorum queue to be rebuilt, which deletes its files, only
	// after restarting it has failed.
	RuleRestartFirst
)
