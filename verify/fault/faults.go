package fault

import (
	"time"

	"warren/verify/checker"
	"warren/verify/fault/disk"
	"warren/verify/history"
)

// This file defines all faults, each as a single value. These fields and helpers recur throughout: Hold is
// how long the fault stays in effect. on(selector, action) applies the action to the selected nodes or
// containers. withChange does the same for a change to nodes that is recorded so that it can be undone.
// Sparing names the part of the cluster that the fault leaves untouched. ServingApplications extends the
// time limit to the applications with temporary queues.
//
// A name consists of what is affected and what happens to it, and then any qualifier: "leader-paused-2s".

// ExpectWithin limits the pause in publisher confirms. A path is a way for clients to connect: through the
// load balancer, to any node, or to one particular node. At least one path must confirm again within
// anyPathLimit. The two paths that can fail over, history.LoadBalancer and history.AnyNode, must each
// confirm again within failoverLimit.
//
// The limits assume that nodes detect each other's failure quickly, as they do by default, and include a
// margin. They are extended on a slow machine. See checker.ScaleLimit and Expectation.Unresponsive.
func ExpectWithin(anyPathLimit, failoverLimit time.Duration) checker.Expectation {
	return checker.Expectation{MaxOutage: map[string]time.Duration{
		"": anyPathLimit, history.AnyNode: failoverLimit, history.LoadBalancer: failoverLimit,
	}}
}

// expectDirectClientsWork is the expectation for load balancer faults. Clients that connect directly to the
// nodes keep working.
var expectDirectClientsWork = checker.Expectation{
	MaxOutage: map[string]time.Duration{history.AnyNode: 5 * time.Second},
}.
	Sparing(checker.AllNodes)

// expectNoConfirms requires that no message is confirmed during the fault.
var expectNoConfirms = checker.Expectation{NoConfirms: true}

// expectUnsyncedLost is like expectNoConfirms, for faults in which a majority of the nodes lose their
// unsynced data.
var expectUnsyncedLost = checker.Expectation{NoConfirms: true, UnsyncedLost: true}

// These are the time limits within which the cluster must repair itself.
var (
	expectProcessRestarted = checker.Expectation{RepairedWithin: 30 * time.Second}
	expectNodeRestarted    = checker.Expectation{RepairedWithin: time.Minute, PlusBoot: true}
)

// expectOnHosts is the counterpart of ExpectWithin for a stack on several hosts. failoverLimit limits
// the pause in confirms for clients that have several endpoints. virtualAddressLimit limits it for clients
// that use only the virtual address, the IP address that moves between the load balancers.
func expectOnHosts(failoverLimit, virtualAddressLimit time.Duration) checker.Expectation {
	return checker.Expectation{MaxOutage: map[string]time.Duration{
		history.AnyNode: failoverLimit, history.LoadBalancer: failoverLimit,
		history.VirtualAddress: virtualAddressLimit,
	}}
}

// isolationHold is how long a host or zone stays isolated. It is longer than the limit for the virtual
// address, so that a scenario fails if the isolated host keeps that address.
const isolationHold = 40 * time.Second

// These alert expectations are shared by several faults. MustFire takes the required alert, its deadline,
// and then any other alerts that may also fire. And adds another required alert, and Allowing adds alerts
// that may fire. Soon, AfterRestart and the similar constants are deadlines.
var (
	nodeDown = checker.MustFire("RabbitMQNodeDown", checker.AfterRestart)
	// RabbitMQBackendServerDown and RabbitMQReplicaOffline fire if a partition lasts for more than two
	// minutes. It can last that long with --duration, and on a slow machine.
	partitioned = checker.MustFire("RabbitMQNetworkPartition", checker.Soon, "RabbitMQBackendServerDown",
		"RabbitMQReplicaOffline")
	// A link that flaps or loses packets may be detected as a partition.
	mayLookPartitioned = checker.MayFire("RabbitMQNetworkPartition")
	// A node that gets too little CPU time may appear dead to its peers.
	mayLookDead = checker.MayFire("RabbitMQNodeDown", "RabbitMQNetworkPartition", "RabbitMQBackendServerDown")

	noMajority = checker.MustFire("RabbitMQNoMajority", checker.Soon, "RabbitMQNodeDown", "RabbitMQQueueDown",
		"RabbitMQVirtualAddressDown").
		And("RabbitMQNoBackendServers", checker.Soon)
	allNodesDown = noMajority.Allowing("RabbitMQQueueWithoutLeader")
	majorityDown = noMajority.Allowing("RabbitMQNoPublisherConfirms", "RabbitMQBackendServerDown").
			And("RabbitMQQueueWithoutLeader", checker.AfterTwoPolls)
	majorityPaused = noMajority.Allowing("RabbitMQNoPublisherConfirms", "RabbitMQBackendServerDown",
		"RabbitMQQueueWithoutLeader")

	// A node whose disk fails either exits, or stays up without its queues until it is restarted.
	// docs/troubleshooting.md#a-disk-has-failed lists the lasting effects.
	badDisk = checker.AlertExpectation{
		Must: []checker.RequiredAlert{
			{Alert: "RabbitMQNodeDown", Alternatives: []string{"RabbitMQBackendServerDown"},
				Within: checker.AfterRestart},
			{Alert: "RabbitMQReplicaOffline", Alternatives: []string{"RabbitMQNodeDown"},
				Within: checker.AfterRestartPolled},
		},
		May: []string{"RabbitMQVHostStopped", "RabbitMQRepairBudgetExhausted"},
	}
	// badDiskUnnoticed allows the alerts of badDisk, but requires none of them. The other nodes can continue
	// without a node whose disk is slow, and a restarted node may not notice a flipped bit.
	// If it does notice, its agent restarts the corrupted replica in vain.
	badDiskUnnoticed = badDisk.Lenient()
	// The other hosts see the nodes of the affected host as down. If the affected host is isolated but still
	// up, and runs a Prometheus server, that server in turn sees the other hosts as down.
	hostDown = nodeDown.Allowing("RabbitMQNodeDown", "RabbitMQNetworkPartition", "RabbitMQNoMajority",
		"RabbitMQLoadBalancerDown", "RabbitMQNoBackendServers", "RabbitMQVirtualAddressDown",
		"RabbitMQBackendServerDown", "RabbitMQNoPublisherConfirms", "RabbitMQQueueWithoutLeader", "PrometheusDown",
		"AlertmanagerDown")
	// Which alerts fire depends on how soon the damage is repaired, so none is required.
	damagedNode = checker.MayFire("RabbitMQNodeDown", "RabbitMQNetworkPartition", "RabbitMQBackendServerDown",
		"RabbitMQReplicaOffline", "RabbitMQQueueDown", "RabbitMQNoPublisherConfirms")
	// The node and its replicas are missing until the node has rejoined with an empty data directory.
	dataLost = checker.MayFire("RabbitMQNodeDown", "RabbitMQQueueUnderReplicated", "RabbitMQReplicaOffline")
)

