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

// exporterCheckInterval is how often an agent checks whether it is responsible for exporting the cluster's
// metrics.
const exporterCheckInterval = 5 * time.Second

// exportClusterMetrics runs until ctx is done, and exports the metrics of the whole cluster whenever this
// agent's node is the first seed that is up. The seeds are the first three nodes of the stack. Normally
// only one agent exports the metrics, because listing many queues is expensive. During a partition, several
// agents may export them, so the alerts aggregate over all agents.
func (a *Agent) exportClusterMetrics(ctx context.Context) {
	var watched []plan.NodeName
	stop := func() {}
	for wait.Sleep(ctx, exporterCheckInterval) == nil {
		var nodes []plan.NodeName
		if a.isExporter(ctx) {
			var err error
			nodes, err = a.members(ctx)
			// If the members cannot be listed, keep exporting the metrics of the nodes that are already known.
			if err != nil && watched != nil {
				continue
			}
		}
		if slices.Equal(nodes, watched) {
			continue
		}
		stop()
		watched = nodes
		if nodes == nil {
			a.store.setMetrics(nil)
		} else {
			stop = a.watchMetrics(ctx, nodes)
		}
	}
}

// isExporter reports whether this agent's node is the first seed that is up and has running queues.
func (a *Agent) isExporter(ctx context.Context) bool {
	up := func(name plan.NodeName) bool {
		status, err := statusReader{a}.Status(ctx, name.Host())
		return err == nil && status.Phase == peer.Running && status.Node != nil &&
			!status.Node.Booting && !status.Node.QueuesStopped
	}
	names := a.desired.Names()
	first := slices.IndexFunc(names, up)
	return first >= 0 && names[first] == a.desired.Self
}

// watchMetrics keeps the metrics for a cluster of the given nodes up to date, until the returned function is
// called.
func (a *Agent) watchMetrics(ctx context.Context, nodes []plan.NodeName) (stop func()) {
	exporter := observe.Exporter{
		RabbitMQ: a.rabbit, Agents: a.peers,
		LoadBalancers: a.desired.LoadBalancers, VirtualAddress: a.desired.VirtualAddress,
	}
	for _, name := range nodes {
		exporter.Nodes = append(exporter.Nodes, string(name))
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { exporter.Watch(ctx, a.store.setMetrics) })
	return func() {
		cancel()
		wg.Wait()
	}
}

// members returns the sorted names of the stack's nodes. The agent's configuration lists only the seeds and
// the agent's own node, so members queries that node for the others. If the query fails, members returns
// the configured nodes together with the error.
func (a *Agent) members(ctx context.Context) ([]plan.NodeName, error) {
	names := a.desired.Names()
	members, err := a.rabbit.Nodes(ctx, string(a.desired.Self))
	for _, m := range members {
		names = append(names, plan.NodeName(m.Name))
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

// servingPeers returns the reports of the other nodes that are serving clients. The agent's configuration
// only lists the seeds, so it also asks the nodes to which its own node was last connected.
func (a *Agent) servingPeers(ctx context.Context) []peer.Node {
	names := append(a.desired.Names(), a.healthState().Inspection.Peers...)
	slices.Sort(names)
	var serving []peer.Node
	for _, name := range slices.Compact(names) {
		if name == a.desired.Self {
			continue
		}
		status, err := a.peers.Status(ctx, name.Host())
		if err == nil && status.Node != nil && status.Node.Serving {
			serving = append(serving, *status.Node)
		}
	}
	return serving
}

// allStopping reports whether every other node has reported that it is stopping too, as happens when a
// machine shuts down. No node is then left to take over, so this node does not need to drain. A node that
// does not respond does not count as stopping.
func (a *Agent) allStopping(ctx context.Context) bool {
	if !a.announceStop(ctx, a.desired.Names()) {
		return false
	}
	// The configuration only lists the seeds and this node, so query RabbitMQ for the other members. The query
	// could take a minute while some of them are shutting down, so it has a short timeout. If it times out,
	// only the seeds are considered.
	const membersTimeout = time.Second
	listCtx, cancel := context.WithTimeout(ctx, membersTimeout)
	defer cancel()
	members, _ := a.members(listCtx)
	// The configured nodes were informed above, so only the remaining members are informed here.
	return len(members) > 1 && a.announceStop(ctx, slices.DeleteFunc(members, a.desired.Contains))
}

// announceStop informs the given nodes that this node is stopping, and reports whether they are all
// stopping too. It also records whether any of them is booting.
func (a *Agent) announceStop(ctx context.Context, nodes []plan.NodeName) bool {
	others := slices.DeleteFunc(nodes, func(name plan.NodeName) bool { return name == a.desired.Self })
	var wg sync.WaitGroup
	for _, node := range others {
		wg.Go(func() {
			status, err := a.peers.AnnounceStop(ctx, node.Host(), string(a.desired.Self))
			if err != nil {
				return
			}
			if status.Node != nil && status.Node.Booting && time.Since(status.Since) < StopTimeout {
				// peerBooting is never cleared, because the other node's replicas may still be catching up after it
				// has booted.
				a.peerBooting.Store(true)
			}
			// If a node was stopping earlier and now reports another phase, it has restarted and no longer counts
			// as stopping.
			a.setPeerStopping(node, status.Phase == peer.Stopping)
		})
	}
	wg.Wait()
	return !slices.ContainsFunc(others, func(node plan.NodeName) bool { return !a.isPeerStopping(node) })
}

func (a *Agent) setPeerStopping(node plan.NodeName, stopping bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stoppingPeers[node] = stopping
}

func (a *Agent) isPeerStopping(node plan.NodeName) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.stoppingPeers[node]
}

// stopAllAnnounced reports whether `warren stop --all` has recently announced that it is stopping every
// node.
func stopAllAnnounced() bool {
	info, err := os.Stat(topology.StopAllPath)
	return err == nil && time.Since(info.ModTime()) < time.Minute
}
