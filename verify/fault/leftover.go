package fault

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/container"

	"warren/internal/parallel"
	"warren/operate/cluster"
	"warren/topology"
)

// Leftovers returns what HealAll would undo, a line each. Nodes that do not run are left out: those may have
// been stopped by an operator.
func Leftovers(ctx context.Context, c *cluster.Cluster) ([]string, error) {
	var mutex sync.Mutex
	var found []string
	add := func(where, format string, args ...any) {
		mutex.Lock()
		defer mutex.Unlock()
		found = append(found, where+": "+fmt.Sprintf(format, args...))
	}
	sidecars, err := ContainersByRole(ctx, c, topology.RoleFault, "")
	if err != nil {
		return nil, err
	}
	for _, sidecar := range sidecars {
		where := cmp.Or(sidecar.Labels[topology.LabelNode], "engine")
		add(where, "a container %.12s that injects a fault", sidecar.ID)
	}
	onDisks, err := nodesOnFaultyDisks(ctx, c)
	if err != nil {
		return nil, err
	}
	for _, node := range onDisks {
		add(node.Name, "its volume is on the faulty disk of a fault")
	}
	err = parallel.Each(breakable(c), func(containerName string) error {
		state, err := c.State(ctx, containerName)
		if err != nil {
			return err
		}
		if state == container.StatePaused {
			add(containerName, "the container is paused")
		}
		throttled, err := throttled(ctx, c, containerName)
		if throttled {
			add(containerName, "the container gets only a part of one processor")
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	err = parallel.Each(c.Nodes(), func(node topology.NodeOutput) error {
		state, err := c.State(ctx, node.Container)
		if err != nil || state != container.StateRunning {
			return err
		}
		filtered, err := isFiltered(ctx, c, node)
		if err != nil {
			return err
		}
		if filtered {
			add(node.Name, "packet filters in the chain %s", chain)
		}
		left, err := marks(ctx, c, node)
		for _, mark := range left {
			add(node.Name, "the mark %s/%s of a fault inside the node", markDirectory, mark)
		}
		return err
	})
	err = errors.Join(err, parallel.Each(c.Outputs().Hosts, func(h topology.Host) error {
		left, err := shellOn(c, h).leftovers(ctx)
		for _, what := range left {
			add("host "+h.Name, "%s", what)
		}
		return err
	}))
	slices.Sort(found)
	return found, err
}

// HealAll undoes all that faults have done to a cluster, whoever injected them, and returns when that is seen
// to be done: containers that are paused, throttled or stopped, packet filters, faulty disks, limits,
// cookies, nodes out of the cluster. Whether the cluster has recovered is for doctor.WaitHealthy to say.
func HealAll(ctx context.Context, c *cluster.Cluster) error {
	err := errors.Join(
		healHosts(ctx, c),          // first: what is on a host without power can't be healed
		removeSidecars(ctx, c, ""), // also those of no node
		parallel.Each(breakable(c), func(containerName string) error {
			return errors.Join(unpause(ctx, c, containerName), unthrottle(ctx, c, containerName))
		}),
		parallel.Each(c.Nodes(), func(node topology.NodeOutput) error { return clearFilters(ctx, c, node) }),
	)
	err = errors.Join(err, unmountDisks(ctx, c))
	// With the network whole, nodes that wait for each other at boot can find each other, and start together.
	err = errors.Join(err, startAll(ctx, c, breakable(c)...))
	for _, node := range c.Nodes() {
		err = errors.Join(err, repairMarked(ctx, c, node))
	}
	if err != nil {
		return fmt.Errorf("heal what faults have left: %w", err)
	}
	return nil
}

// breakable returns the containers of the stack that a fault may have paused or killed.
func breakable(c *cluster.Cluster) []string {
	list := []string{c.Outputs().LoadBalancer.Container}
	for _, node := range c.Nodes() {
		list = append(list, node.Container)
	}
	return list
}
