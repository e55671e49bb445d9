// Package fault injects faults into a running cluster. Processes crash or freeze, networks partition, lose
// packets or slow down, memory and disks fill up, and operators restart and reset nodes. In Jepsen's terms,
// this package is the nemesis.
//
// Each [Fault] is defined as a single value in faults.go. Both injecting and healing check that they have
// taken effect, so a partition that blocks no traffic is an error rather than a passed test. [Leftovers]
// finds the faults that a killed process left behind, and [HealAll] heals them.
//
// [Fault], [Injector], [Target], [Injection], [Find], [Inject], [ExpectWithin] and [CheckRoutedAround] are
// part of Warren's supported API (see docs/compatibility.md). The rest of this package may change in any
// release.
package fault

import (
	"context"
	"fmt"
	"slices"
	"time"

	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/checker"
)

// Fault describes one way to break a cluster, and how the cluster is expected to behave meanwhile.
type Fault struct {
	// Name identifies the fault on the command line, for example "leader-killed".
	Name string
	// Description explains in one sentence what the fault does.
	Description string
	// Hold is the minimum time that the fault must stay in effect for its consequences to show. It is 0 if
	// they show immediately.
	Hold time.Duration
	// Expect is what the cluster must provide during the fault, in addition to keeping all confirmed messages.
	Expect checker.Expectation
	// Alerts lists the alerts that must or may fire. Any other alert is a false alarm.
	Alerts checker.AlertExpectation
	// StaysHealthy is true if the cluster may be reported as healthy during the fault, either because it is
	// only degraded or because the fault is over when Inject returns.
	StaysHealthy bool
	// NoRepairs is true if the agents must leave the nodes alone during the fault, because nothing inside a
	// node is broken, or because a person has caused it. Any automatic repair then fails the scenario.
	NoRepairs bool
	// QuorumOnly is true if the fault can only be injected while the traffic uses a quorum queue.
	QuorumOnly bool
	// Overlap allows the fault to be scheduled at the same time as other faults, in a randomly generated plan.
	// The zero value forbids that.
	Overlap Overlap
	// FaultyDisks is true if the nodes' volumes must be on simulated disks that can fail. See UseFaultyDisks.
	FaultyDisks bool
	// Requires returns an error if the fault cannot be injected into a cluster. A nil Requires accepts any
	// cluster.
	Requires func(*cluster.Cluster) error
	// Inject breaks the cluster.
	Inject Injector
	// Check, if it is set, is an additional condition that must become true while the fault is in effect. Before
	// a scenario heals the fault, it calls Check until it returns nil, and fails if that takes too long.
	Check func(context.Context, *cluster.Cluster, *Injection) error

	// change is the change that the fault makes inside nodes, if any. HealAll uses it to undo the change. See
	// withChange.
	change nodeChange
}

// Injector injects a fault into a cluster and returns once it has observed the effect. A fault that is an
// action, such as a rolling restart, is complete by then.
//
// If an Injector fails, it either heals its own changes as far as possible, or returns an Injection along
// with the error. In the second case, the caller must heal the Injection.
type Injector = func(context.Context, *cluster.Cluster, Target) (*Injection, error)

// Overlap describes how a fault is used in a plan, which here means a random schedule of overlapping faults
// and is unrelated to internal/plan. A fault that is used in plans must not destroy a node's data.
type Overlap struct {
	// OnNode is true if the fault impairs Target.Node, which the plan chooses at random. If it is false, the
	// fault does not impair any particular node.
	OnNode bool
	// Group names a resource that the fault needs exclusively, if any. Two faults of the same group are never
	// in effect at the same time.
	Group string
	// Shortest and Longest are the bounds on how long the fault stays in effect.
	Shortest, Longest time.Duration
	// WithoutRestart is set for a fault that restarts a container. It names a similar fault that restarts
	// nothing. That fault is used instead while a soak test checks for memory growth.
	WithoutRestart string
}

// Available returns nil if the fault can be injected into a cluster, and the reason why not otherwise.
func (f Fault) Available(c *cluster.Cluster) error {
	if f.Requires == nil {
		return nil
	}
	return f.Requires(c)
}

// All returns all faults that a user can select by name.
func All() []Fault { return slices.Concat(Standard(), Storage(), Harmless(), HostFaults()) }

// Basic returns the faults that are worth injecting after every deployment of a stack: a follower stops, the
// leader is killed, and the leader is partitioned. On several hosts, the leader's whole host is partitioned.
func Basic(outputs topology.Outputs) []Fault {
	names := []string{"follower-stopped", "leader-killed", "leader-partitioned"}
	if len(outputs.Hosts) > 0 {
		names = []string{"follower-stopped", "leader-killed", "host-partitioned"}
	}
	return slices.DeleteFunc(All(), func(f Fault) bool { return !slices.Contains(names, f.Name) })
}

// HostFaults returns the faults that affect whole hosts.
func HostFaults() []Fault { return slices.Clone(hostFaults) }

// Standard returns the faults that need neither faulty disks nor several hosts, with the simplest first.
func Standard() []Fault {
	return slices.Concat(processFaults, networkFaults, resourceFaults, membershipFaults, overloadFaults,
		damageFaults)
}

// Storage returns the disk faults. These need the nodes on faulty disks, so all nodes are killed once to
// mount the disks and once more to unmount them.
func Storage() []Fault {
	faults := slices.Clone(storageFaults)
	for i := range faults {
		faults[i].FaultyDisks, faults[i].Requires = true, needsFaultyDisks
	}
	return faults
}

// Harmless returns the faults that are not failures, and during which no alert may fire.
func Harmless() []Fault { return slices.Clone(harmlessFaults) }

// Overlapping returns the faults that may be in effect at the same time as others.
func Overlapping() []Fault {
	return slices.DeleteFunc(slices.Concat(plannedNodeFaults, Standard()), func(f Fault) bool {
		return f.Overlap == Overlap{}
	})
}

// Names returns the names of the given faults.
func Names(faults []Fault) []string {
	names := make([]string, len(faults))
	for i, f := range faults {
		names[i] = f.Name
	}
	return names
}

// Find returns the fault with the given name. It searches the faults that [All] returns and those that
// [Overlapping] returns.
func Find(name string) (Fault, error) {
	for _, f := range slices.Concat(All(), plannedNodeFaults) {
		if f.Name == name {
			return f, nil
		}
	}
	return Fault{}, fmt.Errorf("unknown fault %q", name)
}

// needsNodes returns a Requires function that checks for a minimum number of nodes.
func needsNodes(minNodes int) func(*cluster.Cluster) error {
	return func(c *cluster.Cluster) error {
		if len(c.Nodes()) < minNodes {
			return fmt.Errorf("needs %d nodes, but the stack has %d", minNodes, len(c.Nodes()))
		}
		return nil
	}
}

// needsNodesAndTools returns a Requires function that checks for a minimum number of nodes, and for the
// tools image that is used to change their networks and volumes.
func needsNodesAndTools(minNodes int) func(*cluster.Cluster) error {
	return func(c *cluster.Cluster) error {
		if err := needsNodes(minNodes)(c); err != nil {
			return err
		}
		return checkTools(context.Background(), c, topology.NetworkToolsImage)
	}
}
