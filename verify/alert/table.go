package alert

import (
	"slices"
	"time"
)

// How soon alerts must fire: what a rule waits, and a multiple of what was measured beyond that, on two cores
// with ten times as much to do as they can. docs/monitoring.md has the figures.
const (
	// atOnce is for rules that do not wait: 4 to 7 s were measured.
	atOnce = 25 * time.Second
	// soon is for rules that wait for 15 s: 13 to 27 s were measured, of which the cluster takes some to notice
	// the failure by itself.
	soon = 60 * time.Second
	// afterLooks is for the rule that waits for two looks at the queues: 48 s were measured.
	afterLooks = 90 * time.Second
	// afterRestart is for rules that let a node restart, for two minutes: 125 to 133 s were measured.
	afterRestart = 170 * time.Second
	// afterRestartSeen is for the same rules if the formation must first see it at its next look at the queues.
	afterRestartSeen = 200 * time.Second
)

// Late is how long after a fault alerts may still begin to fire, except those whose rule waits longer to
// ignore peaks.
const Late = afterRestart

func must(alert string, within time.Duration, may ...string) Expectation {
	return Expectation{Must: []Must{{Alert: alert, Within: within}}, May: may}
}

// and is the expectation with another alert that must fire.
func (e Expectation) and(alert string, within time.Duration) Expectation {
	e.Must = append(slices.Clip(e.Must), Must{Alert: alert, Within: within})
	return e
}

// What several faults have in common.
var (
	majorityGone = must("NoMajority", soon, "NodeDown", "NothingConfirmed", "ServerDown", "QueueDown").
			and("NoServers", soon).and("QueueWithoutLeader", afterLooks)
	allGone = must("NoMajority", soon, "NodeDown", "QueueWithoutLeader", "QueueDown").and("NoServers", soon)
	// majorityFrozen is the same with processes that do not answer.
	majorityFrozen = must("NoMajority", soon, "NodeDown", "NothingConfirmed", "ServerDown", "QueueWithoutLeader",
		"QueueDown").
		and("NoServers", soon)
	// A node whose disk fails ends, or stays up without its queues until it is restarted. docs/storage.md says
	// which faults do what.
	badDisk = Expectation{
		Must: []Must{
			{Alert: "NodeDown", Or: []string{"ServerDown"}, Within: afterRestart},
			{Alert: "ReplicasOffline", Or: []string{"NodeDown"}, Within: afterRestartSeen},
		},
		May: []string{"HelperUnhealthy"},
	}
	// The other nodes do without a slow disk, and a node that has started may not have noticed a flipped bit.
	badDiskUnnoticed = badDisk.lenient()
	// The node and its replicas are away for as long as it takes to come back with nothing.
	dataGone = Expectation{
		May: []string{"NodeDown", "HelperUnhealthy", "HelperDown", "TooFewReplicas", "ReplicasOffline"},
	}
	// The nodes of the host are seen down, from the other hosts. While Prometheus itself is on that host, nobody
	// tells of it.
	hostGone     = must("NodeDown", afterRestart, ofHosts...)
	balancerGone = must("LoadBalancerDown", soon, ofHosts...)
	ofHosts      = []string{"NodeDown", "NodesSeparated", "NoMajority", "LoadBalancerDown", "NoServers",
		"VirtualAddressDown", "ServerDown", "HelperDown", "NothingConfirmed", "QueueWithoutLeader"}
)

