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

var appStopped = nodeChange{mark: "app-stopped", what: "stopped RabbitMQ on %s", do: stopApp, undo: startApp}

// stopApp stops RabbitMQ on a node, and leaves the Erlang node up.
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

// startApp starts RabbitMQ on a node whose container runs, and waits until it serves. If the container was
// only just started, its Erlang node may still be on its way up, and start RabbitMQ by itself.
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

// The alarms are raised by limits that every node violates. Healing gives a node back the limit that it is
// configured with.
var (
	memoryAlarm = nodeChange{
		mark: "memory-watermark",
		what: "set the memory limit of %s to 1MB",
		do:   setLimit("memory", true, runCommand("set_vm_memory_high_watermark", "absolute", "1MB")),
		undo: setLimit("memory", false, callFault("restore_memory_limit", nil)),
	}
	diskAlarm = nodeChange{
		mark: "disk-limit",
		what: "set the free disk limit of %s to 1000000GB",
		do:   setLimit("disk", true, runCommand("set_disk_free_limit", "1000000GB")),
		undo: setLimit("disk", false, callFault("restore_disk_limit", nil)),
	}
)

// runCommand returns a function that runs rabbitmqctl on a node.
func runCommand(args ...string) nodeFunc {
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

// setLimit changes a limit, and waits until the alarm of a resource is raised, or no longer.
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

// awaitAlarm waits until a node's own health check shows an alarm, or shows it no more.
func awaitAlarm(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, resource string, want bool,
) error {
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		check, err := c.Management(ctx, node).HealthCheckLocalAlarms()
		if err != nil {
			return fmt.Errorf("ask %s for its alarms: %w", node.Name, err)
		}
		shown := slices.ContainsFunc(check.Alarms, func(alarm rabbithole.AlarmInEffect) bool {
			return strings.HasPrefix(alarm.Resource, resource) // "memory", "disk space"
		})
		if shown != want {
			if want {
				return fmt.Errorf("%s: expected a %s alarm, found none", node.Name, resource)
			}
			return fmt.Errorf("%s: expected no %s alarm, found one", node.Name, resource)
		}
		return nil
	})
}

const (
	// chaosEvery is the time between two strikes of RabbitMQ's chaos on a node. Supervisors give up on what ends
	// again and again within five seconds, and a process that they gave up stays away.
	chaosEvery = 6 * time.Second
	// chaosShows is how long the first process may take to end. One strike in four floods another node instead.
	chaosShows = 2 * time.Minute
)

var raftChaos = nodeChange{
	mark: "raft-chaos", what: "had %s kill their own Raft processes", do: beginRaftChaos, undo: endRaftChaos,
}

// beginRaftChaos has a node kill and restart its own Raft processes. It has lost one when this returns.
func beginRaftChaos(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	times := map[string]int64{"interval": chaosEvery.Milliseconds(), "timeout": chaosShows.Milliseconds()}
	return c.Call(ctx, node, erlang.Fault("begin_raft_chaos", times), nil)
}

// endRaftChaos ends the chaos on a node, starts the members of queues that it has left stopped, and makes
// sure that no Raft process ends any more. The node may be on its way up, or in the middle of a strike, which
// takes it up to eleven seconds: then it does not listen.
func endRaftChaos(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	end := erlang.Fault("end_raft_chaos", (chaosEvery + time.Second).Milliseconds())
	return await(ctx, bootTimeout, func(ctx context.Context) error {
		return c.Call(ctx, node, end, nil)
	})
}

// needsRaftChaos is the Requires of the chaos: older nodes do not have it.
func needsRaftChaos(c *cluster.Cluster) error {
	series, err := topology.ParseSeries(c.Outputs().RabbitMQSeries)
	if err == nil && !series.HasRaftChaos() {
		err = fmt.Errorf("needs a RabbitMQ that has rabbit_chaos, as 4.3 does, and this is %s", series)
	}
	return err
}