// These are the values of Overlap.Group. Each names a resource that only one fault can use at a time.
const (
	usesNetwork  = "the packet filters"
	usesBalancer = "the load balancer"
)

// networkOverlap describes how the faults that degrade the network are combined with other faults: only one
// of them is in effect at a time, for 5 to 20 seconds.
var networkOverlap = Overlap{Group: usesNetwork, Shortest: 5 * time.Second, Longest: 20 * time.Second}

// processFaults kill, freeze or restart processes.
var processFaults = []Fault{
	{
		Name:        "follower-stopped",
		Description: "A follower of the queue is stopped (SIGTERM). The load balancer must route around it.",
		Expect:      ExpectWithin(5*time.Second, 10*time.Second).ServingApplications().Sparing(checker.QueueNode),
		Alerts:      nodeDown,
		NoRepairs:   true,
		Requires:    needsNodes(3),
		Inject:      on(follower, stop),
		Check:       CheckRoutedAround,
	},
	{
		Name:        "leader-killed",
		Description: "The queue's leader is killed (SIGKILL). The load balancer must route around it.",
		Expect:      ExpectWithin(5*time.Second, 10*time.Second).ServingApplications(),
		Alerts:      nodeDown,
		Inject:      on(leader, kill),
		Check:       CheckRoutedAround,
	},
	{
		Name:        "follower-killed",
		Description: "A follower of the queue is killed (SIGKILL).",
		Expect:      ExpectWithin(5*time.Second, 10*time.Second).ServingApplications().Sparing(checker.QueueNode),
		Alerts:      nodeDown,
		Inject:      on(follower, kill),
	},
	{
		Name:        "load-balancer-killed",
		Description: "HAProxy is killed (SIGKILL). Clients that connect directly to the nodes keep working.",
		Expect:      expectDirectClientsWork,
		Alerts:      checker.MustFire("RabbitMQLoadBalancerDown", checker.Soon),
		Overlap: Overlap{
			Group: usesBalancer, Shortest: time.Second, Longest: 10 * time.Second,
			WithoutRestart: "load-balancer-paused",
		},
		Inject: on(loadBalancer, kill),
	},
	{
		Name:        "leader-killed-without-dns",
		Description: "The leader is killed, and DNS lookups of its name from the other nodes get no response.",
		Hold:        20 * time.Second,
		Expect:      ExpectWithin(5*time.Second, 10*time.Second),
		Alerts:      nodeDown,
		Requires:    needsNodesAndTools(3),
		Inject:      on(leader, killWithoutDNS),
	},
	{
		Name:        "leader-stopped",
		Description: "The leader's container is stopped gracefully (SIGTERM), so the node drains and shuts down.",
		Expect:      ExpectWithin(5*time.Second, 10*time.Second).ServingApplications(),
		Alerts:      nodeDown,
		NoRepairs:   true,
		Inject:      on(leader, stop),
	},
	{
		Name:        "leader-paused",
		Description: "All processes of the leader are paused. Its connections stay open but unresponsive.",
		Hold:        12 * time.Second,
		Expect:      ExpectWithin(15*time.Second, 20*time.Second).ServingApplications().WhileUnresponsive(),
		Alerts:      nodeDown.Allowing("RabbitMQNetworkPartition"),
		NoRepairs:   true,
		Inject:      on(leader, pause),
	},
	Fault{
		Name:        "app-stopped",
		Description: "RabbitMQ is stopped on the leader (rabbitmqctl stop_app). Its Erlang VM keeps running.",
		Expect:      ExpectWithin(5*time.Second, 10*time.Second).ServingApplications(),
		Alerts:      nodeDown,
		NoRepairs:   true,
	}.withChange(leader, appStopped),
	{
		Name:        "majority-killed",
		Description: "A majority of the queue's replicas is killed. Without a quorum, no message may be confirmed.",
		Expect:      expectNoConfirms,
		Alerts:      majorityDown,
		Requires:    needsNodes(3),
		Inject:      on(majority, kill),
	},
	{
		Name:        "all-nodes-killed",
		Description: "All nodes are killed at once, as in a power failure.",
		Expect:      expectNoConfirms,
		Alerts:      allNodesDown,
		Inject:      on(allNodes, kill),
	},
	{
		Name: "rolling-restart",
		Description: "Every node is restarted gracefully, one at a time, each after the previous node has " +
			"recovered.",
		Expect:       ExpectWithin(5*time.Second, 10*time.Second).ServingApplications(),
		StaysHealthy: true,
		NoRepairs:    true,
		Requires:     needsNodes(3),
		Inject:       on(allNodes, restart),
	},
	Fault{
		Name: "raft-chaos",
		Description: "RabbitMQ's built-in chaos testing makes each node kill or restart some of the Raft " +
			"processes of its quorum queues every few seconds.",
		Hold: 30 * time.Second,
		// Queues briefly lose leaders and replicas, and some chaos events make one node flood another.
		Alerts: checker.MayFire("RabbitMQQueueWithoutLeader", "RabbitMQReplicaOffline", "RabbitMQNetworkPartition",
			"RabbitMQNoPublisherConfirms", "RabbitMQFrequentLeaderElections", "RabbitMQRepairBudgetExhausted"),
		StaysHealthy: true,
		Requires:     needsRaftChaos,
	}.withChange(allNodes, raftChaos),
}

