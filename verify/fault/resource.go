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

// throttleShare is the fraction of one CPU that a throttled container gets.
const throttleShare = 0.1

// throttle limits containers to a tenth of one CPU until the fault is healed.
func throttle(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	return ThrottleContainers(ctx, c, "limited "+v.name+" to a tenth of one CPU", v.containers, throttleShare)
}

// ThrottleContainers limits each of the named containers to a share of one CPU until the fault is healed.
// It returns once the kernel has throttled each of them.
func ThrottleContainers(
	ctx context.Context, c *cluster.Cluster, description string, names []string, share float64,
) (*Injection, error) {
	return Inject(ctx, c, description,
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
		return fmt.Errorf("container %s has a CPU limit that the fault could not restore exactly: use a "+
			"multiple of 0.01 CPUs, such as `docker update --cpus 0.5`", name)
	}
	before, err := throttledPeriods(ctx, c, name)
	if err != nil {
		return err
	}
	if err := limitCPU(ctx, c, name, throttledLimit(inspected.HostConfig.Resources, share)); err != nil {
		return err
	}
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		// An idle container is never throttled, so generate some load.
		if _, err := c.Exec(ctx, name, "timeout", "0.5", "sh", "-c", "while :; do :; done"); err != nil {
			return err
		}
		after, err := throttledPeriods(ctx, c, name)
		if err != nil {
			return err
		}
		if after <= before {
			return fmt.Errorf("the kernel has not throttled container %s", name)
		}
		return nil
	})
}

// isThrottled reports whether a container has a CPU limit that a fault has set.
func isThrottled(ctx context.Context, c *cluster.Cluster, name string) (bool, error) {
	_, throttled, err := readOriginalLimit(ctx, c, name)
	return throttled, err
}

// readOriginalLimit returns the CPU limit that a container had before a fault throttled it, and whether it is
// throttled. A container that is missing, or whose host does not respond, counts as not throttled.
func readOriginalLimit(
	ctx context.Context, c *cluster.Cluster, name string,
) (container.Resources, bool, error) {
	state, err := c.State(ctx, name)
	if err != nil {
		return container.Resources{}, false, err
	}
	if state == cluster.StateMissing || state == cluster.StateUnreachable {
		return container.Resources{}, false, nil
	}
	inspected, err := c.Inspect(ctx, name)
	if err != nil {
		return container.Resources{}, false, err
	}
	original, throttled := decodeOriginalLimit(inspected.HostConfig.Resources)
	return original, throttled, nil
}

// unthrottle restores a container's original CPU limit, which may be no limit. It does nothing if the
// container is not throttled.
func unthrottle(ctx context.Context, c *cluster.Cluster, name string) error {
	original, throttled, err := readOriginalLimit(ctx, c, name)
	if err != nil {
		return err
	}
	if !throttled {
		return nil
	}
	if err := limitCPU(ctx, c, name, original); err != nil {
		return err
	}
	throttled, err = isThrottled(ctx, c, name)
	if err != nil {
		return err
	}
	if throttled {
		return fmt.Errorf("container %s still has the CPU limit that a fault set", name)
	}
	return nil
}

// limitCPU sets a container's CPU limit.
func limitCPU(ctx context.Context, c *cluster.Cluster, name string, limit container.Resources) error {
	_, err := c.DockerOf(name).ContainerUpdate(ctx, name, client.ContainerUpdateOptions{Resources: &limit})
	if err != nil {
		return fmt.Errorf("setting the CPU limit of container %s: %w", name, err)
	}
	return nil
}

// throttledPeriods returns the number of scheduler periods in which the kernel has throttled a container.
func throttledPeriods(ctx context.Context, c *cluster.Cluster, name string) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	stats, err := c.DockerOf(name).Stats(ctx, name)
	return stats.CPUStats.ThrottlingData.ThrottledPeriods, err
}

// statsTimeout is how long the engine may take to report a container's resource usage.
const statsTimeout = 10 * time.Second

// Docker limits CPU time in one of two ways, and a container cannot switch between them: as a number of
// CPUs (`docker update --cpus`), or as a quota per period.
//
// A fault encodes the container's original limit, in hundredths of a CPU, in the last digits of the limit
// that it sets. The original limit is therefore available for as long as the fault is in effect, even to
// another process. For example, an original limit of 0.5 CPUs is 50 hundredths. Throttling to 0.1 CPUs then
// sets either NanoCPUs to 100,000,050, or the period to 100,501 microseconds.
const (
	// nanoCPUsPerHundredth is a hundredth of one CPU, in Docker's unit of NanoCPUs.
	nanoCPUsPerHundredth = 10_000_000
	// maxHundredths is the largest original limit that can be encoded. Adding this many NanoCPUs to a limit
	// makes no noticeable difference to the kernel.
	maxHundredths = 9_999
	// defaultPeriod is Docker's default CPU period, in microseconds.
	defaultPeriod = 100_000
	// throttlePeriod is the base period that a fault sets. Ten microseconds are added for each hundredth of a
	// CPU in the original limit. The final digit 1 identifies the period as set by a fault.
	throttlePeriod = defaultPeriod + 1
)

