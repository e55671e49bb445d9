package scenario

import (
	"context"
	"time"

	"warren/internal/wait"
)

// Heal heals all faults that are in a rig's cluster, whoever put them there. It tries again until nothing is
// left, or until the same has failed for a minute: the engine may still be stopping a node for a run that was
// killed. Only limit cuts a try short, and an interrupt does not: nodes that are being taken off their disks
// would stay dead.
func Heal(ctx context.Context, rig Rig, limit time.Duration) error {
	const stall, interval = time.Minute, time.Second
	return wait.AtMost(context.WithoutCancel(ctx), limit, func(ctx context.Context) error {
		heal := func(context.Context) error { return rig.HealAll(ctx) }
		// The first try does not count, so that a slow machine has a second one.
		if err := heal(ctx); err == nil || wait.Sleep(ctx, interval) != nil {
			return err
		}
		return wait.Progress(ctx, stall, interval, "all faults to be healed", heal)
	})
}