// networkFaults partition or degrade the network between the nodes.
var networkFaults = []Fault{
	{
		Name: "leader-partitioned",
		Description: "The leader is partitioned from its peers. The load balancer can still reach it, and must " +
			"route around it.",
		Hold:      15 * time.Second,
		Expect:    ExpectWithin(20*time.Second, 30*time.Second).ServingApplications().WhileUnresponsive(),
		Alerts:    partitioned.Allowing("RabbitMQNoPublisherConfirms"),
		NoRepairs: true,
		Requires:  needsNodesAndTools(3),
		Inject:    on(leader, isolate),
		Check:     CheckRoutedAround,
	},
	{
		Name:        "follower-partitioned",
		Description: "A follower is partitioned from its peers. Clients and the load balancer can still reach it.",
		Hold:        15 * time.Second,
		Expect:      ExpectWithin(20*time.Second, 30*time.Second).ServingApplications().WhileUnresponsive(),
		Alerts:      partitioned,
		NoRepairs:   true,
		Requires:    needsNodesAndTools(3),
		Inject:      on(follower, isolate),
	},
	{
		Name:        "pair-partitioned",
		Description: "The first two nodes are partitioned from each other. The other nodes can still reach both.",
		Hold:        15 * time.Second,
		Expect:      ExpectWithin(20*time.Second, 30*time.Second).WhileUnresponsive(),
		Alerts:      partitioned,
		NoRepairs:   true,
		Requires:    needsNodesAndTools(3),
		Inject:      partitionPair,
	},
	{
		Name:        "majorities-ring",
		Description: "Every node can reach a majority, but no two nodes reach the same majority.",
		Hold:        15 * time.Second,
		Expect:      ExpectWithin(30*time.Second, 45*time.Second).WhileUnresponsive(),
		Alerts:      partitioned,
		NoRepairs:   true,
		Requires:    needsNodesAndTools(minRingNodes),
		Inject:      partitionRing,
	},
	{
		Name:        "leader-partitioned-one-way",
		Description: "All packets from the leader to its peers are dropped. It still receives their packets.",
		Hold:        15 * time.Second,
		Expect:      ExpectWithin(20*time.Second, 30*time.Second).WhileUnresponsive(),
		Alerts:      partitioned,
		NoRepairs:   true,
		Requires:    needsNodesAndTools(3),
		Inject:      on(leader, dropOutgoing),
	},
	{
		Name: "leader-partitioned-from-load-balancer",
		Description: "The leader and the load balancer are partitioned from each other. The nodes can still " +
			"reach each other.",
		Hold:         10 * time.Second,
		Expect:       ExpectWithin(5*time.Second, 10*time.Second).Sparing(checker.AllNodes).WhileUnresponsive(),
		Alerts:       checker.MustFire("RabbitMQBackendServerDown", checker.AfterRestart),
		StaysHealthy: true,
		NoRepairs:    true,
		Requires:     needsNodesAndTools(2),
		Inject:       on(leader, partitionFromLoadBalancer),
	},
	{
		Name:         "packets-delayed",
		Description:  "A round trip between any two nodes takes 200 ms.",
		Hold:         10 * time.Second,
		Expect:       ExpectWithin(10*time.Second, 15*time.Second),
		StaysHealthy: true,
		Overlap:      networkOverlap,
		NoRepairs:    true,
		Requires:     needsNodesAndTools(2),
		Inject:       delayPackets(100 * time.Millisecond).inject,
	},
	{
		Name:         "packets-dropped",
		Description:  "One in ten packets between any two nodes is lost.",
		Hold:         10 * time.Second,
		Expect:       ExpectWithin(15*time.Second, 20*time.Second),
		Alerts:       mayLookPartitioned,
		StaysHealthy: true,
		Overlap:      networkOverlap,
		NoRepairs:    true,
		Requires:     needsNodesAndTools(2),
		Inject:       dropPackets(10).inject,
	},
	{
		Name:         "leader-link-flapping",
		Description:  "The leader is partitioned from its peers for three seconds out of every six.",
		Hold:         18 * time.Second,
		Alerts:       mayLookPartitioned,
		StaysHealthy: true,
		NoRepairs:    true,
		Requires:     needsNodesAndTools(3),
		Inject:       on(leader, flapLink),
	},
}

