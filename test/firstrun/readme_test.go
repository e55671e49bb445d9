//go:build cluster

package firstrun

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/testimage"
	"warren/lab/hosts"
	"warren/test/livestack"
	"warren/topology"
)

// The README's session must work as it is written, in a fresh clone of the last commit and on an engine that
// has no images.
//
//cluster:long
func TestTheSessionInTheReadme(t *testing.T) {
	_, blocks := readSection(t, "README.md", "Deploy, verify and destroy with Pulumi")
	require.Len(t, blocks, 4)
	deploy, verify, deployStaging, destroy := blocks[0], blocks[1], blocks[2], blocks[3]

	lab, registry := newLab(t, "readme", hosts.Docker{Newest: true})
	registry.push(t, topology.LocalPrometheusImage, topology.OfficialPrometheusImage)
	registry.push(t, topology.LocalAlertmanagerImage, topology.OfficialAlertmanagerImage)
	registry.push(t, "warren/debian:forky", "library/debian:forky-slim")
	u := newDeveloper(t, lab)
	if officialName() != topology.OfficialImage {
		// The registry lacks the default series, so the stacks have to find the series under test on the engine.
		u.run("docker pull " + officialName())
		u.run("docker tag " + officialName() + " " + topology.LocalImage + ":" + testimage.Series().String())
	}

	assert.Contains(t, u.runSession(deploy), "@127.0.0.1:5671/")
	assert.NoFileExists(t, filepath.Join(u.dir, "bin", "warren"), "plain Pulumi must not need the command")
	assert.Contains(t, u.runSession(verify), "scenarios passed")
	assert.Contains(t, u.run("bin/warren status"), "Nothing is wrong")

	t.Log("both environments serve clients side by side, and Warren follows the selected stack")
	u.runSession(deployStaging)
	assert.Contains(t, u.run("bin/warren status"), "rabbit5")
	for _, stack := range []string{"organization/warren/dev", "staging"} {
		u.run("bin/warren produce --count 1 --stack " + stack)
	}
	u.runSession(destroy)
	assertEmpty(t, lab)

	t.Log("`make up` and `make down` act on the stack that plain Pulumi has deployed")
	u.run("pulumi stack rm staging --preserve-config --yes && pulumi stack select dev && pulumi up")
	containers := u.run("docker ps --quiet")
	u.run("make up")
	assert.Equal(t, containers, u.run("docker ps --quiet"))
	u.run("make down")
	assertEmpty(t, lab)
}

// newDeveloper returns a user on the first host of a lab who has Pulumi, Go and a fresh clone, but no Pulumi
// login. The user is the one who runs the test, so that Go's caches can be shared.
func newDeveloper(t *testing.T, lab *hosts.Lab) *user {
	t.Helper()
	goEnv := func(name string) string {
		value, err := exec.CommandContext(t.Context(), "go", "env", name).Output()
		require.NoError(t, err)
		return name + "=" + strings.TrimSpace(string(value))
	}
	home := t.TempDir()
	require.NoError(t, livestack.LinkDockerPlugin(t.Context(), filepath.Join(home, ".pulumi")))
	u := &user{t: t, host: lab.Hosts[0], id: os.Geteuid(), home: home, dir: home}
	u.env = []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + home, "SHELL=/bin/bash", "TERM=xterm",
		"DOCKER_HOST=" + u.host.Engine, "PULUMI_SKIP_UPDATE_CHECK=true",
		"PULUMI_HOME=" + filepath.Join(home, ".pulumi"),
		goEnv("GOCACHE"), goEnv("GOMODCACHE"), goEnv("GOPROXY"),
	}
	repository, err := filepath.Abs("../..")
	require.NoError(t, err)
	u.dir = filepath.Join(home, "warren")
	output, err := exec.CommandContext(t.Context(), "git", "clone", repository, u.dir).CombinedOutput()
	require.NoError(t, err, "%s", output)
	return u
}

// runSession runs the lines of a code block that start with a prompt, and returns their output. It also logs
// the output, which is the source of the excerpts in the README.
func (u *user) runSession(block string) string {
	u.t.Helper()
	var output strings.Builder
	for line := range strings.Lines(block) {
		command, isCommand := strings.CutPrefix(strings.TrimSpace(line), "$ ")
		if !isCommand {
			continue
		}
		// Each command has a shell of its own, which would forget the variable.
		if variable, isExport := strings.CutPrefix(command, "export "); isExport {
			u.env = append(u.env, variable)
			continue
		}
		printed := u.run(command)
		if !strings.Contains(command, "--show-secrets") {
			u.t.Log(lastScreens(printed))
		}
		output.WriteString(printed)
	}
	return output.String()
}
