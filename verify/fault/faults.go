package fault

import (
	"time"

	"warren/verify/checker"
	"warren/verify/fault/disk"
	"warren/verify/history"
)

// This file has all faults, each as one value.

// expectWithin promises that some path confirms again after anyPath at most. The load balancer, and a client
// that knows all nodes, may take as long as balanced. The numbers are for nodes that notice each other's
// failure fast, as they do by default, and leave some room. A slow machine gets more: see checker.Limit.
func expectWithin(anyPath, balanced time.Duration) checker.Expectation {
	return checker.Expectation{MaxOutage: map[string]time.Duration{
		"": anyPath, history.AnyNode: balanced, history.LoadBalancer: balanced,
	}}
}

// expectDirect is for faults of the load balancer: clients that know the nodes go on without it.
var expectDirect = checker.Expectation{MaxOutage: map[string]time.Duration{history.AnyNode: 5 * time.Second}}.
	Sparing(checker.AllNodes)

// expectNoConfirms promises that nothing is confirmed.
var expectNoConfirms = checker.Expectation{NoConfirms: true}

// expectUnsyncedLost is expectNoConfirms where most nodes lose what they have not synced.
var expectUnsyncedLost = checker.Expectation{NoConfirms: true, UnsyncedLost: true}

// expectOnHosts promises that clients that know several endpoints have confirms again after several at most,
// and those that know the virtual address only after one.
func expectOnHosts(several, one time.Duration) checker.Expectation {
	return checker.Expectation{MaxOutage: map[string]time.Duration{
		history.AnyNode: several, history.LoadBalancer: several, history.VirtualAddress: one,
	}}
}

// The alerts that several faults have in common.
var (
	nodeDown    = checker.MustFire("NodeDown", checker.AfterRestart)
	partitioned = checker.MustFire("NodesSeparated", checker.Soon, "ServerDown")
	// A link that comes and goes, or loses packets, may be seen cut.
	mayLookPartitioned = checker.MayFire("NodesSeparated")
	// A node that gets too little time may look dead to others.
	mayLookDead = checker.MayFire("NodeDown", "NodesSeparated", "ServerDown")

	noMajority = checker.MustFire("NoMajority", checker.Soon, "NodeDown", "QueueDown").
			And("NoServers", checker.Soon)
	allGone      = noMajority.Allowing("QueueWithoutLeader")
	majorityGone = noMajority.Allowing("NothingConfirmed", "ServerDown").
			And("QueueWithoutLeader", checker.AfterTwoPolls)
	majorityFrozen = noMajority.Allowing("NothingConfirmed", "ServerDown", "QueueWithoutLeader")

	// A node whose disk fails ends, or stays up without its queues until it is restarted. docs/storage.md says
	// which faults do what.
	badDisk = checker.AlertExpectation{
		Must: []checker.RequiredAlert{
			{Alert: "NodeDown", Or: []string{"ServerDown"}, Within: checker.AfterRestart},
			{Alert: "ReplicasOffline", Or: []string{"NodeDown"}, Within: checker.AfterRestartPolled},
		},
	}
	// The other nodes do without a slow disk, and a node that has started may not have noticed a flipped bit.
	badDiskUnnoticed = badDisk.Lenient()
	// The nodes of a host are seen down from the other hosts. If the host is only cut off and has a Prometheus,
	// that Prometheus sees the other hosts down.
	hostGone = nodeDown.Allowing("NodeDown", "NodesSeparated", "NoMajority", "LoadBalancerDown", "NoServers",
		"VirtualAddressDown", "ServerDown", "NothingConfirmed", "QueueWithoutLeader", "PrometheusDown",
		"AlertmanagerDown")
	// The node and its replicas are missing for as long as it takes to come back with nothing.
	dataGone = checker.MayFire("NodeDown", "TooFewReplicas", "ReplicasOffline")
)

// The groups of faults that exclude each other in a plan, by what they use.
const (
	usesNetwork  = "the filters of packets"
	usesBalancer = "the load balancer"
)

