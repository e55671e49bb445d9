package fault

import (
	"context"
	"fmt"

	"warren/operate/cluster"
	"warren/operate/doctor"
	"warren/topology"
	"warren/verify/fault/disk"
)

// diskFault is a fault of the disks of some nodes.
type diskFault struct {
	who Victims
	// what says what was done to them, with a %s for their names.
	what string
	// do breaks the disks and returns the evidence that it took effect.
	do Damage
}

// inject is the Inject of the fault.
func (f diskFault) inject(ctx context.Context, c *cluster.Cluster, target Target) (Injection, error) {
	nodes, err := f.who(ctx, c, target)
	if err != nil {
		return nil, err
	}
	i := &Injected{What: fmt.Sprintf(f.what, NameList(nodes))}
	i.Undo = func(ctx context.Context) error { return healDisks(ctx, c, nodes, i) }
	_, err = Inject(ctx, i.What, func(ctx context.Context) error {
		evidence, err := f.do(ctx, c, nodes)
		if err == nil {
			i.What += ": " + evidence
		}
		return err
	}, i.Undo)
	if err != nil {
		return nil, err
	}
	return i, nil
}

// flipped is the Inject of a fault that flips a bit on the disk of a follower.
func flipped(what string, flip func(seed uint64) Damage) injector {
	return func(ctx context.Context, c *cluster.Cluster, target Target) (Injection, error) {
		return diskFault{Follower, what, flip(target.Seed)}.inject(ctx, c, target)
	}
}

// healDisks makes disks whole and starts the nodes that do not run. What does not recover is restarted, as an
// operator would do, and that is told.
func healDisks(
	ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput, i *Injected,
) error {
	if err := TellDisks(ctx, c, nodes, disk.Command{Do: disk.Clear}); err != nil {
		return err
	}
	if err := StartAll(ctx, c, Containers(nodes)); err != nil {
		return err
	}
	failure := doctor.WaitRecovered(ctx, c, BootTimeout, doctor.NodeWithoutQueues)
	if failure == nil || ctx.Err() != nil {
		return failure
	}
	i.After = fmt.Sprintf("with its disk whole again, the cluster did not recover by itself (%v), so %s "+
		"was restarted",
		failure, NameList(nodes))
	if err := KillRunning(ctx, c, nodes); err != nil {
		return err
	}
	if err := StartAll(ctx, c, Containers(nodes)); err != nil {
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

// onFaultyDisks returns an Available that asks for a number of nodes, and for simulated disks.
func onFaultyDisks(nodes int) func(*cluster.Cluster) error {
	return func(c *cluster.Cluster) error {
		if err := atLeast(nodes)(c); err != nil {
			return err
		}
		return CanMountDisks(context.Background(), c)
	}
}