// resourceFaults raise RabbitMQ's resource alarms.
var resourceFaults = []Fault{
	Fault{
		Name:        "memory-alarm",
		Description: "The leader exceeds its memory watermark, which blocks publishers in the whole cluster.",
		Hold:        5 * time.Second,
		Expect:      expectNoConfirms,
		Alerts:      checker.MustFire("RabbitMQMemoryAlarm", checker.AtOnce, "RabbitMQNoPublisherConfirms"),
		NoRepairs:   true,
	}.withChange(leader, memoryAlarm),
	Fault{
		Name: "disk-alarm",
		Description: "The leader falls below its free disk space limit, which blocks publishers in the whole " +
			"cluster.",
		Hold:      5 * time.Second,
		Expect:    expectNoConfirms,
		Alerts:    checker.MustFire("RabbitMQDiskAlarm", checker.AtOnce, "RabbitMQNoPublisherConfirms"),
		NoRepairs: true,
	}.withChange(leader, diskAlarm),
}

// membershipFaults make a node lose its cluster membership or its ability to connect to its peers.
var membershipFaults = []Fault{
	Fault{
		Name:        "node-reset",
		Description: "A follower is reset (rabbitmqctl reset). It leaves the cluster, loses its data, and rejoins.",
		Expect:      ExpectWithin(5*time.Second, 10*time.Second).Sparing(checker.QueueNode),
		Alerts:      dataLost,
		Requires:    needsNodes(3),
	}.withChange(follower, nodeReset),
	Fault{
		Name:        "volume-lost",
		Description: "A follower is killed and comes back with an empty volume.",
		Expect:      ExpectWithin(5*time.Second, 10*time.Second).Sparing(checker.QueueNode),
		Alerts:      dataLost,
		Requires:    needsNodesAndTools(3),
	}.withChange(follower, volumeLost),
	Fault{
		Name:        "cookie-changed",
		Description: "The Erlang cookie of a follower is changed, so its peers reject its connections.",
		Hold:        10 * time.Second,
		Expect:      ExpectWithin(20*time.Second, 30*time.Second),
		Alerts:      partitioned,
		NoRepairs:   true,
		Requires:    needsNodes(3),
	}.withChange(follower, cookieChanged),
}

