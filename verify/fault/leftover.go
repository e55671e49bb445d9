package fault

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/container"

	"warren/internal/parallel"
	"warren/operate/cluster"
	"warren/topology"
)

// Leftover is something that a fault did and nobody undid.
type Leftover struct {
	// Where is the node or container it was found in.
	Where string `json:"where"`
	// What says what it is.
	What string `json:"what"`
}

// String is one line for people.
func (l Leftover) String() string { return l.Where + ": " + l.What }

// Leftovers returns what HealAll would undo, nodes that do not run excepted: those may have been stopped by
// an operator.
func Leftovers(ctx context.Context, c *cluster.Cluster) ([]Leftover, error) {
	var mutex sync.Mutex
	var found []Leftover
	add := func(where, format string, args ...any) {
		mutex.Lock()
		defer mutex.Unlock()
		found = append(found, Leftover{where, fmt.Sprintf(format, args...)})
	}
	sidecars, err := ContainersByRole(ctx, c, topology.RoleFault)
	if err != nil {
		return nil, err
	}
	for _, sidecar := range sidecars {
		where := cmp.Or(sidecar.Labels[topology.LabelNode], "engine")
		add(where, "a container %.12s that injects a fault", sidecar.ID)
	}
	lying, err := NodesOnFaultyDisks(ctx, c)
	if err != nil {
		return nil, err
	}
	for _, node := range lying {
		add(node.Name, "its volume is on the simulated disk of a fault")
	}
	err = parallel.Each(breakable(c), func(containerName string) error {
		state, err := c.State(ctx, containerName)
		if err != nil {
			return err
		}
		if state == container.StatePaused {
			add(containerName, "the container is paused")
		}
		throttled, err := Throttled(ctx, c, containerName)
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
		rules, err := FindFilters(ctx, c, node)
		if err != nil {
			return err
		}
		if rules != "" {
			add(node.Name, "packet filters in the chain %s", Chain)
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
	slices.SortFunc(found, func(a, b Leftover) int { return strings.Compare(a.String(), b.String()) })
	return found, err
}

// DescribeLeftovers is Leftovers as text, a line each.
func DescribeLeftovers(ctx context.Context, c *cluster.Cluster) ([]string, error) {
	found, err := Leftovers(ctx, c)
	lines := make([]string, len(found))
	for i, leftover := range found {
		lines[i] = leftover.String()
	}
	return lines, err
}

// HealAll undoes all that faults have done to a cluster, whoever injected them, and returns when that is seen
// to be done: containers that are paused, throttled or stopped, packet filters, simulated disks, limits,
// cookies, nodes out of the cluster, memberships that have become unhealthy. Whether the cluster has
// recovered is for health.WaitHealthy to say.
func HealAll(ctx context.Context, c *cluster.Cluster) error {
	err := errors.Join(
		healHosts(ctx, c),          // first: what is on a host without power can't be healed
		RemoveSidecars(ctx, c, ""), // also those of no node
		parallel.Each(breakable(c), func(containerName string) error {
			return errors.Join(Unpause(ctx, c, containerName), Unthrottle(ctx, c, containerName))
		}),
		parallel.Each(c.Nodes(), func(node topology.NodeOutput) error { return ClearFilters(ctx, c, node) }),
	)
	err = errors.Join(err, UnmountDisks(ctx, c))
	// With the network whole, nodes that wait for each other at boot can find each other, and start together.
	err = errors.Join(err, StartAll(ctx, c, breakable(c)...))
	for _, node := range c.Nodes() {
		err = errors.Join(err, repairMarked(ctx, c, node))
	}
	err = errors.Join(err, parallel.Each(c.Nodes(), func(node topology.NodeOutput) error {
		return reviveMembership(ctx, c, node)
	}))
	if err != nil {
		return fmt.Errorf("heal what faults have left: %w", err)
	}
	return nil
}

// breakable returns the containers of the stack that a fault may have paused or killed.
func breakable(c *cluster.Cluster) []string {
	list := []string{c.Outputs().LoadBalancer.Container}
	for _, node := range c.Nodes() {
		list = append(list, node.Container, node.Membership)
	}
	return list
}
