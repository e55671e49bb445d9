package deploy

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

	"warren/internal/project"
)

// pulumiLock is the content of a lock file in Pulumi's file backend.
type pulumiLock struct {
	PID       int    `json:"pid"`
	Hostname  string `json:"hostname"`
	Timestamp string `json:"timestamp"`
}

// removeStaleLocks removes the locks of Pulumi processes that have died. Pulumi never removes such locks by
// itself. It returns an error if the stack has a lock that is not known to be stale.
func (s *Stack) removeStaleLocks(ctx context.Context) error {
	dir, isFileBackend := project.BackendDir(project.AbsoluteBackend(s.root, s.backend))
	if !isFileBackend {
		return nil // For other backends, exportIfIdle checks the lock when a repair is needed.
	}
	dir = filepath.Join(dir, ".pulumi", "locks", "organization", s.settings.project, s.name)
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
		if err := s.removeLockIfStale(ctx, filepath.Join(dir, entry.Name()), host); err != nil {
			return err
		}
	}
	return nil
}

// exportIfIdle returns the stack's state if no other run is working on the stack, and an error otherwise.
// Any pending operations in the result therefore belong to a run that has died. st is the state as the
// caller last read it.
//
// With a file backend, removeStaleLocks has already checked the locks, so st is returned as it is. With
// other backends, exportIfIdle runs a refresh, which fails if it cannot acquire the lock, and then reads
// the state again. That refresh targets only the stack resource, and keeps the pending operations.
func (s *Stack) exportIfIdle(ctx context.Context, st state) (state, error) {
	if _, isFileBackend := project.BackendDir(s.backend); isFileBackend {
		return st, nil
	}
	stackResources := st.ofType(stackType)
	if len(stackResources) == 0 {
		return nil, fmt.Errorf("stack %s has unfinished operations but no resources: resolve them with "+
			"`warren pulumi refresh --stack %[1]s`", s.reference)
	}
	_, err := s.pulumi(ctx, s.workDir, nil, "refresh", "--yes", "--skip-preview", "--skip-pending-creates",
		"--stack", s.reference, "--target", stackResources[0].text("urn"))
	if err != nil {
		return nil, fmt.Errorf("stack %s has unfinished operations, and cannot be locked to repair it: %w",
			s.name, err)
	}
	return s.exportState(ctx)
}

// removeLockIfStale removes a lock whose process has died on this host. It returns an error for any other
// lock.
func (s *Stack) removeLockIfStale(ctx context.Context, file, host string) error {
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
			"is running, remove the lock with `warren pulumi cancel --stack %[1]s`", s.reference, file)
	}
	if holder.Hostname != host || isPulumiRunning(ctx, holder.PID) {
		return fmt.Errorf("stack %s is locked by pid %d on %s, since %s: wait until that run ends, then run the "+
			"same command again. If it has died, remove its lock with `warren pulumi cancel --stack %[1]s`",
			s.reference, holder.PID, holder.Hostname, holder.Timestamp)
	}
	s.progress.Printf("The last run on stack %s (pid %d) died: removing its lock.", s.name, holder.PID)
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