// overloadFaults simulate machines and networks that are overloaded rather than broken. Processes either
// keep running or are restarted automatically.
var overloadFaults = []Fault{
	// These faults pause processes or change clocks.
	{
		Name:         "leader-paused-100ms",
		Description:  "All processes of the leader are paused for a tenth of a second.",
		Expect:       ExpectWithin(5*time.Second, 10*time.Second).ServingApplications(),
		StaysHealthy: true,
		NoRepairs:    true,
		Inject:       on(leader, pauseFor(100*time.Millisecond)),
	},
	{
		Name: "all-nodes-paused-2s",
		Description: "All processes of all nodes are paused for two seconds, as when their virtual machine is " +
			"migrated.",
		Expect:       ExpectWithin(10*time.Second, 15*time.Second),
		StaysHealthy: true,
		NoRepairs:    true,
		Inject:       on(allNodes, pauseFor(2*time.Second)),
	},
	{
		Name:        "leader-paused-long",
		Description: "All processes of the leader are paused for two minutes, so its peers consider it down.",
		Hold:        2 * time.Minute,
		Expect:      ExpectWithin(15*time.Second, 20*time.Second).ServingApplications().WhileUnresponsive(),
		Alerts:      nodeDown.Allowing("RabbitMQNetworkPartition", "RabbitMQBackendServerDown"),
		NoRepairs:   true,
		Inject:      on(leader, pause),
	},
	{
		Name:        "minority-paused",
		Description: "All processes are paused on as many nodes as the queue can lose without losing its quorum.",
		Hold:        12 * time.Second,
		Expect:      ExpectWithin(15*time.Second, 20*time.Second).ServingApplications().WhileUnresponsive(),
		// This fault pauses two of five nodes. An application's queue with three replicas may have two of them on
		// those nodes, and then has no leader.
		Alerts: nodeDown.Allowing("RabbitMQNetworkPartition", "RabbitMQBackendServerDown",
			"RabbitMQQueueWithoutLeader"),
		NoRepairs: true,
		Requires:  needsNodes(5),
		Inject:    on(minority, pause),
	},
	{
		Name: "majority-paused",
		Description: "All processes are paused on a majority of the nodes. Without a quorum, no message may be " +
			"confirmed.",
		Hold:      12 * time.Second,
		Expect:    expectNoConfirms,
		Alerts:    majorityPaused,
		NoRepairs: true,
		Requires:  needsNodes(3),
		Inject:    on(majority, pause),
	},
	{
		Name:        "majority-paused-long",
		Description: "All processes are paused on a majority of the nodes for two minutes.",
		Hold:        2 * time.Minute,
		Expect:      expectNoConfirms,
		Alerts:      majorityPaused,
		NoRepairs:   true,
		Requires:    needsNodes(3),
		Inject:      on(majority, pause),
	},
	Fault{
		Name:        "clock-skewed",
		Description: "The clock of a follower is an hour ahead. The node is restarted before and after.",
		Hold:        20 * time.Second,
		Expect:      checker.Expectation{Spares: checker.QueueNode},
		// The node's agent reports the machine's real time, so the alerts do not see the fake clock.
		Alerts:       checker.MayFire("RabbitMQNodeDown"),
		StaysHealthy: true,
		Requires:     needsFakeClock,
	}.withChange(follower, clockSkew.toNodeChange()),
	Fault{
		Name: "clock-drifting",
		Description: "The clock of a follower loses six seconds a minute. The node is restarted before and " +
			"after.",
		Hold:         30 * time.Second,
		Expect:       checker.Expectation{Spares: checker.QueueNode},
		Alerts:       checker.MayFire("RabbitMQNodeDown"),
		StaysHealthy: true,
		Requires:     needsFakeClock,
	}.withChange(follower, clockDrift.toNodeChange()),

	// These faults leave too little CPU time or memory.
	{
		Name:         "leader-cpu-throttled",
		Description:  "The leader's container is limited to a tenth of one CPU.",
		Hold:         20 * time.Second,
		Alerts:       mayLookDead,
		StaysHealthy: true,
		NoRepairs:    true,
		Inject:       on(leader, throttle),
	},
	{
		Name:        "all-nodes-cpu-throttled",
		Description: "The container of each node is limited to a tenth of one CPU.",
		Hold:        20 * time.Second,
		Alerts: mayLookDead.Allowing("RabbitMQNoBackendServers", "RabbitMQNoMajority",
			"RabbitMQNoPublisherConfirms", "RabbitMQVirtualAddressDown"),
		StaysHealthy: true,
		NoRepairs:    true,
		Inject:       on(allNodes, throttle),
	},
	{
		Name:        "leader-oom-killed",
		Description: "The leader exceeds its container's memory limit, and the kernel kills it.",
		Expect:      ExpectWithin(5*time.Second, 10*time.Second).WithSlowOnset(), // The node stalls first.
		Alerts:      checker.MayFire("RabbitMQNodeDown", "RabbitMQMemoryAlarm"),
		Requires:    needsMemoryLimit,
		Inject:      on(leader, runOutOfMemory),
	},

	// These faults degrade the network in other ways.
	{
		Name:         "packets-duplicated",
		Description:  "One in ten packets between any two nodes arrives twice.",
		Hold:         10 * time.Second,
		Expect:       ExpectWithin(10*time.Second, 15*time.Second),
		StaysHealthy: true,
		Overlap:      networkOverlap,
		Requires:     needsNodesAndTools(2),
		Inject:       duplicatePackets(10).inject,
	},
	{
		Name:         "packets-reordered",
		Description:  "One in four packets between any two nodes is overtaken by later packets.",
		Hold:         10 * time.Second,
		Expect:       ExpectWithin(10*time.Second, 15*time.Second),
		Alerts:       mayLookPartitioned,
		StaysHealthy: true,
		Overlap:      networkOverlap,
		Requires:     needsNodesAndTools(2),
		Inject:       reorderPackets(25).inject,
	},
	{
		Name:         "packets-corrupted",
		Description:  "One in twenty packets between any two nodes arrives with a flipped bit.",
		Hold:         10 * time.Second,
		Expect:       ExpectWithin(15*time.Second, 20*time.Second),
		Alerts:       mayLookPartitioned,
		StaysHealthy: true,
		Requires:     needsNodesAndTools(2),
		Inject:       corruptPackets(5).inject,
	},
	{
		Name:         "bandwidth-limited",
		Description:  "The bandwidth between any two nodes is limited to 256 KiB per second.",
		Hold:         20 * time.Second,
		Alerts:       mayLookPartitioned.Allowing("RabbitMQBackendServerDown", "RabbitMQNoPublisherConfirms"),
		StaysHealthy: true,
		Requires:     needsNodesAndTools(2),
		Inject:       limitBandwidth(256).inject,
	},

	// These faults disturb the load balancer without killing it.
	{
		Name:        "load-balancer-paused",
		Description: "HAProxy is paused. Its connections stay open but unresponsive.",
		Hold:        12 * time.Second,
		Expect:      expectDirectClientsWork,
		Alerts:      checker.MustFire("RabbitMQLoadBalancerDown", checker.Soon),
		Overlap:     Overlap{Group: usesBalancer, Shortest: time.Second, Longest: 10 * time.Second},
		Inject:      on(loadBalancer, pause),
	},
	{
		Name:         "load-balancer-cpu-throttled",
		Description:  "HAProxy is limited to a tenth of one CPU.",
		Hold:         12 * time.Second,
		Expect:       expectDirectClientsWork,
		Alerts:       checker.MayFire("RabbitMQLoadBalancerDown", "RabbitMQBackendServerDown"),
		StaysHealthy: true,
		Inject:       on(loadBalancer, throttle),
	},
	{
		Name:         "load-balancer-reloading",
		Description:  "HAProxy reloads its configuration every two seconds.",
		Hold:         20 * time.Second,
		Expect:       expectDirectClientsWork,
		Alerts:       checker.MayFire("RabbitMQLoadBalancerDown"),
		StaysHealthy: true,
		Overlap:      Overlap{Group: usesBalancer, Shortest: 5 * time.Second, Longest: 15 * time.Second},
		Inject:       reloadLoadBalancer,
	},
}

