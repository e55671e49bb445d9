package pulumistate

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/progress"
	"warren/test/fakeproject"
)

// writeLock writes a Pulumi lock on the stack dev that is held by the given process.
func writeLock(p *fakeproject.Project, pid int, host string) {
	p.Write(fakeproject.DevLockFile,
		fmt.Sprintf(`{"pid":%d,"username":"me","hostname":%q,"timestamp":"2026-01-02T03:04:05Z"}`, pid, host))
	p.Write(fakeproject.DevLockFile+".attrs", "{}")
}

// startProcess starts a process that has the given name and runs until the test ends. It returns the PID.
func startProcess(t *testing.T, name string) int {
	t.Helper()
	// Unlike some implementations of sleep, bash works under any name.
	bash, err := exec.LookPath("bash")
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), name)
	require.NoError(t, os.Symlink(bash, file))
	command := exec.Command(file, "-c", "read")
	_, err = command.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, command.Start())
	t.Cleanup(func() {
		_ = command.Process.Kill()
		_ = command.Wait()
	})
	return command.Process.Pid
}

func TestStaleLockIsRemoved(t *testing.T) {
	host, err := os.Hostname()
	require.NoError(t, err)
	// The killed process remains a zombie, because the test only waits for it during cleanup.
	zombie := startProcess(t, "pulumi")
	require.NoError(t, syscall.Kill(zombie, syscall.SIGKILL))
	require.Eventually(t, func() bool { return !isPulumiRunning(t.Context(), zombie) }, time.Minute,
		time.Millisecond)
	for name, pid := range map[string]int{
		"no such process":               1 << 30,
		"zombie process":                zombie,
		"PID reused by another program": startProcess(t, "editor"),
	} {
		t.Run(name, func(t *testing.T) {
			p := fakeproject.New(t, "")
			writeLock(p, pid, host)
			var output strings.Builder
			require.NoError(t,
				RemoveStaleLocks(t.Context(), p.File(".warren/state"), "warren", "dev", progress.To(&output)))
			assert.Equal(t, fmt.Sprintf("The last run on stack dev (pid %d) died: removing its lock.\n", pid),
				output.String())
			assert.NoFileExists(t, p.File(fakeproject.DevLockFile))
			assert.NoFileExists(t, p.File(fakeproject.DevLockFile+".attrs"))
		})
	}
}

func TestLockThatMayBeHeldIsKept(t *testing.T) {
	host, err := os.Hostname()
	require.NoError(t, err)
	for name, tc := range map[string]struct {
		lock func(p *fakeproject.Project)
		want string
	}{
		"held by a process on this host": {
			func(p *fakeproject.Project) { writeLock(p, startProcess(t, "pulumi"), host) },
			", since 2026-01-02T03:04:05Z: wait until that run ends",
		},
		"held by another host": {func(p *fakeproject.Project) { writeLock(p, 1<<30, "elsewhere") },
			" on elsewhere, since"},
		"unknown format": {func(p *fakeproject.Project) { p.Write(fakeproject.DevLockFile, "{}") },
			"`warren pulumi cancel --stack dev`"},
		"empty file": {func(p *fakeproject.Project) { p.Write(fakeproject.DevLockFile, "") },
			fakeproject.DevLockFile},
	} {
		t.Run(name, func(t *testing.T) {
			p := fakeproject.New(t, "")
			tc.lock(p)
			err := RemoveStaleLocks(t.Context(), p.File(".warren/state"), "warren", "dev", nil)
			require.ErrorContains(t, err, "stack dev is locked")
			require.ErrorContains(t, err, tc.want)
			assert.FileExists(t, p.File(fakeproject.DevLockFile))
		})
	}
}
