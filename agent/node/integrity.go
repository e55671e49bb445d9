package node

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"warren/internal/observe"
	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/wait"
	"warren/topology"
)

// This file looks for lost files that must be noticed before RabbitMQ boots, because the boot replaces them
// with empty ones. replica_guard.erl checks the files of the individual queues.

// metadataDamage describes what a node has lost of its metadata store. It is empty if nothing is lost.
type metadataDamage string

const (
	// metadataMissing means that RabbitMQ would consider the node new. It could form a second cluster.
	metadataMissing metadataDamage = "the files of its metadata store"
	// metadataTruncated means that the node would vote without the latest changes that it has confirmed.
	metadataTruncated metadataDamage = "the write-ahead log of its metadata store"
)

// raftDirectory returns the directory of a Raft system, which is "quorum" or "coordination".
func (d nodeData) raftDirectory(system string) string {
	return filepath.Join(d.directory(), system, d.node)
}

// metadataDamage examines the metadata store of a node that has been up before.
func (d nodeData) metadataDamage() metadataDamage {
	series, wasUp := plan.SeriesOf(d.origin().Version)
	if !wasUp {
		return ""
	}
	flags, _ := os.ReadFile(d.directory() + featureFlagsFileSuffix) // Without flags, the store is unknown.
	usesKhepri := !series.HasMnesia() || bytes.Contains(flags, []byte("khepri_db"))
	usesMnesia := !usesKhepri && (len(flags) > 0 || !series.HasKhepri())
	switch {
	case usesKhepri && d.hasLostKhepri(), usesMnesia && d.hasLostMnesia():
		return metadataMissing
	case usesKhepri && hasLostWAL(d.raftDirectory("coordination")):
		return metadataTruncated
	default:
		return ""
	}
}

// hasLostKhepri reports whether Ra would fail to find the node's member of the metadata store. Ra looks up
// the member's directory in names.dets, and needs the file config in that directory. Files that cannot be
// read do not count as lost.
func (d nodeData) hasLostKhepri() bool {
	directory := d.raftDirectory("coordination")
	namesFile := filepath.Join(directory, "names.dets")
	names, err := os.ReadFile(namesFile)
	if err != nil {
		return isMissing(namesFile)
	}
	configs, _ := filepath.Glob(filepath.Join(directory, "*", "config")) // The pattern is valid.
	return !slices.ContainsFunc(configs, func(path string) bool {
		config, err := os.ReadFile(path)
		isRegistered := bytes.Contains(names, []byte(filepath.Base(filepath.Dir(path))))
		return err != nil || isRegistered && bytes.Contains(config, []byte("rabbitmq_metadata"))
	})
}

// hasLostMnesia reports whether a disc node has no schema. The file cluster_nodes.config lists all nodes and
// then the disc nodes, so it names a RAM node exactly once.
func (d nodeData) hasLostMnesia() bool {
	members, _ := os.ReadFile(filepath.Join(d.directory(), "cluster_nodes.config")) // It may be lost too.
	isRAMNode := len(regexp.MustCompile(regexp.QuoteMeta(d.node)+`\b`).FindAll(members, -1)) == 1
	return !isRAMNode && isMissing(filepath.Join(d.directory(), "schema.DAT"))
}

// walFile matches a write-ahead log. A Raft system always has one, if only as the temporary file that it
// could not finish on a full disk.
var walFile = regexp.MustCompile(`^\d+\.(wal|tmp)$`)

// hasLostWAL reports whether the directory of a Raft system has no write-ahead log.
func hasLostWAL(directory string) bool {
	entries, err := os.ReadDir(directory)
	return err == nil && !slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		return walFile.MatchString(e.Name())
	})
}

// truncatedMarker is the file in a replica's directory that makes replica_guard.erl hold the replica back.
const truncatedMarker = "warren-truncated"

// markTruncatedReplicas marks all replicas of quorum queues if their shared write-ahead log is gone, and
// returns their number.
func (d nodeData) markTruncatedReplicas() (int, error) {
	directory := d.raftDirectory("quorum")
	if !hasLostWAL(directory) {
		return 0, nil
	}
	configs, _ := filepath.Glob(filepath.Join(directory, "*", "config")) // The pattern is valid.
	for _, config := range configs {
		if err := os.WriteFile(filepath.Join(filepath.Dir(config), truncatedMarker), nil, 0o600); err != nil {
			return 0, err
		}
	}
	return len(configs), nil
}

// stopWaitingPath is the file with which an operator ends the wait of a node with a damaged metadata store.
const stopWaitingPath = topology.RunPath + "/stop-waiting"

// handleLostFiles prepares a node that has lost files for its start. If the metadata store is damaged, it
// waits until the cluster has a majority without this node, and changes nothing before then.
func (a *Agent) handleLostFiles(ctx context.Context) error {
	damage, err := a.awaitMajorityIfDamaged(ctx)
	if err != nil {
		return err
	}
	if damage == metadataMissing {
		destination, err := a.data.setAside(time.Now())
		if err != nil {
			return err
		}
		a.log.Warn("the node has lost "+string(damage)+", and joins as a new member: its other files, "+
			"including its classic queues, were moved", "to", destination)
		return nil
	}
	marked, err := a.data.markTruncatedReplicas()
	if err != nil {
		return fmt.Errorf("marking the replicas whose write-ahead log is gone: %w", err)
	}
	if marked > 0 {
		a.log.Warn("the node has lost the write-ahead log of its quorum queues", "replicas", marked)
	}
	return nil
}

// awaitMajorityIfDamaged returns the damage that remains when the wait is over. An operator may have put the
// files back in the meantime.
func (a *Agent) awaitMajorityIfDamaged(ctx context.Context) (metadataDamage, error) {
	const pollInterval = 2 * time.Second
	observer := observe.New(a.rabbit, statusReader{a}, a.desired.Names())
	hasMajority := plan.Condition{Predicate: plan.ClusterHasMajority}
	series, _ := plan.SeriesOf(a.data.origin().Version) // Only a node that has been up can be damaged.
	defer a.store.setPhase(peer.Preparing, "")
	for {
		damage := a.data.metadataDamage()
		if damage == "" || os.Remove(stopWaitingPath) == nil {
			return damage, nil
		}
		if plan.NewEvaluator(observer.ObserveNodes(ctx), a.desired).Holds(hasMajority) {
			return damage, nil
		}
		if reason := damage.explainWait(a.desired.Self, series); a.store.get().Reason != reason {
			a.store.setPhase(peer.Preparing, reason)
			a.log.Warn(reason)
		}
		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return damage, err
		}
	}
}

func (m metadataDamage) explainWait(node plan.NodeName, series topology.Series) string {
	remedy := "Start them"
	if series.HasMnesia() {
		remedy += ", and if they do not boot, see docs/troubleshooting.md#nodes-keep-waiting-for-mnesia-tables"
	}
	wayOut := "to start it with what it has left, which can undo recent changes of queues and users"
	if m == metadataMissing {
		wayOut = "to set its files aside, and then run `warren recover` or `warren restore`"
	}
	return fmt.Sprintf("%s has lost %s, so it waits until the other nodes have a majority without it. %s. "+
		"If their data is gone for good, run `touch %s` in this node's container %s", node.Host(), m, remedy,
		stopWaitingPath, wayOut)
}
