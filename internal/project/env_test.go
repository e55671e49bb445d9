package project_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/project"
)

// cleanEnv unsets Pulumi's environment variables for the duration of a test.
func cleanEnv(t *testing.T) {
	t.Helper()
	// project.Activate changes PATH. Calling t.Setenv with the current value makes the test restore PATH
	// afterwards.
	t.Setenv("PATH", os.Getenv("PATH"))
	for _, name := range []string{
		"PULUMI_BACKEND_URL", "PULUMI_CONFIG_PASSPHRASE", "PULUMI_CONFIG_PASSPHRASE_FILE", "PULUMI_HOME",
	} {
		// t.Setenv is called only so that the test restores the variable afterwards.
		t.Setenv(name, "")
		require.NoError(t, os.Unsetenv(name))
	}
}

func activate(t *testing.T, root string) map[string]string {
	t.Helper()
	env, err := project.Activate(t.Context(), root)
	require.NoError(t, err)
	return env
}

func git(t *testing.T, dir string, args ...string) {
	t.Helper()
	args = append([]string{"-C", dir}, args...)
	output, err := exec.CommandContext(t.Context(), "git", args...).CombinedOutput()
	require.NoErrorf(t, err, "%s", output)
}

func TestStateAndPassphraseAreInTheProject(t *testing.T) {
	cleanEnv(t)
	root := t.TempDir()
	state, file := filepath.Join(root, ".warren/state"), filepath.Join(root, ".warren/passphrase")
	assert.Equal(t, "file://"+state, project.Env(t.Context(), root)["PULUMI_BACKEND_URL"])
	assert.NoDirExists(t, state)

	activate(t, root)
	assert.DirExists(t, state)
	assert.Equal(t, file, os.Getenv("PULUMI_CONFIG_PASSPHRASE_FILE"))
	passphrase, err := os.ReadFile(file)
	require.NoError(t, err)
	// The passphrase consists of two results of rand.Text, each 26 characters long.
	assert.Regexp(t, `^\w{52}$`, string(passphrase))
	info, err := os.Stat(file)
	require.NoError(t, err)
	assert.Equal(t, os.FileMode(0o600), info.Mode().Perm())

	cleanEnv(t)
	git(t, root, "init", "-q")
	assert.Equal(t, file, activate(t, root)["PULUMI_CONFIG_PASSPHRASE_FILE"],
		"the path must not change when the project becomes a git repository")
	reread, err := os.ReadFile(file)
	require.NoError(t, err)
	assert.Equal(t, passphrase, reread, "a second call must not replace the passphrase")
}

func TestGitCleanLeavesStateAndPassphrase(t *testing.T) {
	cleanEnv(t)
	root := t.TempDir()
	git(t, root, "init", "-q")
	env := activate(t, root)
	git(t, root, "clean", "-qxfd")
	assert.DirExists(t, strings.TrimPrefix(env["PULUMI_BACKEND_URL"], "file://"))
	assert.FileExists(t, env["PULUMI_CONFIG_PASSPHRASE_FILE"])
}

// The commands that `warren doctor` and the alerts suggest must work when they are pasted into a shell.
func TestWarrenIsOnThePath(t *testing.T) {
	root := t.TempDir()
	assert.Contains(t, filepath.SplitList(project.Env(t.Context(), root)["PATH"]), filepath.Join(root, "bin"))
}

func TestTheUsersOwnStateAndPassphraseTakePrecedence(t *testing.T) {
	cleanEnv(t)
	t.Setenv("PULUMI_BACKEND_URL", "s3://states")
	t.Setenv("PULUMI_CONFIG_PASSPHRASE", "")
	root := t.TempDir()
	env := activate(t, root)
	assert.NotContains(t, env, "PULUMI_BACKEND_URL")
	assert.NotContains(t, env, "PULUMI_CONFIG_PASSPHRASE_FILE", "an empty passphrase counts as set")
	assert.NoFileExists(t, filepath.Join(root, ".warren/passphrase"))
}

func TestPulumiHomeIsSetOnlyForTheProjectsOwnPulumi(t *testing.T) {
	root := t.TempDir()
	assert.NotContains(t, project.Env(t.Context(), root), "PULUMI_HOME")
	require.NoError(t, os.MkdirAll(project.ToolsDir(root), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(project.ToolsDir(root), "pulumi"), nil, 0o700))
	assert.Equal(t, filepath.Join(root, ".warren/pulumi"), project.Env(t.Context(), root)["PULUMI_HOME"])
}
