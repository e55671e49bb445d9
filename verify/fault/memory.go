package fault

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/client"

	"warren/internal/parallel"
	"warren/operate/cluster"
	"warren/topology"
)

// glutton is Erlang that uses memory until the kernel ends it. It returns at once.
const glutton = `spawn(fun() -> F = fun F(L) -> F([binary:copy(<<1>>, 67108864) | L]) end, F([]) end), ok.`

// oomTimeout is how long a node may take to use up its memory.
const oomTimeout = 2 * time.Minute

// runOutOfMemory lets nodes use more memory than their containers may have, so that the kernel kills them.
// The engine starts them again.
func runOutOfMemory(ctx context.Context, c *cluster.Cluster, v victims) (Injection, error) {
	what := v.name + " used more memory than it may, and was killed by the kernel"
	return untilStarted(ctx, c, v, what, func(ctx context.Context) error {
		return parallel.Each(v.nodes, func(node topology.NodeOutput) error { return feed(ctx, c, node) })
	})
}

// HasMemoryLimit returns nil if every node's container has a memory limit: without one it would take the memory of
// the machine.
func HasMemoryLimit(c *cluster.Cluster) error {
	for _, node := range c.Nodes() {
		inspected, err := c.Inspect(context.Background(), node.Container)
		if err != nil {
			return Unanswered(err)
		}
		if inspected.HostConfig.Memory == 0 {
			return fmt.Errorf("needs a memory limit (warren:memoryLimit), and %s has none", node.Name)
		}
	}
	return nil
}

// feed fills a node's memory and waits until the engine has seen the kernel kill it.
func feed(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	began := time.Now()
	if err := rabbitmqctl(ctx, c, node, "eval", glutton); err != nil {
		// It may be dead before it has answered.
		if killed, _ := outOfMemory(ctx, c, node, began); !killed {
			return err
		}
	}
	return Await(ctx, oomTimeout, func(ctx context.Context) error {
		killed, err := outOfMemory(ctx, c, node, began)
		if err == nil && !killed {
			err = fmt.Errorf("the kernel has not killed %s", node.Name)
		}
		return err
	})
}

// outOfMemory tells whether a container has ended since a moment because it had no memory left.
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
