package fault

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/client"

	"warren/internal/parallel"
	"warren/internal/rabbitmq/erlang"
	"warren/operate/cluster"
	"warren/topology"
)

// tenth is the part of one processor that is left.
const tenth = 0.1

// throttle leaves containers a tenth of one processor until it is healed.
func throttle(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	return ThrottleContainers(ctx, c, "left "+v.name+" a tenth of one processor", v.containers, tenth)
}

// ThrottleContainers leaves each of some containers a share of one processor until it is healed. It is in
// effect when the kernel has held each of them back.
func ThrottleContainers(ctx context.Context, c *cluster.Cluster, what string, names []string, share float64) (
	*Injection, error) {
	return Inject(ctx, what,
		func(ctx context.Context) error {
			return parallel.Each(names, func(name string) error { return throttleContainer(ctx, c, name, share) })
		},
		func(ctx context.Context) error {
			return parallel.Each(names, func(name string) error { return unthrottle(ctx, c, name) })
		})
}

func throttleContainer(ctx context.Context, c *cluster.Cluster, name string, share float64) error {
	inspected, err := c.Inspect(ctx, name)
	if err != nil {
		return err
	}
	if !isRestorable(inspected.HostConfig.Resources) {
		return fmt.Errorf("container %s has a CPU limit that the fault could not give back exactly: use one in "+
			"hundredths of a processor, such as `docker update --cpus 0.5`", name)
	}
	before, err := throttledPeriods(ctx, c, name)
	if err != nil {
		return err
	}
	if err := limitCPU(ctx, c, name, throttledLimit(inspected.HostConfig.Resources, share)); err != nil {
		return err
	}
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		// What is idle is not held back.
		if _, err := c.Exec(ctx, name, "timeout", "0.5", "sh", "-c", "while :; do :; done"); err != nil {
			return err
		}
		now, err := throttledPeriods(ctx, c, name)
		if err == nil && now <= before {
			err = fmt.Errorf("the kernel has not held container %s back", name)
		}
		return err
	})
}

// throttled reports whether a container has the limit that throttle sets.
func throttled(ctx context.Context, c *cluster.Cluster, name string) (bool, error) {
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
	before, is = limitBeforeThrottle(inspected.HostConfig.Resources)
	return before, is, nil
}

