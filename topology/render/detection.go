package render

import (
	"time"

	"warren/topology"
)

// This file sets how soon nodes and HAProxy notice a failure, with the reason for each number. Other numbers
// matter for an outage, too: HAProxy's retries, queue timeout and hard stop are in haproxy.cfg.tmpl, and the
// clients' timeouts are in package clients. docs/outages.md lists where all of them are.
//
// Raft's failure detector, aten, is left alone on purpose. Its poll interval of 5 s is also how long Raft
// waits before it repeats an election. With 500 ms, 2,000 queues repeated their elections faster than the
// nodes could vote, and never recovered from the loss of one node.

// detection is how soon, and by what, each part of a cluster notices that another one failed.
type detection struct {
	// UserTimeout is how long data sent to another node may stay unacknowledged before the kernel closes the
	// connection (TCP_USER_TIMEOUT). It detects a cut network: the peer's kernel acknowledges even while its
	// Erlang virtual machine collects garbage or waits for the CPU. It also ends the connection to a machine
	// that freezes as a whole, as in a live migration, or whose Erlang reads nothing for so long while much is
	// sent to it. 0 leaves the kernel's own timeout, which is minutes.
	UserTimeout time.Duration
	// NetTickTime is Erlang's net_ticktime, in whole seconds: a node that sends nothing for 0.75 to 1.25 of
	// it counts as down. It detects what a socket can't, a virtual machine that hangs. Its lower bound must
	// be longer than a pause that is no failure. 0 leaves Erlang's 60 s.
	NetTickTime time.Duration
	// NetSetupTime is Erlang's net_setuptime: how long a node tries to connect to another one. A process that
	// calls a node that was cut off, such as the leader that the metadata still name, waits this long for the
	// error. 0 leaves Erlang's 7 s.
	NetSetupTime time.Duration
	// ConsumerDisconnectedTimeout is how long a quorum queue waits for a consumer whose node is gone. Until then
	// nobody gets the messages that it had, and no single active consumer takes its place. 0 leaves RabbitMQ
	// 4.3's 60 s. Older series do not wait.
	ConsumerDisconnectedTimeout time.Duration
	// PromptElection makes followers call elections in turn as soon as their leader's node is gone. Without
	// it each waits for a random time of 0.1 to 0.6 s, and for 5 s more if nobody wins.
	PromptElection bool
	// QuietRaft keeps Ra's lines of level info out of the log, so that an election leaves one line, by its
	// winner. A member waits until its line is written, and the others took a third of a failover's time.
	QuietRaft bool

	// CheckInterval is the time between HAProxy's checks of a server that is settled, CheckTimeout the
	// longest that a check may take. A server goes down after Fall failures in a row and up after Rise
	// successes.
	CheckInterval, CheckTimeout time.Duration
	Fall, Rise                  int
	// FastInterval is the time between checks while a server is going up or down, and between two questions
	// of the agent check.
	FastInterval time.Duration
	// ConnectTimeout is how long HAProxy waits for a server to accept a connection before it tries another.
	ConnectTimeout time.Duration
}

var detections = map[topology.FailureDetection]detection{
	topology.DetectFast: {
		// Ten retransmissions on a LAN, where the retransmission timer starts at 200 ms and a round trip
		// takes less than one. Three round trips in a network that takes 200 ms and loses packets.
		UserTimeout: 2 * time.Second,
		// A hanging node is down after 3.75 to 6.25 s. The longest pause to expect from garbage collection is
		// 2 s.
		NetTickTime: 5 * time.Second,
		// Connecting takes milliseconds on a LAN, and less than a second where a round trip takes 200 ms.
		NetSetupTime: time.Second,
		// By then HAProxy has closed the connections to a node that is cut off or frozen, so its consumers do not
		// come back. One that connects to the node itself may see its messages go to another consumer, too.
		ConsumerDisconnectedTimeout: 5 * time.Second,
		// A node counts as gone when its sockets have closed or one of the two timeouts above has passed,
		// which no hiccup causes. On a slower network the random wait gives the node time to come back.
		PromptElection: true,
		QuietRaft:      true,
		// A dead server refuses the next check and two more within half a second, so that it is down within
		// about a second. Each check is a connection to the node and a question to its agent, which answers
		// from memory.
		CheckInterval: 500 * time.Millisecond,
		FastInterval:  250 * time.Millisecond,
		Fall:          3,
		Rise:          2,
		// Checks wait for the agent as well as the kernel. A pause that is no failure must not fail three of
		// them.
		CheckTimeout: 2 * time.Second,
		// The kernel accepts connections at once even for a busy server, or after a round trip of 200 ms.
		// Until the checks find a dead server, HAProxy sends it every client that lost it, because it has the
		// fewest connections. Each waits this long before HAProxy tries another server.
		ConnectTimeout: 300 * time.Millisecond,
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

		ConsumerDisconnectedTimeout: 20 * time.Second,
	},
	topology.DetectStock: {
		// HAProxy's own defaults, and the tutorial's timeout for connections.
		CheckInterval:  2 * time.Second,
		FastInterval:   2 * time.Second,
		CheckTimeout:   2 * time.Second,
		Fall:           3,
		Rise:           2,
		ConnectTimeout: 5 * time.Second,
	},
}

func detectionOf(c *topology.Cluster) detection {
	d := detections[c.FailureDetection]
	if c.TLSInterNode && d.NetSetupTime > 0 {
		d.NetSetupTime = max(d.NetSetupTime, tlsSetupTime)
	}
	return d
}

// tlsSetupTime is how long nodes that talk over TLS try to connect at least. Both sides compute signatures
// and keys. With a second, on two cores with ten processes waiting for each, a node of a new stack did not
// reach another one that booted, and founded a cluster of its own.
const tlsSetupTime = 3 * time.Second
