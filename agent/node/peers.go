package node

import (
	"context"
	"os"
	"slices"
	"sync"
	"time"

	"warren/internal/observe"
	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/wait"
	"warren/topology"
)

// electionInterval is how often an agent checks whether it is the one to export the cluster's metrics.
const electionInterval = 5 * time.Second

// exportClusterMetrics exports the metrics of the whole cluster while this agent is the first seed whose node
// is up, until ctx ends. One agent is enough, and listing many queues costs the nodes much. Agents that are
// cut off from each other may both export; the alerts aggregate over them.
func (a *Agent) exportClusterMetrics(ctx context.Context) {
	var watched []plan.NodeName
	stop := func() {}
	for wait.Sleep(ctx, electionInterval) == nil {
		var nodes []plan.NodeName
		if a.exports(ctx) {
			var err error
			if nodes, err = a.members(ctx); err != nil && watched != nil {
				continue
			}
		}
		if slices.Equal(nodes, watched) {
			continue
		}
		stop()
		if watched = nodes; nodes == nil {
			a.store.setMetrics(nil)
		} else {
			stop = a.watch(ctx, nodes)
		}
	}
}

// exports reports whether this agent's node is up with its queues, and none of the seeds before it.
func (a *Agent) exports(ctx context.Context) bool {
	up := func(name plan.NodeName) bool {
		status, err := localFirst{a}.Status(ctx, name.Host())
		return err == nil && status.Phase == peer.Running && status.Node != nil &&
			!status.Node.Booting && !status.Node.WithoutQueues
	}
	names := a.desired.Names()
	first := slices.IndexFunc(names, up)
	return first >= 0 && names[first] == a.desired.Self
}

// watch keeps the metrics of a cluster of some nodes up to date, until the returned function is called.
func (a *Agent) watch(ctx context.Context, nodes []plan.NodeName) (stop func()) {
	exporter := observe.Exporter{
		RabbitMQ: a.rabbit, Agents: a.peers,
		Balancers: a.desired.Balancers, VirtualAddress: a.desired.VirtualAddress,
	}
	for _, name := range nodes {
		exporter.Nodes = append(exporter.Nodes, string(name))
	}
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { exporter.Watch(ctx, a.store.setMetrics) })
	return func() { cancel(); watching.Wait() }
}

// members returns the sorted names of the stack's nodes. The agent itself knows the seeds, and a node that is
// up all members. If it can't tell, the others are returned with the error.
func (a *Agent) members(ctx context.Context) ([]plan.NodeName, error) {
	names := a.desired.Names()
	members, err := a.rabbit.Nodes(ctx, string(a.desired.Self))
	for _, m := range members {
		names = append(names, plan.NodeName(m.Name))
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

// allStop reports whether all other nodes have said, since this one was told to stop, that they were told so
// too, as when a machine shuts down. Then nobody is left to take over, and the node need not drain. Silence
// proves nothing.
func (a *Agent) allStop(ctx context.Context) bool {
	if !a.areStopping(ctx, a.desired.Names()) {
		return false
	}
	// RabbitMQ can take a minute to list the members while some of them shut down. The seeds then have to do.
	const membersTimeout = time.Second
	listing, cancel := context.WithTimeout(ctx, membersTimeout)
	defer cancel()
	members, _ := a.members(listing)
	return len(members) > 1 && a.areStopping(ctx, slices.DeleteFunc(members, a.desired.Has))
}

// areStopping tells the other nodes among some that this one stops, and reports whether all of them stop too.
// It also notes whether one of them boots.
func (a *Agent) areStopping(ctx context.Context, nodes []plan.NodeName) bool {
	others := slices.DeleteFunc(nodes, func(name plan.NodeName) bool { return name == a.desired.Self })
	var asking sync.WaitGroup
	for _, node := range others {
		asking.Go(func() {
			status, err := a.peers.AnnounceStop(ctx, node.Host(), string(a.desired.Self))
			if err != nil {
				return
			}
			if status.Node != nil && status.Node.Booting && time.Since(status.Since) < StopTimeout {
				a.othersBoot.Store(true) // for good: what has just booted may not have its replicas back
			}
			a.noteStopping(node, status.Phase == peer.Stopping) // One that says otherwise has come back.
		})
	}
	asking.Wait()
	return !slices.ContainsFunc(others, func(node plan.NodeName) bool { return !a.isStopping(node) })
}

func (a *Agent) noteStopping(node plan.NodeName, stopping bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stopping[node] = stopping
}

func (a *Agent) isStopping(node plan.NodeName) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.stopping[node]
}

// clusterStops reports whether `warren stop --all` has just announced that it stops every node.
func clusterStops() bool {
	info, err := os.Stat(topology.StopAllPath)
	return err == nil && time.Since(info.ModTime()) < time.Minute
}