var networkOverlap = Overlap{Group: usesNetwork, Shortest: 5 * time.Second, Longest: 20 * time.Second}

// processFaults are those in which processes end, freeze or restart.
var processFaults = []Fault{
	{
		Name:        "leader-killed",
		Description: "The node that leads the queue is killed (SIGKILL).",
		Expect:      expectWithin(5*time.Second, 10*time.Second),
		Alerts:      nodeDown,
		Inject:      on(leader, kill),
	},
	{
		Name:        "follower-killed",
		Description: "A node that follows in the queue is killed (SIGKILL).",
		Expect:      expectWithin(5*time.Second, 10*time.Second).Sparing(checker.QueueNode),
		Alerts:      nodeDown,
		Inject:      on(follower, kill),
	},
	{
		Name:        "load-balancer-killed",
		Description: "HAProxy is killed (SIGKILL); clients that know the nodes go on.",
		Expect:      expectDirect,
		Alerts:      checker.MustFire("LoadBalancerDown", checker.Soon),
		Overlap: Overlap{
			Group: usesBalancer, Shortest: time.Second, Longest: 10 * time.Second, Gentler: "load-balancer-paused",
		},
		Inject: on(loadBalancer, kill),
	},
	{
		Name:        "leader-killed-without-dns",
		Description: "The leader is killed, and no name server answers the other nodes about it.",
		Hold:        20 * time.Second,
		Expect:      expectWithin(5*time.Second, 10*time.Second),
		Alerts:      nodeDown,
		Requires:    needsNodesAndTools(3),
		Inject:      on(leader, killWithoutDNS),
	},
	{
		Name:        "leader-stopped",
		Description: "The leader's container is stopped as an operator would (SIGTERM): it drains and leaves.",
		Expect:      expectWithin(5*time.Second, 10*time.Second),
		Alerts:      nodeDown,
		Inject:      on(leader, stop),
	},
	{
		Name:        "leader-paused",
		Description: "All processes of the leader freeze; its connections stay open and silent.",
		Hold:        12 * time.Second,
		Expect:      expectWithin(15*time.Second, 20*time.Second),
		Alerts:      nodeDown.Allowing("NodesSeparated"),
		Inject:      on(leader, pause),
	},
	Fault{
		Name:        "app-stopped",
		Description: "RabbitMQ is stopped on the leader (rabbitmqctl stop_app); its Erlang node stays.",
		Expect:      expectWithin(5*time.Second, 10*time.Second),
		Alerts:      nodeDown,
	}.inside(leader, appStopped),
	{
		Name:        "two-nodes-killed",
		Description: "A majority of the queue's replicas is killed: without a quorum nothing may be confirmed.",
		Expect:      expectNoConfirms,
		Alerts:      majorityGone,
		Requires:    needsNodes(3),
		Inject:      on(majority, kill),
	},
	{
		Name:        "all-nodes-killed",
		Description: "All nodes are killed at once, as by a power loss.",
		Expect:      expectNoConfirms,
		Alerts:      allGone,
		Inject:      on(everyone, kill),
	},
	{
		Name:         "rolling-restart",
		Description:  "Every node is restarted gracefully, one after the other, each when the last is back.",
		Expect:       expectWithin(5*time.Second, 10*time.Second),
		StaysHealthy: true,
		Requires:     needsNodes(3),
		Inject:       on(everyone, restart),
	},
	Fault{
		Name: "raft-chaos",
		Description: "RabbitMQ's own chaos: each node kills or restarts some of the Raft processes of its " +
			"quorum queues every few seconds.",
		Hold: 30 * time.Second,
		// Queues lose leaders and replicas for moments, and nodes are flooded by others.
		Alerts: checker.MayFire("QueueWithoutLeader", "ReplicasOffline", "NodesSeparated", "NothingConfirmed",
			"ElectionsRepeat"),
		StaysHealthy: true,
		Requires:     needsRaftChaos,
	}.inside(everyone, raftChaos),
}

