package topology

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"
)

// Series is a RabbitMQ release series, such as 4.3. Every difference between series that matters to Warren
// has a named method, so that no other code needs to compare version numbers.
type Series struct {
	Major, Minor int
}

// The oldest series that Warren supports, and the newest series that it has been tested with.
var (
	OldestSeries = Series{3, 10}
	NewestSeries = Series{4, 4}
)

// CurrentSeries lists the series on which all of Warren's tests must pass, newest first.
var CurrentSeries = []Series{NewestSeries, {4, 3}}

var (
	seriesPattern = regexp.MustCompile(`^(\d{1,3})\.(\d{1,3})$`)
	// tagPattern finds the series at the start of an image's tag: "4.3", "v4.3", "4.3.6-management-alpine".
	tagPattern = regexp.MustCompile(`^v?(\d{1,3})\.(\d{1,3})(?:[.-].*)?$`)
)

// ParseSeries parses a series such as "4.3".
func ParseSeries(s string) (Series, error) {
	series, ok := matchSeries(seriesPattern, s)
	if !ok {
		return Series{}, fmt.Errorf("%q is not a RabbitMQ series such as %q", s, NewestSeries)
	}
	return series, nil
}

// SeriesOfTag derives the series from the tag of an image.
func SeriesOfTag(tag string) (Series, bool) { return matchSeries(tagPattern, tag) }

func matchSeries(pattern *regexp.Regexp, s string) (Series, bool) {
	m := pattern.FindStringSubmatch(s)
	if m == nil {
		return Series{}, false
	}
	major, _ := strconv.Atoi(m[1]) // The pattern matches only digits.
	minor, _ := strconv.Atoi(m[2])
	return Series{major, minor}, true
}

// String returns the series as RabbitMQ writes it, such as "4.3".
func (s Series) String() string { return strconv.Itoa(s.Major) + "." + strconv.Itoa(s.Minor) }

// Compare returns a negative number if s is older than other, 0 if they are the same series, and a positive
// number if s is newer.
func (s Series) Compare(other Series) int {
	return cmp.Or(cmp.Compare(s.Major, other.Major), cmp.Compare(s.Minor, other.Minor))
}

func (s Series) atLeast(major, minor int) bool { return s.Compare(Series{major, minor}) >= 0 }

// lastDaysOfSupport has the last day of community support for each of [CurrentSeries], according to
// https://www.rabbitmq.com/release-information.
var lastDaysOfSupport = map[Series]time.Time{
	{4, 3}: time.Date(2027, time.January, 31, 0, 0, 0, 0, time.UTC),
	{4, 4}: time.Date(2027, time.July, 31, 0, 0, 0, 0, time.UTC),
}

// SupportHasEnded reports whether RabbitMQ's community support for the series has ended at a given time. It
// is false for a series that is newer than Warren.
func (s Series) SupportHasEnded(now time.Time) bool {
	if lastDay, isKnown := lastDaysOfSupport[s]; isKnown {
		return !now.Before(lastDay.AddDate(0, 0, 1))
	}
	return s.Compare(NewestSeries) < 0
}

// NewClustersUseKhepri reports whether a new cluster stores its metadata in Khepri. Khepri is the default
// since 4.2, and the only store since 4.3.
func (s Series) NewClustersUseKhepri() bool { return s.atLeast(4, 2) }

// HasQuorumQueueAPI reports whether the management API can list and change the replicas of quorum queues.
func (s Series) HasQuorumQueueAPI() bool { return s.atLeast(3, 13) }

// HasKhepri reports whether the series can run on Khepri.
func (s Series) HasKhepri() bool { return s.atLeast(3, 13) }

// HasMnesia reports whether the series can still run on Mnesia. A 4.2 cluster uses Mnesia if it was
// upgraded from an older series.
func (s Series) HasMnesia() bool { return !s.atLeast(4, 3) }

// CanMoveToKhepri reports whether the series supports both metadata stores, so that a feature flag selects
// between them.
func (s Series) CanMoveToKhepri() bool { return s.HasMnesia() && s.HasKhepri() }

// HasRAMNodes reports whether a new cluster can contain RAM nodes. RAM nodes are a Mnesia feature that
// Khepri does not support.
func (s Series) HasRAMNodes() bool { return !s.NewClustersUseKhepri() }

// HasPartitionHandling reports whether cluster_partition_handling can have an effect. The setting applies
// only to Mnesia; 4.3 accepts the key and ignores it.
func (s Series) HasPartitionHandling() bool { return s.HasMnesia() }

// HasBackups reports whether Warren can back up and restore messages on this series. Backups need Khepri,
// and internal RabbitMQ functions that older series do not have. The self-test checks whether a given image
// has these functions.
func (s Series) HasBackups() bool { return s.atLeast(4, 3) }

// HasRaftChaos reports whether the series includes the rabbit_chaos module, which makes a node kill its own
// Raft processes repeatedly.
func (s Series) HasRaftChaos() bool { return s.atLeast(4, 3) }

// HasDeprecatedFeatures reports whether rabbitmq.conf accepts the deprecated_features.permit.* keys.
func (s Series) HasDeprecatedFeatures() bool { return s.atLeast(3, 13) }

// MayDenyTransientQueues reports whether some releases of the series reject queues that are neither durable
// nor exclusive, unless the deprecated feature transient_nonexcl_queues is permitted. RabbitMQ 4.3.5 does.
func (s Series) MayDenyTransientQueues() bool { return s.atLeast(4, 3) }

// CoordinatesFormation reports whether the nodes of a new cluster agree on which node forms the cluster.
// Before 3.13 (rabbitmq-server pull request 9797), the first node tried to join the other nodes until it
// ran out of retries, and kept them waiting in the meantime.
func (s Series) CoordinatesFormation() bool { return s.atLeast(3, 13) }

