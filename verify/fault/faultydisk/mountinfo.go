//go:build linux

package main

import (
	"fmt"
	"os"
	"strings"

	"warren/verify/fault/disk"
)

// MountEntry is a faulty disk's entry in the mount table.
type MountEntry struct {
	// Source is the name of the disk, and Target is its mount point.
	Source, Target string
}

// List returns the faulty disks that are mounted in a mount namespace. namespace is a path such as
// /proc/1/ns/mnt, or is empty for the namespace of this process.
func List(namespace string) ([]MountEntry, error) {
	var list []MountEntry
	err := inNamespace(namespace, func() error {
		mounts, err := os.ReadFile("/proc/thread-self/mountinfo")
		list = parseMountInfo(string(mounts))
		return err
	})
	return list, err
}

// parseMountInfo returns the faulty disks in the contents of /proc/self/mountinfo. See
// proc_pid_mountinfo(5).
func parseMountInfo(mountinfo string) []MountEntry {
	var list []MountEntry
	for line := range strings.Lines(mountinfo) {
		// The fifth field before " - " is the mount point. The first two fields after it are the file system type
		// and the source.
		before, after, found := strings.Cut(strings.TrimSpace(line), " - ")
		mountFields, fsFields := strings.Fields(before), strings.Fields(after)
		if found && len(mountFields) > 4 && len(fsFields) > 1 && fsFields[0] == disk.MountType {
			list = append(list, MountEntry{Source: unescape(fsFields[1]), Target: unescape(mountFields[4])})
		}
	}
	return list
}

func mountedAt(mountinfo, target string) bool {
	for _, entry := range parseMountInfo(mountinfo) {
		if entry.Target == target {
			return true
		}
	}
	return false
}

// unescape decodes the octal escapes that the kernel uses for whitespace and backslashes in the mount
// table.
func unescape(text string) string {
	return strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace(text)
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
