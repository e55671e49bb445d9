package fault

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"

	"warren/internal/plan"
	"warren/operate/cluster"
	"warren/topology"
)

// These are the two ways in which a fault makes a node lose its data. They share one marker, the file that
// records the change in the node, because rejoin undoes both.
var (
	nodeReset  = nodeChange{marker: "member-lost", description: "reset %s", do: resetNode, undo: rejoin}
	volumeLost = nodeChange{
		marker: nodeReset.marker, description: "killed %s and emptied its volume", do: loseVolume, undo: rejoin,
	}
)

// resetNode resets a node, which deletes its data and removes it from the cluster.
func resetNode(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	for _, command := range []string{"stop_app", "reset"} {
		if err := rabbitmqctl(ctx, c, node, command); err != nil {
			return err
		}
	}
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		member, err := isMember(ctx, c, node)
		if err != nil {
			return err
		}
		if member {
			return fmt.Errorf("the peers of %s still list it as a member", node.Name)
		}
		return nil
	})
}

// loseVolume kills a node and empties its volume, as if the disk had been replaced.
func loseVolume(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := c.Kill(ctx, node.Container); err != nil {
		return err
	}
	return emptyVolume(ctx, c, node)
}

// emptyVolume deletes the contents of a stopped node's volume.
func emptyVolume(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (err error) {
	inspected, err := c.Inspect(ctx, node.Container)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(inspected.Mounts, func(m container.MountPoint) bool {
		return m.Destination == topology.DataPath
	}) {
		return fmt.Errorf("container %s has no volume at %s", node.Container, topology.DataPath)
	}
	volumeSidecar, err := openVolumeSidecar(ctx, c, node)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, volumeSidecar.Close(context.WithoutCancel(ctx))) }()
	// Keep the files that identify a data directory. Without them, the node would wait for its disk to be
	// mounted. The find command runs twice: first to delete all other files, and then to list any that remain.
	const findCommand = `find "$1" -mindepth 1 ! -name ` + topology.OwnerFile + ` ! -name ` + topology.TokenFile
	remaining, err := volumeSidecar.Run(ctx, findCommand+" -delete; "+findCommand, topology.DataPath)
	if err != nil {
		return err
	}
	if remaining != "" {
		return fmt.Errorf("some files in the volume of %s were not deleted: %s", node.Name, remaining)
	}
	return nil
}

