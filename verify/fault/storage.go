package fault

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"warren/internal/parallel"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault/disk"
)

// damageDisks returns an action that damages the victims' disks. The description is a format string with a
// %s for the nodes.
func damageDisks(description string, do diskFault) action {
	return func(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
		i := &Injection{Description: fmt.Sprintf(description, v.name)}
		i.Undo = func(ctx context.Context) error { return healDisks(ctx, c, v, i) }
		return i.apply(ctx, c, func(ctx context.Context) error {
			evidence, err := do(ctx, c, v)
			if err != nil {
				return err
			}
			i.Description += ": " + evidence
			return nil
		})
	}
}

// healDisks clears the faults of the victims' disks, starts the nodes that are not running, and waits until
// the agents have repaired the rest. If an agent leaves a repair to the operator, healDisks makes that
// repair, and records it in the injection's HealingNote.
func healDisks(ctx context.Context, c *cluster.Cluster, v victims, i *Injection) error {
	if err := sendDiskCommands(ctx, c, v.nodes, disk.Command{Do: disk.Clear}); err != nil {
		return err
	}
	if err := startAll(ctx, c, v.containers...); err != nil {
		return err
	}
	byHand, err := parallel.Map(v.nodes, func(node topology.NodeOutput) (bool, error) {
		return awaitAgent(ctx, c, node)
	})
	if err != nil {
		return err
	}
	if slices.Contains(byHand, true) {
		i.HealingNote = "the test repaired " + v.name + ", because automatic repairs were turned off or had " +
			"used up their budget"
	}
	return awaitRecovered(ctx, c)
}

// needsFaultyDisks checks that the cluster has at least three nodes, and that faulty disks can be mounted.
func needsFaultyDisks(c *cluster.Cluster) error {
	if err := needsNodes(3)(c); err != nil {
		return err
	}
	return CanMountDisks(context.Background(), c)
}

// These patterns match a node's files by their path in its volume.
const (
	// walFiles matches the write-ahead log (WAL) of the quorum queues.
	walFiles = `.*/quorum/[^/]*/[^/]*\.wal`
	// segmentFiles and snapshotFiles match the Raft log segments and the snapshots of the quorum queues.
	segmentFiles  = `.*/quorum/.*\.segment`
	snapshotFiles = `.*/quorum/.*/snapshots/.*`
	// metadataFiles matches the files of the metadata store.
	metadataFiles = `.*/coordination/.*\.(wal|segment)`
)

// diskFault damages the victims' disks and returns a description of the evidence that it took effect.
type diskFault func(ctx context.Context, c *cluster.Cluster, v victims) (string, error)

// syncDelay is added to each sync, so that there is unsynced data to lose when the power fails.
const syncDelay = 300 * time.Millisecond

// maxCuts is the maximum number of attempts to cut the power while there is unsynced data.
const maxCuts = 10

// These patterns select the files that must have unsynced data when the power is cut.
var (
	walPattern     = regexp.MustCompile("^(?:" + walFiles + ")$")
	anyFilePattern = regexp.MustCompile("")
)

// losePower cuts the power of nodes while each has unsynced data in its WAL. If nothing is being written to
// a quorum queue, unsynced data in any file is enough. On a slow machine, the command to cut the power can
// take longer than the delayed sync. If all nodes have synced by then, losePower restores the power and
// tries again.
func losePower(ctx context.Context, c *cluster.Cluster, v victims) (string, error) {
	files := walPattern
	slow := disk.Command{Do: disk.Slow, Op: "fsync", Delay: syncDelay}
	for range maxCuts {
		err := sendDiskCommands(ctx, c, v.nodes, slow)
		if err != nil {
			return "", err
		}
		err = awaitUnsynced(ctx, c, v.nodes, files)
		if err != nil && files == walPattern {
			files = anyFilePattern
			err = awaitUnsynced(ctx, c, v.nodes, files)
		}
		if err != nil {
			return "", err
		}
		unsynced, err := cutPower(ctx, c, v.nodes, files)
		if err != nil {
			return "", err
		}
		if unsynced {
			return killAndDiscardUnsynced(ctx, c, v.nodes)
		}
		if err := sendDiskCommands(ctx, c, v.nodes, disk.Command{Do: disk.Clear}); err != nil {
			return "", err
		}
	}
	return "", fmt.Errorf("the power was cut %d times, but each time %s had already synced all queue writes",
		maxCuts, v.name)
}