// networkFaults are those in which networks split or get bad.
var networkFaults = []Fault{
	{
		Name:        "leader-isolated",
		Description: "The leader is cut off from its peers; clients and load balancer still reach it.",
		Hold:        15 * time.Second,
		Expect:      expectWithin(20*time.Second, 30*time.Second),
		Alerts:      partitioned.Allowing("NothingConfirmed"),
		Requires:    needsNodesAndTools(3),
		Inject:      on(leader, isolate),
	},
	{
		Name:        "follower-isolated",
		Description: "A follower is cut off from its peers; clients and load balancer still reach it.",
		Hold:        15 * time.Second,
		Expect:      expectWithin(20*time.Second, 30*time.Second),
		Alerts:      partitioned,
		Requires:    needsNodesAndTools(3),
		Inject:      on(follower, isolate),
	},
	{
		Name:        "pair-cut",
		Description: "The first two nodes are cut off from each other; the others see both.",
		Hold:        15 * time.Second,
		Expect:      expectWithin(20*time.Second, 30*time.Second),
		Alerts:      partitioned,
		Requires:    needsNodesAndTools(3),
		Inject:      cutPair,
	},
	{
		Name:        "majorities-ring",
		Description: "Every node sees a majority, and no two see the same one.",
		Hold:        15 * time.Second,
		Expect:      expectWithin(30*time.Second, 45*time.Second),
		Alerts:      partitioned,
		Requires:    needsNodesAndTools(minimumRing),
		Inject:      cutRing,
	},
	{
		Name:        "one-way-loss",
		Description: "All that the leader sends to its peers is lost; it still hears them.",
		Hold:        15 * time.Second,
		Expect:      expectWithin(20*time.Second, 30*time.Second),
		Alerts:      partitioned,
		Requires:    needsNodesAndTools(3),
		Inject:      on(leader, loseOneWay),
	},
	{
		Name:         "cut-from-load-balancer",
		Description:  "The leader and the load balancer are cut off from each other; the nodes see each other.",
		Hold:         10 * time.Second,
		Expect:       expectWithin(5*time.Second, 10*time.Second).Sparing(checker.AllNodes),
		Alerts:       checker.MustFire("ServerDown", checker.AfterRestart),
		StaysHealthy: true,
		Requires:     needsNodesAndTools(2),
		Inject:       on(leader, cutFromLoadBalancer),
	},
	{
		Name:         "slow-network",
		Description:  "A round trip between any two nodes takes 200 ms.",
		Hold:         10 * time.Second,
		Expect:       expectWithin(10*time.Second, 15*time.Second),
		StaysHealthy: true,
		Overlap:      networkOverlap,
		Requires:     needsNodesAndTools(2),
		Inject:       delayPackets(100 * time.Millisecond).inject,
	},
	{
		Name:         "packet-loss",
		Description:  "One in ten packets between any two nodes is lost.",
		Hold:         10 * time.Second,
		Expect:       expectWithin(15*time.Second, 20*time.Second),
		Alerts:       mayLookPartitioned,
		StaysHealthy: true,
		Overlap:      networkOverlap,
		Requires:     needsNodesAndTools(2),
		Inject:       losePackets(10).inject,
	},
	{
		Name:         "flapping-link",
		Description:  "The leader is cut off from its peers for three seconds of every six.",
		Hold:         18 * time.Second,
		Alerts:       mayLookPartitioned,
		StaysHealthy: true,
		Requires:     needsNodesAndTools(3),
		Inject:       on(leader, flapLink),
	},
}

