package hosts

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/moby/sys/mountinfo"

	"warren/internal/parallel"
	"warren/internal/wait"
)

// killTimeout is how long killed processes may take to exit. A process that is blocked in a write to a slow
// disk only exits when the write completes.
const killTimeout = time.Minute

// Down removes the lab, which is a set of simulated hosts, with all its processes, its network and its
// files.
func (l *Lab) Down(ctx context.Context) error {
	if err := checkMachine(runtime.GOOS, os.Geteuid()); err != nil {
		return err
	}
	err := parallel.Each(l.Hosts, func(h Host) error { return l.PowerOff(ctx, h) })
	err = errors.Join(err, l.removeNetwork(ctx))
	if err != nil {
		// Keep the lab's description, which is needed to find the remaining resources.
		return fmt.Errorf("cannot remove lab %s (run `warren-lab hosts down %s` to retry): %w", l.Name, l.Name, err)
	}
	return errors.Join(os.RemoveAll(l.runDir()), os.RemoveAll(l.stateDir()))
}

// signalAndWait sends signal to every process whose ID list returns, and waits until list returns no more
// IDs. description says what is being waited for. Each process is signalled only once, because after three
// signals a Docker engine exits without stopping its containers.
func signalAndWait(
	ctx context.Context, timeout time.Duration, description string, list func() ([]int, error),
	signal syscall.Signal,
) error {
	signalled := map[int]bool{}
	return wait.Within(ctx, timeout, pollInterval, description, func(context.Context) error {
		pids, err := list()
		if err != nil {
			return wait.Abort(err)
		}
		for _, pid := range pids {
			if !signalled[pid] {
				_ = syscall.Kill(pid, signal) // An error means that the process has just exited.
				signalled[pid] = true
			}
		}
		if len(pids) > 0 {
			return fmt.Errorf("%d processes are still running", len(pids))
		}
		return nil
	})
}

// kill kills all processes of the host and removes their control groups and mounts.
func (h Host) kill(ctx context.Context) error {
	err := signalAndWait(ctx, killTimeout, "the processes of host "+h.Name+" to exit", h.processes,
		syscall.SIGKILL)
	// The kernel releases a control group shortly after its last process has exited.
	cgroupErr := wait.Within(ctx, killTimeout, pollInterval, "the removal of the control groups of host "+h.Name,
		func(context.Context) error { return h.removeCgroups() })
	return errors.Join(err, h.unmount(ctx), cgroupErr)
}

// unmount unmounts everything below the host's directories, in the reverse order of mounting.
func (h Host) unmount(ctx context.Context) error {
	table, err := mountinfo.GetMounts(nil)
	if err != nil {
		return err
	}
	mounts := mountsBelow(table, h.stateDir(), h.runDir())
	for i := len(mounts) - 1; i >= 0; i-- {
		// With --lazy, a busy mount is removed as soon as it is no longer in use, for example by a process that
		// is about to exit. --no-canonicalize avoids any access to a FUSE mount whose server has been killed.
		err = errors.Join(err, run(ctx, "umount", "--lazy", "--no-canonicalize", mounts[i]))
	}
	return err
}

// mountsBelow returns the mount points below dirs, in the order in which they were mounted.
func mountsBelow(table []*mountinfo.Info, dirs ...string) []string {
	var mounts []string
	for _, mount := range table {
		for _, dir := range dirs {
			if strings.HasPrefix(mount.Mountpoint, dir+"/") {
				mounts = append(mounts, mount.Mountpoint)
			}
		}
	}
	return mounts
}

// removeCgroups removes the control groups of the host's containers.
func (h Host) removeCgroups() error {
	// cgroup v1 has a separate hierarchy for each controller, whereas v2 has a single hierarchy.
	roots, err := filepath.Glob(filepath.Join("/sys/fs/cgroup/*", h.cgroup()))
	if err != nil {
		return err
	}
	for _, root := range append(roots, filepath.Join("/sys/fs/cgroup", h.cgroup())) {
		var groups []string
		err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.IsDir() {
				groups = append(groups, path)
			}
			return nil // Ignore groups that have disappeared in the meantime.
		})
		if err != nil {
			return err
		}
		for i := len(groups) - 1; i >= 0; i-- {
			if err := os.Remove(groups[i]); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		// Remove the parent, which is the lab's control group. This fails, harmlessly, until the group of the
		// lab's last host has been removed.
		_ = os.Remove(filepath.Dir(root))
	}
	return nil
}
