//go:build cluster

package livetest

import (
	"context"
	"fmt"

	"github.com/moby/moby/api/types/container"

	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault"
)

// LoseMessageStore kills a node and deletes its on-disk message store for classic queues, as if the disk
// had been replaced. Healing the fault starts the node again.
func LoseMessageStore(ctx context.Context, c *cluster.Cluster, target fault.Target) (
	*fault.Injection, error) {
	node := target.Node
	return fault.Inject(ctx, c, "lost the message store of "+node.Name,
		func(ctx context.Context) error {
			if err := c.Kill(ctx, node.Container); err != nil {
				return err
			}
			return deleteMessageStore(ctx, c, node)
		},
		func(ctx context.Context) error { return c.Start(ctx, node.Container) })
}

// deleteMessageStore deletes the message store of a stopped node, using a container that shares the node's
// volume.
func deleteMessageStore(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	inspected, err := c.Inspect(ctx, node.Container)
	if err != nil {
		return err
	}
	// The script runs ls first, so that it fails if the pattern matches no message store.
	const stores = topology.DataPath + "/mnesia/*/msg_stores"
	result, err := c.Docker().Run(ctx, &container.Config{
		Image: inspected.Image, User: "root",
		Entrypoint: []string{"sh", "-c", "ls -d " + stores + " && rm -r " + stores},
		Labels:     map[string]string{topology.LabelStack: c.Stack(), topology.LabelRole: topology.RoleFault},
	}, &container.HostConfig{VolumesFrom: []string{node.Container}, NetworkMode: "none"})
	if err != nil {
		return err
	}
	if result.ExitCode != 0 {
		return fmt.Errorf("deleting %s on %s: exit status %d: %s", stores, node.Name, result.ExitCode,
			result.Output())
	}
	return nil
}