// throttledLimit returns the limit that gives a container a share of one CPU, or its original limit if that
// is lower. The result encodes the original limit.
func throttledLimit(current container.Resources, share float64) container.Resources {
	if original, limited := decodeOriginalLimit(current); limited {
		current = original
	}
	if current.NanoCPUs > 0 {
		originalHundredths := clampHundredths(hundredths(current))
		allowed := min(int64(math.Round(100*share)), originalHundredths)
		return container.Resources{NanoCPUs: allowed*nanoCPUsPerHundredth + originalHundredths}
	}
	originalHundredths := int64(0)
	if current.CPUQuota > 0 {
		originalHundredths = clampHundredths(hundredths(current))
		share = min(share, float64(originalHundredths)/100)
	}
	period := throttlePeriod + 10*originalHundredths
	return container.Resources{CPUPeriod: period, CPUQuota: int64(share * float64(period))}
}

// isRestorable reports whether a container's current limit can be encoded exactly in a fault's limit, so
// that healing the fault can restore it.
func isRestorable(current container.Resources) bool {
	if _, throttled := decodeOriginalLimit(current); throttled {
		return true
	}
	value := hundredths(current)
	return value <= maxHundredths && value == math.Trunc(value)
}

// hundredths returns a limit in hundredths of one CPU, or 0 if there is no limit.
func hundredths(limit container.Resources) float64 {
	if limit.CPUQuota > 0 {
		return 100 * float64(limit.CPUQuota) / float64(cmp.Or(limit.CPUPeriod, defaultPeriod))
	}
	return float64(limit.NanoCPUs) / nanoCPUsPerHundredth
}

// clampHundredths rounds a limit in hundredths of one CPU to the nearest value that can be encoded.
func clampHundredths(value float64) int64 {
	return min(max(1, int64(math.Round(value))), maxHundredths)
}

// decodeOriginalLimit returns the original limit that is encoded in a fault's limit. It returns false if
// the limit was not set by a fault.
func decodeOriginalLimit(current container.Resources) (original container.Resources, limited bool) {
	encoded := current.NanoCPUs % nanoCPUsPerHundredth
	if encoded > 0 && encoded <= maxHundredths {
		return container.Resources{NanoCPUs: encoded * nanoCPUsPerHundredth}, true
	}
	if current.CPUPeriod%10 != 1 {
		return container.Resources{}, false
	}
	original = container.Resources{CPUPeriod: defaultPeriod, CPUQuota: -1} // no limit
	encoded = (current.CPUPeriod - throttlePeriod) / 10
	if encoded > 0 {
		original.CPUQuota = encoded * defaultPeriod / 100
	}
	return original, true
}

// oomTimeout is how long a node may take to use up its memory.
const oomTimeout = 2 * time.Minute

// runOutOfMemory makes nodes exceed the memory limit of their containers, so that the kernel kills them.
// The Docker engine then restarts them.
func runOutOfMemory(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	description := v.name + " exceeded its memory limit and was killed by the kernel"
	return injectContainerExit(ctx, c, v, description, func(ctx context.Context) error {
		return parallel.Each(v.nodes, func(node topology.NodeOutput) error { return exhaustMemory(ctx, c, node) })
	})
}

// needsMemoryLimit returns an error unless every node's container has a memory limit. Without a limit, the
// fault would exhaust the memory of the whole machine.
func needsMemoryLimit(c *cluster.Cluster) error {
	for _, node := range c.Nodes() {
		inspected, err := c.Inspect(context.Background(), node.Container)
		if err != nil {
			return wrapEngineError(err)
		}
		if inspected.HostConfig.Memory == 0 {
			return fmt.Errorf("needs a memory limit (warren:memoryLimit), but %s has none", node.Name)
		}
	}
	return nil
}

// exhaustMemory fills a node's memory and waits until the engine reports that the kernel has killed it.
func exhaustMemory(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	began := time.Now()
	if err := c.Call(ctx, node, erlang.Fault("exhaust_memory", nil), nil); err != nil {
		// The node may have been killed before it could respond.
		if killed, _ := wasOOMKilled(ctx, c, node, began); !killed {
			return err
		}
	}
	return await(ctx, oomTimeout, func(ctx context.Context) error {
		killed, err := wasOOMKilled(ctx, c, node, began)
		if err != nil {
			return err
		}
		if !killed {
			return fmt.Errorf("the kernel has not killed %s", node.Name)
		}
		return nil
	})
}

// wasOOMKilled reports whether a node's container has run out of memory and exited since the given time.
func wasOOMKilled(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, since time.Time,
) (bool, error) {
	docker := c.DockerOf(node.Container)
	info, err := docker.Info(ctx) // Events are timestamped by the engine's clock.
	if err != nil {
		return false, err
	}
	until := info.SystemTime
	stream := docker.Events(ctx, client.EventsListOptions{
		// Since is given in whole seconds, and starts one second early.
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
			return false, fmt.Errorf("reading the Docker events of %s: %w", node.Name, err)
		}
	}
}
