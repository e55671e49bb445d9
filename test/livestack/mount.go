//go:build cluster

package livestack

import (
	"fmt"
	"os/exec"
)

// The functions in this file run commands instead of making Linux's system calls, so that the tests that use
// them also compile on other systems. They all need root.

// MountDisk mounts an empty in-memory file system at path. size is its capacity, such as "100m".
func MountDisk(path, size string) error {
	return runMountCommand("mount", "--types", "tmpfs", "--options", "size="+size, "tmpfs", path)
}

// BindMount makes the directory source also appear at path.
func BindMount(source, path string) error { return runMountCommand("mount", "--bind", source, path) }

// Unmount detaches the file system at path, even if it is in use.
func Unmount(path string) error { return runMountCommand("umount", "--lazy", path) }

func runMountCommand(name string, args ...string) error {
	command := exec.Command(name, args...) //nolint:noctx // It must also run after the test's context has ended.
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", command, err, output)
	}
	return nil
}
