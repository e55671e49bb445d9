//go:build linux

package disk

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"syscall"
	"time"
)

// These are the operations that can be impaired.
const (
	opRead  = "read"
	opWrite = "write"
	opSync  = "fsync"
	// opNames is any change to directory entries (file names) or to attributes such as a file's size. Only a
	// power cut affects it.
	opNames = "names"
)

// impairment contains the faults that are currently in effect on the disk.
type impairment struct {
	// powerOn is false while the power is cut.
	powerOn bool
	rules   []rule
	// tear selects the files whose next write is torn, which means that the power is cut halfway through it.
	// It is nil if no write is to be torn.
	tear *regexp.Regexp
	// free is the remaining space in bytes. It is nil if there is no limit.
	free *int64
	// changed is closed when the impairment changes, so that blocked operations check it again.
	changed chan struct{}
}

// rule impairs the operation op on the matching files, or reads, writes and syncs alike if op is empty. The
// operation is delayed if delay is set, fails if fail is set, and otherwise blocks until the rule is
// removed.
type rule struct {
	op    string
	files *regexp.Regexp
	delay time.Duration
	fail  bool
}

// flip records a flipped bit and the inode that contains it.
type flip struct {
	FlippedBit
	inode *Inode
}

// within reports whether the flipped bit has not been overwritten since, and lies in the given byte range
// of the file n.
func (f *flip) within(n *Inode, offset int64, length int) bool {
	return f.inode == n && !f.Overwritten && offset <= f.Offset && f.Offset < offset+int64(length)
}

// impede applies the disk's faults to an operation, by delaying it, blocking it or returning an error. The
// caller must hold the lock, which is released while the operation waits. Closing cancel ends the wait with
// EINTR.
func (d *Disk) impede(op string, n *Inode, cancel <-chan struct{}) error {
	counted := false
	waited := map[rule]bool{}
	for {
		r, found := d.nextRule(op, n, waited)
		if !found {
			return nil
		}
		if !counted {
			counted = true
			d.report.AffectedOps++
		}
		if r.fail {
			return syscall.EIO
		}
		var timer <-chan time.Time // Without a delay, this channel is nil and blocks forever.
		if r.delay > 0 {
			timer = time.After(r.delay)
			waited[r] = true
		}
		changed := d.impaired.changed
		d.mu.Unlock()
		var err error
		select {
		case <-timer:
		case <-changed:
		case <-cancel:
			err = syscall.EINTR
		}
		d.mu.Lock()
		if err != nil {
			return err
		}
	}
}

// nextRule returns the next rule that applies to an operation on the file n. It skips the rules in waited,
// whose delays the operation has already served. While the power is cut, it returns the zero rule, which
// blocks.
func (d *Disk) nextRule(op string, n *Inode, waited map[rule]bool) (rule, bool) {
	if !d.impaired.powerOn {
		return rule{}, true
	}
	if op == opNames {
		return rule{}, false
	}
	for _, r := range d.impaired.rules {
		if (r.op == "" || r.op == op) && !waited[r] && r.files.MatchString(d.relativePath(n)) {
			return r, true
		}
	}
	return rule{}, false
}

// AwaitPower blocks until the power is on. Operations that change directory entries or file sizes call it
// first.
func (d *Disk) AwaitPower(cancel <-chan struct{}) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.impede(opNames, nil, cancel)
}

// shouldTear reports whether the next write to a file is to be torn.
func (d *Disk) shouldTear(n *Inode) bool {
	return d.impaired.tear != nil && d.impaired.tear.MatchString(d.relativePath(n))
}

// useSpace subtracts growth from the free space. It returns ENOSPC if there is not enough.
func (d *Disk) useSpace(growth int64) error {
	if d.impaired.free == nil || growth <= 0 {
		return nil
	}
	if growth > *d.impaired.free {
		d.report.AffectedOps++
		return syscall.ENOSPC
	}
	*d.impaired.free -= growth
	return nil
}

// releaseSpace adds size to the free space.
func (d *Disk) releaseSpace(size int64) {
	if d.impaired.free != nil && size > 0 {
		*d.impaired.free += size
	}
}

// Free returns the remaining space, and whether the Full command has limited it.
func (d *Disk) Free() (bytes int64, limited bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.impaired.free == nil {
		return 0, false
	}
	return *d.impaired.free, true
}

// Execute carries out a command and returns the resulting state of the disk.
func (d *Disk) Execute(cmd Command) Report {
	d.mu.Lock()
	defer d.mu.Unlock()
	err := d.execute(cmd)
	r := d.report
	r.PowerOn = d.impaired.powerOn
	for n := range d.dirtyFiles {
		r.Unsynced = append(r.Unsynced, d.relativePath(n))
	}
	for n := range d.dirtyDirs {
		r.Unsynced = append(r.Unsynced, d.relativePath(n)+"/")
	}
	slices.Sort(r.Unsynced)
	r.Flips = nil
	for _, f := range d.flips {
		r.Flips = append(r.Flips, f.FlippedBit)
	}
	if err != nil {
		r.Error = err.Error()
	}
	return r
}

