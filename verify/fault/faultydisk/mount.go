//go:build linux

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"warren/verify/fault/disk"
)

// maxWrite is the size in bytes of the largest write that the kernel passes on without splitting it.
const maxWrite = 1 << 20

// Mounted is a mounted disk.
type Mounted struct {
	server *fuse.Server
	// target is the mount point.
	target string
	// namespace is the path of the mount namespace that contains target, or empty for the current namespace.
	namespace string
}

// Mount mounts a disk at the target directory. The namespace is the path of the mount namespace that
// contains the directory, such as /proc/1/ns/mnt, or empty for the namespace of this process. The source is
// the name of the disk in the mount table. Mount needs CAP_SYS_ADMIN, and also CAP_SYS_PTRACE to enter
// another namespace.
func Mount(d *disk.Disk, target, namespace, source string) (*Mounted, error) {
	deviceFD, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("opening /dev/fuse: %w", err)
	}
	// rootmode is an octal file mode, and 40000 (S_IFDIR) makes the root a directory.
	options := fmt.Sprintf(
		"fd=%d,rootmode=40000,user_id=0,group_id=0,allow_other,default_permissions,max_read=%d",
		deviceFD, maxWrite)
	err = inNamespace(namespace, func() error {
		return unix.Mount(source, target, disk.MountType, unix.MS_NOSUID|unix.MS_NODEV, options)
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("mounting the disk at %s: %w", target, err), unix.Close(deviceFD))
	}
	m := &Mounted{target: target, namespace: namespace}
	noCaching := time.Duration(0)
	root := &node{disk: d, inode: d.Root()}
	raw := fs.NewNodeFS(root, &fs.Options{
		EntryTimeout: &noCaching, AttrTimeout: &noCaching, NegativeTimeout: &noCaching, NullPermissions: true,
		RootStableAttr: &fs.StableAttr{Ino: d.Root().ID},
	})
	m.server, err = fuse.NewServer(raw, fmt.Sprintf("/dev/fd/%d", deviceFD), &fuse.MountOptions{
		MaxWrite: maxWrite, DisableXAttrs: true, AllowOther: true,
	})
	if err != nil {
		return nil, errors.Join(err, Unmount(target, namespace))
	}
	go m.server.Serve()
	if namespace == "" {
		err = disablePolling(target)
	}
	return m, err
}

// disablePolling triggers one poll request, from which the kernel learns that files on this disk cannot be
// polled. The Go runtime polls every file that it opens, in a way that blocks all other goroutines. Without
// this function, a process would deadlock when it opened a file on a disk that it serves itself. The file
// that is polled here does not exist on the disk: go-fuse recognizes its name, and answers the requests for
// it.
func disablePolling(target string) error {
	fd, err := unix.Open(filepath.Join(target, ".go-fuse-epoll-hack"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	_, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
	return errors.Join(err, unix.Close(fd))
}

// Wait blocks until the disk is unmounted.
func (m *Mounted) Wait() { m.server.Wait() }

// Close unmounts the disk.
func (m *Mounted) Close() error { return Unmount(m.target, m.namespace) }

// Unmount unmounts all faulty disks at a directory, including disks whose process has exited.
func Unmount(target, namespace string) error {
	return inNamespace(namespace, func() error {
		for {
			mounts, err := mountinfo.GetMounts(mountinfo.FSTypeFilter(disk.MountType))
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool { return m.Mountpoint == target }) {
				return nil
			}
			if err := unix.Unmount(target, unix.MNT_DETACH); err != nil {
				return fmt.Errorf("unmounting %s: %w", target, err)
			}
		}
	})
}

// List returns the faulty disks that are mounted in a mount namespace. See Mount for the namespace.
func List(namespace string) (mounts []*mountinfo.Info, err error) {
	err = inNamespace(namespace, func() error {
		// GetMounts reads the mount table of the calling thread.
		mounts, err = mountinfo.GetMounts(mountinfo.FSTypeFilter(disk.MountType))
		return err
	})
	return mounts, err
}

// inNamespace calls do in a mount namespace. If namespace is empty, it calls do in the current namespace.
func inNamespace(namespace string, do func() error) error {
	if namespace == "" {
		return do()
	}
	file, err := os.Open(namespace)
	if err != nil {
		return err
	}
	defer file.Close()
	result := make(chan error, 1)
	go func() {
		// The thread is never unlocked, so it exits with the goroutine and is not reused in the wrong namespace.
		runtime.LockOSThread()
		if err := unix.Unshare(unix.CLONE_FS); err != nil {
			result <- fmt.Errorf("unshare: %w", err)
			return
		}
		if err := unix.Setns(int(file.Fd()), unix.CLONE_NEWNS); err != nil {
			result <- fmt.Errorf("entering the mount namespace %s: %w", namespace, err)
			return
		}
		result <- do()
	}()
	return <-result
}

// init reserves the main thread for the main goroutine, so that inNamespace never moves that thread into
// another namespace. Go never terminates the main thread, and the main thread's namespaces count as those
// of the whole process. If they changed, `docker exec` would run commands on the host.
func init() { runtime.LockOSThread() }

// EngineNamespace returns the path of the mount namespace in which the Docker engine creates containers. It
// must be called in a container that shares the host's PID namespace. It returns the namespace of the
// nearest ancestor process whose mount namespace differs from this process's.
func EngineNamespace() (string, error) {
	own, err := os.Readlink("/proc/self/ns/mnt")
	if err != nil {
		return "", err
	}
	for pid := os.Getpid(); pid > 0; {
		path := fmt.Sprintf("/proc/%d/ns/mnt", pid)
		namespace, err := os.Readlink(path)
		if errors.Is(err, syscall.EACCES) || errors.Is(err, syscall.EPERM) {
			return "", fmt.Errorf("inspecting process %d: %w (needs CAP_SYS_PTRACE)", pid, err)
		}
		if err != nil {
			return "", err
		}
		if namespace != own {
			return path, nil
		}
		pid, err = parentPID(pid)
		if err != nil {
			return "", err
		}
	}
	return "", errors.New("no ancestor process has a different mount namespace: this container does not " +
		"share the host's PID namespace")
}

// parentPID returns the ID of a process's parent.
func parentPID(pid int) (int, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(status)) {
		var ppid int
		if n, _ := fmt.Sscanf(line, "PPid:\t%d", &ppid); n == 1 {
			return ppid, nil
		}
	}
	return 0, fmt.Errorf("/proc/%d/status does not contain a parent process ID", pid)
}
