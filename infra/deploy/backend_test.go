package deploy

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/scaffold"
	"warren/internal/project"
	"warren/test/fakeproject"
	"warren/test/pulumienv"
)

// ownedVolume is a volume of a deployed cluster, as an engine lists it.
const ownedVolume = `{"Name": "warren-dev-rabbit1-data", "Labels": {"warren.owner": "0123"}}`

// newProjectWithRealPulumi creates a project for a user who has no login. Only `pulumi up` is faked, by a
// command that needs the same stack and passphrase.
func newProjectWithRealPulumi(t *testing.T) *testProject {
	t.Helper()
	cli := pulumienv.CLI(t)
	p := newProject(t, emptyState)
	p.Write("infra/main.go", "")
	pulumienv.Isolate(t)
	p.FakePulumi(`[ "$1" != up ] || set -- config set --secret key value "${@:2:4}"
exec '` + cli + `' --non-interactive "$@"`)
	return p
}

// pulumi runs Pulumi as the user would, in a shell without the variables that Warren has set.
func (p *testProject) pulumi(args ...string) string {
	p.t.Helper()
	p.t.Setenv(project.BackendVariable, "")
	p.t.Setenv("PULUMI_CONFIG_PASSPHRASE_FILE", "")
	command := exec.CommandContext(p.t.Context(), "pulumi", args...)
	command.Dir = p.Dir
	command.Env = append(command.Environ(), "PULUMI_CONFIG_PASSPHRASE=mine")
	output, err := command.CombinedOutput()
	require.NoError(p.t, err, "%s", output)
	return string(output)
}

func TestWarrenActsOnTheStackThatPulumiHasSelected(t *testing.T) {
	p := newProjectWithRealPulumi(t)
	p.pulumi("login", "file://./backend")
	p.pulumi("stack", "init", "staging")
	require.Equal(t, "staging", project.DefaultStack(t.Context(), p.Dir))

	s, output := p.open("organization/warren/staging")
	require.ErrorContains(t, s.Up(t.Context()), "PULUMI_CONFIG_PASSPHRASE to the value")

	t.Setenv("PULUMI_CONFIG_PASSPHRASE", "mine")
	require.NoError(t, s.Up(t.Context()), output)
	require.NoError(t, s.Down(t.Context()), output)
	assert.NotContains(t, p.pulumi("stack", "ls"), "staging")
	assert.Contains(t, p.pulumi("whoami", "--verbose"), "file://./backend")
	assert.NoDirExists(t, p.File(".warren/state"))
}

func TestAUserWithALoginNeedsNoPassphraseForANewStack(t *testing.T) {
	p := newProjectWithRealPulumi(t)
	p.pulumi("login", "file://./backend")
	s, output := p.open("staging")
	require.NoError(t, s.Up(t.Context()), output)
	others, err := s.otherStacks(t.Context())
	require.NoError(t, err)
	assert.Empty(t, others)

	p.pulumi("stack", "init", "prod")
	others, err = s.otherStacks(t.Context())
	require.NoError(t, err)
	assert.Equal(t, []string{"prod"}, others)
}

func TestDownDoesNotGuessBetweenStacks(t *testing.T) {
	p := newProject(t, emptyState)
	p.Write("Pulumi.staging.yaml", "")
	s, _ := p.open("acme/dev")
	p.FakePulumi(`echo '[{"name":"dev"}]'`)
	assert.NoError(t, s.ConfirmDown(t.Context(), false, nil), "a stack file alone is not a stack")

	p.FakePulumi(`echo '[{"name":"dev"},{"name":"staging"}]'`)
	assert.NoError(t, s.ConfirmDown(t.Context(), true, nil))
	assert.ErrorContains(t, s.ConfirmDown(t.Context(), false, nil), "`warren down --stack acme/dev`")
	for _, answerErr := range []error{nil, assert.AnError} {
		assert.Equal(t, answerErr, s.ConfirmDown(t.Context(), false, func(string) error { return answerErr }))
	}
}

func TestALaterLoginNeitherOrphansNorDuplicatesTheCluster(t *testing.T) {
	p := newProjectWithRealPulumi(t)
	output, err := p.up(Options{})
	require.NoError(t, err, output)
	assert.NoFileExists(t, filepath.Join(os.Getenv("PULUMI_HOME"), "credentials.json"))
	t.Setenv("DOCKER_HOST", fakeproject.StartEngineWithVolumes(t, ownedVolume))

	p.pulumi("login", "file://"+t.TempDir())
	fallback := "file://" + p.File(".warren/state")
	s, _ := p.open("dev")
	require.ErrorContains(t, s.Up(t.Context()), fallback)
	require.ErrorContains(t, s.Down(t.Context()), fallback)

	t.Log("an empty stack of the same name does not hide the cluster")
	p.pulumi("stack", "init", "dev")
	require.ErrorContains(t, s.Down(t.Context()), fallback)

	t.Log("the advice works, although the stack file now has the salt of another passphrase")
	require.Contains(t, p.Read("Pulumi.dev.yaml"), "encryptionsalt")
	t.Setenv(project.BackendVariable, fallback)
	output, err = p.up(Options{})
	require.NoError(t, err, output)
}

