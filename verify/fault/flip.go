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

// FlipJournal kills nodes, flips a bit in the journal of each, and starts them again. It is in effect when
// they have read it. What comes of that is the evidence. The same seed and files give the same bits.
func FlipJournal(seed uint64) Damage { return flipBit(journalFiles, seed) }

// FlipMetadata is FlipJournal for the metadata store.
func FlipMetadata(seed uint64) Damage { return flipBit(metadataFiles, seed) }

// FlipSegment is FlipJournal for the segments of queues. What the queues have is in their node's journal
// until that is full, so it is rolled over first.
func FlipSegment(seed uint64) Damage {
	return func(ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput) (string, error) {
		if err := rollJournals(ctx, c, nodes); err != nil {
			return "", err
		}
		err := awaitFiles(ctx, c, nodes, func(files int) bool { return files > 0 },
			"-path", "*/quorum/*", "-name", "*.segment", "-size", "+1")
		if err != nil {
			return "", err
		}
		return flipBit(segmentFiles, seed)(ctx, c, nodes)
	}
}

// FlipSnapshot is FlipJournal for the snapshots that queues take of themselves.
func FlipSnapshot(seed uint64) Damage {
	return func(ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput) (string, error) {
		if err := takeSnapshots(ctx, c, nodes); err != nil {
			return "", err
		}
		err := awaitFiles(ctx, c, nodes, func(files int) bool { return files > 0 },
			"-path", "*/quorum/*/snapshots/*", "-type", "f", "-size", "+0")
		if err != nil {
			return "", err
		}
		return flipBit(snapshotFiles, seed)(ctx, c, nodes)
	}
}

// flipTries is how many bits are flipped, one after the other, until a node has read one: much of what is on
// its disk is never read again.
const flipTries = 5

func flipBit(files string, seed uint64) Damage {
	return func(ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput) (string, error) {
		random := rand.New(rand.NewPCG(seed, 0))
		var evidence []string
		for _, node := range nodes {
			came, err := flipUntilRead(ctx, c, node, files, random)
			if err != nil {
				return "", err
			}
			evidence = append(evidence, came)
		}
		return strings.Join(evidence, "; "), nil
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