// damageFaults leave a node running although it cannot serve its clients. The test does not heal them.
var damageFaults = []Fault{
	{
		Name: "vhost-crashed",
		Description: "The virtual host stops on a follower, as it does after repeated crashes, so that node " +
			"refuses its clients.",
		Expect: expectProcessRestarted,
		Alerts: damagedNode.Allowing("RabbitMQVHostStopped"),
		Inject: crashVHost,
		change: vhostCrashed,
	},
	{
		Name: "replica-crashed",
		Description: "A follower of the queue crashes until RabbitMQ no longer restarts it, so the consumers " +
			"on its node receive nothing.",
		Expect:     expectProcessRestarted,
		Alerts:     damagedNode,
		QuorumOnly: true,
		Inject:     crashReplicas(follower),
		change:     replicaCrashed,
	},
	{
		Name:        "all-replicas-crashed",
		Description: "All replicas of the queue crash until RabbitMQ no longer restarts them.",
		Expect:      expectProcessRestarted,
		Alerts:      damagedNode.Allowing("RabbitMQQueueWithoutLeader"),
		QuorumOnly:  true,
		Inject:      crashReplicas(allNodes),
		change:      replicaCrashed,
	},
	Fault{
		Name:        "raft-system-stopped",
		Description: "The leader keeps running without any of its quorum queues, as it does after a disk error.",
		Expect:      expectNodeRestarted,
		Alerts:      damagedNode,
	}.withChange(leader, raftSystemStopped),
	Fault{
		Name:        "vm-frozen",
		Description: "The leader's Erlang VM is frozen (SIGSTOP), while its container keeps running.",
		Hold:        2 * time.Minute,
		Expect: checker.Expectation{
			MaxOutage:      ExpectWithin(15*time.Second, 20*time.Second).MaxOutage,
			Unresponsive:   true,
			RepairedWithin: 3 * time.Minute, PlusBoot: true,
		},
		Alerts:   damagedNode,
		Requires: needsNodes(3),
	}.withChange(leader, vmFrozen),
}

