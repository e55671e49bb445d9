package topology

import "fmt"

// Feature is a part of Warren that depends on internal functions of RabbitMQ, which can change in any
// release. Before Warren deploys a RabbitMQ image, it runs a self-test on a temporary node to find out
// which features work with that image.
type Feature string

// The features. Warren rejects an image that does not support FeatureDeployment. The other features are
// optional, and are disabled for an image that does not support them.
const (
	// FeatureDeployment covers the functions that Warren needs to deploy and operate a cluster.
	FeatureDeployment Feature = "deployment"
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
	// FeatureTransitGuard limits the bytes of large messages on their way to a queue.
	FeatureTransitGuard Feature = "transit guard"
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

// consequences describes what happens without each feature.
var consequences = map[Feature]string{
	FeatureDeployment: "Warren cannot deploy or operate a cluster",
	FeatureInspection: "`warren doctor` cannot detect hung processes, full queues or blocked publishers",
	FeatureMessages:   "`warren move-queue` and `warren dead-letters` are unavailable",
	FeatureBackup:     "`warren backup` is unavailable, because the backup could not be restored",
	FeaturePulse: "HAProxy keeps sending clients to a node that hangs or is cut off, and the " +
		"Raft metrics are missing",
	FeatureRepairs:        "nothing is restarted automatically, and a replica without data can vote",
	FeaturePromptElection: "failover takes as long as with RabbitMQ's own timers",
	FeaturePeerAddresses:  "a name server that does not respond can delay the heartbeats between nodes",
	FeatureQuickShutdown:  "stopping all nodes can take a minute",
	FeatureChannelReserve: "a client that leaks channels can keep other clients from opening channels",
	FeatureBurstGuard:     "a burst of many publishers can get a node killed",
	FeatureTransitGuard:   "many publishers of large messages can get a node killed",
	FeatureConsumeGuard:   "Go consumers that subscribe during an outage use up deliveries",
	FeatureDefaultLimit: "a quorum queue can drop a message that fails more than 20 times, and any operator " +
		"policies named " + DefaultLimitPolicy + " are no longer kept in line with yours",
	FeatureLetterTracker: "a message that is dead-lettered to a quorum queue at most once can be lost when " +
		"that queue changes its leader",
	FeatureTempQueues:  "the temporary queues of a lost node make publishes to their exchanges fail",
	FeaturePluginCheck: "a plugin must be disabled by hand before a deployment can remove it",
	FeatureFaults:      "some faults of `warren verify` cannot be injected",
	FeatureDefinitionsCheck: "new definitions are always validated on a temporary node, which takes several " +
		"seconds",
}

// Consequence describes what happens without the feature.
func (f Feature) Consequence() string { return consequences[f] }

// SelfTest is the result of testing Warren's Erlang modules against the RabbitMQ version in an image. The
// zero value means that no test has run and no feature is disabled.
type SelfTest struct {
	// Images are the fingerprints (content identifiers) of the images that were tested, sorted. There can be
	// several, because the hosts of a stack can have different images under the same name.
	Images []string `json:"images,omitempty"`
	// ModulesVersion identifies the version of Warren's Erlang modules that was tested.
	ModulesVersion string `json:"version"`
	// RabbitMQ is the RabbitMQ version in the image, such as "4.3.6". OTP is the major version of its
	// Erlang/OTP.
	RabbitMQ string `json:"rabbitmq"`
	OTP      int    `json:"otp"`
	// Failures lists the features that do not work with the image.
	Failures []FeatureFailure `json:"failures,omitempty"`
	// Milliseconds is how long the test took after the node had booted. It is not stored.
	Milliseconds int `json:"-"`
}

// FeatureFailure is a feature that has failed the self-test.
type FeatureFailure struct {
	Feature Feature `json:"feature"`
	// Reason names the function that is missing or behaves differently.
	Reason string `json:"reason"`
}

// Error names the feature that is disabled, and describes the consequence and the reason.
func (f FeatureFailure) Error() string {
	return fmt.Sprintf("the feature %q does not work with this RabbitMQ image, so %s (%s)", f.Feature,
		f.Feature.Consequence(), f.Reason)
}

// HasRun reports whether a self-test has been run.
func (s SelfTest) HasRun() bool { return s.ModulesVersion != "" }

// Fail records that a feature does not work, unless that is already recorded.
func (s *SelfTest) Fail(feature Feature, reason string) {
	if s.Check(feature) == nil {
		s.Failures = append(s.Failures, FeatureFailure{feature, reason})
	}
}

// Check returns a [FeatureFailure] if a feature has failed the test, and nil otherwise.
func (s SelfTest) Check(feature Feature) error {
	if reason, failed := s.FailureReason(feature); failed {
		return FeatureFailure{feature, reason}
	}
	return nil
}

// FailureReason reports whether a feature has failed the test, and why.
func (s SelfTest) FailureReason(feature Feature) (reason string, failed bool) {
	for _, failure := range s.Failures {
		if failure.Feature == feature {
			return failure.Reason, true
		}
	}
	return "", false
}

// CheckOTPForData returns an error if data that was written with the major Erlang/OTP version dataOTP
// cannot be used with the version nextOTP. RabbitMQ does not support downgrades, and Khepri's log contains
// compiled functions that an older Erlang cannot load. A version of 0 means unknown and is accepted.
func CheckOTPForData(dataOTP, nextOTP int) error {
	if nextOTP == 0 || nextOTP >= dataOTP {
		return nil
	}
	return fmt.Errorf("the data was written with Erlang/OTP %d, and RabbitMQ does not support going back to "+
		"OTP %d", dataOTP, nextOTP)
}

// CheckOTPForRollingRestart is like [CheckOTPForData], but for a rolling restart of a cluster that runs the
// given RabbitMQ release series. During the restart, nodes that still use runningOTP must work together
// with nodes that already use nextOTP. There are two further restrictions. First, the major versions of
// Erlang nodes that communicate can differ by at most two (https://www.erlang.org/doc/system/misc.html).
// Second, with Khepri, RabbitMQ 4.3 (NewestSeries) and older do not support a rolling upgrade from OTP 27
// or earlier to a version after 27 (https://www.rabbitmq.com/docs/which-erlang).
func CheckOTPForRollingRestart(runningOTP, nextOTP int, series Series) error {
	const lastOTPBeforeBreak = 27
	switch {
	case runningOTP == 0 || nextOTP == 0:
		return nil
	case nextOTP > runningOTP+2:
		return fmt.Errorf("nodes with Erlang/OTP %d and %d cannot form a cluster", runningOTP, nextOTP)
	case runningOTP <= lastOTPBeforeBreak && nextOTP > lastOTPBeforeBreak && series.HasKhepri() &&
		series.Compare(NewestSeries) <= 0:
		return fmt.Errorf("RabbitMQ %s does not support a rolling upgrade from Erlang/OTP %d to %d", series,
			runningOTP, nextOTP)
	}
	return CheckOTPForData(runningOTP, nextOTP)
}