func (d *Disk) execute(cmd Command) error {
	files, err := regexp.Compile("^(?:" + cmp.Or(cmd.Files, ".*") + ")$")
	if err != nil {
		return err
	}
	switch cmd.Do {
	case Status:
		return nil
	case CutPower:
		d.impaired.powerOn = false
	case Tear:
		d.impaired.tear = files
	case DiscardUnsynced:
		loss, err := d.discardUnsynced()
		if err != nil {
			return err
		}
		d.report.Lost = &loss
		d.clearImpairments()
	case Flip:
		return d.flipRandomBit(files, cmd.Seed)
	case Slow:
		d.impaired.rules = append(d.impaired.rules, rule{op: cmd.Op, files: files, delay: cmd.Delay})
	case Hang:
		d.impaired.rules = append(d.impaired.rules, rule{op: cmd.Op, files: files})
	case Fail:
		d.impaired.rules = append(d.impaired.rules, rule{op: cmd.Op, files: files, fail: true})
	case Full:
		d.impaired.free = &cmd.Free
	case Clear:
		d.clearImpairments()
		d.wake()
		return d.restoreFlips()
	default:
		return fmt.Errorf("unknown command %q", cmd.Do)
	}
	d.wake()
	return nil
}

// clearImpairments removes all impairments and restores the power.
func (d *Disk) clearImpairments() {
	d.impaired = impairment{powerOn: true, changed: d.impaired.changed}
	d.report.AffectedOps, d.report.Torn = 0, ""
}

// wake makes blocked operations check the impairment again.
func (d *Disk) wake() {
	close(d.impaired.changed)
	d.impaired.changed = make(chan struct{})
}

// flipTries is the number of random offsets that flip tries in search of a region that is not all zeros.
const flipTries = 1000

// flipRandomBit flips a random bit in one of the matching files, in a region that contains data.
func (d *Disk) flipRandomBit(files *regexp.Regexp, seed uint64) error {
	random := rand.New(rand.NewPCG(seed, 0))
	seen := map[*Inode]bool{}
	d.collectMatchingFiles(d.root, files, seen)
	candidates := slices.SortedFunc(maps.Keys(seen), func(a, b *Inode) int { return cmp.Compare(a.ID, b.ID) })
	if len(candidates) == 0 {
		return fmt.Errorf("no non-empty file matches %s", files)
	}
	for range flipTries {
		n := candidates[random.IntN(len(candidates))]
		offset := random.Int64N(d.fileSize(n))
		flipped, err := d.flipAt(n, offset, byte(1)<<random.IntN(8))
		if err != nil {
			return err
		}
		if flipped {
			return nil
		}
	}
	return fmt.Errorf("the files that match %s are all zeros", files)
}

// flipAt flips a bit unless the surrounding bytes are all zeros. It reports whether it flipped the bit.
func (d *Disk) flipAt(n *Inode, offset int64, mask byte) (flipped bool, err error) {
	file, err := os.OpenFile(d.path(n), os.O_RDWR, 0)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	const radius = 16
	neighbors := make([]byte, 2*radius)
	count, _ := file.ReadAt(neighbors, max(0, offset-radius))
	if !slices.ContainsFunc(neighbors[:count], func(b byte) bool { return b != 0 }) {
		return false, nil
	}
	var original [1]byte
	if _, err := file.ReadAt(original[:], offset); err != nil {
		return false, err
	}
	f := FlippedBit{File: d.relativePath(n), Offset: offset, Before: original[0], After: original[0] ^ mask}
	if _, err := file.WriteAt([]byte{f.After}, offset); err != nil {
		return false, err
	}
	d.flips = append(d.flips, &flip{f, n})
	return true, nil
}

// restoreFlips restores the flipped bits that have not been overwritten.
func (d *Disk) restoreFlips() error {
	var failures []error
	for _, f := range d.flips {
		if f.Overwritten || f.inode.deleted {
			continue
		}
		file, err := os.OpenFile(d.path(f.inode), os.O_WRONLY, 0)
		if err != nil {
			failures = append(failures, err)
			continue
		}
		_, writeErr := file.WriteAt([]byte{f.Before}, f.Offset)
		failures = append(failures, errors.Join(writeErr, file.Close()))
	}
	d.flips = nil
	return errors.Join(failures...)
}

// collectMatchingFiles adds the matching, non-empty files below a directory to matches.
func (d *Disk) collectMatchingFiles(dir *Inode, files *regexp.Regexp, matches map[*Inode]bool) {
	for _, n := range dir.dir.entries {
		switch {
		case n.dir != nil:
			d.collectMatchingFiles(n, files, matches)
		// Only regular files have an undo log.
		case n.undo != nil && files.MatchString(d.relativePath(n)) && d.fileSize(n) > 0:
			matches[n] = true
		}
	}
}