// resourceFaults are those in which resources run out.
var resourceFaults = []Fault{
	Fault{
		Name:        "memory-alarm",
		Description: "The leader uses more memory than it may: publishers are blocked in the whole cluster.",
		Hold:        5 * time.Second,
		Expect:      expectNoConfirms,
		Alerts:      checker.MustFire("MemoryAlarm", checker.AtOnce, "NothingConfirmed"),
	}.inside(leader, memoryAlarm),
	Fault{
		Name:        "disk-alarm",
		Description: "The leader has less disk free than it must: publishers are blocked in the whole cluster.",
		Hold:        5 * time.Second,
		Expect:      expectNoConfirms,
		Alerts:      checker.MustFire("DiskAlarm", checker.AtOnce, "NothingConfirmed"),
	}.inside(leader, diskAlarm),
}

// membershipFaults are those in which a node loses its place in the cluster.
var membershipFaults = []Fault{
	Fault{
		Name: "node-reset",
		Description: "A follower is reset (rabbitmqctl reset): it leaves the cluster with nothing, and " +
			"joins again.",
		Expect:   expectWithin(5*time.Second, 10*time.Second).Sparing(checker.QueueNode),
		Alerts:   dataGone,
		Requires: needsNodes(3),
	}.inside(follower, nodeReset),
	Fault{
		Name:        "volume-lost",
		Description: "A follower is killed and comes back with an empty volume.",
		Expect:      expectWithin(5*time.Second, 10*time.Second).Sparing(checker.QueueNode),
		Alerts:      dataGone,
		Requires:    needsNodesAndTools(3),
	}.inside(follower, volumeLost),
	Fault{
		Name:        "cookie-changed",
		Description: "The Erlang cookie of a follower is changed: its peers refuse it.",
		Hold:        10 * time.Second,
		Expect:      expectWithin(20*time.Second, 30*time.Second),
		Alerts:      partitioned,
		Requires:    needsNodes(3),
	}.inside(follower, cookieChanged),
}

