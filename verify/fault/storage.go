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
	"warren/operate/doctor"
	"warren/topology"
	"warren/verify/fault/disk"
)

// damageDisks breaks the disks of nodes. what says what is done, with a %s for the nodes.
func damageDisks(what string, do damage) action {
	return func(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
		i := &Injection{What: fmt.Sprintf(what, v.name)}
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
func healDisks(ctx context.Context, c *cluster.Cluster, v victims, i *Injection) error {
	if err := tellDisks(ctx, c, v.nodes, disk.Command{Do: disk.Clear}); err != nil {
		return err
	}
	if err := startAll(ctx, c, v.containers...); err != nil {
		return err
	}
	failure := doctor.WaitRecovered(ctx, c, bootTimeout, doctor.NodeWithoutQueues)
	if failure == nil || ctx.Err() != nil {
		return failure
	}
	i.Aftermath = fmt.Sprintf("with its disk whole again, the cluster did not recover by itself (%v), so %s "+
		"was restarted", failure, v.name)
	if err := killRunning(ctx, c, v.nodes...); err != nil {
		return err
	}
	if err := startAll(ctx, c, v.containers...); err != nil {
		return err
	}
	return awaitRecovered(ctx, c)
}

// needsFaultyDisks returns a Requires that asks for a number of nodes, and for faulty disks.
func needsFaultyDisks(nodes int) func(*cluster.Cluster) error {
	return func(c *cluster.Cluster) error {
		if err := needsNodes(nodes)(c); err != nil {
			return err
		}
		return CanMountDisks(context.Background(), c)
	}
}

// Files of a node, by their paths in its volume.
const (
	// journalFiles are those of the queues.
	journalFiles  = `.*/quorum/[^/]*/[^/]*\.wal`
	segmentFiles  = `.*/quorum/.*\.segment`
	snapshotFiles = `.*/quorum/.*/snapshots/.*`
	// metadataFiles are those of the metadata store.
	metadataFiles = `.*/coordination/.*\.(wal|segment)`
)

// damage damages the disks of nodes and returns the evidence that it took effect.
type damage func(ctx context.Context, c *cluster.Cluster, v victims) (string, error)

// laggingSync delays syncs for so long that there is something to lose when the power fails.
const laggingSync = 300 * time.Millisecond

// maxCuts is how often the power is cut at most until something is lost with it.
const maxCuts = 10

// What may not be synced: isJournal matches journalFiles.
var isJournal, isAnyFile = regexp.MustCompile("^(?:" + journalFiles + ")$"), regexp.MustCompile("")

// losePower cuts the power of nodes while each has something in its journal that is not synced. Where nobody
// writes to a quorum queue, anything that is not synced will do. On a slow machine, the command to cut can
// take longer than the sync. If all nodes have synced by then, they get their power back, and it is cut
// again.
func losePower(ctx context.Context, c *cluster.Cluster, v victims) (string, error) {
	files := isJournal
	slow := disk.Command{Do: disk.Slow, Op: "fsync", Delay: laggingSync}
	for range maxCuts {
		err := tellDisks(ctx, c, v.nodes, slow)
		if err != nil {
			return "", err
		}
		if err = awaitUnsynced(ctx, c, v.nodes, files); err != nil && files == isJournal {
			files = isAnyFile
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
			return killAndLose(ctx, c, v.nodes)
		}
		if err := tellDisks(ctx, c, v.nodes, disk.Command{Do: disk.Clear}); err != nil {
			return "", err
		}
	}
	return "", fmt.Errorf("the power was cut %d times, and each time %s had synced all that queues had written",
		maxCuts, v.name)
}

// cutPower cuts the power of nodes, and tells whether any of them has a file of a kind that is not synced.
// That stays so, because the disks stand still.
func cutPower(
	ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput, files *regexp.Regexp,
) (unsynced bool, err error) {
	var found atomic.Bool
	err = parallel.Each(nodes, func(node topology.NodeOutput) error {
		r, err := tellDisk(ctx, c, node, disk.Command{Do: disk.Cut})
		if slices.ContainsFunc(r.Unsynced, files.MatchString) {
			found.Store(true)
		}
		return err
	})
	return found.Load(), err
}

// awaitUnsynced waits until each node has a file of a kind that is not synced.
func awaitUnsynced(
	ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput, files *regexp.Regexp,
) error {
	return await(ctx, effectTimeout/2, func(ctx context.Context) error {
		return parallel.Each(nodes, func(node topology.NodeOutput) error {
			r, err := tellDisk(ctx, c, node, disk.Command{Do: disk.Status})
			if err == nil && !slices.ContainsFunc(r.Unsynced, files.MatchString) {
				err = fmt.Errorf("%s has synced all that it has written", node.Name)
			}
			return err
		})
	})
}

// killAndLose kills nodes whose power is cut, and loses what they had not synced.
func killAndLose(ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput) (string, error) {
	if err := killRunning(ctx, c, nodes...); err != nil {
		return "", err
	}
	var mu sync.Mutex
	var evidence []string
	lost := 0
	err := parallel.Each(nodes, func(node topology.NodeOutput) error {
		var r disk.Report
		// The kernel closes the files of a process that was killed when it gets to it.
		err := await(ctx, effectTimeout, func(ctx context.Context) (err error) {
			r, err = tellDisk(ctx, c, node, disk.Command{Do: disk.Lose})
			return err
		})
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		lost += len(r.Lost.Files) + len(r.Lost.Names)
		text := fmt.Sprintf("%s lost %d bytes of %d files and %d directory entries",
			node.Name, r.Lost.Bytes, len(r.Lost.Files), len(r.Lost.Names))
		switch {
		case r.Lost.Torn != "":
			lost++
			text += ", and has half of the last write to " + r.Lost.Torn
		case slices.ContainsFunc(r.Lost.Files, isJournal.MatchString):
			text += ", its journal among them"
		default:
			text += ", and nothing of its journal"
		}
		evidence = append(evidence, text)
		return nil
	})
	if err == nil && lost == 0 {
		err = errors.New("nothing was lost: all was synced")
	}
	return strings.Join(evidence, "; "), err
}

// tearWrite cuts the power of a node in the middle of a write to its journal.
func tearWrite(ctx context.Context, c *cluster.Cluster, v victims) (string, error) {
	tear := disk.Command{Do: disk.Tear, Files: journalFiles}
	if err := tellDisks(ctx, c, v.nodes, tear); err != nil {
		return "", err
	}
	err := await(ctx, effectTimeout, func(ctx context.Context) error {
		return parallel.Each(v.nodes, func(node topology.NodeOutput) error {
			r, err := tellDisk(ctx, c, node, disk.Command{Do: disk.Status})
			if err == nil && r.Power {
				err = fmt.Errorf("%s has not written to its journal", node.Name)
			}
			return err
		})
	})
	if err != nil {
		return "", err
	}
	return killAndLose(ctx, c, v.nodes)
}

// impairDisk gives the disks of nodes a command that makes them bad, and waits until that has hit an
// operation.
func impairDisk(cmd disk.Command) damage {
	return func(ctx context.Context, c *cluster.Cluster, v victims) (string, error) {
		if err := tellDisks(ctx, c, v.nodes, cmd); err != nil {
			return "", err
		}
		var hits int64
		err := await(ctx, effectTimeout, func(ctx context.Context) error {
			hits = 0
			for _, node := range v.nodes {
				r, err := tellDisk(ctx, c, node, disk.Command{Do: disk.Status})
				if err != nil {
					return err
				}
				if r.Hit == 0 {
					return fmt.Errorf("no operation on the disk of %s was affected yet", node.Name)
				}
				hits += r.Hit
			}
			return nil
		})
		return fmt.Sprintf("%d operations were affected at once", hits), err
	}
}

func slowSyncs(by time.Duration) damage {
	return impairDisk(disk.Command{Do: disk.Slow, Op: "fsync", Delay: by})
}

// servesOrFails waits until a node that was started serves, and gives up when the engine has started it again
// and again.
func servesOrFails(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	const tries = 2
	return await(ctx, bootTimeout, func(ctx context.Context) error {
		inspected, err := c.Inspect(ctx, node.Container)
		if err != nil {
			return err
		}
		if inspected.RestartCount >= tries {
			return wait.Abort(fmt.Errorf("it failed %d times to start", tries))
		}
		return checkServing(ctx, c, node)
	})
}

// The damages that flip a bit in each kind of file.
var (
	flipJournal  = flipBit(journalFiles, nil)
	flipMetadata = flipBit(metadataFiles, nil)
	// What queues have is in their node's journal until that is full, so it is rolled over first.
	flipSegment = flipBit(segmentFiles, writeFiles("roll_over_wal",
		"-path", "*/quorum/*", "-name", "*.segment", "-size", "+1"))
	flipSnapshot = flipBit(snapshotFiles, writeFiles("force_checkpoints",
		"-path", "*/quorum/*/snapshots/*", "-type", "f", "-size", "+0"))
)

// writeFiles calls a function of warren_fault.erl, and waits until find(1) finds some files in its data.
func writeFiles(function string, findOptions ...string) nodeFunc {
	return func(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
		if err := c.Call(ctx, node, erlang.Fault(function, nil), nil); err != nil {
			return err
		}
		return await(ctx, effectTimeout, func(ctx context.Context) error {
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
func flipBit(files string, prepare nodeFunc) damage {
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
	if err := killRunning(ctx, c, node); err != nil {
		return flipped, "", err
	}
	if _, err := tellDisk(ctx, c, node, disk.Command{Do: disk.Clear}); err != nil {
		return flipped, "", err
	}
	if _, err := tellDisk(ctx, c, node, bit); err != nil {
		return flipped, "", err
	}
	if err := c.Start(ctx, node.Container); err != nil {
		return flipped, "", err
	}
	outcome = "serves"
	if err := servesOrFails(ctx, c, node); err != nil {
		outcome = fmt.Sprintf("does not serve (%v)", err)
	}
	r, err := tellDisk(ctx, c, node, disk.Command{Do: disk.Status})
	if err != nil {
		return flipped, "", err
	}
	return r.Flips[len(r.Flips)-1], outcome, nil
}
