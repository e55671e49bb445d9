package deploy

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/project"
)

// lockOfDev is a lock on the stack dev, where Pulumi's backend for files has it.
const lockOfDev = ".warren/state/.pulumi/locks/organization/warren/dev/1.json"

func (p *testProject) lock(pid int, host string) {
	p.t.Helper()
	p.write(lockOfDev,
		fmt.Sprintf(`{"pid":%d,"username":"me","hostname":%q,"timestamp":"2026-01-02T03:04:05Z"}`, pid, host))
	p.write(lockOfDev+".attrs", "{}")
}

// process starts a process of the given name that lives until the test ends.
func process(t *testing.T, name string) int {
	t.Helper()
	sleep, err := exec.LookPath("sleep")
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), name)
	content, err := os.ReadFile(sleep)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(file, content, 0o700))
	command := exec.Command(file, "600")
	require.NoError(t, command.Start())
	t.Cleanup(func() {
		_ = command.Process.Kill()
		_ = command.Wait()
	})
	return command.Process.Pid
}

func TestUnlockRemovesALockWhoseProcessIsGone(t *testing.T) {
	host, err := os.Hostname()
	require.NoError(t, err)
	zombie := process(t, "pulumi")
	require.NoError(t, syscall.Kill(zombie, syscall.SIGKILL))
	require.Eventually(t, func() bool { return !isPulumi(t.Context(), zombie) }, time.Minute, time.Millisecond)
	for name, pid := range map[string]int{
		"no such process":                        1 << 30,
		"nobody has reaped it":                   zombie,
		"its number has gone to another program": process(t, "editor"),
	} {
		t.Run(name, func(t *testing.T) {
			p := newProject(t, empty)
			p.lock(pid, host)
			s, printed := p.open("dev")
			require.NoError(t, s.unlock(t.Context()))
			assert.Equal(t, fmt.Sprintf("The last run on stack dev (pid %d) died: removing its lock.\n", pid),
				printed.String())
			assert.NoFileExists(t, p.file(lockOfDev))
			assert.NoFileExists(t, p.file(lockOfDev+".attrs"))
		})
	}
}

func TestUnlockRespectsALockThatMayBeHeld(t *testing.T) {
	host, err := os.Hostname()
	require.NoError(t, err)
	for name, tc := range map[string]struct {
		lock func(p *testProject)
		want string
	}{
		"by a process of this host": {
			func(p *testProject) { p.lock(process(t, "pulumi"), host) },
			", since 2026-01-02T03:04:05Z: wait until that run ends",
		},
		"by another host": {func(p *testProject) { p.lock(1<<30, "elsewhere") }, " on elsewhere, since"},
		"in a form not known": {func(p *testProject) { p.write(lockOfDev, "{}") },
			"`warren pulumi cancel --stack dev`"},
		"in no form at all": {func(p *testProject) { p.write(lockOfDev, "") }, lockOfDev},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProject(t, empty)
			tc.lock(p)
			s, _ := p.open("dev")
			err := s.unlock(t.Context())
			require.ErrorContains(t, err, "stack dev is locked")
			require.ErrorContains(t, err, tc.want)
			assert.FileExists(t, p.file(lockOfDev))
		})
	}
}

// A deployment that runs has unfinished operations as well, and what it makes must not be removed.
func TestOnlyAnIdleStackIsRepaired(t *testing.T) {
	const pending = `{"version": 3, "deployment": {"resources": [{"type": "pulumi:pulumi:Stack",
		"urn": "urn:stack"}], "pending_operations": [{"type": "updating", "resource": {}}]}}`
	for name, c := range map[string]struct{ script, fails string }{
		"another run has the lock": {`[[ $* != "refresh "* ]] || { echo "error: locked by 1 lock(s)" >&2; exit 255; }`,
			"locked by 1 lock(s)"},
		"the other run has died": {`[[ $* != "refresh "* ]] || echo '` + empty + `' >"$project/state.json"`, ""},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProject(t, pending)
			p.pulumi(c.script)
			s, _ := p.open("dev")
			s.backend = "s3://states"
			before := p.state(s)
			err := s.repair(t.Context(), before)
			if c.fails != "" {
				require.ErrorContains(t, err, c.fails)
			} else {
				require.NoError(t, err)
			}
			assert.Contains(t, p.calls(), "pulumi refresh --yes --skip-preview --skip-pending-creates "+
				"--stack dev --target urn:stack")
			assert.NotContains(t, p.calls(), "--clear-pending-creates")
		})
	}
}

func TestUnlockLeavesTheLocksOfOthersAlone(t *testing.T) {
	p := newProject(t, empty)
	other := ".warren/state/.pulumi/locks/organization/other/dev/1.json"
	p.write(other, `{"pid":1073741824}`)
	s, _ := p.open("dev")
	require.NoError(t, s.unlock(t.Context()))
	assert.FileExists(t, p.file(other))
}

func TestFoldersOfBackends(t *testing.T) {
	t.Setenv("HOME", "/home/me")
	for backend, want := range map[string]string{
		"file:///srv/state":                 "/srv/state",
		"file:///srv/a%20b?no_tmp_dir=true": "/srv/a b",
		"file://~/state":                    "/home/me/state",
		"file://~":                          "/home/me",
		"file://./state":                    "state",
		"s3://states":                       "",
		"https://api.pulumi.com":            "",
		"":                                  "",
	} {
		folder, ok := project.BackendFolder(backend)
		assert.Equal(t, want != "", ok, backend)
		if ok {
			assert.Equal(t, want, filepath.Clean(folder), backend)
		}
	}
}