// overloadFaults are those of machines and networks that are overloaded rather than broken. Nothing dies, or
// it comes back by itself.
var overloadFaults = []Fault{
	// Time stands still.
	{
		Name:         "leader-blinks",
		Description:  "All processes of the leader freeze for a tenth of a second.",
		Expect:       expectWithin(5*time.Second, 10*time.Second),
		StaysHealthy: true,
		Inject:       on(leader, pauseFor(100*time.Millisecond)),
	},
	{
		Name:         "everyone-blinks",
		Description:  "All processes of all nodes freeze for two seconds, as when their machine is moved.",
		Expect:       expectWithin(10*time.Second, 15*time.Second),
		StaysHealthy: true,
		Inject:       on(everyone, pauseFor(2*time.Second)),
	},
	{
		Name:        "leader-paused-long",
		Description: "All processes of the leader freeze for two minutes: its peers give it up.",
		Hold:        2 * time.Minute,
		Expect:      expectWithin(15*time.Second, 20*time.Second),
		Alerts:      nodeDown.Allowing("NodesSeparated", "ServerDown"),
		Inject:      on(leader, pause),
	},
	{
		Name:        "minority-paused",
		Description: "All processes of as many nodes freeze as the queue can do without.",
		Hold:        12 * time.Second,
		Expect:      expectWithin(15*time.Second, 20*time.Second),
		// Two of five nodes may be the majority of an application's queue with three replicas.
		Alerts:   nodeDown.Allowing("NodesSeparated", "ServerDown", "QueueWithoutLeader"),
		Requires: needsNodes(5),
		Inject:   on(minority, pause),
	},
	{
		Name:        "majority-paused",
		Description: "All processes of a majority freeze: without a quorum nothing may be confirmed.",
		Hold:        12 * time.Second,
		Expect:      expectNoConfirms,
		Alerts:      majorityFrozen,
		Requires:    needsNodes(3),
		Inject:      on(majority, pause),
	},
	{
		Name:        "majority-paused-long",
		Description: "All processes of a majority freeze for two minutes.",
		Hold:        2 * time.Minute,
		Expect:      expectNoConfirms,
		Alerts:      majorityFrozen,
		Requires:    needsNodes(3),
		Inject:      on(majority, pause),
	},
	Fault{
		Name:        "clock-jumped",
		Description: "The clock of a follower is an hour ahead. The node is restarted before and after.",
		Hold:        20 * time.Second,
		Expect:      checker.Expectation{Spares: checker.QueueNode},
		// The node's agent tells the alerts its machine's time.
		Alerts:       checker.MayFire("NodeDown"),
		StaysHealthy: true,
		Requires:     needsFakeClock,
	}.inside(follower, clockJump.change()),
	Fault{
		Name: "clock-drifting",
		Description: "The clock of a follower loses six seconds a minute. The node is restarted before and " +
			"after.",
		Hold:         30 * time.Second,
		Expect:       checker.Expectation{Spares: checker.QueueNode},
		Alerts:       checker.MayFire("NodeDown"),
		StaysHealthy: true,
		Requires:     needsFakeClock,
	}.inside(follower, clockDrift.change()),

	// There is too little of it.
	{
		Name:         "leader-starved",
		Description:  "The leader's container gets a tenth of one processor.",
		Hold:         20 * time.Second,
		Alerts:       mayLookDead,
		StaysHealthy: true,
		Inject:       on(leader, throttle),
	},
	{
		Name:         "everyone-starved",
		Description:  "The container of each node gets a tenth of one processor.",
		Hold:         20 * time.Second,
		Alerts:       mayLookDead.Allowing("NoServers", "NoMajority", "NothingConfirmed"),
		StaysHealthy: true,
		Inject:       on(everyone, throttle),
	},
	{
		Name:        "leader-out-of-memory",
		Description: "The leader uses more memory than its container may: the kernel kills it.",
		Expect:      expectWithin(5*time.Second, 10*time.Second).OnceInEffect(), // see docs/outages.md
		Alerts:      checker.MayFire("NodeDown", "MemoryAlarm"),
		Requires:    needsMemoryLimit,
		Inject:      on(leader, runOutOfMemory),
	},

	// Networks get bad in other ways.
	{
		Name:         "packets-duplicated",
		Description:  "One in ten packets between any two nodes arrives twice.",
		Hold:         10 * time.Second,
		Expect:       expectWithin(10*time.Second, 15*time.Second),
		StaysHealthy: true,
		Overlap:      networkOverlap,
		Requires:     needsNodesAndTools(2),
		Inject:       duplicatePackets(10).inject,
	},
	{
		Name:         "packets-reordered",
		Description:  "One in four packets between any two nodes is overtaken by those after it.",
		Hold:         10 * time.Second,
		Expect:       expectWithin(10*time.Second, 15*time.Second),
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
		Expect:       expectWithin(15*time.Second, 20*time.Second),
		Alerts:       mayLookPartitioned,
		StaysHealthy: true,
		Requires:     needsNodesAndTools(2),
		Inject:       corruptPackets(5).inject,
	},
	{
		Name:         "bandwidth-limited",
		Description:  "Only 256 KiB a second get through between any two nodes.",
		Hold:         20 * time.Second,
		Alerts:       mayLookPartitioned.Allowing("ServerDown", "NothingConfirmed"),
		StaysHealthy: true,
		Requires:     needsNodesAndTools(2),
		Inject:       limitBandwidth(256).inject,
	},

	// The load balancer does not die.
	{
		Name:        "load-balancer-paused",
		Description: "HAProxy freezes: its connections stay open and silent.",
		Hold:        12 * time.Second,
		Expect:      expectDirect,
		Alerts:      checker.MustFire("LoadBalancerDown", checker.Soon),
		Overlap:     Overlap{Group: usesBalancer, Shortest: time.Second, Longest: 10 * time.Second},
		Inject:      on(loadBalancer, pause),
	},
	{
		Name:         "load-balancer-starved",
		Description:  "HAProxy gets a tenth of one processor.",
		Hold:         12 * time.Second,
		Expect:       expectDirect,
		Alerts:       checker.MayFire("LoadBalancerDown", "ServerDown"),
		StaysHealthy: true,
		Inject:       on(loadBalancer, throttle),
	},
	{
		Name:         "load-balancer-reloading",
		Description:  "HAProxy reads its configuration again every two seconds.",
		Hold:         20 * time.Second,
		Expect:       expectDirect,
		Alerts:       checker.MayFire("LoadBalancerDown"),
		StaysHealthy: true,
		Overlap:      Overlap{Group: usesBalancer, Shortest: 5 * time.Second, Longest: 15 * time.Second},
		Inject:       reloadLoadBalancer,
	},
}

