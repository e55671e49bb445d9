package fault

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault/disk"
)

// servesOrFails waits until a node that was started serves, and gives up when the engine has started it again
// and again.
func servesOrFails(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	const tries = 2
	return Await(ctx, BootTimeout, func(ctx context.Context) error {
		inspected, err := c.Inspect(ctx, node.Container)
		if err != nil {
			return err
		}
		if inspected.RestartCount >= tries {
			return wait.Abort(fmt.Errorf("it failed %d times to start", tries))
		}
		return Serving(ctx, c, node)
	})
}

// The damages that flip a bit in each kind of file.
var (
	FlipJournal  = flipBit(journalFiles, nil)
	FlipMetadata = flipBit(metadataFiles, nil)
	// What queues have is in their node's journal until that is full, so it is rolled over first.
	FlipSegment = flipBit(segmentFiles, writeFiles(
		"#{names := #{wal := Wal}} = ra_system:fetch(quorum_queues), ra_log_wal:force_roll_over(Wal).",
		"-path", "*/quorum/*", "-name", "*.segment", "-size", "+1"))
	// Since version 8 of their state machine, in RabbitMQ 4.3, queues take no snapshots by themselves until many
	// megabytes were consumed.
	FlipSnapshot = flipBit(snapshotFiles, writeFiles(
		"[ra:cast_aux_command({Name, node()}, force_checkpoint) || "+
			"rabbit_fifo:version() >= 8, {Name, _} <- ra_directory:list_registered(quorum_queues)].",
		"-path", "*/quorum/*/snapshots/*", "-type", "f", "-size", "+0"))
)

// writeFiles runs Erlang code on a node, and waits until find(1) finds some files in its data.
func writeFiles(code string, findOptions ...string) nodeFunc {
	return func(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
		if err := rabbitmqctl(ctx, c, node, "eval", code); err != nil {
			return err
		}
		return Await(ctx, Timeout, func(ctx context.Context) error {
			found, err := c.Run(ctx, node.Container, append([]string{"find", topology.DataPath}, findOptions...)...)
			if err == nil && found == "" {
				err = fmt.Errorf("%s has no files with %s", node.Name, strings.Join(findOptions, " "))
			}
			return err
		})
	}
}

// flipTries is how many bits are flipped, one after the other, until a node has read one: much of what is on
// its disk is never read again.
const flipTries = 5

// flipBit kills a node, flips a bit in one of some files, and starts the node again. It is in effect when the
// node has read the bit. What comes of that is the evidence. The same seed and files give the same bits.
// prepare, unless it is nil, sees to it that there are such files.
func flipBit(files string, prepare nodeFunc) Damage {
	return func(ctx context.Context, c *cluster.Cluster, v victims) (string, error) {
		node := v.nodes[0]
		if prepare != nil {
			if err := prepare(ctx, c, node); err != nil {
				return "", err
			}
		}
		return flipUntilRead(ctx, c, node, files, rand.New(rand.NewPCG(v.seed, 0)))
	}
}

func flipUntilRead(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, files string,
	random *rand.Rand) (evidence string, err error) {
	var last string
	for range flipTries {
		bit := disk.Command{Do: disk.Flip, Files: files, Seed: random.Uint64()}
		flipped, outcome, err := flip(ctx, c, node, bit)
		if err != nil {
			return "", err
		}
		if flipped.Read > 0 {
			return fmt.Sprintf("byte %d of %s went from %#x to %#x; it was read %d times, and %s %s",
				flipped.Offset, flipped.File, flipped.Before, flipped.After, flipped.Read, node.Name, outcome), nil
		}
		last = flipped.File
	}
	return "", fmt.Errorf("%s has read none of %d flipped bits, the last of which was in %s: nothing can come "+
		"of them", node.Name, flipTries, last)
}

// flip kills a node, flips a bit, and none but that, and starts the node again. The outcome is whether it
// serves.
func flip(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, bit disk.Command) (
	flipped disk.Flipped, outcome string, err error) {
	if err := KillRunning(ctx, c, []topology.NodeOutput{node}); err != nil {
		return flipped, "", err
	}
	if _, err := TellDisk(ctx, c, node, disk.Command{Do: disk.Clear}); err != nil {
		return flipped, "", err
	}
	if _, err := TellDisk(ctx, c, node, bit); err != nil {
		return flipped, "", err
	}
	if err := c.Start(ctx, node.Container); err != nil {
		return flipped, "", err
	}
	outcome = "serves"
	if err := servesOrFails(ctx, c, node); err != nil {
		outcome = fmt.Sprintf("does not serve (%v)", err)
	}
	r, err := TellDisk(ctx, c, node, disk.Command{Do: disk.Status})
	if err != nil {
		return flipped, "", err
	}
	return r.Flips[len(r.Flips)-1], outcome, nil
}