// Table are the alerts of the faults, by the fault's name. Each fault has an entry: none is forgotten.
var Table = map[string]Expectation{
	"leader-killed":   must("NodeDown", afterRestart),
	"follower-killed": must("NodeDown", afterRestart),
	"leader-stopped":  must("NodeDown", afterRestart),
	// The other nodes go on as if it had just been killed.
	"leader-killed-without-dns": must("NodeDown", afterRestart),
	"leader-paused":             must("NodeDown", afterRestart, "NodesSeparated"),
	"app-stopped":               must("NodeDown", afterRestart),
	"load-balancer-killed":      must("LoadBalancerDown", soon),
	"helper-killed":             must("HelperDown", afterRestart),
	"two-nodes-killed":          majorityGone,
	"all-nodes-killed":          allGone,

	"leader-isolated":        must("NodesSeparated", soon, "ServerDown", "NothingConfirmed"),
	"follower-isolated":      must("NodesSeparated", soon, "ServerDown"),
	"pair-cut":               must("NodesSeparated", soon, "ServerDown"),
	"majorities-ring":        must("NodesSeparated", soon, "ServerDown"),
	"one-way-loss":           must("NodesSeparated", soon, "ServerDown"),
	"cookie-changed":         must("NodesSeparated", soon, "ServerDown"),
	"cut-from-load-balancer": must("ServerDown", afterRestart),

	"memory-alarm": must("MemoryAlarm", atOnce, "NothingConfirmed"),
	"disk-alarm":   must("DiskAlarm", atOnce, "NothingConfirmed"),

	// A link that comes and goes, or loses packets, may be seen cut.
	"flapping-link": {May: []string{"NodesSeparated"}},
	"packet-loss":   {May: []string{"NodesSeparated"}},
	// Queues lose leaders and replicas for moments, and nodes are flooded by others.
	"raft-chaos": {May: []string{"QueueWithoutLeader", "ReplicasOffline", "NodesSeparated", "NothingConfirmed",
		"ElectionsRepeat"}},
	// Who gets too little time may look dead to others.
	"leader-paused-long":   must("NodeDown", afterRestart, "NodesSeparated", "ServerDown"),
	"majority-paused":      majorityFrozen,
	"majority-paused-long": majorityFrozen,
	"leader-starved":       {May: []string{"NodeDown", "NodesSeparated", "ServerDown"}},
	"everyone-starved": {May: []string{"NodeDown", "NodesSeparated", "ServerDown", "NoServers", "NoMajority",
		"NothingConfirmed"}},
	"leader-out-of-memory": {May: []string{"NodeDown", "MemoryAlarm"}},
	"packets-reordered":    {May: []string{"NodesSeparated"}},
	"packets-corrupted":    {May: []string{"NodesSeparated"}},
	"bandwidth-limited":    {May: []string{"NodesSeparated", "ServerDown", "NothingConfirmed"}},

	// Two of five nodes may be the majority of an application's queue with three replicas.
	"minority-paused": must("NodeDown", afterRestart, "NodesSeparated", "ServerDown", "QueueWithoutLeader"),

	"load-balancer-paused":    must("LoadBalancerDown", soon),
	"load-balancer-starved":   {May: []string{"LoadBalancerDown", "ServerDown"}},
	"load-balancer-reloading": {May: []string{"LoadBalancerDown"}},

	// The node is restarted for it. Its agent tells the alerts its machine's time.
	"clock-jumped":   {May: []string{"NodeDown"}},
	"clock-drifting": {May: []string{"NodeDown"}},

	"node-reset":  dataGone,
	"volume-lost": dataGone,

	"leader-power-lost":    must("NodeDown", afterRestart),
	"write-torn":           must("NodeDown", afterRestart),
	"majority-power-lost":  majorityGone,
	"all-power-lost":       allGone,
	"all-writes-torn":      allGone,
	"journal-bit-flipped":  badDiskUnnoticed,
	"segment-bit-flipped":  badDiskUnnoticed,
	"snapshot-bit-flipped": badDiskUnnoticed,
	"metadata-bit-flipped": badDiskUnnoticed,
	"sync-very-slow":       badDiskUnnoticed,
	"sync-hangs":           badDiskUnnoticed,
	"write-fails":          badDisk,
	"sync-fails":           badDisk,
	"read-fails":           badDisk,
	// A node looks at its disk every ten seconds.
	"disk-full": must("DiskAlarm", soon, append([]string{"NothingConfirmed"}, badDiskUnnoticed.May...)...),

	"host-lost":            hostGone,
	"virtual-address-lost": balancerGone,
	"host-unplugged":       hostGone,
	"host-isolated":        hostGone,
	"zone-isolated":        hostGone,
	// The engine is back before anybody must know.
	"engine-restarted": {May: ofHosts},

	// These fire none: they are over before anybody must know, or are no failure at all.
	"rolling-restart":    {},
	"slow-network":       {},
	"leader-blinks":      {},
	"everyone-blinks":    {},
	"packets-duplicated": {},
	"sync-a-little-slow": {},
	"sync-slow":          {},
	"hosts-5ms-apart":    {},
	"hosts-50ms-apart":   {},
	"nothing":            {},
	"short-pause":        {},
}

// ofTheWorkload are alerts that a workload explains, whatever the fault.
var ofTheWorkload = map[string][]string{
	"dead-letters": {"DeadLetters"},                   // its consumers refuse everything
	"classic":      {"QueueDown", "NothingConfirmed"}, // its queue is down with its node
	"declarations": {"QueueDown"},                     // so are the queues that its clients contest
}

// notOfTheWorkload are alerts that a fault may not cause, because the workload has no queue to which that
// happens.
var notOfTheWorkload = map[string][]string{"classic": {"QueueWithoutLeader", "ReplicasOffline"}}

// Lenient is a table in which what must fire may fire: for faults that are healed before.
func Lenient(table map[string]Expectation) map[string]Expectation {
	lenient := map[string]Expectation{}
	for name, e := range table {
		lenient[name] = e.lenient()
	}
	return lenient
}