// storageFaults are those of disks. Storage adds what all of them require.
var storageFaults = []Fault{
	{
		Name:        "leader-power-lost",
		Description: "The leader's machine loses its power: what the leader had not synced is gone.",
		Expect:      expectWithin(15*time.Second, 20*time.Second), // some calls lie between the cut and the kill
		Alerts:      nodeDown,
		Inject:      on(leader, damageDisks("cut the power of %s", losePower)),
	},
	{
		Name:        "majority-power-lost",
		Description: "The machines of a majority lose their power at once: what they had not synced is gone.",
		Expect:      expectUnsyncedLost,
		Alerts:      majorityGone,
		Inject:      on(majority, damageDisks("cut the power of %s", losePower)),
	},
	{
		Name:        "all-power-lost",
		Description: "All machines lose their power at once: what was not synced is gone.",
		Expect:      expectUnsyncedLost,
		Alerts:      allGone,
		Inject:      on(everyone, damageDisks("cut the power of %s", losePower)),
	},
	{
		Name: "write-torn",
		Description: "The leader's machine loses its power in the middle of a write: half of it is in " +
			"the journal.",
		Expect: expectWithin(15*time.Second, 20*time.Second),
		Alerts: nodeDown,
		Inject: on(leader, damageDisks("tore a write of %s", tearWrite)),
	},
	{
		Name:        "all-writes-torn",
		Description: "All machines lose their power, each in the middle of a write to its journal.",
		Expect:      expectUnsyncedLost,
		Alerts:      allGone,
		Inject:      on(everyone, damageDisks("tore a write of each of %s", tearWrite)),
	},
	{
		Name:        "journal-bit-flipped",
		Description: "A follower is killed, a bit in its journal flips, and it starts again.",
		Expect:      expectWithin(5*time.Second, 10*time.Second).Sparing(checker.QueueNode),
		Alerts:      badDiskUnnoticed,
		Inject:      on(follower, damageDisks("flipped a bit in the journal of %s", flipJournal)),
	},
	{
		Name:        "segment-bit-flipped",
		Description: "A follower is killed, a bit in a segment of a queue flips, and it starts again.",
		Expect:      expectWithin(5*time.Second, 10*time.Second).Sparing(checker.QueueNode),
		Alerts:      badDiskUnnoticed,
		Inject:      on(follower, damageDisks("flipped a bit in a segment of %s", flipSegment)),
	},
	{
		Name:        "snapshot-bit-flipped",
		Description: "A follower is killed, a bit in a snapshot of a queue flips, and it starts again.",
		Expect:      expectWithin(5*time.Second, 10*time.Second).Sparing(checker.QueueNode),
		Alerts:      badDiskUnnoticed,
		Inject:      on(follower, damageDisks("flipped a bit in a snapshot of %s", flipSnapshot)),
	},
	{
		Name:        "metadata-bit-flipped",
		Description: "A follower is killed, a bit in its metadata store flips, and it starts again.",
		Expect:      expectWithin(5*time.Second, 10*time.Second).Sparing(checker.QueueNode),
		Alerts:      badDiskUnnoticed,
		Inject:      on(follower, damageDisks("flipped a bit in the metadata store of %s", flipMetadata)),
	},
	{
		Name:        "sync-a-little-slow",
		Description: "Each sync on the leader's disk takes 10 ms longer.",
		Hold:        10 * time.Second,
		Expect:      expectWithin(5*time.Second, 10*time.Second),
		Inject:      on(leader, damageDisks("slowed the syncs of %s by 10 ms", slowSyncs(10*time.Millisecond))),
	},
	{
		Name:        "sync-slow",
		Description: "Each sync on the leader's disk takes 200 ms longer.",
		Hold:        10 * time.Second,
		Expect:      expectWithin(5*time.Second, 10*time.Second),
		Inject:      on(leader, damageDisks("slowed the syncs of %s by 200 ms", slowSyncs(200*time.Millisecond))),
	},
	{
		Name:        "sync-very-slow",
		Description: "Each sync on the leader's disk takes 2 s longer.",
		Hold:        12 * time.Second,
		Expect:      expectWithin(10*time.Second, 15*time.Second),
		Alerts:      badDiskUnnoticed,
		Inject:      on(leader, damageDisks("slowed the syncs of %s by 2 s", slowSyncs(2*time.Second))),
	},
	{
		Name:        "sync-hangs",
		Description: "Syncs on the leader's disk hang.",
		Hold:        15 * time.Second,
		Alerts:      badDiskUnnoticed,
		Inject: on(leader, damageDisks("let the syncs of %s hang",
			impairDisk(disk.Command{Do: disk.Hang, Op: "fsync"}))),
	},
	{
		Name:        "write-fails",
		Description: "Every write to the leader's disk fails (EIO).",
		Hold:        10 * time.Second,
		Alerts:      badDisk,
		Inject: on(leader, damageDisks("let the writes of %s fail",
			impairDisk(disk.Command{Do: disk.Fail, Op: "write"}))),
	},
	{
		Name:        "sync-fails",
		Description: "Every sync of the leader's disk fails (EIO).",
		Hold:        10 * time.Second,
		Alerts:      badDisk,
		Inject: on(leader, damageDisks("let the syncs of %s fail",
			impairDisk(disk.Command{Do: disk.Fail, Op: "fsync"}))),
	},
	{
		Name:        "read-fails",
		Description: "Every read from the leader's disk fails (EIO).",
		Hold:        10 * time.Second,
		Alerts:      badDisk,
		Inject: on(leader, damageDisks("let the reads of %s fail",
			impairDisk(disk.Command{Do: disk.Fail, Op: "read"}))),
	},
	{
		Name:        "disk-full",
		Description: "The leader's disk is full, and has space again.",
		Hold:        15 * time.Second,
		// A node looks at its disk every ten seconds.
		Alerts: checker.MustFire("DiskAlarm", checker.Soon, "NothingConfirmed").Allowing(badDiskUnnoticed.May...),
		Inject: on(leader, damageDisks("filled the disk of %s",
			impairDisk(disk.Command{Do: disk.Full}))),
	},
}

