package component

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/needs"
	"warren/topology"
)

func TestScriptsPassShellcheck(t *testing.T) {
	needs.Program(t, "shellcheck")
	for name, script := range map[string]string{
		"serve-haproxy": ServerScript, "offer-haproxy": ConfigScript,
	} {
		t.Run(name, func(t *testing.T) {
			cmd := exec.Command("shellcheck", "--shell=sh", "-")
			cmd.Stdin = strings.NewReader(script)
			out, err := cmd.CombinedOutput()
			assert.NoError(t, err, "%s", out)
		})
	}
}

// fakeHAProxy is a script that replaces HAProxy. It accepts any configuration that does not contain
// "broken", and records each start, reload and stop in the file bin/notes. Its empty for loop sets $file to
// the last argument, which is the configuration file.
const fakeHAProxy = `#!/bin/sh
note() { echo "$*" >>"$(dirname "$0")/notes"; }
for file; do :; done
case $1 in
-c) ! grep -q broken "$file" || { echo "[ALERT] unknown keyword 'broken'" >&2; exit 1; } ;;
*)
  note "run $(cat "$file")"
  trap 'note "reload $(cat "$file")"' USR2
  trap 'note stop; exit 0' TERM
  while :; do sleep 0.05; done ;;
esac
`

// sandbox is a temporary directory that takes the place of the HAProxy container, the config job's
// container and their shared volume.
type sandbox struct {
	t   *testing.T
	dir string
}

func newSandbox(t *testing.T) sandbox {
	s := sandbox{t, t.TempDir()}
	for _, dir := range []string{"var", "conf", "run", "bin", "etc"} {
		require.NoError(t, os.Mkdir(filepath.Join(s.dir, dir), 0o755))
	}
	require.NoError(t, os.WriteFile(filepath.Join(s.dir, "bin/haproxy"), []byte(fakeHAProxy), 0o755))
	return s
}

// startScript starts a script, with its paths redirected into the sandbox.
func (s sandbox) startScript(script string) *exec.Cmd {
	s.t.Helper()
	for from, to := range map[string]string{
		VolumePath: "var", "/usr/local/etc/haproxy": "conf", "/run/warren-seen.cfg": "run/seen.cfg",
		topology.UploadPath: "etc",
	} {
		script = strings.ReplaceAll(script, from, filepath.Join(s.dir, to))
	}
	cmd := exec.Command("sh", "-c", script)
	cmd.Env = append(os.Environ(), "PATH="+filepath.Join(s.dir, "bin")+":"+os.Getenv("PATH"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // The cleanup kills the whole process group.
	require.NoError(s.t, cmd.Start())
	s.t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
	})
	return cmd
}

// runConfigJob runs the config job, which passes the configuration conf to HAProxy through the shared
// volume. It returns the job's error.
func (s sandbox) runConfigJob(conf string) error {
	s.t.Helper()
	require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, "etc/haproxy.cfg"), []byte(conf), 0o600))
	cmd := s.startScript(ConfigScript)
	timeout := time.AfterFunc(10*time.Second, func() { _ = cmd.Process.Kill() })
	defer timeout.Stop()
	return cmd.Wait()
}

// events returns the starts, reloads and stops that the fake HAProxy has recorded.
func (s sandbox) events() string {
	content, _ := os.ReadFile(filepath.Join(s.dir, "bin/notes")) // The file may not exist yet.
	return string(content)
}

// requireEvents waits until the fake HAProxy has recorded exactly the given events.
func (s sandbox) requireEvents(want string) {
	s.t.Helper()
	hasEvents := func() bool { return s.events() == want }
	require.Eventually(s.t, hasEvents, 10*time.Second, 20*time.Millisecond, "%q", s.events())
}