// rejoin brings back a node that was reset or has lost its data. The node becomes a cluster member again,
// with the correct node type, and its replicas come back online.
func rejoin(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	state, err := c.State(ctx, node.Container)
	if err != nil {
		return err
	}
	if state == container.StateRunning {
		if err := startApp(ctx, c, node); err != nil {
			return err
		}
	} else {
		if err := startAll(ctx, c, node.Container); err != nil {
			return err
		}
		if err := awaitServing(ctx, c, node); err != nil {
			return err
		}
	}

	err = await(ctx, bootTimeout, func(ctx context.Context) error {
		member, err := isMember(ctx, c, node)
		if err != nil {
			return err
		}
		if !member {
			return fmt.Errorf("the peers of %s do not list it as a member", node.Name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := restoreReplicas(ctx, c, node); err != nil {
		return err
	}
	return runJoinJob(ctx, c, node)
}

// replicaTimeout is how long to wait for replicas to come back by themselves, as they do in RabbitMQ 4.3
// after a reset.
const replicaTimeout = time.Minute

// restoreReplicas waits until the node's replicas are online. If they do not come back by themselves, it
// removes the stale replicas, which the cluster still lists but the node has lost. It then adds a replica
// on the node to each queue that has too few.
func restoreReplicas(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	peer := peersOf(c, node)[0]
	err := await(ctx, replicaTimeout, func(ctx context.Context) error {
		return checkReplicasOnline(ctx, c, peer, node)
	})
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return err
	}
	queues, err := c.Queues(ctx, peer)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(queues, func(q plan.Queue) bool { return hasOfflineReplica(q, node) }) {
		if _, err := c.Run(ctx, peer.Container, "rabbitmq-queues", "shrink", node.NodeName,
			"--errors-only"); err != nil {
			return err
		}
		queues, err = c.Queues(ctx, peer)
		if err != nil {
			return err
		}
	}
	for vhost, names := range underReplicatedQueues(queues, len(c.Nodes())) {
		_, err := c.Run(ctx, peer.Container, "rabbitmq-queues", "grow", node.NodeName, "all", "--errors-only",
			"--vhost-pattern", exactPattern(vhost), "--queue-pattern", exactPattern(names...))
		if err != nil {
			return err
		}
	}
	return await(ctx, bootTimeout, func(ctx context.Context) error {
		return checkReplicasOnline(ctx, c, peer, node)
	})
}

// checkReplicasOnline returns nil if all replicas on a node are online and no quorum queue has too few
// replicas.
func checkReplicasOnline(ctx context.Context, c *cluster.Cluster, peer, node topology.NodeOutput) error {
	queues, err := c.Queues(ctx, peer)
	if err != nil {
		return err
	}
	for _, queue := range queues {
		if hasOfflineReplica(queue, node) {
			return fmt.Errorf("the replica of %s on %s is offline", queue.QueueID, node.Name)
		}
	}
	// Report one virtual host with under-replicated queues, if there is any.
	for vhost, names := range underReplicatedQueues(queues, len(c.Nodes())) {
		return fmt.Errorf("queues in vhost %q have too few replicas: %s", vhost, strings.Join(names, ", "))
	}
	return nil
}

// hasOfflineReplica reports whether a queue has an offline replica on the given node.
func hasOfflineReplica(queue plan.Queue, node topology.NodeOutput) bool {
	return slices.Contains(queue.Offline(), plan.NodeName(node.NodeName))
}

// underReplicatedQueues returns the names of the quorum queues that have too few replicas, by virtual host.
func underReplicatedQueues(queues []plan.Queue, nodeCount int) map[string][]string {
	byVHost := map[string][]string{}
	for _, queue := range queues {
		if queue.Type == topology.QuorumQueue && queue.MissingReplicas(nodeCount) > 0 {
			byVHost[queue.VHost] = append(byVHost[queue.VHost], queue.Name)
		}
	}
	return byVHost
}

// exactPattern returns a regular expression that matches exactly the given names.
func exactPattern(names ...string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = regexp.QuoteMeta(name)
	}
	return "^(" + strings.Join(quoted, "|") + ")$"
}

// isMember reports whether a node is a cluster member, according to the first of its peers that responds.
func isMember(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (bool, error) {
	var failures []error
	for _, peer := range peersOf(c, node) {
		members, _, err := c.Members(ctx, peer)
		if err == nil {
			return slices.Contains(members, node.NodeName), nil
		}
		failures = append(failures, err)
	}
	return false, fmt.Errorf("no peer of %s responds: %w", node.Name, errors.Join(failures...))
}

// runJoinJob reruns the node's join job, the container that adds the node to the cluster during a
// deployment. It does nothing unless that container exists and has exited. After a node loses its data, the
// cluster keeps a record of the node's lost replicas until the join job has seen them come back. Without
// this run, the record would remain for the next deployment to clear.
func runJoinJob(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	state, err := c.State(ctx, node.JoinJob)
	if err != nil {
		return err
	}
	if state != container.StateExited {
		return nil
	}
	if err := c.Start(ctx, node.JoinJob); err != nil {
		return err
	}
	return await(ctx, bootTimeout, func(ctx context.Context) error {
		state, err := c.State(ctx, node.JoinJob)
		if err != nil {
			return err
		}
		if state != container.StateExited {
			return fmt.Errorf("the join job of %s is %s", node.Name, state)
		}
		return nil
	})
}
