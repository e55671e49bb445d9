package topology

import (
	"fmt"
	"strconv"
)

// This file is the memory budget. It says what clients cost in a node and in HAProxy, and derives the limits
// that make them fit.
//
// A node's memory has three parts. RabbitMQ may use everything up to the high watermark. Socket buffers,
// which RabbitMQ does not count but cgroup v2 does, get the part from there to plannedShare. The rest takes
// the messages that arrive before an alarm has blocked their publishers, or that are on their way to a
// consumer.

// These are the costs in bytes, measured with RabbitMQ 4.3 and HAProxy 3.2.
const (
	// idleNodeMemory is the memory that a node without clients and queues uses.
	idleNodeMemory = 128 << 20
	// nodeConnectionMemory is the memory that a node needs for an idle connection without channels.
	nodeConnectionMemory = 84 << 10
	// channelMemory is the memory that a node needs for an idle channel. A node with a memory limit of 1 GiB was
	// killed at 33,000 channels.
	channelMemory = 28 << 10
	// closingChannelMemory is what a channel needs in addition while it closes. All channels of a client that
	// exits do so at once.
	closingChannelMemory = 7 << 10
	// nodeSocketMemory is what the kernel holds for a node's connection whose publisher is blocked.
	nodeSocketMemory = 2 * socketBuffer

	// idleProxyMemory is the memory that HAProxy needs for an idle connection: 9 KiB, and table entries of 128
	// bytes in each worker. A connection belongs to only one worker, and the nodes' connection limits cap the
	// total for all workers, however often HAProxy reloads.
	idleProxyMemory = 10 << 10
	// stalledProxyMemory is what a connection that has stalled adds to that: a buffer in HAProxy, the receive
	// buffer of one socket, which has grown by then, and the unsent data of the other.
	stalledProxyMemory = 1 << 20
	// balancerProcessMemory is the memory for HAProxy's processes. Besides the old workers, there are three: the
	// master, the current worker, and one more during a reload. Each uses 5 MiB on 2 cores and 13 MiB on 32
	// cores (measured with HAProxy 2.6).
	balancerProcessMemory = (maxOldWorkers + 3) * (16 << 20)
)

// plannedShare is the fraction of a container's memory limit that the budget may use.
const plannedShare = 0.8

const (
	// socketBuffer is the initial size of a socket's receive buffer in bytes.
	socketBuffer = 32 << 10
	// unsentLimit limits the bytes in a socket that have not been sent yet. Less slows down large messages.
	unsentLimit = 256 << 10
	// The kernel grows the receive buffer of a connection that is fast or has a long round trip. These are the
	// bounds of that growth in bytes. The upper one is the default of recent kernels.
	minReceiveLimit, maxReceiveLimit = 256 << 10, 32 << 20
	// fastConnections is the number of connections whose buffers may have grown fully on one node.
	fastConnections = 200
)

// NodeSysctls returns the kernel settings for a node's container.
func (c *Cluster) NodeSysctls() map[string]string {
	if c.MemoryLimit.Bytes() == 0 {
		return socketSysctls(maxReceiveLimit)
	}
	return socketSysctls(min(max(int(c.socketMemory()/fastConnections), minReceiveLimit), maxReceiveLimit))
}

// BalancerSysctls returns the kernel settings for HAProxy's container. Its clients can be far away, and then
// need large buffers.
func BalancerSysctls() map[string]string { return socketSysctls(maxReceiveLimit) }

// socketSysctls makes sockets start small. By default, every socket that stalls fills megabytes. The buffer
// settings of RabbitMQ and HAProxy would give all connections the same size, and so slow down the fast ones.
func socketSysctls(receiveLimit int) map[string]string {
	return map[string]string{
		"net.ipv4.tcp_rmem":          fmt.Sprintf("4096 %d %d", socketBuffer, receiveLimit),
		"net.ipv4.tcp_notsent_lowat": strconv.Itoa(unsentLimit),
	}
}

// socketMemory returns the bytes that a node with a memory limit has for socket buffers.
func (c *Cluster) socketMemory() float64 {
	return plannedShare*float64(c.MemoryLimit.Bytes()) - c.watermarkBytes()
}

// freeMemory returns the bytes of a node's memory limit that the budget leaves free for messages in transit.
func (c *Cluster) freeMemory() float64 { return (1 - plannedShare) * float64(c.MemoryLimit.Bytes()) }

// watermarkBytes returns the memory high watermark in bytes, or 0 if the nodes have no memory limit.
func (c *Cluster) watermarkBytes() float64 {
	return float64(c.MemoryLimit.Bytes()) * c.MemoryHighWatermark
}

// ClientMemory returns the bytes that a node needs for idle connections and their channels.
func ClientMemory(connections, channels int64) int64 {
	return connections*nodeConnectionMemory + channels*channelMemory
}

