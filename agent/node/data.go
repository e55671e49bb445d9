package node

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// nodeData provides access to the RabbitMQ data on a node's volume.
type nodeData struct {
	// volumePath is the mount point of the volume, and node is the node's name.
	volumePath, node string
}

// directory returns RabbitMQ's data directory for the node.
func (d nodeData) directory() string { return filepath.Join(d.volumePath, "mnesia", d.node) }

// identityFile returns the path of the file in which the agent records the origin of the data: the cluster
// and the RabbitMQ version that wrote it. The agent needs this record while RabbitMQ is not running and so
// cannot be queried.
func (d nodeData) identityFile() string { return filepath.Join(d.volumePath, topology.IdentityFile) }

// serialFile returns the path of the file in which RabbitMQ counts its boots.
func (d nodeData) serialFile() string { return filepath.Join(d.directory(), "rabbit_serial") }

// repairsFile returns the path of the file in which the agent records its repairs.
func (d nodeData) repairsFile() string { return filepath.Join(d.volumePath, "warren-repairs.json") }

// rosterFile returns the path of the file in which the agent records the incarnations of the nodes. A backup
// omits it, so that a restored node supersedes the node that was saved.
func (d nodeData) rosterFile() string { return filepath.Join(d.volumePath, "warren-roster.json") }

// spaceForRecovery returns the number of free bytes that the node needs in order to boot. A boot copies the
// write-ahead logs to segment files before it deletes them.
func (d nodeData) spaceForRecovery() int64 {
	const margin = 64 << 20
	needed := int64(margin)
	logs, _ := filepath.Glob(filepath.Join(d.directory(), "*", d.node, "*.wal")) // The pattern is valid.
	for _, path := range logs {
		if info, err := os.Stat(path); err == nil {
			needed += info.Size()
		}
	}
	return needed
}

// freeDisk returns the number of free bytes on the volume's disk, or 0 if it cannot be measured.
func (d nodeData) freeDisk() int64 {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(d.volumePath, &disk); err != nil {
		return 0
	}
	return int64(disk.Bavail * uint64(disk.Bsize))
}

// exists reports whether the data directory contains any files. A directory that cannot be read counts as
// containing data.
func (d nodeData) exists() bool {
	entries, err := os.ReadDir(d.directory())
	return len(entries) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist)
}

// initialized reports whether the data may contain anything of value. This is the case once RabbitMQ has
// written its serial file, which it does after joining or forming a cluster and before accepting clients
// (see the boot step guid_generator in RabbitMQ's rabbit.erl).
//
// After a migration from Mnesia to Khepri, the serial file is missing until the next boot. Such a node has
// been up before, so the agent's identity file is accepted as evidence too.
func (d nodeData) initialized() bool {
	return d.exists() && (!isMissing(d.serialFile()) || !isMissing(d.identityFile()))
}

// wasReset reports whether the files are the remains of a node that was up and was then reset with
// `rabbitmqctl reset`. The sign of a reset is a missing serial file. However, a migration from Mnesia to
// Khepri deletes that file too. In a release series that supports the migration, wasReset therefore also
// requires the message stores to be missing, as they are after a reset with Mnesia.
func (d nodeData) wasReset() bool {
	// The agent records a version only once RabbitMQ is running, so a valid version shows that the node was
	// up.
	series, wasUp := plan.SeriesOf(d.origin().Version)
	if !wasUp || !isMissing(d.serialFile()) {
		return false
	}
	return !series.CanMoveToKhepri() || isMissing(filepath.Join(d.directory(), "msg_stores"))
}

// isMissing reports whether a file is known not to exist.
func isMissing(file string) bool {
	_, err := os.Stat(file)
	return errors.Is(err, fs.ErrNotExist)
}

// origin returns the recorded origin of the data, or the zero value if there is no data or no record. The
// agent does not start with an unreadable record. If the record is damaged later, the running node writes it
// again.
func (d nodeData) origin() topology.Origin {
	origin, err := readRecord[topology.Origin](d.identityFile())
	if err != nil || !d.exists() {
		return topology.Origin{}
	}
	return origin
}

// recordIdentity writes the running node's cluster and version to the identity file, unless they are
// already recorded.
func (d nodeData) recordIdentity(id rabbitmq.Identity) error {
	o := topology.Origin{ClusterID: id.ClusterID, Version: id.Version}
	if d.origin() == o {
		return nil
	}
	return writeRecord(d.identityFile(), o)
}

// setAside moves the data to a directory that RabbitMQ does not use, and returns that directory.
func (d nodeData) setAside(now time.Time) (string, error) {
	destination := d.directory() + ".removed-" + now.UTC().Format("20060102T150405")
	_, err := d.moveTo(destination)
	return destination, err
}

// discardFirstBoot moves away the files left by an incomplete first boot, so that the next boot starts from
// scratch. A node that was killed while creating its files may never be able to boot with them. Each call
// overwrites the same destination, so that a misconfigured node that fails repeatedly does not pile up
// copies.
//
// It returns the destination, or an empty string if there were no files or the data is initialized.
func (d nodeData) discardFirstBoot() (string, error) {
	if d.initialized() {
		return "", nil
	}
	destination := d.directory() + ".first-boot"
	if err := os.RemoveAll(destination); err != nil {
		return "", err
	}
	if err := os.RemoveAll(destination + featureFlagsFileSuffix); err != nil {
		return "", err
	}

	moved, err := d.moveTo(destination)
	if err != nil {
		return "", err
	}
	if !moved {
		return "", nil
	}
	return destination, nil
}

// removeEmptyFlagsFile removes the feature flags file if it is empty, and reports whether it did. A node
// that is killed while writing that file cannot boot again. Without the file, the node boots with its data
// and the flags that its release series requires. It gets the remaining flags from the other nodes or from
// the reconcile job. Removing the file is unsafe in a series where a feature flag selects between Mnesia
// and Khepri, because the node could form another cluster. In such a series, a node with initialized data
// keeps the empty file, and stays down.
func (d nodeData) removeEmptyFlagsFile(series topology.Series) (bool, error) {
	if d.initialized() && series.CanMoveToKhepri() {
		return false, nil
	}
	file := d.directory() + featureFlagsFileSuffix
	info, err := os.Stat(file)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if info.Size() > 0 {
		return false, nil
	}
	if err := os.Remove(file); err != nil {
		return false, err
	}
	return true, nil
}

// featureFlagsFileSuffix is appended to the path of the data directory to get the path of the feature flags
// file.
const featureFlagsFileSuffix = "-feature_flags"

// moveTo moves the data directory and the feature flags file, and deletes the identity file. It reports
// whether there was anything to move.
func (d nodeData) moveTo(destination string) (moved bool, err error) {
	for _, suffix := range []string{"", featureFlagsFileSuffix} {
		err := os.Rename(d.directory()+suffix, destination+suffix)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return moved, err
		}
		moved = true
	}
	if err := os.Remove(d.identityFile()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return moved, err
	}
	return moved, nil
}
