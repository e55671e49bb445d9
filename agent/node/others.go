package node

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"warren/agent/peer"
	"warren/agent/plan"
)

// allStop reports whether all other nodes have said, since this one was told to stop, that they were told so
// too, as when a machine shuts down. Then nobody is left to take over, and the node need not drain. Silence
// proves nothing. It also notes whether another node boots.
func (a *Agent) allStop(ctx context.Context) bool {
	others := a.others(ctx)
	var booting atomic.Bool
	each(others, func(node plan.NodeName) {
		status, err := a.peers.Status(ctx, node.Host())
		if err != nil {
			return
		}
		if status.Node != nil && status.Node.Booting && time.Since(status.Since) < StopTimeout {
			booting.Store(true)
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		a.stopping[node] = status.Phase == peer.Stopping // one that says otherwise has come back
	})
	if booting.Load() { // what has just booted may not have its replicas back
		a.othersBoot.Store(true)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	serves := func(node plan.NodeName) bool { return !a.stopping[node] }
	return len(others) > 0 && !slices.ContainsFunc(others, serves)
}

// others are the other nodes of the stack. The agent itself knows the seeds, and a node that is up all
// members.
func (a *Agent) others(ctx context.Context) []plan.NodeName {
	var names []plan.NodeName
	add := func(name plan.NodeName) {
		if name != a.desired.Self && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	for _, n := range a.desired.Nodes {
		add(n.Name)
	}
	members, _ := a.rabbit.Nodes(ctx, string(a.desired.Self)) // one that can't tell has nothing to hand over
	for _, m := range members {
		add(plan.NodeName(m.Name))
	}
	return names
}

// each calls a function for every name, at the same time.
func each[T any](names []T, f func(T)) {
	var all sync.WaitGroup
	for _, name := range names {
		all.Go(func() { f(name) })
	}
	all.Wait()
}
