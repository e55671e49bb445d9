package savedstack

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/scaffold"
)

// savedFiles returns the files that a backup contains for a stack: its Pulumi state and its project files.
// The project is in the directory "q", has the stack "prod", and was created by `warren init` on another
// machine, which is simulated by a different home directory.
func savedFiles(t *testing.T, choices scaffold.Choices) map[string][]byte {
	t.Setenv("PULUMI_BACKEND_URL", "")
	t.Setenv("HOME", "/home/somebody else")
	files, err := choices.Render(t.Context(), "q", "prod")
	require.NoError(t, err)
	t.Setenv("HOME", t.TempDir())
	saved := map[string][]byte{StateFile: []byte(`{"deployment": {"resources": [{"type": "pulumi:pulumi:Stack",
		"outputs": {"nodes": [], "application": ["./app.yaml", "more/app.yaml", "x.go", ".github/x.yml"]}}]}}`)}
	for name, content := range files {
		saved[savedProjectDir+name] = content
	}
	return saved
}

func TestUnpackWritesMissingFilesAdaptedToThisMachine(t *testing.T) {
	dir := t.TempDir()
	saved := savedFiles(t, scaffold.Choices{Hosts: []string{"192.0.2.1", "192.0.2.2", "192.0.2.3"}})
	hosts := []string{"192.0.2.7", "192.0.2.8", "192.0.2.9"}
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		return string(text)
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, "app.yaml"), []byte("mine"), 0o600))
	_, err := PlanUnpack(t.Context(), dir, "prod", saved, hosts[:2])
	require.ErrorContains(t, err, "had 3 hosts, and --host names 2")
	// The first run writes the missing files, and the second finds that none is missing.
	for _, want := range [][]string{{".gitignore", "Pulumi.prod.yaml", "Pulumi.yaml"}, nil} {
		u, err := PlanUnpack(t.Context(), dir, "prod", saved, hosts)
		require.NoError(t, err)
		assert.Equal(t, want, u.Files)
		assert.Empty(t, u.Risks)
		assert.Equal(t, "ssh://192.0.2.7", u.Hosts[0].Engine)
		require.NoError(t, u.Write(true, func([]string) error { return nil }))
	}
	assert.Equal(t, "mine", read("app.yaml"))
	info, err := os.Stat(filepath.Join(dir, "Pulumi.prod.yaml"))
	require.NoError(t, err)
	assert.Equal(t, os.FileMode(0o600), info.Mode().Perm())
	// The state backend has moved to this machine's home directory. "q" is the name of the project.
	assert.Contains(t, read("Pulumi.yaml"), "file://"+os.Getenv("HOME")+"/.warren/q-")
	// The comments in the stack file must survive the replacement of its hosts.
	assert.Contains(t, read("Pulumi.prod.yaml"), "# per node")
	assert.NotContains(t, read("Pulumi.prod.yaml"), "192.0.2.1")

	_, err = PlanUnpack(t.Context(), dir, "prod", saved, []string{"192.0.2.4", "192.0.2.5", "192.0.2.6"})
	assert.ErrorContains(t, err, "with other hosts")
	// The directory now contains the project "q", so it cannot take the backup of a project with another name.
	saved["project/Pulumi.yaml"] = []byte("name: other\nruntime: warren\n")
	_, err = PlanUnpack(t.Context(), dir, "prod", saved, nil)
	assert.ErrorContains(t, err, "contains another one")
}

func TestUnpackRefusesFilesThatABackupDoesNotSave(t *testing.T) {
	for _, name := range []string{
		"project/../../planted", "project/../planted.yaml", "project//etc/x.yaml", "project/infra/planted.go",
		"project/x.go", "project/.git/hooks/pre-commit", "project/.warren/pulumi-language-warren",
		"project/.github/x.yml", "project/Makefile", "project/Pulumi.other.yaml", "project/more/Pulumi.yaml",
		"project/PULUMI.json", "project/compose.yaml", "project/app.yaml/x-1.ez", "other.json",
	} {
		saved := savedFiles(t, scaffold.Choices{})
		saved[name] = []byte("planted")
		_, err := PlanUnpack(t.Context(), t.TempDir(), "prod", saved, nil)
		assert.ErrorContains(t, err, "the archive is refused", name)
	}
}

func TestUnpackFollowsNoLinkOutOfTheProject(t *testing.T) {
	// Each symbolic link is in the project and points to a path outside it.
	for link, target := range map[string]string{"more": "", "app.yaml": "new.yaml"} {
		dir := t.TempDir()
		outside := t.TempDir()
		saved := savedFiles(t, scaffold.Choices{})
		saved["project/more/app.yaml"] = []byte("planted")
		require.NoError(t, os.Symlink(filepath.Join(outside, target), filepath.Join(dir, link)))
		_, err := PlanUnpack(t.Context(), dir, "prod", saved, nil)
		assert.ErrorContains(t, err, link)
	}
}