func TestDownOfAMissingStackNeedsProofThatTheClusterIsGone(t *testing.T) {
	for wantErr, engine := range map[string]string{
		"that another state created": fakeproject.StartEngineWithVolumes(t, ownedVolume),
		"may still exist":            "unix:///nosuch.sock",
	} {
		p := newProject(t, emptyState)
		p.Write("Pulumi.staging.yaml", `config: {warren:hosts: [{name: h1, engine: "`+engine+`"}]}`)
		s, _ := p.open("staging")
		assert.ErrorContains(t, s.Down(t.Context()), wantErr)

		t.Setenv("DOCKER_HOST", engine)
		s, _ = p.open("gone")
		assert.ErrorContains(t, s.Down(t.Context()), wantErr)
	}
}

func TestPulumiAlwaysGetsTheQualifiedName(t *testing.T) {
	for _, reference := range []string{"acme/dev", "acme/warren/dev"} {
		p := newProject(t, emptyState)
		p.FakePulumi(`set -- "${@/#` + strings.ReplaceAll(reference, "/", `\/`) + `/dev}"`)
		s, output := p.open(reference)
		_, err := s.ExportWithSecrets(t.Context())
		require.NoError(t, err)
		require.NoError(t, s.Down(t.Context()), output)
		require.NoError(t, s.Up(t.Context()), output)
		for call := range strings.Lines(p.Calls()) {
			assert.Contains(t, strings.Fields(call), reference)
		}
		assert.FileExists(t, p.File(".warren/stacks/dev/Pulumi.dev.yaml"))
	}
}

func TestInitWithARelativeBackendAndANewHome(t *testing.T) {
	p := newProjectWithRealPulumi(t)
	t.Setenv("HOME", t.TempDir())
	p.Dir = t.TempDir()
	_, err := scaffold.Create(t.Context(), p.Dir, "organization/prod",
		scaffold.Choices{Backend: "file://./state"}, io.Discard)
	require.NoError(t, err)
	s, _ := p.open("organization/prod")
	require.NoError(t, s.Init(t.Context()))
	assert.FileExists(t, p.File("Pulumi.prod.yaml"))
	assert.Contains(t, p.pulumi("stack", "--show-name"), "prod")
}

func TestPulumiCommandsWorkDespiteTheSaltOfAnotherBackend(t *testing.T) {
	p := newProjectWithRealPulumi(t)
	output, err := p.up(Options{})
	require.NoError(t, err, output)
	original := p.Read("Pulumi.dev.yaml")
	p.pulumi("login", "file://"+t.TempDir())
	p.pulumi("stack", "init", "dev")
	withSalt := p.Read("Pulumi.dev.yaml")
	// run does what `warren pulumi` does.
	run := func(args ...string) error {
		_, _, err := Activate(t.Context(), p.Dir, io.Discard)
		require.NoError(t, err)
		require.NoError(t, RemoveForeignSalt(t.Context(), p.Dir, "dev", io.Discard))
		command := exec.CommandContext(t.Context(), "pulumi", append(args, "--stack", "dev")...)
		command.Dir = p.Dir
		return command.Run()
	}
	require.NoError(t, run("config"))
	assert.Equal(t, withSalt, p.Read("Pulumi.dev.yaml"), "the salt belongs to the current backend")

	t.Setenv(project.BackendVariable, "file://"+p.File(".warren/state"))
	require.NoError(t, run("config", "set", "--secret", "key", "value"))
	require.NoError(t, run("config", "get", "key"))

	withSecret := saltLine.FindString(withSalt) + "config: {warren:key: {secure: x}}\n"
	for _, text := range []string{original, withSecret} {
		p.Write("Pulumi.dev.yaml", text)
		require.NoError(t, RemoveForeignSalt(t.Context(), p.Dir, "dev", io.Discard))
		assert.Equal(t, text, p.Read("Pulumi.dev.yaml"))
	}
}

func TestAStackOfAnotherProjectIsNotOpened(t *testing.T) {
	p := newProject(t, emptyState)
	for name, isOwn := range map[string]bool{
		"dev": true, "organization/warren/dev": true, "organization/other/dev": false, "acme/dev": true,
		"acme/warren/dev": true, "a/warren/b/dev": false, "acme/": false, "acme/..": false,
	} {
		t.Setenv(project.StackVariable, name)
		_, err := Open(t.Context(), p.Dir, project.DefaultStack(t.Context(), p.Dir), Options{})
		assert.Equal(t, isOwn, err == nil, name)
	}
	for _, flag := range []string{"-s", "-ysprod", "--stack=prod", "-C", "-C..", "--cwd", "--cwd=.."} {
		assert.Error(t, checkFlags([]string{flag}), flag)
	}
}

func TestTheBackendsPasswordIsNotPrinted(t *testing.T) {
	const backend = "postgres://db/states?password=s3cret"
	p := newProject(t, "{}")
	t.Setenv("PULUMI_BACKEND_URL", backend)
	p.FakePulumi(`echo "cannot open $PULUMI_BACKEND_URL" >&2; exit 1`)
	s, _ := p.open("dev")
	require.ErrorContains(t, s.Init(t.Context()), "cannot open postgres://db/states?[secret]")
	var stderr strings.Builder
	s.opts.Stderr = &stderr
	require.Error(t, s.runOperation(t.Context(), "up"))
	assert.Equal(t, "cannot open postgres://db/states?[secret]\n", stderr.String())
}

func TestOpenRefusesACustomPulumiProgram(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "Pulumi.yaml"), []byte("name: shop\nruntime: go\n"),
		0o600))
	_, err := Open(t.Context(), dir, "dev", Options{})
	require.ErrorContains(t, err, "a Pulumi program of your own")
	assert.NoDirExists(t, filepath.Join(dir, ".warren"))
}
