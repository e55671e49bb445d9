package pulumistate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"warren/internal/progress"
	"warren/internal/project"
)

// pulumiLock is the content of a lock file in Pulumi's file backend.
type pulumiLock struct {
	PID       int    `json:"pid"`
	Hostname  string `json:"hostname"`
	Timestamp string `json:"timestamp"`
}

// RemoveStaleLocks removes the locks that dead Pulumi processes have left on a stack in the directory of a
// file backend. It returns an error if the stack has a lock that is not known to be stale.
func RemoveStaleLocks(
	ctx context.Context, backendDir, projectName, reference string, progress progress.Func,
) error {
	dir := filepath.Join(backendDir, ".pulumi", "locks", "organization", projectName,
		project.ShortName(reference))
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, entry := range entries {
		if filepath.Ext(entry.Name()) != ".json" {
			continue
		}
		if err := removeLockIfStale(ctx, filepath.Join(dir, entry.Name()), host, reference, progress); err != nil {
			return err
		}
	}
	return nil
}

// removeLockIfStale removes a lock whose process has died on this host. It returns an error for any other
// lock.
func removeLockIfStale(ctx context.Context, file, host, reference string, progress progress.Func) error {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // The lock has been released in the meantime.
	}
	if err != nil {
		return err
	}
	var holder pulumiLock
	if err := json.Unmarshal(text, &holder); err != nil || holder.PID == 0 {
		return fmt.Errorf("stack %s is locked, or a damaged lock was left behind (%s): if no deployment "+
			"is running, remove the lock with `warren pulumi cancel --stack %[1]s`", reference, file)
	}
	if holder.Hostname != host || isPulumiRunning(ctx, holder.PID) {
		return fmt.Errorf("stack %s is locked by pid %d on %s, since %s: wait until that run ends, then run the "+
			"same command again. If it has died, remove its lock with `warren pulumi cancel --stack %[1]s`",
			reference, holder.PID, holder.Hostname, holder.Timestamp)
	}
	progress.Printf("The last run on stack %s (pid %d) died: removing its lock.", project.ShortName(reference),
		holder.PID)
	for _, name := range []string{file, file + ".attrs"} {
		if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// isPulumiRunning reports whether the process with the given PID exists and is Pulumi. It checks the
// program's name because the PID may have been reused. If the name cannot be determined, it returns true.
func isPulumiRunning(ctx context.Context, pid int) bool {
	if errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
		return false
	}
	// The file has the form "123 (pulumi) S ...".
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		// Not every system has /proc.
		stat, err = exec.CommandContext(ctx, "ps", "-p", strconv.Itoa(pid), "-o", "comm=").Output()
	}
	if err != nil {
		return true
	}
	// A process that was killed together with its parent remains a zombie if nothing reaps it, as in many
	// containers.
	isZombie := strings.Contains(string(stat), ") Z ")
	return strings.Contains(string(stat), "pulumi") && !isZombie
}