func TestUnpackRefusesAProjectThatRunsOtherCode(t *testing.T) {
	// Each edit replaces its first string with its second in the archive's Pulumi.yaml.
	for _, edit := range [][2]string{
		{"path: .warren", "path: /tmp"}, {"plugins:", "plugins:\n  providers: [{name: docker, path: .}]"},
		{"backend:", "main: ../other\nbackend:"}, {"backend:", "packages: {x: example.com/x}\nbackend:"},
		{"backend:", "stackConfigDir: /etc\nbackend:"}, {"backend:", "<<: {main: x}\nbackend:"},
		{"backend:", "backend:\n  URL: file:///etc"}, {`name: "q"`, `name: ".."`},
		{"runtime: warren", "runtime: {name: warren, options: {binary: sh}}"}, {"runtime: warren", "runtime: go"},
	} {
		saved := savedFiles(t, scaffold.Choices{})
		saved["project/Pulumi.yaml"] = []byte(strings.Replace(string(saved["project/Pulumi.yaml"]),
			edit[0], edit[1], 1))
		_, err := PlanUnpack(t.Context(), t.TempDir(), "prod", saved, nil)
		assert.Error(t, err, edit[1])
	}
}

func TestUnpackFindsTheRisksOfNewFiles(t *testing.T) {
	risks := func(saved map[string][]byte) string {
		u, err := PlanUnpack(t.Context(), t.TempDir(), "prod", saved, nil)
		require.NoError(t, err)
		return strings.Join(u.Risks, "\n")
	}
	assert.Empty(t, risks(savedFiles(t, scaffold.Choices{Monitoring: true})))
	assert.Empty(t, risks(savedFiles(t, scaffold.Choices{Image: "warren/rabbitmq:4.3"})))
	for _, backend := range []string{"s3://theirs", "file:///etc", "file:///x/.warren/passphrase"} {
		assert.Contains(t, risks(savedFiles(t, scaffold.Choices{Backend: backend})), backend)
	}
	// Each key is the content of the archive's stack file, and each value must appear in the reported risks.
	for text, want := range map[string]string{
		"config: {'warren:image': 'evil/rabbitmq:4.3'}":                 "evil/rabbitmq",
		"config: {image: 'docker.io/warren/rabbitmq:4.3'}":              "docker.io/warren",
		"config: {'q:image': 'warren/--help'}":                          "warren/--help",
		"config: {'warren:monitoring': '{\"grafanaImage\": \"evil\"}'}": "evil",
		"config: {'warren:image': {secure: x}}":                         "warren:image",
		"config: {'warren:config:image': evil}":                         "warren:config:image",
		"config: {'q:image': evil, 'warren:image': 'rabbitmq:4.3'}":     "warren:image",
		"config: {'docker:host': 'tcp://192.0.2.1:2375'}":               "docker:host",
		"config: {'warren:hosts': [{engine: 'ssh://192.0.2.1'}]}":       "ssh://192.0.2.1",
		"config: {'warren:hosts': [{sshOptions: [-oProxyCommand=x]}]}":  "ProxyCommand",
		"config: {'warren:files': {/usr/bin/x: y}}":                     "warren:files",
		"config: {'warren:pluginFiles': [/tmp/x-1.ez]}":                 "warren:pluginFiles",
		"secretsprovider: hashivault://key":                             "secretsprovider",
		"environment: [theirs]":                                         "environment",
	} {
		saved := savedFiles(t, scaffold.Choices{})
		saved["project/Pulumi.prod.yaml"] = []byte(text)
		assert.Contains(t, risks(saved), want)
	}
	// If the project already has a stack file, that file is kept, and its plain settings are not risks. Its
	// encrypted settings still are, because their values come from the archive.
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "Pulumi.prod.yaml"),
		[]byte("config: {'warren:image': mine, 'warren:logDriver': local, 'docker:host': {secure: x}}"), 0o600))
	u, err := PlanUnpack(t.Context(), dir, "prod", savedFiles(t, scaffold.Choices{}), nil)
	require.NoError(t, err)
	assert.Equal(t, []string{`It sets "docker:host" in the stack file.`}, u.Risks, "secrets come from the archive")

	// A plugin in the archive is code that the nodes would run.
	saved := savedFiles(t, scaffold.Choices{})
	saved["project/plugins/x-1.ez"] = []byte("code")
	assert.Contains(t, risks(saved), "plugins/x-1.ez")
}

func TestRiskyFilesAreOnlyWrittenIfTheyAreTrusted(t *testing.T) {
	distrust := func([]string) error { return assert.AnError }
	u := &UnpackPlan{Root: t.TempDir()}
	require.NoError(t, u.Write(false, distrust))
	u.Risks = []string{"It uses another image."}
	require.NoError(t, u.Write(true, distrust))
	require.ErrorIs(t, u.Write(false, distrust), assert.AnError)
	u.runsCommands = true
	require.ErrorIs(t, u.Write(true, distrust), assert.AnError)
}