// unthrottle gives a container the limit that it had before throttle, or none, and is content if it is not
// throttled.
func unthrottle(ctx context.Context, c *cluster.Cluster, name string) error {
	before, is, err := beforeThrottle(ctx, c, name)
	if err != nil || !is {
		return err
	}
	if err := limitCPU(ctx, c, name, before); err != nil {
		return err
	}
	if is, err = throttled(ctx, c, name); err == nil && is {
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

// throttledPeriods is in how many periods the kernel has held a container back.
func throttledPeriods(ctx context.Context, c *cluster.Cluster, name string) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	stats, err := c.DockerOf(name).Stats(ctx, name)
	return stats.CPUStats.ThrottlingData.ThrottledPeriods, err
}

// statsTimeout is how long the engine may take to tell what a container uses.
const statsTimeout = 10 * time.Second

// An engine limits processor time in two ways, and does not let a container change from one to the other: by
// a number of processors (`docker update --cpus`), and by a quota of each period.
//
// The limit of a fault has in its last digits the limit that the container had before, in hundredths of one
// processor. So it is there for as long as the fault is, whoever injected it.
const (
	// hundredth of one processor, in the billionths that the engine counts.
	hundredth = 10_000_000
	// maxHundredths is the largest number of hundredths that is remembered. It is too little for the kernel to
	// notice.
	maxHundredths = 9_999
	// usualPeriod is the engine's default, in microseconds.
	usualPeriod = 100_000
	// throttlePeriod is the period of a fault, with ten microseconds more for each hundredth of one processor
	// that the container had before. Nobody else uses a period that ends with 1.
	throttlePeriod = usualPeriod + 1
)

// throttledLimit is the limit with which a container gets a share of one processor, or what it has if that is
// less.
func throttledLimit(now container.Resources, share float64) container.Resources {
	if before, is := limitBeforeThrottle(now); is {
		now = before
	}
	if now.NanoCPUs > 0 {
		had := remembered(hundredths(now))
		left := min(int64(math.Round(100*share)), had)
		return container.Resources{NanoCPUs: left*hundredth + had}
	}
	had := int64(0)
	if now.CPUQuota > 0 {
		had = remembered(hundredths(now))
		share = min(share, float64(had)/100)
	}
	period := throttlePeriod + 10*had
	return container.Resources{CPUPeriod: period, CPUQuota: int64(share * float64(period))}
}

// isRestorable reports whether a fault can remember a limit exactly.
func isRestorable(now container.Resources) bool {
	_, is := limitBeforeThrottle(now)
	had := hundredths(now)
	return is || had <= maxHundredths && had == math.Trunc(had)
}

// hundredths is a limit in hundredths of one processor; 0 if there is none.
func hundredths(limit container.Resources) float64 {
	if limit.CPUQuota > 0 {
		return 100 * float64(limit.CPUQuota) / float64(cmp.Or(limit.CPUPeriod, usualPeriod))
	}
	return float64(limit.NanoCPUs) / hundredth
}

func remembered(had float64) int64 { return min(max(1, int64(math.Round(had))), maxHundredths) }

// limitBeforeThrottle is the limit that a container had before it got that of a fault. It returns false if
// its limit is none of a fault.
func limitBeforeThrottle(now container.Resources) (before container.Resources, is bool) {
	if had := now.NanoCPUs % hundredth; had > 0 && had <= maxHundredths {
		return container.Resources{NanoCPUs: had * hundredth}, true
	}
	if now.CPUPeriod%10 != 1 {
		return container.Resources{}, false
	}
	before = container.Resources{CPUPeriod: usualPeriod, CPUQuota: -1} // no limit
	if had := (now.CPUPeriod - throttlePeriod) / 10; had > 0 {
		before.CPUQuota = had * usualPeriod / 100
	}
	return before, true
}

// oomTimeout is how long a node may take to use up its memory.
const oomTimeout = 2 * time.Minute

// runOutOfMemory lets nodes use more memory than their containers may have, so that the kernel kills them.
// The engine starts them again.
func runOutOfMemory(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	what := v.name + " used more memory than it may, and was killed by the kernel"
	return untilStarted(ctx, c, v, what, func(ctx context.Context) error {
		return parallel.Each(v.nodes, func(node topology.NodeOutput) error { return exhaustMemory(ctx, c, node) })
	})
}

// needsMemoryLimit returns nil if every node's container has a memory limit: without one it would take the
// memory of the machine.
func needsMemoryLimit(c *cluster.Cluster) error {
	for _, node := range c.Nodes() {
		inspected, err := c.Inspect(context.Background(), node.Container)
		if err != nil {
			return unanswered(err)
		}
		if inspected.HostConfig.Memory == 0 {
			return fmt.Errorf("needs a memory limit (warren:memoryLimit), and %s has none", node.Name)
		}
	}
	return nil
}

// exhaustMemory fills a node's memory and waits until the engine has seen the kernel kill it.
func exhaustMemory(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	began := time.Now()
	if err := c.Call(ctx, node, erlang.Fault("exhaust_memory", nil), nil); err != nil {
		// It may be dead before it has answered.
		if killed, _ := outOfMemory(ctx, c, node, began); !killed {
			return err
		}
	}
	return await(ctx, oomTimeout, func(ctx context.Context) error {
		killed, err := outOfMemory(ctx, c, node, began)
		if err == nil && !killed {
			err = fmt.Errorf("the kernel has not killed %s", node.Name)
		}
		return err
	})
}

// outOfMemory reports whether a container has ended since a moment because it had no memory left.
func outOfMemory(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, since time.Time) (
	bool, error) {
	docker := c.DockerOf(node.Container)
	now, err := docker.Info(ctx) // the engine's clock counts
	if err != nil {
		return false, err
	}
	until := now.SystemTime
	stream := docker.Events(ctx, client.EventsListOptions{
		Since: strconv.FormatInt(since.Unix()-1, 10), Until: until,
		Filters: client.Filters{}.Add("container", node.Container).Add("event", "oom", "die"),
	})
	seen := map[events.Action]bool{}
	for {
		select {
		case m := <-stream.Messages:
			seen[m.Action] = true
		case err := <-stream.Err:
			if errors.Is(err, io.EOF) || err == nil {
				return seen[events.ActionOOM] && seen[events.ActionDie], nil
			}
			return false, fmt.Errorf("ask the engine what became of %s: %w", node.Name, err)
		}
	}
}
