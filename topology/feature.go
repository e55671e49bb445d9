package topology

import (
	"cmp"
	"maps"
	"slices"
)

// Feature is a part of Warren that depends on internal functions of RabbitMQ, which can change in any
// release. Before Warren deploys a RabbitMQ image, it runs a [SelfTest] to find out which features work with
// that image.
type Feature string

// The features. Warren rejects an image that does not support FeatureDeployment. The other features are
// disabled for an image that does not support them.
const (
	// FeatureDeployment covers the functions that Warren needs to deploy and operate a cluster.
	FeatureDeployment Feature = "deployment"
	// FeatureLossCheck counts the messages that a restart or a deletion would discard.
	FeatureLossCheck Feature = "loss check"
	// FeatureBusyQueues lets a classic queue keep the messages that arrive just before its node restarts.
	FeatureBusyQueues Feature = "busy queues"
	// FeatureMessages moves messages between queues inside RabbitMQ.
	FeatureMessages Feature = "moving messages"
	// FeatureInspection lets `warren doctor` look for problems inside a node.
	FeatureInspection Feature = "inspection"
	// FeaturePluginCheck finds out whether anything uses a plugin that a deployment would remove.
	FeaturePluginCheck Feature = "plugin check"
	// FeatureDefinitionsCheck validates ordinary definitions on a running node.
	FeatureDefinitionsCheck Feature = "definitions check"
	// FeatureBackup backs up and restores the nodes' data.
	FeatureBackup Feature = "backup"
	// FeaturePulse makes each node send a health report, called a pulse, several times a second to Warren's
	// agent in its container. The agent uses these reports to respond to HAProxy's health checks.
	FeaturePulse Feature = "node pulse"
	// FeatureRepairs finds and restarts a node's stopped replicas, virtual hosts and Raft systems.
	FeatureRepairs Feature = "automatic repairs"
	// FeatureReplicaGuard keeps a replica that has lost its data from voting.
	FeatureReplicaGuard Feature = "replica guard"
	// FeaturePromptElection makes Raft groups elect a new leader as soon as their leader's node is down,
	// without waiting for RabbitMQ's election timers.
	FeaturePromptElection Feature = "prompt elections"
	// FeaturePeerAddresses caches the IP addresses of the other nodes, so that a node does not wait for DNS.
	FeaturePeerAddresses Feature = "peer address cache"
	// FeatureQuickShutdown avoids a long wait when all nodes of a cluster are stopped together.
	FeatureQuickShutdown Feature = "quick shutdown"
	// FeatureChannelReserve stops a client that leaks channels before it has used up those of its node.
	FeatureChannelReserve Feature = "channel reserve"
	// FeatureBurstGuard lets a memory alarm stop publishers before they have filled a node.
	FeatureBurstGuard Feature = "burst guard"
	// FeatureConsumeGuard keeps the Go client from subscribing to a queue without a majority.
	FeatureConsumeGuard Feature = "consume guard"
	// FeatureDefaultLimit keeps quorum queues without a dead-letter exchange from dropping messages that fail.
	FeatureDefaultLimit Feature = "default delivery limit"
	// FeatureLetterTracker keeps a change of leader from dropping messages that are being dead-lettered.
	FeatureLetterTracker Feature = "tracked dead letters"
	// FeatureTempQueues places temporary queues on their client's node, and ends them when that node is lost.
	FeatureTempQueues Feature = "temporary queues"
	// FeatureFaults covers the faults that `warren verify` injects from inside a node.
	FeatureFaults Feature = "fault injection"
)

// protections describes what happens without each of the features that protect messages.
var protections = map[Feature]string{
	FeatureLossCheck: "Warren cannot tell which messages an action would discard, and needs --accept-loss to " +
		"restart a node that has classic queues, or to prune a queue",
	FeatureBusyQueues: "a classic queue can lose the transient messages that arrive just before its node " +
		"restarts, and a busy one holds back the restart",
	FeatureInspection:   "`warren doctor` cannot detect hung processes, full queues or blocked publishers",
	FeatureBackup:       "`warren backup` is unavailable, because the backup could not be restored",
	FeatureRepairs:      "a replica, a virtual host or a Raft system that stops is not restarted automatically",
	FeatureReplicaGuard: "a replica that has lost its data can vote, and so erase confirmed messages",
	FeatureConsumeGuard: "Go consumers that subscribe during an outage use up deliveries",
	FeatureDefaultLimit: "a quorum queue can drop a message that fails more than 20 times",
	FeatureLetterTracker: "a dead-lettered message can be lost when its target changes its leader, unless " +
		"its source has dead-letter-strategy: at-least-once",
	FeatureTempQueues: "the temporary queues of a lost node make publishes to their exchanges fail",
}

// conveniences describes what happens without each of the other optional features.
var conveniences = map[Feature]string{
	FeatureMessages: "`warren move-queue` and `warren dead-letters` are unavailable",
	FeaturePulse: "HAProxy keeps sending clients to a node that hangs or is cut off, and the " +
		"Raft metrics are missing",
	FeaturePromptElection: "failover takes as long as with RabbitMQ's own timers",
	FeaturePeerAddresses:  "a name server that does not respond can delay the heartbeats between nodes",
	FeatureQuickShutdown:  "stopping all nodes can take a minute",
	FeatureChannelReserve: "a client that leaks channels can keep other clients from opening channels",
	FeatureBurstGuard:     "a burst of many publishers can get a node killed",
	FeaturePluginCheck:    "a plugin must be disabled by hand before a deployment can remove it",
	FeatureFaults:         "some faults of `warren verify` cannot be injected",
	FeatureDefinitionsCheck: "new definitions are always validated on a temporary node, which takes several " +
		"seconds",
}

// OptionalFeatures returns the features without which a stack can run, sorted.
func OptionalFeatures() []Feature {
	features := slices.AppendSeq(slices.Collect(maps.Keys(protections)), maps.Keys(conveniences))
	slices.Sort(features)
	return features
}

// ProtectsMessages reports whether a stack only runs without the feature if its operator has accepted that.
func (f Feature) ProtectsMessages() bool { return protections[f] != "" }

// Consequence describes what happens without the feature.
func (f Feature) Consequence() string {
	return cmp.Or(protections[f], conveniences[f], "Warren cannot deploy or operate a cluster")
}