// storageFaults are the disk faults. They do not set Requires, because the function Storage adds the
// requirements that they have in common.
var storageFaults = []Fault{
	{
		Name:        "leader-power-lost",
		Description: "The leader's machine loses power, and the leader's unsynced writes are lost.",
		// The limits are longer than for "leader-killed", because the leader's disk hangs from the moment that
		// its power is cut until the node is killed.
		Expect: ExpectWithin(15*time.Second, 20*time.Second),
		Alerts: nodeDown,
		Inject: on(leader, damageDisks("cut the power of %s", losePower)),
	},
	{
		Name:        "majority-power-lost",
		Description: "A majority of the machines lose power at once, and their unsynced writes are lost.",
		Expect:      expectUnsyncedLost,
		Alerts:      majorityDown,
		Inject:      on(majority, damageDisks("cut the power of %s", losePower)),
	},
	{
		Name:        "all-nodes-power-lost",
		Description: "All machines lose power at once, and their unsynced writes are lost.",
		Expect:      expectUnsyncedLost,
		Alerts:      allNodesDown,
		Inject:      on(allNodes, damageDisks("cut the power of %s", losePower)),
	},
	{
		Name: "leader-write-torn",
		Description: "The leader's machine loses power in the middle of a write, so only half of it reaches the " +
			"write-ahead log.",
		Expect: ExpectWithin(15*time.Second, 20*time.Second),
		Alerts: nodeDown,
		Inject: on(leader, damageDisks("tore a write on %s", tearWrite)),
	},
	{
		Name:        "all-nodes-write-torn",
		Description: "All machines lose power, each in the middle of a write to its write-ahead log.",
		Expect:      expectUnsyncedLost,
		Alerts:      allNodesDown,
		Inject:      on(allNodes, damageDisks("tore a write on each of %s", tearWrite)),
	},
	{
		Name:        "wal-corrupted",
		Description: "A follower is killed, a bit in its write-ahead log is flipped, and it is restarted.",
		Expect:      ExpectWithin(5*time.Second, 10*time.Second).Sparing(checker.QueueNode),
		Alerts:      badDiskUnnoticed,
		Inject:      on(follower, damageDisks("flipped a bit in the write-ahead log of %s", flipWAL)),
	},
	{
		Name:        "segment-corrupted",
		Description: "A follower is killed, a bit in a segment file of a queue is flipped, and it is restarted.",
		Expect:      ExpectWithin(5*time.Second, 10*time.Second).Sparing(checker.QueueNode).WithStoppedReplica(),
		Alerts:      badDiskUnnoticed,
		Inject:      on(follower, damageDisks("flipped a bit in a segment file of %s", flipSegment)),
	},
	{
		Name:        "snapshot-corrupted",
		Description: "A follower is killed, a bit in a snapshot of a queue is flipped, and it is restarted.",
		Expect:      ExpectWithin(5*time.Second, 10*time.Second).Sparing(checker.QueueNode),
		Alerts:      badDiskUnnoticed,
		Inject:      on(follower, damageDisks("flipped a bit in a snapshot of %s", flipSnapshot)),
	},
	{
		Name:        "metadata-corrupted",
		Description: "A follower is killed, a bit in its metadata store is flipped, and it is restarted.",
		Expect:      ExpectWithin(5*time.Second, 10*time.Second).Sparing(checker.QueueNode),
		Alerts:      badDiskUnnoticed,
		Inject:      on(follower, damageDisks("flipped a bit in the metadata store of %s", flipMetadata)),
	},
	{
		Name:        "disk-fsync-delayed-10ms",
		Description: "Each sync on the leader's disk takes 10 ms longer.",
		Hold:        10 * time.Second,
		Expect:      ExpectWithin(5*time.Second, 10*time.Second),
		Inject:      on(leader, damageDisks("slowed the syncs of %s by 10 ms", slowSyncs(10*time.Millisecond))),
	},
	{
		Name:        "disk-fsync-delayed-200ms",
		Description: "Each sync on the leader's disk takes 200 ms longer.",
		Hold:        10 * time.Second,
		Expect:      ExpectWithin(5*time.Second, 10*time.Second),
		Inject:      on(leader, damageDisks("slowed the syncs of %s by 200 ms", slowSyncs(200*time.Millisecond))),
	},
	{
		Name:        "disk-fsync-delayed-2s",
		Description: "Each sync on the leader's disk takes 2 s longer.",
		Hold:        12 * time.Second,
		Expect:      ExpectWithin(10*time.Second, 15*time.Second),
		Alerts:      badDiskUnnoticed,
		Inject:      on(leader, damageDisks("slowed the syncs of %s by 2 s", slowSyncs(2*time.Second))),
	},
	{
		Name:        "disk-fsync-hanging",
		Description: "Syncs on the leader's disk hang.",
		Hold:        15 * time.Second,
		Alerts:      badDiskUnnoticed,
		Inject: on(leader, damageDisks("made the syncs of %s hang",
			impairDisk(disk.Command{Do: disk.Hang, Op: "fsync"}))),
	},
	// The next two faults must be repaired by the agents. They come before the other faults that stop a Raft
	// system, which could use up a node's repair budget.
	{
		Name:        "disk-full-then-freed",
		Description: "The leader's disk is full until its Raft system has stopped, and is then freed.",
		Expect:      expectNodeRestarted,
		Alerts:      damagedNode.Allowing("RabbitMQDiskAlarm"),
		Inject:      on(leader, fillAndFreeDisks),
	},
	{
		Name:        "all-disks-full-then-freed",
		Description: "The disks of all nodes are full until their Raft systems have stopped, and are then freed.",
		Expect:      expectNodeRestarted,
		Alerts:      damagedNode.Allowing("RabbitMQDiskAlarm").Allowing(allNodesDown.Lenient().May...),
		Inject:      on(allNodes, fillAndFreeDisks),
	},
	{
		Name:        "disk-write-failing",
		Description: "Every write to the leader's disk fails (EIO).",
		Hold:        10 * time.Second,
		Alerts:      badDisk,
		Inject: on(leader, damageDisks("made the writes of %s fail",
			impairDisk(disk.Command{Do: disk.Fail, Op: "write"}))),
	},
	{
		Name:        "disk-fsync-failing",
		Description: "Every sync of the leader's disk fails (EIO).",
		Hold:        10 * time.Second,
		Alerts:      badDisk,
		Inject: on(leader, damageDisks("made the syncs of %s fail",
			impairDisk(disk.Command{Do: disk.Fail, Op: "fsync"}))),
	},
	{
		Name:        "disk-read-failing",
		Description: "Every read from the leader's disk fails (EIO).",
		Hold:        10 * time.Second,
		Alerts:      badDisk,
		Inject: on(leader, damageDisks("made the reads of %s fail",
			impairDisk(disk.Command{Do: disk.Fail, Op: "read"}))),
	},
	{
		Name:        "disk-full",
		Description: "The leader's disk fills up, and space is freed later.",
		Hold:        15 * time.Second,
		// A node checks its free disk space every ten seconds.
		Alerts: checker.MustFire("RabbitMQDiskAlarm", checker.Soon, "RabbitMQNoPublisherConfirms").
			Allowing(badDiskUnnoticed.May...),
		Inject: on(leader, damageDisks("filled the disk of %s",
			impairDisk(disk.Command{Do: disk.Full}))),
	},
}

// harmlessFaults are not failures, so no alert may fire during them.
var harmlessFaults = []Fault{
	{
		Name:        history.Baseline,
		Description: "Nothing is done for ten minutes.",
		Hold:        10 * time.Minute,
		Expect:      ExpectWithin(5*time.Second, 10*time.Second).ServingApplications(),
		NoRepairs:   true,
		Inject:      doNothing,
	},
	{
		Name:        "leader-paused-2s",
		Description: "All processes of the leader are paused for two seconds, which must not count as a failure.",
		Hold:        30 * time.Second,
		Expect:      ExpectWithin(5*time.Second, 10*time.Second).ServingApplications(),
		NoRepairs:   true,
		Inject:      on(leader, pauseFor(2*time.Second)),
	},
}

