package topology

const (
	// DefaultConnectionMax is the default connection limit per node. It fits within the default open file
	// limit of Docker engines, and lets three nodes serve 10,000 connections while one of them is down.
	DefaultConnectionMax = 5120
	// MaxOpenFiles is the kernel's limit on file descriptors per process, unless fs.nr_open has been changed.
	MaxOpenFiles = 1 << 20

	// recommendedOpenFiles is the minimum that RabbitMQ's production checklist recommends.
	recommendedOpenFiles = 50_000

	// A node needs two descriptors per connection, plus a fixed number for queues, logs and the Erlang
	// distribution.
	descriptorsPerConnection = 2
	fixedNodeDescriptors     = 8192
	// HAProxy needs one descriptor for each side of a proxied connection, plus a fixed number for listeners,
	// health checks and pipes.
	descriptorsPerProxiedConnection = 2
	fixedBalancerDescriptors        = 1024

	// These are the connection limits of HAProxy's ports other than the AMQP port. They are separate from the
	// AMQP limit, so that the management UI and the statistics page still respond when the AMQP limit has been
	// reached.
	maxManagementConnections = 512
	maxStatsConnections      = 64
	maxMetricsConnections    = 16
	maxOtherConnections      = maxManagementConnections + maxStatsConnections + maxMetricsConnections

	// maxOldWorkers is the number of HAProxy workers that may remain from earlier reloads. After a reload, the
	// previous worker keeps running until its last connection closes.
	maxOldWorkers = 5

	// connectionMemory is the memory that HAProxy needs per connection, in bytes. An idle connection uses 9
	// KiB (measured with HAProxy 3.2), and the rest covers table entries of 128 bytes each in all workers. The
	// 9 KiB is not multiplied by the number of workers: a connection belongs to only one worker, and the
	// nodes' connection limits cap the total for all workers, however often HAProxy reloads.
	connectionMemory = 10 << 10
	// balancerProcessMemory is the memory for HAProxy's processes, in bytes. Besides the old workers, there are
	// three: the master, the current worker, and one more during a reload. Each uses 5 MiB on 2 cores and 13
	// MiB on 32 cores (measured with HAProxy 2.6).
	balancerProcessMemory = (maxOldWorkers + 3) * (16 << 20)
	// minBalancerMemory is the lowest memory limit of HAProxy's container, in bytes.
	minBalancerMemory = 256 << 20
	// balancerSizedForNodes is the number of fully loaded nodes that HAProxy's memory limit is sized for. It is
	// independent of the actual number of nodes, because adding a node must not change HAProxy's container.
	balancerSizedForNodes = 8
)

// OpenFiles returns the number of file descriptors that a node needs to reach its connection limit.
func (c *Cluster) OpenFiles() int {
	return descriptorsPerConnection*c.ConnectionMax + fixedNodeDescriptors
}

// WantedOpenFiles returns the open file limit to set for a node, provided that the Docker engine allows it.
// The engine's default may be too low. It may also be so high that it wastes memory, because Erlang sizes
// its tables by the limit.
func (c *Cluster) WantedOpenFiles() int { return max(c.OpenFiles(), recommendedOpenFiles) }

// MaxConnections returns the number of connections that a node can accept with the given open file limit.
func MaxConnections(openFiles int) int {
	return (openFiles - fixedNodeDescriptors) / descriptorsPerConnection
}

const (
	// idleNodeMemory is the memory that a node without clients and queues uses, in bytes.
	idleNodeMemory = 128 << 20
	// channelMemory is the memory that a node needs for an idle channel, in bytes. A node with a memory limit of
	// 1 GiB was killed at 33,000 channels (measured with RabbitMQ 4.3).
	channelMemory = 28 << 10
	// channelMemoryShare is the fraction of the memory between an idle node's and the high watermark that
	// channels may use. A connection needs about three times the memory of a channel, so any number of
	// connections that fits below the watermark can have two channels each.
	channelMemoryShare = 0.75
)

// ChannelMax returns the maximum number of AMQP 0-9-1 channels on a node, or 0 if the nodes have no memory
// limit. A memory alarm does not stop clients from opening channels, so without this limit, a client that
// leaks them would first block all publishers and then get its node killed.
//
// The limit for each connection remains RabbitMQ's default of 2,047, because RabbitMQ refuses a client that
// asks for more than the limit when it connects.
func (c *Cluster) ChannelMax() int {
	return int(max(0, c.watermarkBytes()-idleNodeMemory) * channelMemoryShare / channelMemory)
}

// DefaultPrefetch is the number of unacknowledged messages that a consumer without a prefetch limit can hold.
// Quorum queues apply it themselves. A classic queue would deliver all its messages, and a memory alarm does
// not stop deliveries, so about 200,000 of them get a node with 1 GiB killed.
const DefaultPrefetch = 2000

// watermarkBytes returns the memory high watermark in bytes, or 0 if the nodes have no memory limit.
func (c *Cluster) watermarkBytes() float64 {
	return float64(c.MemoryLimit.Bytes()) * c.MemoryHighWatermark
}

