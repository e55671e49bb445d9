package render

import (
	"time"

	"warren/topology"
)

// This file defines how quickly nodes and HAProxy detect a failure, and gives the reason for each value.
// Other values also affect the length of an outage. HAProxy's retries, queue timeout and hard stop are in
// haproxy.cfg.tmpl, and the client timeouts are in package clients.
//
// Warren deliberately keeps the defaults of aten, the failure detector of RabbitMQ's Raft library. Aten's
// poll interval of 5 s is also the time that Raft waits before it repeats an election. With a poll interval
// of 500 ms, 2,000 queues repeated their elections faster than the nodes could vote, and never recovered
// from the loss of one node.
//
// With thousands of queues, a failover is limited by the one process that writes all votes to Ra's
// meta.dets, not by the disk. A longer quorum_tick_interval, a higher priority for that process and other
// scheduler settings do not shorten it measurably, so they keep their defaults too.

// detection contains the timeouts and checks with which the parts of a cluster detect each other's
// failures.
type detection struct {
	// UserTimeout (TCP_USER_TIMEOUT) is how long data that was sent to another node may remain unacknowledged
	// before the kernel closes the connection. It detects network partitions without being triggered by
	// pauses, because the peer's kernel sends acknowledgements even while its Erlang virtual machine is
	// collecting garbage or waiting for the CPU. It also closes the connection if the whole machine freezes,
	// as in a live migration, or if Erlang stops reading for this long under heavy traffic. Zero keeps the
	// kernel's default of several minutes.
	UserTimeout time.Duration
	// NetTickTime is Erlang's net_ticktime, in whole seconds. A node is considered down if it sends nothing
	// for 0.75 to 1.25 times this long. This detects a hung Erlang virtual machine, which UserTimeout cannot.
	// The shorter of these two times must exceed any harmless pause. Zero keeps Erlang's default of 60 s.
	NetTickTime time.Duration
	// NetSetupTime is Erlang's net_setuptime, the timeout for connecting to another node. A process that calls
	// an unreachable node, such as a former leader that is still listed in the metadata, waits this long for
	// the error. Zero keeps Erlang's default of 7 s.
	NetSetupTime time.Duration
	// ConsumerDisconnectedTimeout is how long a quorum queue waits for a consumer whose node is unreachable.
	// During that time, the consumer's unacknowledged messages are not redelivered, and a single active
	// consumer is not replaced. Zero keeps RabbitMQ 4.3's default of 60 s. Older series do not wait.
	ConsumerDisconnectedTimeout time.Duration
	// PromptElection makes the followers of a queue start elections one after another, beginning as soon as
	// their leader's node is down, or has been silent for a second. Otherwise each follower waits until the
	// node is down, then for a random 0.1 to 0.6 s, and for another 5 s if no candidate wins.
	PromptElection bool
	// DeletesLostQueues makes a majority delete the temporary queues of a node that it has lost.
	DeletesLostQueues bool
	// QuietRaft suppresses Ra's info-level log lines, so that only the winner of an election logs a line. A
	// Raft member blocks until its line has been written, and the suppressed lines accounted for a third of
	// the failover time.
	QuietRaft bool

	// CheckInterval is the time between HAProxy's health checks of a server in a stable state. CheckTimeout is
	// the maximum duration of a check. A server is marked down after Fall consecutive failures, and up after
	// Rise consecutive successes.
	CheckInterval, CheckTimeout time.Duration
	Fall, Rise                  int
	// FastInterval is the time between health checks while a server is changing state. It is also the interval
	// of HAProxy's agent-check, which asks the node's agent for the node's state.
	FastInterval time.Duration
	// ConnectTimeout is how long HAProxy waits for a server to accept a connection before it tries another
	// server.
	ConnectTimeout time.Duration
	// TakeoverDelay is how long a node must have been usable before HAProxy closes the connections to other
	// nodes in its favour. It must exceed the time that HAProxy needs to notice that those nodes have recovered
	// too. It does not delay a failover to a node that was usable all along.
	TakeoverDelay time.Duration
}

