package fault

import (
	"context"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"warren/internal/parallel"
	"warren/operate/cluster"
)

// Tenth is the part of one processor that is left.
const Tenth = 0.1

// throttle leaves containers a tenth of one processor until it is healed.
func throttle(ctx context.Context, c *cluster.Cluster, v victims) (Injection, error) {
	return ThrottleContainers(ctx, c, "left "+v.name+" a tenth of one processor", v.containers, Tenth)
}

// ThrottleContainers leaves each of some containers a share of one processor until it is healed. It is in
// effect when the kernel has held each of them back.
func ThrottleContainers(ctx context.Context, c *cluster.Cluster, what string, names []string, share float64) (
	Injection, error) {
	return Inject(ctx, what,
		func(ctx context.Context) error {
			return parallel.Each(names, func(name string) error { return throttleContainer(ctx, c, name, share) })
		},
		func(ctx context.Context) error {
			return parallel.Each(names, func(name string) error { return Unthrottle(ctx, c, name) })
		})
}

func throttleContainer(ctx context.Context, c *cluster.Cluster, name string, share float64) error {
	inspected, err := c.Inspect(ctx, name)
	if err != nil {
		return err
	}
	if !restorable(inspected.HostConfig.Resources) {
		return fmt.Errorf("container %s has a CPU limit that the fault could not give back exactly: use one in "+
			"hundredths of a processor, such as `docker update --cpus 0.5`", name)
	}
	before, err := heldBack(ctx, c, name)
	if err != nil {
		return err
	}
	if err := limitCPU(ctx, c, name, squeezed(inspected.HostConfig.Resources, share)); err != nil {
		return err
	}
	return Await(ctx, Timeout, func(ctx context.Context) error {
		// What is idle is not held back.
		if _, err := c.Exec(ctx, name, "timeout", "0.5", "sh", "-c", "while :; do :; done"); err != nil {
			return err
		}
		now, err := heldBack(ctx, c, name)
		if err == nil && now <= before {
			err = fmt.Errorf("the kernel has not held container %s back", name)
		}
		return err
	})
}

// Throttled tells whether a container has the limit that throttle sets.
func Throttled(ctx context.Context, c *cluster.Cluster, name string) (bool, error) {
	_, is, err := beforeThrottle(ctx, c, name)
	return is, err
}

// beforeThrottle is the limit that a container had before throttle. It returns false if the container is not
// throttled. One that is not there is not, nor is one on a host that does not answer, as far as is known.
func beforeThrottle(ctx context.Context, c *cluster.Cluster, name string) (
	before container.Resources, is bool, err error) {
	state, err := c.State(ctx, name)
	if err != nil || state == cluster.StateMissing || state == cluster.StateUnreachable {
		return before, false, err
	}
	inspected, err := c.Inspect(ctx, name)
	if err != nil {
		return before, false, err
	}
	before, is = former(inspected.HostConfig.Resources)
	return before, is, nil
}

// Unthrottle gives a container the limit that it had before throttle, or none, and is content if it is not
// throttled.
func Unthrottle(ctx context.Context, c *cluster.Cluster, name string) error {
	before, is, err := beforeThrottle(ctx, c, name)
	if err != nil || !is {
		return err
	}
	if err := limitCPU(ctx, c, name, before); err != nil {
		return err
	}
	if is, err = Throttled(ctx, c, name); err == nil && is {
		err = fmt.Errorf("container %s still has the CPU limit that a fault set", name)
	}
	return err
}

// limitCPU sets the processor time that a container may use.
func limitCPU(ctx context.Context, c *cluster.Cluster, name string, to container.Resources) error {
	_, err := c.DockerOf(name).ContainerUpdate(ctx, name, client.ContainerUpdateOptions{Resources: &to})
	if err != nil {
		return fmt.Errorf("limit the processor time of container %s: %w", name, err)
	}
	return nil
}

// heldBack is in how many periods the kernel has held a container back.
func heldBack(ctx context.Context, c *cluster.Cluster, name string) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	stats, err := ContainerStats(ctx, c, name)
	return stats.CPUStats.ThrottlingData.ThrottledPeriods, err
}

// statsTimeout is how long the engine may take to tell what a container uses.
const statsTimeout = 10 * time.Second