// HasQueueMasterLocator reports whether queue_master_locator controls the placement of classic queues. The
// key is deprecated since 4.0, where queue_leader_locator applies to all queue types and not only to quorum
// queues.
func (s Series) HasQueueMasterLocator() bool { return !s.atLeast(4, 0) }

// KeepsLostQueues reports whether RabbitMQ keeps the exclusive and auto-delete queues of a node that is down.
func (s Series) KeepsLostQueues() bool { return s.atLeast(4, 2) }

// RefusesConnections reports whether a node at its connection limit refuses further connections. In 3.10
// such connections hang instead. The connections of health checks hang too, so the node is marked as dead.
func (s Series) RefusesConnections() bool { return s.atLeast(3, 11) }

// LimitsChannelsPerNode reports whether rabbitmq.conf accepts channel_max_per_node.
func (s Series) LimitsChannelsPerNode() bool { return s.atLeast(3, 13) }

// WALKeyPrefix returns the first word of the rabbitmq.conf keys that configure the write-ahead log of quorum
// queues. RabbitMQ 4.3 still accepts the old keys, but does not apply them to quorum queues.
func (s Series) WALKeyPrefix() string {
	if s.atLeast(4, 3) {
		return "quorum_queue"
	}
	return "raft"
}

// SpreadsReplicasOverZones reports whether RabbitMQ can place the replicas of a new quorum queue on nodes
// that have different values of a node tag.
func (s Series) SpreadsReplicasOverZones() bool { return s.atLeast(4, 4) }

// HasAnonymousLogin reports whether the series lets clients log in without a username by default. Setting
// anonymous_login_user to none disables such logins.
func (s Series) HasAnonymousLogin() bool { return s.atLeast(4, 0) }

// LimitsDeliveries reports whether quorum queues have a delivery limit by default.
func (s Series) LimitsDeliveries() bool { return s.atLeast(4, 0) }

// DropsReturnedMessages reports whether every requeue by a consumer counts towards a quorum queue's
// delivery limit, so that the queue drops a message that is requeued too often. Since 4.3, only failed
// deliveries count towards the limit.
func (s Series) DropsReturnedMessages() bool { return !s.atLeast(4, 3) }

// WaitsForDisconnectedConsumers reports whether a quorum queue waits for consumer_disconnected_timeout
// before it requeues the messages of a consumer whose node is unreachable.
func (s Series) WaitsForDisconnectedConsumers() bool { return s.atLeast(4, 3) }

// HasPredeclaredQueues reports whether a shovel can be configured not to declare its queues.
func (s Series) HasPredeclaredQueues() bool { return s.atLeast(4, 0) }

// HasQuorumQueues reports whether the series has quorum queues.
func (s Series) HasQuorumQueues() bool { return s.atLeast(3, 8) }

// StoresNativeMessages reports whether queues store AMQP 1.0 and MQTT messages in their own format. Older
// series convert every message to AMQP 0-9-1 when it is published.
func (s Series) StoresNativeMessages() bool { return s.atLeast(3, 13) }

// DefaultMaxMessageSize returns the default of max_message_size in bytes.
func (s Series) DefaultMaxMessageSize() int64 {
	if s.atLeast(4, 0) {
		return 16 << 20
	}
	return 128 << 20
}

// RelaxesRedeclaration reports whether clients can be allowed to redeclare a quorum queue as a classic
// queue.
func (s Series) RelaxesRedeclaration() bool { return s.atLeast(3, 12) }

// HasMirroredQueues reports whether classic queues can be mirrored with a policy.
func (s Series) HasMirroredQueues() bool { return !s.atLeast(4, 0) }

// DeniesDeprecatedFeatures reports whether global prefetch, queue-master-locator and version 1 of classic
// queues are unavailable by default.
func (s Series) DeniesDeprecatedFeatures() bool { return s.atLeast(4, 3) }

// directUpgrades maps each series to the older series that can be upgraded to it in place, according to the
// newer series' release notes. A series that is not listed accepts upgrades only from its direct
// predecessor.
var directUpgrades = map[Series][]Series{
	{3, 11}: {{3, 10}},
	{3, 12}: {{3, 11}},
	{3, 13}: {{3, 12}},
	{4, 0}:  {{3, 13}},
	{4, 1}:  {{3, 13}, {4, 0}},
	{4, 2}:  {{3, 13}, {4, 0}, {4, 1}},
	{4, 3}:  {{4, 2}},
	{4, 4}:  {{4, 2}, {4, 3}},
}

// UpgradePath returns the shortest sequence of upgrades from s to target. The last element is target. The
// result is empty if there is no such path, as for a downgrade.
func (s Series) UpgradePath(target Series) []Series {
	var best []Series
	for via := range directUpgrades {
		if via.Compare(s) <= 0 || via.Compare(target) > 0 || !s.SupportsUpgradeTo(via) {
			continue
		}
		path := []Series{via}
		if via != target {
			remainder := via.UpgradePath(target)
			if remainder == nil {
				continue
			}
			path = append(path, remainder...)
		}
		if best == nil || len(path) < len(best) {
			best = path
		}
	}
	return best
}

// SupportsUpgradeTo reports whether RabbitMQ supports a direct, in-place rolling upgrade from s to target.
// Upgrades within a series are always supported, and downgrades never are.
func (s Series) SupportsUpgradeTo(target Series) bool {
	if s == target {
		return true
	}
	if from, known := directUpgrades[target]; known {
		return slices.Contains(from, s)
	}
	return s.Major == target.Major && s.Minor+1 == target.Minor
}