const (
	// DefaultErlangPorts is the limit on Erlang ports that RabbitMQ's start script sets.
	DefaultErlangPorts = 1 << 16
	// DefaultErlangProcesses is the limit on Erlang processes that RabbitMQ's start script sets.
	DefaultErlangProcesses = 1 << 20
	// maxErlangProcesses is the highest limit that Erlang accepts.
	maxErlangProcesses = 1<<27 - 1

	// These are the numbers of Erlang processes for a connection with TLS and heartbeats, for a channel, and for
	// everything else, which is mostly queues.
	processesPerConnection = 12
	processesPerChannel    = 4
	fixedNodeProcesses     = 1 << 18
	// ChannelsPerConnection is the number of channels that a typical connection has: one for publishing and one
	// for consuming.
	ChannelsPerConnection = 2
)

// ErlangPorts returns the limit on a node's Erlang ports. Each socket is both a port and an open file.
func (c *Cluster) ErlangPorts() int { return max(DefaultErlangPorts, c.OpenFiles()) }

// ErlangProcesses returns the limit on a node's Erlang processes. It is high enough for the node to reach its
// limits on connections and channels.
func (c *Cluster) ErlangProcesses() int {
	channels := max(c.ChannelMax(), ChannelsPerConnection*c.ConnectionMax)
	needed := processesPerConnection*c.ConnectionMax + processesPerChannel*channels + fixedNodeProcesses
	return min(max(DefaultErlangProcesses, needed), maxErlangProcesses)
}

// BalancerLimits contains the limits of an HAProxy process.
type BalancerLimits struct {
	// AMQPConnectionMax limits concurrent AMQP connections. It is the sum of the nodes' limits, capped by the
	// memory and the file descriptors that are available to one process.
	AMQPConnectionMax int
	// ManagementConnectionMax limits concurrent connections to the management UI and API.
	ManagementConnectionMax int
	// StatsConnectionMax limits concurrent connections to the statistics page.
	StatsConnectionMax int
	// MetricsConnectionMax limits concurrent connections to the metrics endpoint.
	MetricsConnectionMax int
	// DescriptorLimit limits file descriptors. HAProxy derives its total connection limit from this value, or
	// from the container's limit if that is lower.
	DescriptorLimit int
	// OldWorkers limits the workers that keep serving connections from before a reload.
	OldWorkers int
}

// BalancerLimits returns the limits that apply to each load balancer.
func (c *Cluster) BalancerLimits() BalancerLimits {
	const availableDescriptors = MaxOpenFiles - fixedBalancerDescriptors
	const processLimit = availableDescriptors/descriptorsPerProxiedConnection - maxOtherConnections
	amqp := min(min(len(c.Nodes), balancerSizedForNodes)*c.ConnectionMax, processLimit)
	return BalancerLimits{
		AMQPConnectionMax:       amqp,
		ManagementConnectionMax: maxManagementConnections,
		StatsConnectionMax:      maxStatsConnections,
		MetricsConnectionMax:    maxMetricsConnections,
		DescriptorLimit: descriptorsPerProxiedConnection*(amqp+maxOtherConnections) +
			fixedBalancerDescriptors,
		OldWorkers: maxOldWorkers,
	}
}

// LoadBalancerMemory returns the memory limit of HAProxy's container, in bytes.
func (c *Cluster) LoadBalancerMemory() int64 {
	return max(minBalancerMemory, balancerProcessMemory+balancerSizedForNodes*connectionMemory*int64(c.ConnectionMax))
}

const (
	// DefaultWALSize is RabbitMQ's default size limit for the write-ahead log, 512 MiB.
	DefaultWALSize = 512 << 20
	// watermarkToWALRatio is the ratio between a node's memory high watermark and the size of its write-ahead
	// log. Two logs can be in memory at once, because one is being written while the previous log is flushed
	// to the queues' segment files. In addition, an idle node uses 130 MiB, which is a fifth of the watermark
	// with a memory limit of 1 GiB.
	watermarkToWALRatio = 5

	// DefaultWALEntries is RabbitMQ's default limit on the entries in the write-ahead log. Series before 4.0
	// have no limit.
	DefaultWALEntries = 500_000
	// watermarkPerWALEntry is the part of the memory high watermark that is set aside for each entry in the
	// write-ahead log, in bytes. With a memory limit of 1 GiB, it allows about 100,000 entries.
	watermarkPerWALEntry = 6 << 10
)

// WALSize returns the size in bytes at which the write-ahead log is closed and flushed to the queues'
// segment files. It returns 0 if RabbitMQ's default is small enough.
//
// Quorum queues and the metadata store keep the log's contents in memory until it is flushed. With the
// default size, a node with little memory could reach its high watermark while the log is only half full.
// The memory alarm would then never clear, because the log is flushed only when it is full, and blocked
// publishers cannot fill it (observed with 1 GiB of memory and 64 KiB messages).
func (c *Cluster) WALSize() int64 {
	size := int64(c.watermarkBytes() / watermarkToWALRatio)
	if size >= DefaultWALSize {
		return 0
	}
	return size
}

// WALEntries returns the number of entries at which the write-ahead log is closed and flushed, even if it
// has not reached [Cluster.WALSize]. It returns 0 if the nodes have no memory limit.
//
// A small message needs several times as much memory as it takes up in the log. The size limit alone would
// therefore let one fast producer of small messages raise memory alarms.
func (c *Cluster) WALEntries() int {
	return min(int(c.watermarkBytes()/watermarkPerWALEntry), DefaultWALEntries)
}