const (
	// smallestDefaultConnectionMax is the default connection limit of a node with very little spare memory.
	smallestDefaultConnectionMax = 400
	// largestDefaultConnectionMax fits within the default open file limit of Docker engines, and lets three
	// nodes serve 10,000 connections while one of them is down.
	largestDefaultConnectionMax = 5120
)

// DefaultConnectionMax returns the default connection limit of a node. That many connections, with
// [ChannelsPerConnection] each, fit below the watermark, and their socket buffers fit above it.
func (c *Cluster) DefaultConnectionMax() int {
	if c.MemoryLimit.Bytes() == 0 {
		return largestDefaultConnectionMax
	}
	belowWatermark := (c.watermarkBytes() - idleNodeMemory) / float64(ClientMemory(1, ChannelsPerConnection))
	aboveWatermark := c.socketMemory() / nodeSocketMemory
	const step = 100
	fitting := int(min(belowWatermark, aboveWatermark)) / step * step
	return min(max(fitting, smallestDefaultConnectionMax), largestDefaultConnectionMax)
}

// channelMemoryShare is the fraction of the memory between an idle node's and the high watermark that
// channels may use while they all close. A connection needs about three times the memory of a channel, so any
// number of connections that fits below the watermark can have two channels each.
const channelMemoryShare = 0.75

// ChannelMax returns the maximum number of AMQP 0-9-1 channels on a node, or 0 if the nodes have no memory
// limit. A memory alarm does not stop clients from opening channels, so without this limit, a client that
// leaks them would first block all publishers and then get its node killed.
//
// The limit for each connection remains RabbitMQ's default of 2,047, because RabbitMQ refuses a client that
// asks for more than the limit when it connects.
func (c *Cluster) ChannelMax() int {
	available := max(0, c.watermarkBytes()-idleNodeMemory) * channelMemoryShare
	return int(available / (channelMemory + closingChannelMemory))
}

// DefaultPrefetch is the number of unacknowledged messages that a consumer without a prefetch limit can hold.
// RabbitMQ applies this limit to quorum queues by itself. A classic queue would hand over its whole backlog,
// and even a tiny message costs the node 4 KiB until it is acknowledged.
const DefaultPrefetch = 2000

// FlowControl limits the messages that one publisher has on their way to a queue, which an alarm cannot stop.
// See burst_guard.erl.
type FlowControl struct {
	// HighCredit is the limit while the cluster has up to ManyChannels channels, and LowCredit beyond that.
	HighCredit   int `json:"highCredit"`
	LowCredit    int `json:"lowCredit"`
	ManyChannels int `json:"manyChannels"`
	// Portion is the amount by which the credit is renewed. It must not exceed any node's credit, so it is the
	// same for every memory limit.
	Portion int `json:"portion"`
}

// FlowControl returns limits with which 500 publishers of 4 KiB messages fit into the part of the memory that
// the budget leaves free.
func (c *Cluster) FlowControl() FlowControl {
	const (
		highCredit = 400 // This is RabbitMQ's default.
		portion    = 20
		publishers = 500
		// Each unit of credit allows a message on the way to a channel, and another on the way to a queue.
		memoryPerCredit = 10 << 10
	)
	f := FlowControl{HighCredit: highCredit, LowCredit: highCredit, Portion: portion}
	if c.MemoryLimit.Bytes() > 0 {
		totalCredit := int(c.freeMemory() / memoryPerCredit)
		f.LowCredit = min(max(totalCredit/publishers, 2*portion), highCredit)
		f.ManyChannels = totalCredit / highCredit
	}
	return f
}

// minBalancerMemory is the least memory that a host must have for HAProxy, in bytes.
const minBalancerMemory = 256 << 20

// IdleLoadBalancerMemory returns the bytes that HAProxy needs for all its connections while none has stalled.
// A host must have that much. The kernel itself keeps socket buffers to a small part of a host's memory.
func (c *Cluster) IdleLoadBalancerMemory() int64 {
	return max(minBalancerMemory, balancerMemory(c.ConnectionMax, idleProxyMemory))
}

// LoadBalancerMemory returns the memory limit of HAProxy's container, in bytes. It allows all connections to
// stall at once, as publishers do during an alarm. It is the same for every default connection limit, so that
// a change of the nodes' memory leaves HAProxy's container as it is.
func (c *Cluster) LoadBalancerMemory() int64 {
	connectionMax := max(c.ConnectionMax, largestDefaultConnectionMax)
	return int64(float64(balancerMemory(connectionMax, idleProxyMemory+stalledProxyMemory)) / plannedShare)
}

func balancerMemory(connectionMax int, perConnection int64) int64 {
	return balancerProcessMemory + balancerSizedForNodes*int64(connectionMax)*perConnection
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
