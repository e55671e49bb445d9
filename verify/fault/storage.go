package fault

import (
	"context"
	"fmt"

	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/verify/fault/disk"
)

// damageDisks breaks the disks of nodes. what says what is done, with a %s for the nodes.
func damageDisks(what string, do Damage) action {
	return func(ctx context.Context, c *cluster.Cluster, v victims) (Injection, error) {
		i := &Injected{What: fmt.Sprintf(what, v.name)}
		i.Undo = func(ctx context.Context) error { return healDisks(ctx, c, v, i) }
		return i.by(ctx, func(ctx context.Context) error {
			evidence, err := do(ctx, c, v)
			if err == nil {
				i.What += ": " + evidence
			}
			return err
		})
	}
}

// healDisks makes disks whole and starts the nodes that do not run. What does not recover is restarted, as an
// operator would do, and that is told.
func healDisks(ctx context.Context, c *cluster.Cluster, v victims, i *Injected) error {
	if err := TellDisks(ctx, c, v.nodes, disk.Command{Do: disk.Clear}); err != nil {
		return err
	}
	if err := StartAll(ctx, c, v.containers...); err != nil {
		return err
	}
	failure := doctor.WaitRecovered(ctx, c, BootTimeout, doctor.NodeWithoutQueues)
	if failure == nil || ctx.Err() != nil {
		return failure
	}
	i.After = fmt.Sprintf("with its disk whole again, the cluster did not recover by itself (%v), so %s "+
		"was restarted", failure, v.name)
	if err := KillRunning(ctx, c, v.nodes); err != nil {
		return err
	}
	if err := StartAll(ctx, c, v.containers...); err != nil {
		return err
	}
	return recovered(ctx, c)
}

// UseFaultyDisks puts the volumes of all nodes on disks that can be told to lie, and returns when the
// cluster has recovered: nodes that are not on one yet are killed for that, all at once, and started again.
// HealAll undoes it.
func UseFaultyDisks(ctx context.Context, c *cluster.Cluster) error {
	put, err := MountDisks(ctx, c)
	if err != nil || !put {
		return err
	}
	return recovered(ctx, c)
}

// onFaultyDisks returns a Requires that asks for a number of nodes, and for simulated disks.
func onFaultyDisks(nodes int) func(*cluster.Cluster) error {
	return func(c *cluster.Cluster) error {
		if err := atLeast(nodes)(c); err != nil {
			return err
		}
		return CanMountDisks(context.Background(), c)
	}
}
