package fault

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"warren/internal/parallel"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault/disk"
)

// Files of a node, by their paths in its volume.
const (
	// journalFiles are those of the queues.
	journalFiles  = `.*/quorum/[^/]*/[^/]*\.wal`
	segmentFiles  = `.*/quorum/.*\.segment`
	snapshotFiles = `.*/quorum/.*/snapshots/.*`
	// metadataFiles are those of the metadata store.
	metadataFiles = `.*/coordination/.*\.(wal|segment)`
)

// Damage damages the disks of nodes and returns the evidence that it took effect.
type Damage func(ctx context.Context, c *cluster.Cluster, v victims) (string, error)

// laggingSync delays syncs for so long that there is something to lose when the power fails.
const laggingSync = 300 * time.Millisecond

// cuts is how often the power is cut at most until something is lost with it.
const cuts = 10

// What may not be synced: journal matches journalFiles.
var journal, anything = regexp.MustCompile("^(?:" + journalFiles + ")$"), regexp.MustCompile("")

// LosePower cuts the power of nodes while each has something in its journal that is not synced. Where nobody
// writes to a quorum queue, anything that is not synced will do. On a slow machine, the command to cut can
// take longer than the sync. If all nodes have synced by then, they get their power back, and it is cut
// again.
func LosePower(ctx context.Context, c *cluster.Cluster, v victims) (string, error) {
	files := journal
	slow := disk.Command{Do: disk.Slow, Op: "fsync", Delay: laggingSync}
	for range cuts {
		err := TellDisks(ctx, c, v.nodes, slow)
		if err != nil {
			return "", err
		}
		if err = awaitUnsynced(ctx, c, v.nodes, files); err != nil && files == journal {
			files = anything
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
		if err := TellDisks(ctx, c, v.nodes, disk.Command{Do: disk.Clear}); err != nil {
			return "", err
		}
	}
	return "", fmt.Errorf("the power was cut %d times, and each time %s had synced all that queues had written",
		cuts, v.name)
}

// cutPower cuts the power of nodes, and tells whether any of them has a file of a kind that is not synced. That
// stays so, because the disks stand still.
func cutPower(
	ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput, files *regexp.Regexp,
) (unsynced bool, err error) {
	var found atomic.Bool
	err = parallel.Each(nodes, func(node topology.NodeOutput) error {
		r, err := TellDisk(ctx, c, node, disk.Command{Do: disk.Cut})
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
	return Await(ctx, Timeout/2, func(ctx context.Context) error {
		return parallel.Each(nodes, func(node topology.NodeOutput) error {
			r, err := TellDisk(ctx, c, node, disk.Command{Do: disk.Status})
			if err == nil && !slices.ContainsFunc(r.Unsynced, files.MatchString) {
				err = fmt.Errorf("%s has synced all that it has written", node.Name)
			}
			return err
		})
	})
}

// killAndLose kills nodes whose power is cut, and loses what they had not synced.
func killAndLose(ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput) (string, error) {
	if err := KillRunning(ctx, c, nodes); err != nil {
		return "", err
	}
	var mu sync.Mutex
	var evidence []string
	lost := 0
	err := parallel.Each(nodes, func(node topology.NodeOutput) error {
		var r disk.Report
		// The kernel closes the files of a process that was killed when it gets to it.
		err := Await(ctx, Timeout, func(ctx context.Context) (err error) {
			r, err = TellDisk(ctx, c, node, disk.Command{Do: disk.Lose})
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
		case slices.ContainsFunc(r.Lost.Files, journal.MatchString):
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

// TearWrite cuts the power of a node in the middle of a write to its journal.
func TearWrite(ctx context.Context, c *cluster.Cluster, v victims) (string, error) {
	tear := disk.Command{Do: disk.Tear, Files: journalFiles}
	if err := TellDisks(ctx, c, v.nodes, tear); err != nil {
		return "", err
	}
	err := Await(ctx, Timeout, func(ctx context.Context) error {
		return parallel.Each(v.nodes, func(node topology.NodeOutput) error {
			r, err := TellDisk(ctx, c, node, disk.Command{Do: disk.Status})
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

// impairDisk gives the disks of nodes a command that makes them bad, and waits until that has hit an operation.
func impairDisk(cmd disk.Command) Damage {
	return func(ctx context.Context, c *cluster.Cluster, v victims) (string, error) {
		if err := TellDisks(ctx, c, v.nodes, cmd); err != nil {
			return "", err
		}
		var hits int64
		err := Await(ctx, Timeout, func(ctx context.Context) error {
			hits = 0
			for _, node := range v.nodes {
				r, err := TellDisk(ctx, c, node, disk.Command{Do: disk.Status})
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

func slowSyncs(by time.Duration) Damage {
	return impairDisk(disk.Command{Do: disk.Slow, Op: "fsync", Delay: by})
}
