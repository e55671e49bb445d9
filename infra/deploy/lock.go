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

// lock is what Pulumi's backend for files writes into a lock.
type lock struct {
	PID       int    `json:"pid"`
	Hostname  string `json:"hostname"`
	Timestamp string `json:"timestamp"`
}

// unlock removes the locks of runs that died, which Pulumi never does by itself. Any other lock is an error.
func (s *Stack) unlock(ctx context.Context) error {
	folder, isFile := project.BackendFolder(s.backend)
	if !isFile {
		return nil // whenIdle asks such backends, if there is something to repair
	}
	folder = filepath.Join(folder, ".pulumi", "locks", "organization", s.settings.project, s.name)
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	entries, err := os.ReadDir(folder)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, entry := range entries {
		if filepath.Ext(entry.Name()) != ".json" {
			continue
		}
		if err := s.removeDead(ctx, filepath.Join(folder, entry.Name()), host); err != nil {
			return err
		}
	}
	return nil
}

// whenIdle returns the stack's state once no other run works on it, and fails if one does. Unfinished
// operations in the state are then those of a run that died. Where locks are files, unlock has looked at
// them. Other backends tell by a refresh, which takes their lock. It refreshes no resource but the stack
// itself, and keeps the operations.
func (s *Stack) whenIdle(ctx context.Context, st state) (state, error) {
	if _, isFile := project.BackendFolder(s.backend); isFile {
		return st, nil
	}
	stacks := st.ofType(stackType)
	if len(stacks) == 0 {
		return nil, fmt.Errorf("stack %s has unfinished operations but no resources: resolve them with "+
			"`warren pulumi refresh --stack %[1]s`", s.name)
	}
	_, err := s.pulumi(ctx, s.copies, nil, "refresh", "--yes", "--skip-preview", "--skip-pending-creates",
		"--stack", s.name, "--target", stacks[0].text("urn"))
	if err != nil {
		return nil, fmt.Errorf("stack %s has unfinished operations, and can't be locked to repair it: %w",
			s.name, err)
	}
	return s.export(ctx)
}

// removeDead removes a lock whose run has died on this host, and returns an error for any other.
func (s *Stack) removeDead(ctx context.Context, file, host string) error {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // released since
	}
	if err != nil {
		return err
	}
	var held lock
	if err := json.Unmarshal(text, &held); err != nil || held.PID == 0 {
		return fmt.Errorf("stack %s is locked, or a damaged lock was left behind (%s): if no deployment "+
			"runs, remove the lock with `warren pulumi cancel --stack %[1]s`", s.name, file)
	}
	if held.Hostname != host || isPulumi(ctx, held.PID) {
		return fmt.Errorf("stack %s is locked by pid %d on %s, since %s: wait until that run ends, then run the "+
			"same command again. If it has died, remove its lock with `warren pulumi cancel --stack %[1]s`",
			s.name, held.PID, held.Hostname, held.Timestamp)
	}
	s.printf("The last run on stack %s (pid %d) died: removing its lock.\n", s.name, held.PID)
	for _, name := range []string{file, file + ".attrs"} {
		if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// isPulumi reports whether a process is there and is Pulumi, as its number may have gone to another since.
// In doubt, it is.
func isPulumi(ctx context.Context, pid int) bool {
	if errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
		return false
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) // "123 (pulumi) S ..."
	if err != nil {                                             // a system without /proc
		stat, err = exec.CommandContext(ctx, "ps", "-p", strconv.Itoa(pid), "-o", "comm=").Output()
	}
	// One that was killed together with its parent stays a zombie where nothing reaps it, as in many containers.
	return err != nil || strings.Contains(string(stat), "pulumi") && !strings.Contains(string(stat), ") Z ")
}
