package node

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// data is what is on a node's volume.
type data struct {
	// home is where the volume is mounted, node the node's name.
	home, node string
}

// folder is where RabbitMQ keeps the node's data.
func (d data) folder() string { return filepath.Join(d.home, "mnesia", d.node) }

// identityFile is the file that says which cluster the data are of, for the time when nobody can be asked.
func (d data) identityFile() string { return filepath.Join(d.home, topology.IdentityFile) }

// serial is the file in which RabbitMQ counts its boots.
func (d data) serial() string { return filepath.Join(d.folder(), "rabbit_serial") }

// exist reports whether the volume holds files of a node. What can't be read counts as such.
func (d data) exist() bool {
	entries, err := os.ReadDir(d.folder())
	return len(entries) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist)
}

// initialized reports whether the files may hold something. They do once RabbitMQ has written the number that
// it gives each of its boots: that is after it has joined or founded a cluster, and before it takes clients.
// See the boot step guid_generator in RabbitMQ's rabbit.erl. That file is not enough: until the next boot, it
// is missing after a move from Mnesia to Khepri. But then the node has been up.
func (d data) initialized() bool {
	return d.exist() && (!missing(d.serial()) || !missing(d.identityFile()))
}

// wereReset reports whether the files are what `rabbitmqctl reset` has left of a node that was up. A reset
// deletes the number of the boots, but so does a move from Mnesia to Khepri. In series that can move, the
// message stores must be gone too, as they are after a reset with Mnesia.
func (d data) wereReset() bool {
	series, wasUp := plan.SeriesOf(d.origin().Version)
	if !wasUp || !missing(d.serial()) {
		return false
	}
	return !series.CanMoveToKhepri() || missing(filepath.Join(d.folder(), "msg_stores"))
}

// missing reports whether a file is certainly not there.
func missing(file string) bool {
	_, err := os.Stat(file)
	return errors.Is(err, fs.ErrNotExist)
}

// origin is where data come from.
type origin struct {
	ClusterID string `json:"clusterId"`
	Version   string `json:"version"`
}

// origin returns what was noted of the data; nothing if there are none, or nothing was noted.
func (d data) origin() origin {
	var o origin
	text, err := os.ReadFile(d.identityFile())
	if err != nil || json.Unmarshal(text, &o) != nil || !d.exist() {
		return origin{}
	}
	return o
}

// recordIdentity notes the cluster that the running node is in, if that is not noted yet.
func (d data) recordIdentity(id rabbitmq.Identity) error {
	o := origin{ClusterID: id.ClusterID, Version: id.Version}
	if d.origin() == o {
		return nil
	}
	text, err := json.Marshal(o)
	if err != nil {
		return err
	}
	temporary := d.identityFile() + ".new"
	if err := os.WriteFile(temporary, text, 0o600); err != nil {
		return err
	}
	return os.Rename(temporary, d.identityFile())
}

// setAside moves the data to a place where RabbitMQ does not look for them, and returns that place.
func (d data) setAside(now time.Time) (string, error) {
	aside := d.folder() + ".removed-" + now.UTC().Format("20060102T150405")
	_, err := d.moveTo(aside)
	return aside, err
}

// restartFirstBoot moves away what a first boot has left that did not get far, so that the next one starts
// from nothing. A node that was killed while it created its files may never boot with them. There is one such
// place, because a node with a wrong configuration fails again and again. It returns an empty text if nothing
// was left, or if the data matter.
func (d data) restartFirstBoot() (string, error) {
	if d.initialized() {
		return "", nil
	}
	aside := d.folder() + ".first-boot"
	if err := errors.Join(os.RemoveAll(aside), os.RemoveAll(aside+flagsSuffix)); err != nil {
		return "", err
	}
	if moved, err := d.moveTo(aside); !moved || err != nil {
		return "", err
	}
	return aside, nil
}

// dropEmptyFlags removes the file with the enabled feature flags if it is empty, and tells whether it did. A
// node that is killed while it writes that file never boots again. Without the file it boots with its data,
// and with the flags that its series requires. The other nodes tell it the rest, or the reconcile job
// enables them.
//
// That would be wrong in series where a flag decides whether the data are Mnesia's or Khepri's: the node
// might found another cluster. Then the file stays, and the node down.
func (d data) dropEmptyFlags(series topology.Series) (bool, error) {
	if d.initialized() && series.CanMoveToKhepri() {
		return false, nil
	}
	file := d.folder() + flagsSuffix
	info, err := os.Stat(file)
	if errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() > 0 {
		return false, nil
	}
	if err == nil {
		err = os.Remove(file)
	}
	return err == nil, err
}

// flagsSuffix follows the folder's name in that of the file with the enabled feature flags, which is beside
// it.
const flagsSuffix = "-feature_flags"

// moveTo moves the data, and tells whether there was something.
func (d data) moveTo(aside string) (moved bool, err error) {
	for _, suffix := range []string{"", flagsSuffix} {
		switch err := os.Rename(d.folder()+suffix, aside+suffix); {
		case err == nil:
			moved = true
		case !errors.Is(err, fs.ErrNotExist):
			return moved, err
		}
	}
	if err := os.Remove(d.identityFile()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return moved, err
	}
	return moved, nil
}