// cutPower cuts the power of nodes, and reports whether any of them has a matching file with unsynced data.
// The result stays valid, because the disks block all operations while the power is cut.
func cutPower(
	ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput, files *regexp.Regexp,
) (unsynced bool, err error) {
	var anyUnsynced atomic.Bool
	err = parallel.Each(nodes, func(node topology.NodeOutput) error {
		report, err := sendDiskCommand(ctx, c, node, disk.Command{Do: disk.CutPower})
		if slices.ContainsFunc(report.Unsynced, files.MatchString) {
			anyUnsynced.Store(true)
		}
		return err
	})
	return anyUnsynced.Load(), err
}

// awaitUnsynced waits until each node has a matching file with unsynced data.
func awaitUnsynced(
	ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput, files *regexp.Regexp,
) error {
	return await(ctx, effectTimeout/2, func(ctx context.Context) error {
		return parallel.Each(nodes, func(node topology.NodeOutput) error {
			report, err := sendDiskCommand(ctx, c, node, disk.Command{Do: disk.Status})
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(report.Unsynced, files.MatchString) {
				return fmt.Errorf("%s has no unsynced writes", node.Name)
			}
			return nil
		})
	})
}

// killAndDiscardUnsynced kills nodes whose power is cut, and discards their unsynced writes. It returns a
// description of what was lost.
func killAndDiscardUnsynced(
	ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput,
) (string, error) {
	if err := killRunning(ctx, c, nodes...); err != nil {
		return "", err
	}
	var mu sync.Mutex
	var evidence []string
	lost := 0
	err := parallel.Each(nodes, func(node topology.NodeOutput) error {
		var report disk.Report
		// Retry, because the kernel can take a moment to close the files of a killed process.
		err := await(ctx, effectTimeout, func(ctx context.Context) (err error) {
			report, err = sendDiskCommand(ctx, c, node, disk.Command{Do: disk.DiscardUnsynced})
			return err
		})
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		lost += len(report.Lost.RevertedFiles) + len(report.Lost.RevertedEntries)
		text := fmt.Sprintf("%s lost %d bytes in %d files and %d directory entries",
			node.Name, report.Lost.Bytes, len(report.Lost.RevertedFiles), len(report.Lost.RevertedEntries))
		switch {
		case report.Lost.Torn != "":
			lost++
			text += ", and kept half of the last write to " + report.Lost.Torn
		case slices.ContainsFunc(report.Lost.RevertedFiles, walPattern.MatchString):
			text += ", including part of its write-ahead log"
		default:
			text += ", but nothing in its write-ahead log"
		}
		evidence = append(evidence, text)
		return nil
	})
	if err != nil {
		return "", err
	}
	if lost == 0 {
		return "", errors.New("nothing was lost, because all writes had been synced")
	}
	return strings.Join(evidence, "; "), nil
}

// tearWrite cuts the power of each victim in the middle of a write to its WAL.
func tearWrite(ctx context.Context, c *cluster.Cluster, v victims) (string, error) {
	tear := disk.Command{Do: disk.Tear, Files: walFiles}
	if err := sendDiskCommands(ctx, c, v.nodes, tear); err != nil {
		return "", err
	}
	err := await(ctx, effectTimeout, func(ctx context.Context) error {
		return parallel.Each(v.nodes, func(node topology.NodeOutput) error {
			report, err := sendDiskCommand(ctx, c, node, disk.Command{Do: disk.Status})
			if err != nil {
				return err
			}
			if report.PowerOn {
				return fmt.Errorf("%s has not written to its write-ahead log", node.Name)
			}
			return nil
		})
	})
	if err != nil {
		return "", err
	}
	return killAndDiscardUnsynced(ctx, c, v.nodes)
}

// impairDisk returns a diskFault that sends a command to the victims' disks, and waits until it has
// affected an operation on each disk.
func impairDisk(cmd disk.Command) diskFault {
	return func(ctx context.Context, c *cluster.Cluster, v victims) (string, error) {
		if err := sendDiskCommands(ctx, c, v.nodes, cmd); err != nil {
			return "", err
		}
		var affectedOps int64
		err := await(ctx, effectTimeout, func(ctx context.Context) error {
			affectedOps = 0
			for _, node := range v.nodes {
				report, err := sendDiskCommand(ctx, c, node, disk.Command{Do: disk.Status})
				if err != nil {
					return err
				}
				if report.AffectedOps == 0 {
					return fmt.Errorf("no operation on the disk of %s was affected yet", node.Name)
				}
				affectedOps += report.AffectedOps
			}
			return nil
		})
		return fmt.Sprintf("%d operations were affected initially", affectedOps), err
	}
}

func slowSyncs(delay time.Duration) diskFault {
	return impairDisk(disk.Command{Do: disk.Slow, Op: "fsync", Delay: delay})
}

