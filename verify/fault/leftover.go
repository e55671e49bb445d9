package fault

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"

	"warren/internal/parallel"
	"warren/internal/wait"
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
		left, err := leftoversInNode(ctx, c, node)
		for _, what := range left {
			add(node.Name, "%s", what)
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

// leftoversInNode returns what faults have left inside the container of a node. It finds nothing in a
// container that does not run or exits meanwhile, as one in a restart loop does.
func leftoversInNode(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) ([]string, error) {
	before, err := c.Condition(ctx, node.Container)
	if err != nil || before.State != container.StateRunning {
		return nil, err
	}
	var left []string
	filtered, filterErr := isFiltered(ctx, c, node)
	if filtered {
		left = append(left, "packet filters in the chain "+chain)
	}
	found, marksErr := marks(ctx, c, node)
	for _, mark := range found {
		left = append(left, fmt.Sprintf("the mark %s/%s of a fault inside the node", markDirectory, mark))
	}
	failure := errors.Join(filterErr, marksErr)
	if failure == nil {
		return left, nil
	}
	// The engine refuses commands a moment before it reports that the container has exited.
	if err := wait.Sleep(ctx, time.Second); err != nil {
		return nil, err
	}
	after, err := c.Condition(ctx, node.Container)
	if err == nil && (after.State != container.StateRunning || after.Restarts != before.Restarts) {
		return left, nil
	}
	return left, failure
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