// harmlessFaults are no failures: no alert may fire.
var harmlessFaults = []Fault{
	{
		Name:        history.Nothing,
		Description: "Nothing is done for ten minutes.",
		Hold:        10 * time.Minute,
		Expect:      expectWithin(5*time.Second, 10*time.Second),
		Inject:      doNothing,
	},
	{
		Name:        "short-pause",
		Description: "All processes of the leader freeze for two seconds, which is no failure.",
		Hold:        30 * time.Second,
		Expect:      expectWithin(5*time.Second, 10*time.Second),
		Inject:      on(leader, pauseFor(2*time.Second)),
	},
}

// hostFaults are those of the hosts of a stack that has several.
var hostFaults = []Fault{
	{
		Name:        "host-lost",
		Description: "The host of the queue's leader loses its power: all its processes and its network, at once.",
		Hold:        10 * time.Second,
		Expect:      expectOnHosts(5*time.Second, 10*time.Second),
		Alerts:      hostGone,
		Requires:    needsLab,
		Inject:      loseHost,
	},
	{
		Name:        "virtual-address-lost",
		Description: "The host that has the virtual address loses its power.",
		Hold:        10 * time.Second,
		Expect:      expectOnHosts(5*time.Second, 10*time.Second),
		Alerts:      checker.MustFire("LoadBalancerDown", checker.Soon).Allowing(hostGone.May...),
		Requires:    needsVirtualAddress,
		Inject:      loseVirtualAddress,
	},
	{
		Name:        "host-unplugged",
		Description: "The network cable of the leader's host is pulled; its processes go on.",
		Hold:        15 * time.Second,
		Expect:      expectOnHosts(15*time.Second, 20*time.Second),
		Alerts:      hostGone,
		Requires:    needsLab,
		Inject:      unplugHost,
	},
	{
		Name: "host-isolated",
		Description: "The leader's host is cut off from all other hosts, with its load balancer; clients reach " +
			"all of them.",
		Hold:     15 * time.Second,
		Expect:   expectOnHosts(15*time.Second, 30*time.Second),
		Alerts:   hostGone,
		Requires: needsOutsider,
		Inject:   isolateHost,
	},
	{
		Name:        "zone-isolated",
		Description: "All hosts of the leader's zone are cut off from those of the other zones.",
		Hold:        15 * time.Second,
		Expect:      expectOnHosts(15*time.Second, 30*time.Second),
		Alerts:      hostGone,
		Requires:    needsZones,
		Inject:      isolateZone,
	},
	{
		Name:        "hosts-5ms-apart",
		Description: "Every packet between two hosts takes 5 ms longer.",
		Hold:        10 * time.Second,
		Expect:      expectOnHosts(5*time.Second, 5*time.Second),
		Requires:    needsHosts,
		Inject:      delayHosts(5 * time.Millisecond),
	},
	{
		Name:        "hosts-50ms-apart",
		Description: "Every packet between two hosts takes 50 ms longer.",
		Hold:        10 * time.Second,
		Expect:      expectOnHosts(10*time.Second, 10*time.Second),
		Requires:    needsHosts,
		Inject:      delayHosts(50 * time.Millisecond),
	},
	{
		Name:        "engine-restarted",
		Description: "The Docker engine of the leader's host is restarted under its running containers.",
		Expect:      expectOnHosts(15*time.Second, 20*time.Second),
		// The engine is back before anybody must know.
		Alerts:   checker.MayFire(hostGone.May...),
		Requires: needsLab,
		Inject:   restartEngine,
	},
}