// hostFaults affect whole hosts, in a stack that runs on several hosts.
var hostFaults = []Fault{
	{
		Name:        "host-power-lost",
		Description: "The host of the queue's leader loses power. Its processes and its network stop at once.",
		Hold:        10 * time.Second,
		Expect:      expectOnHosts(5*time.Second, 10*time.Second).WhileUnresponsive(),
		Alerts:      hostDown,
		Requires:    needsLab,
		Inject:      powerOffLeaderHost,
	},
	{
		Name:        "virtual-address-host-power-lost",
		Description: "The host that has the virtual address loses power.",
		Hold:        10 * time.Second,
		Expect:      expectOnHosts(5*time.Second, 10*time.Second).WhileUnresponsive(),
		Alerts:      checker.MustFire("RabbitMQLoadBalancerDown", checker.Soon).Allowing(hostDown.May...),
		Requires:    needsVirtualAddress,
		Inject:      powerOffVirtualAddressHost,
	},
	{
		Name:        "host-unplugged",
		Description: "The network cable of the leader's host is unplugged. Its processes keep running.",
		Hold:        15 * time.Second,
		Expect:      expectOnHosts(15*time.Second, 20*time.Second).WhileUnresponsive(),
		Alerts:      hostDown,
		NoRepairs:   true,
		Requires:    needsLab,
		Inject:      unplugHost,
	},
	{
		Name: "host-partitioned",
		Description: "The leader's host, including its load balancer, is partitioned from all other hosts. " +
			"Clients can still reach every host.",
		Hold:      isolationHold,
		Expect:    expectOnHosts(15*time.Second, 30*time.Second).WhileUnresponsive(),
		Alerts:    hostDown,
		NoRepairs: true,
		Requires:  needsHosts,
		Inject:    partitionHost,
		Check:     CheckRoutedAround,
	},
	{
		Name:        "zone-partitioned",
		Description: "All hosts in the leader's zone are partitioned from the hosts in the other zones.",
		Hold:        isolationHold,
		Expect:      expectOnHosts(15*time.Second, 30*time.Second).WhileUnresponsive(),
		Alerts:      hostDown,
		NoRepairs:   true,
		Requires:    needsZones,
		Inject:      partitionZone,
	},
	{
		Name:        "host-packets-delayed-5ms",
		Description: "Every packet between two hosts takes 5 ms longer.",
		Hold:        10 * time.Second,
		Expect:      expectOnHosts(5*time.Second, 5*time.Second),
		Requires:    needsHosts,
		Inject:      delayHosts(5 * time.Millisecond),
	},
	{
		Name:        "host-packets-delayed-50ms",
		Description: "Every packet between two hosts takes 50 ms longer.",
		Hold:        10 * time.Second,
		Expect:      expectOnHosts(10*time.Second, 10*time.Second),
		Requires:    needsHosts,
		Inject:      delayHosts(50 * time.Millisecond),
	},
	{
		Name:        "engine-restarted",
		Description: "The Docker engine of the leader's host is restarted while its containers are running.",
		Expect:      expectOnHosts(15*time.Second, 20*time.Second),
		// The engine is back before any alert is due.
		Alerts:   checker.MayFire(hostDown.May...),
		Requires: needsLab,
		Inject:   restartEngine,
	},
}

// plannedNodeFaults are used only in plans, which are random schedules of overlapping faults and are
// unrelated to internal/plan. The plan chooses the affected node at random.
var plannedNodeFaults = []Fault{
	{
		Name: "node-killed",
		Overlap: Overlap{
			OnNode: true, Shortest: 2 * time.Second, Longest: 20 * time.Second, WithoutRestart: "node-paused",
		},
		Inject: on(plannedNode, kill),
	},
	{
		Name:    "node-paused",
		Overlap: Overlap{OnNode: true, Shortest: time.Second, Longest: 25 * time.Second},
		Inject:  on(plannedNode, pause),
	},
	{
		Name:    "node-cpu-throttled",
		Overlap: Overlap{OnNode: true, Shortest: 5 * time.Second, Longest: 20 * time.Second},
		Inject:  on(plannedNode, throttle),
	},
	{
		Name: "node-oom-killed",
		Overlap: Overlap{OnNode: true, Shortest: time.Second, Longest: 2 * time.Second,
			WithoutRestart: "node-cpu-throttled"},
		Requires: needsMemoryLimit,
		Inject:   on(plannedNode, runOutOfMemory),
	},
	{
		Name:     "node-partitioned",
		Overlap:  Overlap{OnNode: true, Group: usesNetwork, Shortest: 5 * time.Second, Longest: 25 * time.Second},
		Requires: needsNodesAndTools(3),
		Inject:   on(plannedNode, isolate),
	},
}

// Restart returns a fault that restarts the leader gracefully, which is used to measure the machine's
// speed. Injecting the fault takes as long as one node needs to come back with all its replicas.
func Restart() Fault {
	return Fault{
		Name:        "node-restarted",
		Description: "The leader is restarted gracefully, to measure how fast the machine is.",
		Inject:      on(leader, restart),
	}
}
