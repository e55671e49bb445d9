package fault

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"

	"warren/internal/rabbitmq/erlang"
	"warren/operate/cluster"
	"warren/topology"
)

var appStopped = nodeChange{marker: "app-stopped", description: "stopped RabbitMQ on %s", do: stopApp,
	undo: startApp}

// stopApp stops the RabbitMQ application on a node, and leaves the Erlang VM running.
func stopApp(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := rabbitmqctl(ctx, c, node, "stop_app"); err != nil {
		return err
	}
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		if c.Serves(ctx, node) {
			return fmt.Errorf("%s still serves AMQP clients", node.Name)
		}
		return nil
	})
}

// startApp starts RabbitMQ on a node whose container is running, and waits until it serves clients. If the
// container has only just started, the Erlang VM may still be booting, and may start RabbitMQ by itself.
func startApp(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	err := await(ctx, bootTimeout, func(ctx context.Context) error {
		if c.Serves(ctx, node) {
			return nil
		}
		return rabbitmqctl(ctx, c, node, "start_app")
	})
	if err != nil {
		return err
	}
	return awaitServing(ctx, c, node)
}

// awaitServing waits until a node listens for AMQP clients.
func awaitServing(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	return await(ctx, bootTimeout, func(ctx context.Context) error {
		return checkServing(ctx, c, node)
	})
}

// These changes raise a resource alarm by setting a limit that every node is certain to violate. Healing
// restores the node's configured limit.
var (
	memoryAlarm = nodeChange{
		marker:      "memory-watermark",
		description: "set the memory limit of %s to 1MB",
		do:          setLimit("memory", true, rabbitmqctlFunc("set_vm_memory_high_watermark", "absolute", "1MB")),
		undo:        setLimit("memory", false, callFault("restore_memory_limit", nil)),
	}
	diskAlarm = nodeChange{
		marker:      "disk-limit",
		description: "set the free disk limit of %s to 1000000GB",
		do:          setLimit("disk", true, rabbitmqctlFunc("set_disk_free_limit", "1000000GB")),
		undo:        setLimit("disk", false, callFault("restore_disk_limit", nil)),
	}
)

// rabbitmqctlFunc returns a function that runs rabbitmqctl on a node.
func rabbitmqctlFunc(args ...string) nodeFunc {
	return func(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
		return rabbitmqctl(ctx, c, node, args...)
	}
}

// callFault returns a function that calls a function of warren_fault.erl on a node.
func callFault(function string, argument any) nodeFunc {
	return func(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
		return c.Call(ctx, node, erlang.Fault(function, argument), nil)
	}
}

// setLimit returns a function that calls change to set a limit, and then waits for the alarm of the
// resource, which is "memory" or "disk". It waits until the alarm is raised if raised is true, and until it
// is cleared otherwise.
func setLimit(resource string, raised bool, change nodeFunc) nodeFunc {
	return func(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
		if err := change(ctx, c, node); err != nil {
			return err
		}
		return awaitAlarm(ctx, c, node, resource, raised)
	}
}

func rabbitmqctl(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, args ...string) error {
	_, err := c.Run(ctx, node.Container, append([]string{"rabbitmqctl"}, args...)...)
	return err
}

// awaitAlarm waits until a node's local health check reports an alarm for the resource if want is true, or
// no such alarm if want is false.
func awaitAlarm(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, resource string, want bool,
) error {
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		check, err := c.Management(ctx, node).HealthCheckLocalAlarms()
		if err != nil {
			return fmt.Errorf("querying the alarms of %s: %w", node.Name, err)
		}
		raised := slices.ContainsFunc(check.Alarms, func(alarm rabbithole.AlarmInEffect) bool {
			return strings.HasPrefix(alarm.Resource, resource) // "memory", "disk space"
		})
		if raised != want {
			if want {
				return fmt.Errorf("%s: expected a %s alarm, found none", node.Name, resource)
			}
			return fmt.Errorf("%s: expected no %s alarm, found one", node.Name, resource)
		}
		return nil
	})
}

const (
	// chaosInterval is the time between two chaos events on a node. A chaos event is an action of RabbitMQ's
	// rabbit_chaos module, such as killing a Raft process. The interval exceeds five seconds, because an
	// Erlang supervisor stops restarting a process that exits repeatedly within that time.
	chaosInterval = 6 * time.Second
	// chaosTimeout is how long it may take until the first process is killed. It spans many chaos events,
	// because one in four events floods another node instead of killing a process.
	chaosTimeout = 2 * time.Minute
)

var raftChaos = nodeChange{
	marker: "raft-chaos", description: "made %s kill their own Raft processes", do: beginRaftChaos,
	undo: endRaftChaos,
}

// beginRaftChaos makes a node kill and restart its own Raft processes. It returns after the first process
// has exited.
func beginRaftChaos(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	times := map[string]int64{"interval": chaosInterval.Milliseconds(), "timeout": chaosTimeout.Milliseconds()}
	return c.Call(ctx, node, erlang.Fault("begin_raft_chaos", times), nil)
}

// endRaftChaos stops the chaos on a node, verifies that no more Raft processes exit, and waits until the
// replicas that the chaos left stopped are running. It retries, because the node does not respond while it is
// booting or during a chaos event, which takes up to eleven seconds.
func endRaftChaos(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	// The argument is how long no Raft process may exit. It is longer than the interval between chaos events.
	end := erlang.Fault("end_raft_chaos", (chaosInterval + time.Second).Milliseconds())
	err := await(ctx, bootTimeout, func(ctx context.Context) error { return c.Call(ctx, node, end, nil) })
	if err != nil {
		return err
	}
	_, err = awaitAgent(ctx, c, node)
	return err
}

// needsRaftChaos is the Requires function of the Raft chaos fault, which older RabbitMQ versions do not
// support.
func needsRaftChaos(c *cluster.Cluster) error {
	series, err := topology.ParseSeries(c.Outputs().RabbitMQSeries)
	if err != nil {
		return err
	}
	if !series.HasRaftChaos() {
		return fmt.Errorf("needs a RabbitMQ version with rabbit_chaos, such as 4.3, but the stack runs %s", series)
	}
	return nil
}
