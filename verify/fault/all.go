package fault

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/container"

	"warren/internal/parallel"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault/disk"
)

// MountDisks puts all nodes on simulated disks that are not on one. They are killed for that, all at once, and
// started again. It tells whether there were any.
func MountDisks(ctx context.Context, c *cluster.Cluster) (killed bool, err error) {
	on, err := NodesOnFaultyDisks(ctx, c)
	if err != nil {
		return false, err
	}
	var off []topology.NodeOutput
	for _, node := range c.Nodes() {
		if !slices.ContainsFunc(on, func(n topology.NodeOutput) bool { return n.Name == node.Name }) {
			off = append(off, node)
		}
	}
	if len(off) == 0 {
		return false, nil
	}
	for _, step := range []func(topology.NodeOutput) error{
		func(node topology.NodeOutput) error { return KillRunning(ctx, c, []topology.NodeOutput{node}) },
		func(node topology.NodeOutput) error { return mountDisk(ctx, c, node) },
		func(node topology.NodeOutput) error { return c.Start(ctx, node.Container) },
		func(node topology.NodeOutput) error { return checkMounted(ctx, c, node) },
	} {
		if err := parallel.Each(off, step); err != nil {
			return false, err
		}
	}
	return true, nil
}

// checkMounted makes sure that a node's data is on its simulated disk.
func checkMounted(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	mounted := " " + topology.DataPath + " " + disk.MountType + " "
	if _, err := c.Run(ctx, node.Container, "grep", "-q", mounted, "/proc/mounts"); err != nil {
		return fmt.Errorf("the data of %s is not on the simulated disk: %w", node.Name, err)
	}
	return nil
}

// UnmountDisks takes all nodes off their disks. Those do not run afterwards.
func UnmountDisks(ctx context.Context, c *cluster.Cluster) error {
	on, err := NodesOnFaultyDisks(ctx, c)
	if err != nil || len(on) == 0 {
		return err
	}
	return parallel.Each(on, func(node topology.NodeOutput) error {
		// A disk whose process is gone has nothing to clear.
		_, _ = TellDisk(ctx, c, node, disk.Command{Do: disk.Clear})
		return errors.Join(KillRunning(ctx, c, []topology.NodeOutput{node}), unmountDisk(ctx, c, node))
	})
}

// KillRunning kills those of the nodes that run, all at once, and returns when they are gone.
func KillRunning(ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput) error {
	return parallel.Each(nodes, func(node topology.NodeOutput) error {
		state, err := c.State(ctx, node.Container)
		if err != nil || (state != container.StateRunning && state != container.StateRestarting) {
			return err
		}
		return c.Kill(ctx, node.Container)
	})
}

// TellDisks gives the disks of nodes a command, all at once.
func TellDisks(
	ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput, cmd disk.Command,
) error {
	return parallel.Each(nodes, func(node topology.NodeOutput) error {
		_, err := TellDisk(ctx, c, node, cmd)
		return err
	})
}
