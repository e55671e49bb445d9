// Package fault breaks a running cluster on purpose, in the ways that clusters break: processes die or
// freeze, networks split, lose packets or slow down, memory and disks run full, operators restart and reset
// nodes. It is what Jepsen calls the nemesis.
//
// A Fault is one value in faults.go. Injecting it and healing it both verify, by a measurement of their own,
// that they took effect: a partition that cuts nothing is an error, not a pass. What a killed process left
// behind is found by Leftovers, and healed by HealAll.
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

// Fault is one way to break a cluster, with all that is known about it.
type Fault struct {
	// Name is what the user calls it by, such as "leader-killed".
	Name string
	// Description is one sentence that says what is done.
	Description string
	// Hold is the shortest time the fault must stay in for its consequences to show; 0 where they show at once.
	Hold time.Duration
	// Expect is what the cluster owes its clients meanwhile, beyond losing nothing that it confirmed.
	Expect checker.Expectation
	// Alerts are those that must fire, and those that may. No other one may.
	Alerts checker.AlertExpectation
	// StaysHealthy says that the cluster may count as healthy meanwhile: it works, only not well, or the fault
	// is over when Inject returns.
	StaysHealthy bool
	// Overlap, unless it is zero, lets plans have the fault in effect at the same time as others.
	Overlap Overlap
	// FaultyDisks says that the nodes must be on faulty disks: see UseFaultyDisks.
	FaultyDisks bool
	// Requires returns an error that says why a cluster can't have the fault. It is nil if any cluster can.
	Requires func(*cluster.Cluster) error
	// Inject breaks the cluster.
	Inject Injector

	// leaves is what the fault changes inside nodes, and HealAll must know how to undo: see inside.
	leaves nodeChange
}

// Injector breaks a cluster and returns when that is seen to have taken effect. On an error it has healed
// what it did, as far as that was possible, or it returns an injection as well, which is to be healed. Faults
// that are an action, such as a rolling restart, happen within it.
type Injector = func(context.Context, *cluster.Cluster, Target) (*Injection, error)

// Overlap says how a fault takes part in plans of overlapping faults. Such a fault must not take a node's
// data.
type Overlap struct {
	// OnNode says that it impairs Target.Node, which is drawn. Others impair no node by themselves.
	OnNode bool
	// Group names what the fault uses for itself: two of the same group are never in effect at the same time.
	// Empty for nothing.
	Group string
	// Shortest and Longest bound how long it stays in effect.
	Shortest, Longest time.Duration
	// Gentler is for a fault that restarts a container. It names one that does not, and takes its place while
	// a soak watches whether memory grows.
	Gentler string
}

// Available returns nil if the fault can be injected into a cluster, else an error that says why not.
func (f Fault) Available(c *cluster.Cluster) error {
	if f.Requires == nil {
		return nil
	}
	return f.Requires(c)
}

// All returns all faults that can be asked for by name.
func All() []Fault { return slices.Concat(Usual(), Storage(), Harmless(), OfHosts()) }

// OfHosts returns the faults of hosts.
func OfHosts() []Fault { return slices.Clone(hostFaults) }

// Usual returns the faults that need no other disks, the simple ones first.
func Usual() []Fault {
	return slices.Concat(processFaults, networkFaults, resourceFaults, membershipFaults, overloadFaults)
}

// Storage returns the faults of disks. The nodes have to be put on other disks for them: all are killed for
// that, and once more when they are taken off.
func Storage() []Fault {
	faults := slices.Clone(storageFaults)
	for i := range faults {
		faults[i].FaultyDisks, faults[i].Requires = true, needsFaultyDisks(3)
	}
	return faults
}

// Harmless returns what is no failure: no alert may fire.
func Harmless() []Fault { return slices.Clone(harmlessFaults) }

// Overlapping returns the faults that may be in effect at the same time as others.
func Overlapping() []Fault {
	return slices.DeleteFunc(slices.Concat(drawnNodeFaults, Usual()), func(f Fault) bool {
		return f.Overlap == Overlap{}
	})
}

// Names returns the names of faults.
func Names(faults []Fault) []string {
	names := make([]string, len(faults))
	for i, f := range faults {
		names[i] = f.Name
	}
	return names
}

// Find returns the fault of a name, among All and Overlapping.
func Find(name string) (Fault, error) {
	for _, f := range slices.Concat(All(), drawnNodeFaults) {
		if f.Name == name {
			return f, nil
		}
	}
	return Fault{}, fmt.Errorf("there is no fault %q", name)
}

// needsNodes returns a Requires that asks for a number of nodes.
func needsNodes(nodes int) func(*cluster.Cluster) error {
	return func(c *cluster.Cluster) error {
		if len(c.Nodes()) < nodes {
			return fmt.Errorf("needs %d nodes, but the stack has %d", nodes, len(c.Nodes()))
		}
		return nil
	}
}

// needsNodesAndTools returns a Requires that asks for a number of nodes, and the tools for their networks and
// volumes.
func needsNodesAndTools(nodes int) func(*cluster.Cluster) error {
	return func(c *cluster.Cluster) error {
		if err := needsNodes(nodes)(c); err != nil {
			return err
		}
		return haveTools(context.Background(), c, topology.NetworkToolsImage)
	}
}