// detections contains the values for each setting of warren:failureDetection.
var detections = map[topology.FailureDetection]detection{
	topology.DetectFast: {
		// Two seconds allow ten retransmissions on a LAN, where the retransmission timer starts at 200 ms and a
		// round trip takes less than a millisecond. On a lossy network with 200 ms of latency, they allow three
		// round trips.
		UserTimeout: 2 * time.Second,
		// A hung node is marked down after 3.75 to 6.25 s. The longest expected garbage collection pause is 2 s.
		NetTickTime: 5 * time.Second,
		// Connecting takes milliseconds on a LAN, and less than a second with a round-trip time of 200 ms.
		NetSetupTime: time.Second,
		// After five seconds, HAProxy has closed the client connections to a partitioned or frozen node, so the
		// consumers on that node will not return. A consumer that is connected to the node directly may see its
		// messages delivered to another consumer as well.
		ConsumerDisconnectedTimeout: 5 * time.Second,
		// A needless election only moves a leader, whereas the timeouts above cost clients their connections. The
		// other modes wait, because a second of silence is ordinary on a slower network.
		PromptElection:    true,
		DeletesLostQueues: true,
		QuietRaft:         true,
		// A dead server refuses the next check and two more within half a second, so it is marked down within
		// about a second. Each check opens a connection to the node and queries its agent, which responds from
		// memory.
		CheckInterval: 500 * time.Millisecond,
		FastInterval:  250 * time.Millisecond,
		Fall:          3,
		Rise:          2,
		// A check needs a response from the node's agent, not only from the kernel, so a pause can delay it. The
		// timeout is long enough that a harmless pause does not make three checks in a row fail.
		CheckTimeout: 2 * time.Second,
		// The kernel accepts connections immediately even if the server is busy, so this only has to cover a
		// round trip of 200 ms. It must be short because, until the checks mark a dead server as down, that
		// server has the fewest connections and HAProxy sends every reconnecting client to it. Each of these
		// clients waits this long before HAProxy tries another server.
		ConnectTimeout: 300 * time.Millisecond,
		// HAProxy sees a recovery within a second. The rest allows for nodes that reconnect one after another.
		TakeoverDelay: 5 * time.Second,
	},
	topology.DetectRelaxed: {
		UserTimeout:    8 * time.Second,
		NetTickTime:    20 * time.Second,
		NetSetupTime:   4 * time.Second,
		CheckInterval:  2 * time.Second,
		FastInterval:   time.Second,
		CheckTimeout:   5 * time.Second,
		Fall:           3,
		Rise:           2,
		ConnectTimeout: 5 * time.Second,
		TakeoverDelay:  10 * time.Second,

		ConsumerDisconnectedTimeout: 20 * time.Second,
		DeletesLostQueues:           true,
	},
	topology.DetectStock: {
		// These are HAProxy's defaults, and the connect timeout from the original tutorial (docs/tutorial.md).
		CheckInterval:  2 * time.Second,
		FastInterval:   2 * time.Second,
		CheckTimeout:   2 * time.Second,
		Fall:           3,
		Rise:           2,
		ConnectTimeout: 5 * time.Second,
		TakeoverDelay:  10 * time.Second,
	},
}

func detectionOf(c *topology.Cluster) detection {
	d := detections[c.FailureDetection]
	if c.TLSInterNode && d.NetSetupTime > 0 {
		d.NetSetupTime = max(d.NetSetupTime, tlsSetupTime)
	}
	return d
}

// tlsSetupTime is the minimum net_setuptime for nodes that communicate over TLS, where both sides have to
// compute signatures and keys. One second proved too short on two cores with ten processes waiting for each
// core: a node of a new stack failed to reach a booting peer, and formed a separate cluster.
const tlsSetupTime = 3 * time.Second
