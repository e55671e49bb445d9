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

var (
	nodeReset  = nodeChange{mark: "member-lost", what: "reset %s", do: resetNode, undo: rejoin}
	volumeLost = nodeChange{
		mark: nodeReset.mark, what: "killed %s and emptied its volume", do: loseVolume, undo: rejoin,
	}
)

// resetNode makes a node forget everything and leave the cluster.
func resetNode(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	for _, command := range []string{"stop_app", "reset"} {
		if err := rabbitmqctl(ctx, c, node, command); err != nil {
			return err
		}
	}
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		in, err := isMember(ctx, c, node)
		if err == nil && in {
			err = fmt.Errorf("the peers of %s still count it as a member", node.Name)
		}
		return err
	})
}

// loseVolume kills a node and empties its volume, as if the disk had been replaced.
func loseVolume(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := c.Kill(ctx, node.Container); err != nil {
		return err
	}
	return emptyVolume(ctx, c, node)
}

// emptyVolume removes all that is in a stopped node's volume.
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
	cleaner, err := openVolume(ctx, c, node)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cleaner.Close(context.WithoutCancel(ctx))) }()
	// A data directory keeps the files that identify it, or the node would wait for its disk to be mounted.
	const find = `find "$1" -mindepth 1 ! -name ` + topology.OwnerFile + ` ! -name ` + topology.TokenFile
	left, err := cleaner.Run(ctx, find+" -delete; "+find, topology.DataPath)
	if err == nil && left != "" {
		err = fmt.Errorf("these are left in the volume of %s: %s", node.Name, left)
	}
	return err
}

// rejoin brings a node back that was reset or lost its data: it becomes a member again, of the type it should
// be, and its replicas take part again.
func rejoin(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	state, err := c.State(ctx, node.Container)
	if err != nil {
		return err
	}
	if state == container.StateRunning {
		err = startApp(ctx, c, node)
	} else if err = startAll(ctx, c, node.Container); err == nil {
		err = awaitServing(ctx, c, node)
	}
	if err != nil {
		return err
	}
	err = await(ctx, bootTimeout, func(ctx context.Context) error {
		in, err := isMember(ctx, c, node)
		if err == nil && !in {
			err = fmt.Errorf("the peers of %s do not count it as a member", node.Name)
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := restoreReplicas(ctx, c, node); err != nil {
		return err
	}
	return runJoinJob(ctx, c, node)
}

// replicaTimeout is how long replicas may take that come back by themselves, as they do in series 4.3 after a
// reset.
const replicaTimeout = time.Minute

// restoreReplicas waits until the node's replicas take part. Those that do not, because the cluster knows
// them and the node does not, are taken out of their queues; those that queues lack are put back.
func restoreReplicas(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	peer := peersOf(c, node)[0]
	err := await(ctx, replicaTimeout, func(ctx context.Context) error {
		return replicasOnline(ctx, c, peer, node)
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
	if slices.ContainsFunc(queues, func(q plan.Queue) bool { return offline(q, node) }) {
		if _, err := c.Run(ctx, peer.Container, "rabbitmq-queues", "shrink", node.NodeName,
			"--errors-only"); err != nil {
			return err
		}
		if queues, err = c.Queues(ctx, peer); err != nil {
			return err
		}
	}
	for vhost, names := range lacking(queues, len(c.Nodes())) {
		_, err := c.Run(ctx, peer.Container, "rabbitmq-queues", "grow", node.NodeName, "all", "--errors-only",
			"--vhost-pattern", exactPattern(vhost), "--queue-pattern", exactPattern(names...))
		if err != nil {
			return err
		}
	}
	return await(ctx, bootTimeout, func(ctx context.Context) error {
		return replicasOnline(ctx, c, peer, node)
	})
}

// replicasOnline returns nil if all replicas that a node should have take part.
func replicasOnline(ctx context.Context, c *cluster.Cluster, peer, node topology.NodeOutput) error {
	queues, err := c.Queues(ctx, peer)
	if err != nil {
		return err
	}
	for _, queue := range queues {
		if offline(queue, node) {
			return fmt.Errorf("the replica of %s on %s does not take part", queue.QueueID, node.Name)
		}
	}
	for vhost, names := range lacking(queues, len(c.Nodes())) {
		return fmt.Errorf("queues in vhost %q lack replicas: %s", vhost, strings.Join(names, ", "))
	}
	return nil
}

// offline reports whether a queue counts on a replica on a node, which does not take part.
func offline(queue plan.Queue, node topology.NodeOutput) bool {
	return slices.Contains(queue.Offline(), plan.NodeName(node.NodeName))
}

// lacking returns the quorum queues that have fewer replicas than they should, by vhost.
func lacking(queues []plan.Queue, nodes int) map[string][]string {
	found := map[string][]string{}
	for _, queue := range queues {
		if queue.Type == topology.QuorumQueue && queue.MissingReplicas(nodes) > 0 {
			found[queue.VHost] = append(found[queue.VHost], queue.Name)
		}
	}
	return found
}

// exactPattern is a regular expression that matches names and nothing else.
func exactPattern(names ...string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = regexp.QuoteMeta(name)
	}
	return "^(" + strings.Join(quoted, "|") + ")$"
}

// isMember reports whether the first other node that answers counts a node as a member.
func isMember(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (bool, error) {
	var failures []error
	for _, peer := range peersOf(c, node) {
		members, _, err := c.Members(ctx, peer)
		if err == nil {
			return slices.Contains(members, node.NodeName), nil
		}
		failures = append(failures, err)
	}
	return false, fmt.Errorf("no peer of %s answers: %w", node.Name, errors.Join(failures...))
}

// runJoinJob runs the node's join job again, unless it was pruned. After a loss of data, the cluster
// remembers the node's replicas until that job has seen them back, and the next deployment would have work to
// do.
func runJoinJob(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if state, err := c.State(ctx, node.JoinJob); err != nil || state != container.StateExited {
		return err
	}
	if err := c.Start(ctx, node.JoinJob); err != nil {
		return err
	}
	return await(ctx, bootTimeout, func(ctx context.Context) error {
		state, err := c.State(ctx, node.JoinJob)
		if err == nil && state != container.StateExited {
			err = fmt.Errorf("the join job of %s is %s", node.Name, state)
		}
		return err
	})
}
