package topology

const (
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
