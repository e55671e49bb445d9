package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/project"
	"warren/test/pulumienv"
	"warren/topology"
)

// savedOutputs is a minimal result of `pulumi stack output --json`.
const savedOutputs = `{"managementUrl": "http://127.0.0.1:15671", "password": "secret",
 "nodes": [{"name": "rabbit1", "nodeName": "rabbit@rabbit1", "amqpPort": 5672}]}`

// newProject creates a Pulumi project with a fake pulumi command in .warren/tools, which runs the given
// shell script. It also ensures that there is no pulumi on the PATH.
func newProject(t *testing.T, script string) string {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "Pulumi.yaml"), []byte("name: warren\n"), 0o600))
	tools := filepath.Join(dir, ".warren", "tools")
	require.NoError(t, os.MkdirAll(tools, 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(tools, "pulumi"), []byte("#!/bin/sh\n"+script), 0o700))
	t.Setenv("PATH", filepath.Join(dir, "no-such-directory"))
	pulumienv.Isolate(t)
	return dir
}

func TestOutputsComeFromPulumi(t *testing.T) {
	dir := newProject(t,
		`[ "$*" = "stack output --json --show-secrets --non-interactive --color never --stack dev" ] || exit 9
echo '`+savedOutputs+`'`)
	subdir := filepath.Join(dir, "clients")
	require.NoError(t, os.Mkdir(subdir, 0o700))
	outputs, err := StackOutputs(t.Context(), subdir, "dev", "")
	require.NoError(t, err)
	assert.Equal(t, "secret", outputs.Password)
	assert.Equal(t, 5672, outputs.Nodes[0].AMQPPort)
}

func TestPublicOutputsNeedNoSecrets(t *testing.T) {
	const hidden = `{"password": "[secret]", "amqpUrls": "[secret]", "users": "[secret]", "nodes": [{"name": "a"}]`
	for public, wantPassword := range map[string]string{
		hidden + `}`:                       "[secret]",
		hidden + `, "hosts": "[secret]"}`:  "secret",
		hidden + `, "engine": "[secret]"}`: "secret",
		`{}`:                               "secret",
	} {
		dir := newProject(t, `case "$*" in *--show-secrets*) echo '`+savedOutputs+`';; *) echo '`+public+`';; esac`)
		outputs, err := PublicOutputs(t.Context(), dir, "dev", "")
		require.NoError(t, err, public)
		assert.Len(t, outputs.Nodes, 1, public)
		assert.Equal(t, wantPassword, outputs.Password, public)
	}
}

func TestOwnToolchainUsesOwnStateAndPassphrase(t *testing.T) {
	// The fake pulumi prints its environment and fails, so that the values appear in the returned error.
	dir := newProject(t, `echo "$PULUMI_BACKEND_URL $PULUMI_CONFIG_PASSPHRASE_FILE $PULUMI_HOME" >&2; exit 1`)
	_, err := StackOutputs(t.Context(), dir, "dev", "")
	warrenDir := filepath.Join(dir, ".warren")
	assert.ErrorContains(t, err, "file://"+warrenDir+"/state "+warrenDir+"/passphrase "+os.Getenv("PULUMI_HOME"))
}

func TestEnvironmentOfTheUserComesFirst(t *testing.T) {
	dir := newProject(t, `echo "$PULUMI_BACKEND_URL ($PULUMI_CONFIG_PASSPHRASE_FILE)" >&2; exit 1`)
	t.Setenv("PULUMI_BACKEND_URL", "s3://mine?token=s3cret")
	t.Setenv("PULUMI_CONFIG_PASSPHRASE", "mine as well")
	_, err := StackOutputs(t.Context(), dir, "dev", "")
	assert.ErrorContains(t, err, "s3://mine?[secret] ()")
}

func TestOutputsComeFromTheLoginAndTheQualifiedStack(t *testing.T) {
	dir := newProject(t, `echo "$* [$PULUMI_BACKEND_URL]" >&2; exit 1`)
	pulumienv.LogIn(t, "https://pulumi.example.com")
	_, err := StackOutputs(t.Context(), dir, "acme/dev", "")
	assert.ErrorContains(t, err, "--stack acme/dev []")
}