// drawnNodeFaults exist only in plans, which draw the node for them.
var drawnNodeFaults = []Fault{
	{
		Name: "node-killed",
		Overlap: Overlap{
			OnNode: true, Shortest: 2 * time.Second, Longest: 20 * time.Second, Gentler: "node-paused",
		},
		Inject: on(drawnNode, kill),
	},
	{
		Name:    "node-paused",
		Overlap: Overlap{OnNode: true, Shortest: time.Second, Longest: 25 * time.Second},
		Inject:  on(drawnNode, pause),
	},
	{
		Name:    "node-starved",
		Overlap: Overlap{OnNode: true, Shortest: 5 * time.Second, Longest: 20 * time.Second},
		Inject:  on(drawnNode, throttle),
	},
	{
		Name:     "node-out-of-memory",
		Overlap:  Overlap{OnNode: true, Shortest: time.Second, Longest: 2 * time.Second, Gentler: "node-starved"},
		Requires: needsMemoryLimit,
		Inject:   on(drawnNode, runOutOfMemory),
	},
	{
		Name:     "node-isolated",
		Overlap:  Overlap{OnNode: true, Group: usesNetwork, Shortest: 5 * time.Second, Longest: 25 * time.Second},
		Requires: needsNodesAndTools(3),
		Inject:   on(drawnNode, isolate),
	},
}

// Restart is no failure, and measures the machine: injecting it takes as long as one node needs to come back
// with all its replicas.
func Restart() Fault {
	return Fault{
		Name:        "node-restarted",
		Description: "The leader is restarted as an operator would. That measures how fast the machine is.",
		Inject:      on(leader, restart),
	}
}