// awaitServingOrCrashLoop waits until a started node serves clients. It gives up early if the engine has
// restarted the node repeatedly.
func awaitServingOrCrashLoop(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	const maxRestarts = 2
	return await(ctx, bootTimeout, func(ctx context.Context) error {
		inspected, err := c.Inspect(ctx, node.Container)
		if err != nil {
			return err
		}
		if inspected.RestartCount >= maxRestarts {
			return wait.Abort(fmt.Errorf("the node failed to start %d times", maxRestarts))
		}
		return checkServing(ctx, c, node)
	})
}

// These faults flip a bit in each kind of file.
var (
	flipWAL      = flipBit(walFiles, nil)
	flipMetadata = flipBit(metadataFiles, nil)
	// Queue data stays in the node's WAL until the WAL is full, so roll the WAL over first to get segment
	// files. Likewise, flipSnapshot forces checkpoints first to get snapshot files.
	flipSegment = flipBit(segmentFiles, writeFiles("roll_over_wal",
		"-path", "*/quorum/*", "-name", "*.segment", "-size", "+1"))
	flipSnapshot = flipBit(snapshotFiles, writeFiles("force_checkpoints",
		"-path", "*/quorum/*/snapshots/*", "-type", "f", "-size", "+0"))
)

// writeFiles returns a nodeFunc that makes a node write files. It calls the named Erlang function of
// warren_fault.erl on the node, and then waits until find(1) with the given options matches files in the
// node's data directory.
func writeFiles(erlangFunction string, findOptions ...string) nodeFunc {
	return func(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
		if err := c.Call(ctx, node, erlang.Fault(erlangFunction, nil), nil); err != nil {
			return err
		}
		return await(ctx, effectTimeout, func(ctx context.Context) error {
			command := append([]string{"find", topology.DataPath}, findOptions...)
			output, err := c.Run(ctx, node.Container, command...)
			if err != nil {
				return err
			}
			if output == "" {
				return fmt.Errorf("%s has no files that match %s", node.Name, strings.Join(findOptions, " "))
			}
			return nil
		})
	}
}

// flipTries is the maximum number of bits to flip, one at a time, until the node reads one. Much of the
// data on a node's disk is never read again.
const flipTries = 5

// flipBit returns a diskFault that kills a node, flips a bit in one of the files that match the pattern,
// and restarts the node. The fault is in effect once the node has read the bit, and the evidence describes
// the outcome. The choice of bits depends only on the victims' random seed and on the files. If prepare is
// not nil, it is called first to create matching files.
func flipBit(files string, prepare nodeFunc) diskFault {
	return func(ctx context.Context, c *cluster.Cluster, v victims) (string, error) {
		node := v.nodes[0]
		if prepare != nil {
			if err := prepare(ctx, c, node); err != nil {
				return "", err
			}
		}
		return flipUntilRead(ctx, c, node, files, rand.New(rand.NewPCG(v.randomSeed, 0)))
	}
}

func flipUntilRead(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, files string,
	random *rand.Rand) (evidence string, err error) {
	var lastFile string
	for range flipTries {
		flipCommand := disk.Command{Do: disk.Flip, Files: files, Seed: random.Uint64()}
		flipped, outcome, err := flipAndRestart(ctx, c, node, flipCommand)
		if err != nil {
			return "", err
		}
		if flipped.ReadCount > 0 {
			return fmt.Sprintf("byte %d of %s went from %#x to %#x; it was read %d times, and %s %s",
				flipped.Offset, flipped.File, flipped.Before, flipped.After, flipped.ReadCount, node.Name, outcome), nil
		}
		lastFile = flipped.File
	}
	return "", fmt.Errorf("%s read none of the %d flipped bits (the last was in %s), so the fault has no effect",
		node.Name, flipTries, lastFile)
}

// flipAndRestart kills a node, restores any bit that was flipped earlier, flips a new bit, and restarts the
// node. The outcome describes whether the node serves clients afterwards.
func flipAndRestart(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput,
	flipCommand disk.Command) (
	flipped disk.FlippedBit, outcome string, err error) {
	if err := killRunning(ctx, c, node); err != nil {
		return flipped, "", err
	}
	if _, err := sendDiskCommand(ctx, c, node, disk.Command{Do: disk.Clear}); err != nil {
		return flipped, "", err
	}
	if _, err := sendDiskCommand(ctx, c, node, flipCommand); err != nil {
		return flipped, "", err
	}
	if err := c.Start(ctx, node.Container); err != nil {
		return flipped, "", err
	}
	outcome = "serves clients"
	if err := awaitServingOrCrashLoop(ctx, c, node); err != nil {
		outcome = fmt.Sprintf("does not serve clients (%v)", err)
	}
	report, err := sendDiskCommand(ctx, c, node, disk.Command{Do: disk.Status})
	if err != nil {
		return flipped, "", err
	}
	return report.Flips[len(report.Flips)-1], outcome, nil
}
