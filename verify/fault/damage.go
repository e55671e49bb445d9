package fault

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"warren/internal/observe"
	"warren/internal/parallel"
	"warren/internal/peer"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault/disk"
)

// The faults in this file leave a node running but damaged, and the cluster must repair itself. A scenario
// undoes them only after its verdict, so the undo functions normally find nothing left to repair.

var (
	// The injectors crashVHost and crashReplicas add the do functions, which depend on the Target.
	vhostCrashed = nodeChange{
		marker: "vhost-crashed", description: "stopped the virtual host on %s", undo: restartVHost,
		check: checkLoss,
	}
	replicaCrashed = nodeChange{
		marker: "replica-crashed", description: "crashed the test queues' replicas on %s", undo: restartStopped,
	}
	raftSystemStopped = nodeChange{
		marker: "raft-system-stopped", description: "stopped the Raft system of the quorum queues on %s",
		do: callFault("stop_raft_system", nil), undo: restartIfRaftStopped, check: checkLoss,
	}
	vmFrozen = nodeChange{
		marker: "vm-frozen", description: "froze the Erlang VM of %s", do: freezeVM, undo: thawVM,
		check: checkLoss,
	}
)

// checkLoss returns an [observe.LossError] if a restart of a node would discard messages.
func checkLoss(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	return c.RestartOf(node, observe.Restart{}).Check(ctx)
}

// crashVHost stops the target's virtual host on a follower.
func crashVHost(ctx context.Context, c *cluster.Cluster, target Target) (*Injection, error) {
	change := vhostCrashed
	change.do = callFault("stop_vhost", target.VHost)
	return on(follower, change.inject)(ctx, c, target)
}

func restartVHost(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	restartErr := restartStopped(ctx, c, node)
	return errors.Join(restartErr, c.Call(ctx, node, erlang.Fault("resume_vhost_reconciliation", nil), nil))
}

// crashReplicas returns an Injector that crashes the replicas of the target's queues on the selected nodes.
func crashReplicas(selectVictims selector) Injector {
	return func(ctx context.Context, c *cluster.Cluster, target Target) (*Injection, error) {
		queues := []string{target.Queue}
		if target.Stored != "" {
			queues = append(queues, target.Stored)
		}
		crash := func(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
			var nodes []string
			for _, node := range v.nodes {
				nodes = append(nodes, node.NodeName)
			}
			call := erlang.Fault("crash_replicas",
				map[string]any{"vhost": target.VHost, "queues": queues, "nodes": nodes})
			// One node crashes all the replicas, so that none is repaired before the last one has stopped.
			var once sync.Once
			change := replicaCrashed
			change.do = func(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (err error) {
				once.Do(func() { err = c.Call(ctx, node, call, nil) })
				return err
			}
			return change.inject(ctx, c, v)
		}
		return on(selectVictims, crash)(ctx, c, target)
	}
}

// restartIfRaftStopped restarts a node that still has no Raft system. It retries, because the node's agent
// may be restarting the node at the same time.
func restartIfRaftStopped(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	err := awaitStatus(ctx, c, node, bootTimeout, func(ctx context.Context, status peer.Node) error {
		if status.Booting {
			return nil
		}
		// Ask RabbitMQ, because the agent needs a few seconds to notice.
		var running bool
		if err := c.Call(ctx, node, erlang.Fault("is_raft_system_running", nil), &running); err != nil {
			return err
		}
		if running {
			return nil
		}
		// A node that has lost its metadata store cannot be checked, and only a restart repairs it.
		if loss, ok := errors.AsType[observe.LossError](checkLoss(ctx, c, node)); ok {
			return loss
		}
		return killAndStart(ctx, c, node)
	})
	if err != nil {
		return err
	}
	return awaitServing(ctx, c, node)
}

// signalVMScript sends the signal $1 to the Erlang VMs in a container, and fails if there are none.
const signalVMScript = `status=1
for process in /proc/[0-9]*; do
  if read -r name 2>/dev/null <"$process/comm" && [[ $name == beam.smp ]]; then
    kill -s "$1" "${process#/proc/}" && status=0
  fi
done
exit $status`

func signalVM(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, signal string) error {
	_, err := c.DockerOf(node.Container).RunAsRabbitMQ(ctx, node.Container, "", bash(signalVMScript, signal)...)
	if err != nil {
		return fmt.Errorf("sending SIG%s to the Erlang VM of %s: %w", signal, node.Name, err)
	}
	return nil
}

// freezeVM suspends a node's Erlang VM. Unlike in a paused container, the node's agent keeps running.
func freezeVM(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := signalVM(ctx, c, node, "STOP"); err != nil {
		return err
	}
	if c.Serves(ctx, node) {
		return fmt.Errorf("%s still serves AMQP clients", node.Name)
	}
	return nil
}

// thawVM resumes a node's Erlang VM. It retries, because there is no VM while the node is being restarted.
func thawVM(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	err := await(ctx, bootTimeout, func(ctx context.Context) error { return signalVM(ctx, c, node, "CONT") })
	if err != nil {
		return err
	}
	return awaitServing(ctx, c, node)
}

// fullDiskTime is how long a disk stays full after the node's Raft system has stopped. It is longer than an
// agent waits before it restarts a node whose disk works.
const fullDiskTime = 15 * time.Second

// fillAndFreeDisks fills the victims' disks until their Raft systems have stopped, and then frees the space.
// It fails if a node is restarted while its disk is full.
func fillAndFreeDisks(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	each := func(ctx context.Context, do nodeFunc) error {
		return parallel.Each(v.nodes, func(node topology.NodeOutput) error { return do(ctx, c, node) })
	}
	return Inject(ctx, c, v.describe("filled the disk of %s until the Raft system stopped, and then freed it"),
		func(ctx context.Context) error {
			if err := sendDiskCommands(ctx, c, v.nodes, disk.Command{Do: disk.Full}); err != nil {
				return err
			}
			if err := each(ctx, awaitRaftStopped); err != nil {
				return err
			}
			if err := wait.Sleep(ctx, fullDiskTime); err != nil {
				return err
			}
			if err := each(ctx, checkRaftStopped); err != nil {
				return fmt.Errorf("after %s with a full disk: %w", fullDiskTime, err)
			}
			return sendDiskCommands(ctx, c, v.nodes, disk.Command{Do: disk.Clear})
		},
		func(ctx context.Context) error {
			if err := sendDiskCommands(ctx, c, v.nodes, disk.Command{Do: disk.Clear}); err != nil {
				return err
			}
			return each(ctx, restartIfRaftStopped)
		})
}

// awaitRaftStopped makes a node with a full disk write to its WAL until its Raft system has stopped. The
// traffic does not guarantee a write, because a disk alarm or the failure of other nodes may end it first.
func awaitRaftStopped(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		// The call fails if the WAL has already stopped.
		_ = c.Call(ctx, node, erlang.Fault("roll_over_wal", nil), nil)
		return checkRaftStopped(ctx, c, node)
	})
}

// checkRaftStopped returns nil if RabbitMQ is running on a node without one of its Raft systems.
func checkRaftStopped(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	status, err := agentStatus(ctx, c, node)
	switch {
	case err != nil:
		return err
	case status.Booting:
		return fmt.Errorf("%s has restarted", node.Name)
	case !status.QueuesStopped:
		return fmt.Errorf("the Raft systems of %s are running", node.Name)
	}
	return nil
}
