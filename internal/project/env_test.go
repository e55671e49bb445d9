package project_test

import (
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/project"
	"warren/test/pulumienv"
)

func activate(t *testing.T, root string) map[string]string {
	t.Helper()
	env, err := project.Activate(t.Context(), root)
	require.NoError(t, err)
	return env
}

func git(t *testing.T, dir string, args ...string) {
	t.Helper()
	args = append([]string{"-C", dir, "-c", "commit.gpgSign=false"}, args...)
	output, err := exec.CommandContext(t.Context(), "git", args...).CombinedOutput()
	require.NoErrorf(t, err, "%s", output)
}

func TestStateAndPassphraseAreInTheProject(t *testing.T) {
	pulumienv.Isolate(t)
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

	pulumienv.Isolate(t)
	git(t, root, "init", "-q")
	assert.Equal(t, file, activate(t, root)["PULUMI_CONFIG_PASSPHRASE_FILE"],
		"the path must not change when the project becomes a git repository")
	reread, err := os.ReadFile(file)
	require.NoError(t, err)
	assert.Equal(t, passphrase, reread, "a second call must not replace the passphrase")
}

func TestGitCleanLeavesStateAndPassphrase(t *testing.T) {
	pulumienv.Isolate(t)
	root := t.TempDir()
	git(t, root, "init", "-q")
	env := activate(t, root)
	git(t, root, "clean", "-qxfd")
	assert.DirExists(t, strings.TrimPrefix(env["PULUMI_BACKEND_URL"], "file://"))
	assert.FileExists(t, env["PULUMI_CONFIG_PASSPHRASE_FILE"])
}

// The commands that `warren doctor` and the alerts suggest must work when they are pasted into a shell.
func TestWarrenIsOnThePath(t *testing.T) {
	pulumienv.Isolate(t)
	root := t.TempDir()
	assert.Contains(t, filepath.SplitList(project.Env(t.Context(), root)["PATH"]), filepath.Join(root, "bin"))
}

func TestTheUsersOwnStateAndPassphraseTakePrecedence(t *testing.T) {
	pulumienv.Isolate(t)
	t.Setenv("PULUMI_BACKEND_URL", "s3://states")
	t.Setenv("PULUMI_CONFIG_PASSPHRASE", "")
	root := t.TempDir()
	env := activate(t, root)
	assert.NotContains(t, env, "PULUMI_BACKEND_URL")
	assert.NotContains(t, env, "PULUMI_CONFIG_PASSPHRASE_FILE", "an empty passphrase counts as set")
	assert.NoFileExists(t, filepath.Join(root, ".warren/passphrase"))
}

func TestALoginIsNotOverridden(t *testing.T) {
	pulumienv.LogIn(t, "s3://login")
	root := t.TempDir()
	require.NoError(t, os.MkdirAll(project.ToolsDir(root), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(project.ToolsDir(root), "pulumi"), nil, 0o700))
	env := activate(t, root)
	for _, name := range []string{"PULUMI_HOME", "PULUMI_BACKEND_URL"} {
		assert.NotContains(t, env, name)
	}
}

func TestBackendHasPulumisPrecedence(t *testing.T) {
	root := t.TempDir()
	pulumienv.Isolate(t)
	t.Setenv("PULUMI_ACCESS_TOKEN", "token")
	assert.Equal(t, "https://api.pulumi.com", project.Backend(t.Context(), root))

	pulumienv.LogIn(t, "s3://login")
	t.Setenv("PULUMI_ACCESS_TOKEN", "token")
	assert.Equal(t, "s3://login", project.Backend(t.Context(), root))

	file := filepath.Join(root, "Pulumi.yaml")
	require.NoError(t, os.WriteFile(file, []byte("backend:\n  url: s3://project\n"), 0o600))
	assert.Equal(t, "s3://project", project.Backend(t.Context(), root))

	t.Setenv("PULUMI_BACKEND_URL", "s3://variable")
	assert.Equal(t, "s3://variable", project.Backend(t.Context(), root))
}

func TestAnUnreadableLoginDoesNotSelectTheFallbackBackend(t *testing.T) {
	pulumienv.Isolate(t)
	file := filepath.Join(os.Getenv("PULUMI_HOME"), "credentials.json")
	require.NoError(t, os.WriteFile(file, []byte("damaged"), 0o600))
	assert.NotContains(t, activate(t, t.TempDir()), "PULUMI_BACKEND_URL")
}

func TestRelativePathsAreResolved(t *testing.T) {
	pulumienv.Isolate(t)
	root := t.TempDir()
	t.Chdir(root)
	t.Setenv("PULUMI_CONFIG_PASSPHRASE_FILE", "secret")
	assert.Equal(t, filepath.Join(root, "secret"), activate(t, root)["PULUMI_CONFIG_PASSPHRASE_FILE"])
	assert.Equal(t, "file:///p/state?metadata=skip",
		project.AbsoluteBackend("/p", "file://./state?metadata=skip"))
}

func TestTheHomeDirectoryIsFoundWithoutHOME(t *testing.T) {
	account, err := user.Current()
	if err != nil {
		t.Skip("this user has no account")
	}
	t.Setenv("HOME", "")
	assert.Equal(t, filepath.Join(account.HomeDir, ".warren"), project.Home())
}

func TestAPassphraseErrorSaysWhereToGetThePassphrase(t *testing.T) {
	err := project.PassphraseError("prod", "error: getting stack configuration: incorrect passphrase")
	require.ErrorIs(t, err, project.ErrPassphrase)
	for _, advice := range []string{
		"whoever deployed the stack", "~/.warren/passphrase", ".git/warren/passphrase",
		"set PULUMI_CONFIG_PASSPHRASE_FILE or PULUMI_CONFIG_PASSPHRASE",
	} {
		assert.ErrorContains(t, err, advice)
	}

	err = project.PassphraseError("prod", "error: passphrase must be set with PULUMI_CONFIG_PASSPHRASE")
	assert.ErrorContains(t, err, `stack "prod" needs a passphrase: set PULUMI_CONFIG_PASSPHRASE_FILE`)
	assert.NotErrorIs(t, err, project.ErrPassphrase, "a restore must not conclude that the passphrase is lost")

	// A teammate's first command can be one that only reads the stack, and therefore generates no passphrase.
	err = project.PassphraseError("prod", "error: constructing secrets manager: unable to read "+
		"PULUMI_CONFIG_PASSPHRASE_FILE: open /home/bob/.warren/passphrase: no such file or directory\n")
	assert.ErrorContains(t, err,
		"does not have (open /home/bob/.warren/passphrase: no such file or directory). "+
			"Get it from whoever deployed the stack")
	assert.NotErrorIs(t, err, project.ErrPassphrase)

	assert.NoError(t, project.PassphraseError("prod", "error: no stack named 'prod' found"))
}