func TestHAProxyReloadsValidConfigurations(t *testing.T) {
	s := newSandbox(t)
	server := s.startScript(ServerScript)
	require.NoError(t, s.runConfigJob("one"), "HAProxy waits for its first configuration")
	s.requireEvents("run one\n")
	require.NoError(t, s.runConfigJob("two"))
	s.requireEvents("run one\nreload two\n")
	require.NoError(t, s.runConfigJob("two"), "the configuration is already active")
	require.ErrorContains(t, s.runConfigJob("broken"), "exit status 1")
	require.ErrorContains(t, s.runConfigJob("broken"), "exit status 1", "the same invalid configuration again")
	require.NoError(t, s.runConfigJob("two"), "back to the active configuration")
	s.requireEvents("run one\nreload two\n")
	require.NoError(t, s.runConfigJob("three"), "a valid configuration after a rejected one")
	s.requireEvents("run one\nreload two\nreload three\n")

	require.NoError(t, server.Process.Signal(syscall.SIGTERM))
	require.NoError(t, server.Wait())
	s.requireEvents("run one\nreload two\nreload three\nstop\n")
}

func TestHAProxyRestartsWithTheConfigurationInTheVolume(t *testing.T) {
	s := newSandbox(t)
	first := s.startScript(ServerScript)
	require.NoError(t, s.runConfigJob("one"))
	s.requireEvents("run one\n")
	require.NoError(t, syscall.Kill(-first.Process.Pid, syscall.SIGKILL))
	_ = first.Wait()
	require.NoError(t, os.WriteFile(filepath.Join(s.dir, "var/haproxy.cfg"), []byte("two"), 0o600))
	s.startScript(ServerScript)
	s.requireEvents("run one\nrun two\n")
}

// If the HAProxy container is copied without its volume, the copy runs with the configuration file in the
// container's own file system.
func TestHAProxyStartsWithAnEmptyVolume(t *testing.T) {
	s := newSandbox(t)
	require.NoError(t, os.WriteFile(filepath.Join(s.dir, "conf/haproxy.cfg"), []byte("copied"), 0o600))
	s.startScript(ServerScript)
	s.requireEvents("run copied\n")
}

func TestScriptsAndGoUseTheSamePaths(t *testing.T) {
	for _, script := range []string{ServerScript, ConfigScript} {
		assert.Contains(t, script, "readonly offered="+VolumePath+"/haproxy.cfg")
	}
	assert.Contains(t, ConfigScript, "readonly uploaded="+HAProxyConfPath+"\n")
}

// HAProxy must receive a certificate before the configuration that refers to it, and must switch to a new
// certificate without a reload. The CA certificate that verifies the nodes is removed from the shared
// volume once it is no longer uploaded and the configuration does not refer to it.
func TestCertificates(t *testing.T) {
	s := newSandbox(t)
	// The fake agent records its subcommand and the certificate in the shared volume as an event.
	const agent = "#!/bin/sh\n" +
		`echo "$1 $(cat "$(dirname "$0")/../var/certificate.pem")" >>"$(dirname "$0")/../bin/notes"` + "\n"
	require.NoError(t, os.WriteFile(filepath.Join(s.dir, "etc/agent"), []byte(agent), 0o755))
	uploadCertificate := func(text string) {
		require.NoError(t, os.WriteFile(filepath.Join(s.dir, "etc/certificate.pem"), []byte(text), 0o600))
	}
	s.startScript(ServerScript)
	uploadCertificate("first")
	uploadedCAFile := filepath.Join(s.dir, "etc/ca.pem")
	volumeCAFile := filepath.Join(s.dir, "var/ca.pem")
	require.NoError(t, os.WriteFile(uploadedCAFile, []byte("root"), 0o600))
	require.NoError(t, s.runConfigJob("global"))
	text, err := os.ReadFile(volumeCAFile)
	require.NoError(t, err)
	assert.Equal(t, "root", string(text))
	// Upload a new certificate, and no longer upload the CA certificate.
	uploadCertificate("second")
	require.NoError(t, os.Remove(uploadedCAFile))
	require.NoError(t, s.runConfigJob("global"))
	assert.NoFileExists(t, volumeCAFile)
	assert.Contains(t, s.events(), "certificate first")
	assert.Contains(t, s.events(), "certificate second")
	assert.NotContains(t, s.events(), "reload")
}
