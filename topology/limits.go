package topology

const (
	// DefaultConnectionMax needs no more open files than engines grant by default. With it, three nodes keep
	// 10,000 connections while one of them is down.
	DefaultConnectionMax = 5120
	// MaxOpenFiles is the most descriptors that the kernel grants a process, unless fs.nr_open was changed.
	MaxOpenFiles = 1 << 20

	// advisedOpenFiles is how many RabbitMQ's production checklist asks for at least.
	advisedOpenFiles = 50_000

	// A node needs two descriptors for each connection, and some for queues, logs and the distribution.
	descriptorsPerConnection = 2
	nodeDescriptors          = 8192
	// A proxied connection has two ends. HAProxy needs some for listeners, checks and pipes.
	descriptorsPerProxied = 2
	balancerDescriptors   = 1024

	// What HAProxy accepts on its other ports at a time. They have places of their own, so that the
	// management interface and the statistics answer while AMQP clients take all of theirs.
	maxManagementConnections = 512
	maxStatsConnections      = 64
	maxMetricsConnections    = 16
	maxOtherConnections      = maxManagementConnections + maxStatsConnections + maxMetricsConnections

	// oldWorkers is how many workers HAProxy may have from before its reloads. Each reload leaves one with the
	// connections that it had, until the last of them ends.
	oldWorkers = 5

	// What HAProxy takes for a connection through it that is idle, 9 KiB (measured with 3.2), and its places in
	// the tables of all workers, of 128 bytes each. A connection is in one worker only, and nodes accept no more
	// of them after a reload than before.
	connectionMemory = 10 << 10
	// balancerMemory is for HAProxy's processes: a master, a worker, the old workers, and one more during a
	// reload. Each takes 5 MiB on two cores, and 13 MiB on 32 (measured with 2.6).
	balancerMemory    = (oldWorkers + 3) * (16 << 20)
	minBalancerMemory = 256 << 20
	// balancedNodes is for how many nodes with all their connections HAProxy has memory. It does not depend
	// on how many nodes there are, because adding one must not change HAProxy's container.
	balancedNodes = 8
)

// OpenFiles is how many files a node must be able to open for all its connections.
func (c *Cluster) OpenFiles() int { return descriptorsPerConnection*c.ConnectionMax + nodeDescriptors }

// WantedOpenFiles is the limit on a node's open files, if the engine grants as many. The engine's own limit
// may be too low, or so high that Erlang, which has tables for as many as allowed, takes memory for millions.
func (c *Cluster) WantedOpenFiles() int { return max(c.OpenFiles(), advisedOpenFiles) }

// MostConnections is how many connections a node can accept if it may open so many files.
func MostConnections(openFiles int) int {
	return (openFiles - nodeDescriptors) / descriptorsPerConnection
}

// BalancerLimits are the limits of HAProxy's process.
type BalancerLimits struct {
	// AMQPConnectionMax is how many AMQP connections it accepts at a time: as many as all nodes together, or
	// as many as one process has memory and descriptors for.
	AMQPConnectionMax int
	// ManagementConnectionMax is how many connections to the management interface it accepts at a time.
	ManagementConnectionMax int
	// StatsConnectionMax is how many connections to the statistics page it accepts at a time.
	StatsConnectionMax int
	// MetricsConnectionMax is how many connections to its metrics it accepts at a time.
	MetricsConnectionMax int
	// DescriptorLimit is the most descriptors that it may use. It derives its number of connections from
	// that, or from the container's limit if that is lower.
	DescriptorLimit int
	// OldWorkers is how many processes may go on with connections from before reloads.
	OldWorkers int
}

// BalancerLimits are the limits of each load balancer's process.
func (c *Cluster) BalancerLimits() BalancerLimits {
	const most = (MaxOpenFiles-balancerDescriptors)/descriptorsPerProxied - maxOtherConnections
	amqp := min(min(len(c.Nodes), balancedNodes)*c.ConnectionMax, most)
	return BalancerLimits{
		AMQPConnectionMax:       amqp,
		ManagementConnectionMax: maxManagementConnections,
		StatsConnectionMax:      maxStatsConnections,
		MetricsConnectionMax:    maxMetricsConnections,
		DescriptorLimit:         descriptorsPerProxied*(amqp+maxOtherConnections) + balancerDescriptors,
		OldWorkers:              oldWorkers,
	}
}

// LoadBalancerMemory is the memory limit of HAProxy's container, in bytes.
func (c *Cluster) LoadBalancerMemory() int64 {
	return max(minBalancerMemory, balancerMemory+balancedNodes*connectionMemory*int64(c.ConnectionMax))
}

const (
	// DefaultWALSize is RabbitMQ's own limit of the write-ahead log, 512 MiB.
	DefaultWALSize = 512 << 20
	// walsInMemory is how many times the size of its write-ahead log a node should have below its watermark.
	// One log is written while another is moved to the queues' segments, and an idle node takes 130 MiB,
	// which is a fifth of the memory up to the watermark with a limit of 1 GiB.
	walsInMemory = 5
)

// WALSize is the size in bytes at which the write-ahead log is closed and its contents move to the queues'
// own files; 0 leaves RabbitMQ's default. Quorum queues and the metadata store write to this log, and keep
// its contents in memory until then. A node with little memory could reach its high watermark while the log
// is half full. It would stay there, because blocked publishers don't fill the log (seen with 1 GiB and
// messages of 64 KiB).
func (c *Cluster) WALSize() int64 {
	size := int64(float64(c.MemoryLimit.Bytes()) * c.MemoryHighWatermark / walsInMemory)
	if size >= DefaultWALSize {
		return 0
	}
	return size
}