func TestErrorsSayWhatToDo(t *testing.T) {
	for _, test := range []struct {
		script, wantErr string
		is              error
	}{
		{`echo "error: no stack named 'dev' found" >&2; exit 255`, "warren up --stack dev", ErrNoStack},
		{`echo "error: unable to open bucket: no such file or directory" >&2; exit 1`, "pulumi login", ErrNoStack},
		{`echo '{}'`, "warren up --stack dev", ErrNotUp},
		{`echo "error: passphrase must be set with PULUMI_CONFIG_PASSPHRASE" >&2; exit 255`,
			"set PULUMI_CONFIG_PASSPHRASE_FILE", nil},
		{`echo "error: something else" >&2; exit 255`, "something else", nil},
		{`exit 7`, "exit status 7", nil},
		{`echo 'not JSON'`, "decoding the stack's state", nil},
	} {
		t.Run(test.script, func(t *testing.T) {
			_, err := StackOutputs(t.Context(), newProject(t, test.script), "dev", "")
			require.ErrorContains(t, err, test.wantErr)
			if test.is != nil {
				assert.ErrorIs(t, err, test.is)
			}
		})
	}
}

func TestNoPulumiAtAll(t *testing.T) {
	dir := newProject(t, "")
	require.NoError(t, os.RemoveAll(filepath.Join(dir, ".warren")))
	_, err := StackOutputs(t.Context(), dir, "dev", "")
	assert.ErrorIs(t, err, project.ErrNoPulumi)
}

func TestNoProject(t *testing.T) {
	_, err := StackOutputs(t.Context(), t.TempDir(), "dev", "")
	assert.ErrorContains(t, err, "no Pulumi.yaml")
}

func TestReadOutputs(t *testing.T) {
	path := filepath.Join(t.TempDir(), "outputs.json")
	require.NoError(t, os.WriteFile(path, []byte(savedOutputs), 0o600))
	outputs, err := ReadOutputs(path)
	require.NoError(t, err)
	assert.Equal(t, "rabbit1", outputs.Nodes[0].Name)

	_, err = ReadOutputs(path + ".missing")
	assert.True(t, errors.Is(err, os.ErrNotExist))
}

func TestOutputsOfANewerVersionAreRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "outputs.json")
	require.NoError(t, os.WriteFile(path, []byte(`{"nodes": [{}], "warrenVersion": "99.0.0"}`), 0o600))
	_, err := ReadOutputs(path)
	assert.ErrorContains(t, err, "install 99.0.0 or later")
}

func TestOutputsWithoutNodesMeanNotUp(t *testing.T) {
	_, err := DecodeOutputs(strings.NewReader("{}"))
	assert.ErrorIs(t, err, ErrNotUp)
}

func TestStackNameDefaultsToThePulumiStack(t *testing.T) {
	dir := newProject(t, "echo '"+savedOutputs+"'")
	outputs, err := StackOutputs(t.Context(), dir, "dev", "")
	require.NoError(t, err)
	assert.Equal(t, "dev", outputs.Stack)
}

// A user's own Pulumi program does not have to export any outputs, because they can also be read from the
// cluster component in the stack's state.
func TestOutputsOfAComponent(t *testing.T) {
	// component returns the Pulumi state of a cluster component. The hexadecimal key is the signature with
	// which Pulumi marks a secret.
	component := func(name, version string) string {
		return `{"urn": "urn:pulumi:dev::shop::warren:index:Cluster::` + name + `", "type": "warren:index:Cluster",
			"outputs": {"stack": "shop-` + name + `", "nodes": [{"name": "rabbit1"}],
				"warrenVersion": "` + version + `",
			"password": {"4dabf18193072939515e22adb298388d": "secret", "plaintext": "\"s3cret\""}}}`
	}
	// read selects the named cluster in a stack whose state contains the given components. The fake pulumi
	// prints that state for `stack export`, and outputs without any nodes for `stack output`.
	read := func(name string, components ...string) (topology.Outputs, error) {
		state := `{"deployment": {"resources": [` + strings.Join(components, ",") + `]}}`
		dir := newProject(t, `[ "$2" = export ] && printf %s '`+state+`' || echo '{"amqpUrls": ["amqp://a"]}'`)
		return StackOutputs(t.Context(), dir, "dev", name)
	}
	outputs, err := read("", component("orders", ""))
	require.NoError(t, err)
	assert.Equal(t, "shop-orders", outputs.Stack)
	assert.Equal(t, "s3cret", outputs.Password)

	both := []string{component("orders", ""), component("mail", "")}
	_, err = read("", both...)
	require.ErrorContains(t, err, "with --cluster: mail, orders")
	outputs, err = read("mail", both...)
	require.NoError(t, err)
	assert.Equal(t, "shop-mail", outputs.Stack)

	// A cluster that was deployed by a newer version of Warren is refused.
	_, err = read("", component("orders", "99.0.0"))
	assert.ErrorContains(t, err, "install 99.0.0 or later")
}
