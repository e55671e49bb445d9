package fault

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"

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
		do:   setLimit("memory", true, "set_vm_memory_high_watermark", "absolute", "1MB"),
		undo: setLimit("memory", false, "eval",
			"{ok, Limit} = application:get_env(rabbit, vm_memory_high_watermark), "+
				"ok = vm_memory_monitor:set_vm_memory_high_watermark(Limit)."),
	}
	diskAlarm = nodeChange{
		mark: "disk-limit",
		what: "set the free disk limit of %s to 1000000GB",
		do:   setLimit("disk", true, "set_disk_free_limit", "1000000GB"),
		undo: setLimit("disk", false, "eval", "{ok, Limit} = application:get_env(rabbit, disk_free_limit), "+
			"ok = rabbit_disk_monitor:set_disk_free_limit(Limit)."),
	}
)

// setLimit runs rabbitmqctl, and waits until the alarm of a resource is raised, or no longer.
func setLimit(resource string, raised bool, args ...string) nodeFunc {
	return func(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
		if err := rabbitmqctl(ctx, c, node, args...); err != nil {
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

// watchRaft is Erlang that asks to be told when one of the node's Raft processes for quorum queues ends.
const watchRaft = `[erlang:monitor(process, P) || N <- [ra_log_wal, ra_log_segment_writer | ` +
	`[M || {M, _} <- ra_directory:list_registered(quorum_queues)]], P <- [whereis(N)], is_pid(P)], `

var raftChaos = nodeChange{
	mark: "raft-chaos", what: "had %s kill their own Raft processes", do: beginRaftChaos, undo: endRaftChaos,
}

// beginRaftChaos has a node kill and restart its own Raft processes. It has lost one when this returns.
func beginRaftChaos(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	begin := fmt.Sprintf(`%sok = rabbit_chaos:begin_quorum_chaos(%d), `+
		`ended = receive {'DOWN', _, _, _, _} -> ended after %d -> no_raft_process_ended end, ok.`,
		watchRaft, chaosEvery.Milliseconds(), chaosShows.Milliseconds())
	return rabbitmqctl(ctx, c, node, "eval", begin)
}

// endRaftChaos ends the chaos on a node, starts the members of queues that it has left stopped, and makes
// sure that no Raft process ends any more. The node may be on its way up, or in the middle of a strike, which
// takes it up to eleven seconds: then it does not listen.
func endRaftChaos(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	end := fmt.Sprintf(`ok = rabbit_chaos:stop(), `+
		`[rabbit_quorum_queue:restart_server({N, node()}) || `+
		`{N, _} <- ra_directory:list_registered(quorum_queues), whereis(N) =:= undefined], %s`+
		`none = receive {'DOWN', _, _, Who, Why} -> {Who, Why} after %d -> none end, ok.`,
		watchRaft, (chaosEvery + time.Second).Milliseconds())
	return await(ctx, bootTimeout, func(ctx context.Context) error {
		return rabbitmqctl(ctx, c, node, "eval", end)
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
