package topology

// The names of Warren's Erlang modules that run inside a node for its whole lifetime. [ModulesVariable]
// selects the modules that a node starts. Each exports a function named start.
const (
	// ModuleNodePulse reports the node's state to its agent. Its argument is the agent's UDP port.
	ModuleNodePulse = "node_pulse"
	// ModuleNodeRepair inspects the node for stopped replicas and virtual hosts. Its argument is the path of
	// the file from which the agent reads the result.
	ModuleNodeRepair = "node_repair"
	// ModuleReplicaGuard keeps replicas that have lost their data from voting. Its argument is [LedgerPath].
	ModuleReplicaGuard = "replica_guard"
	// ModulePromptElection triggers elections as soon as a leader's node goes down. It takes no argument.
	ModulePromptElection = "prompt_election"
	// ModulePeerAddresses caches the addresses of other nodes. Its argument is a list of their host names.
	ModulePeerAddresses = "peer_addresses"
	// ModuleQuietLogins keeps the successful logins of a user out of the log. Its argument is the user's name.
	ModuleQuietLogins = "quiet_logins"
	// ModuleQuickShutdown prevents a shutdown from waiting for other nodes that are also shutting down. It
	// takes no argument.
	ModuleQuickShutdown = "quick_shutdown"
	// ModuleChannelReserve keeps some of a node's channels for connections that have few. Its argument is
	// [Cluster.ChannelMax].
	ModuleChannelReserve = "channel_reserve"
	// ModuleBurstGuard lets a memory alarm stop publishers in time. Its argument is [Cluster.FlowControl].
	ModuleBurstGuard = "burst_guard"
	// ModuleConsumeGuard keeps the Go client from subscribing to a queue without a majority. It takes no
	// argument.
	ModuleConsumeGuard = "consume_guard"
	// ModuleDefaultLimit removes the default delivery limit of quorum queues that have no dead-letter exchange.
	// It takes no argument.
	ModuleDefaultLimit = "default_limit"
	// ModuleLetterTracker sends a dead-lettered message again if a change of its target's leader has dropped
	// it. It takes no argument.
	ModuleLetterTracker = "letter_tracker"
	// ModuleTempQueues places temporary queues on their client's node. Its argument says whether it also
	// deletes the temporary queues of a lost node.
	ModuleTempQueues = "temp_queues"
)

// DefaultLimitPolicy is the name prefix of the operator policies with which earlier versions of Warren have
// set delivery limits. [ModuleDefaultLimit] deletes them, but archives and exports still contain them.
const DefaultLimitPolicy = "warren-default-limit"
