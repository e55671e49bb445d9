//go:build cluster

package firstrun

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/testimage"
	"warren/lab/hosts"
	"warren/test/livestack"
	"warren/topology"
)

// guide is the section "The first five minutes" of docs/install.md.
type guide struct {
	text string
	// These fields contain the section's code blocks, in order: the installation and first deployment, the
	// alternative `warren init` for three hosts, the Python publisher, and the commands that inject a fault
	// and delete the stack.
	installAndDeploy, initOnHosts, publisher, breakAndDelete string
}

func readGuide(t *testing.T) guide {
	t.Helper()
	text, blocks := readSection(t, "docs/install.md", "The first five minutes")
	require.Len(t, blocks, 4)
	return guide{text, blocks[0], blocks[1], blocks[2], blocks[3]}
}

// readSection returns the text and the code blocks of a section. page is a path in the repository.
func readSection(t *testing.T, page, heading string) (text string, blocks []string) {
	t.Helper()
	all, err := os.ReadFile(filepath.Join("../..", page))
	require.NoError(t, err)
	_, text, _ = strings.Cut(string(all), "\n## "+heading+"\n")
	text, _, _ = strings.Cut(text, "\n## ")
	for _, match := range regexp.MustCompile("(?s)```[a-z]+\n(.*?)```").FindAllStringSubmatch(text, -1) {
		blocks = append(blocks, match[1])
	}
	return text, blocks
}

// runCodeBlock runs the commands in a code block and returns their output. It skips the installation
// command, because Warren is already installed.
func (u *user) runCodeBlock(block string) string {
	u.t.Helper()
	var output strings.Builder
	for line := range strings.Lines(block) {
		command := strings.TrimSpace(line)
		if strings.Contains(command, "sudo install") {
			continue
		}
		if officialName() != topology.OfficialImage {
			command = strings.Replace(command, "warren init ", "warren init --image "+officialName()+" ", 1)
		}
		output.WriteString(u.run(command))
		if _, dir, found := strings.Cut(command, "&& cd "); found {
			u.dir = filepath.Join(u.dir, dir)
		}
	}
	return output.String()
}

// runQuoted checks that the guide mentions a command as inline code, and then runs the command.
func (u *user) runQuoted(g guide, command string) {
	u.t.Helper()
	require.Contains(u.t, g.text, "`"+command+"`")
	u.run(command)
}

// assertNothingToDo asserts that another deployment neither transfers an image nor changes a resource.
func (u *user) assertNothingToDo() {
	u.t.Helper()
	output := u.run("warren up -- --expect-no-changes")
	assert.NotRegexp(u.t, "Copied|Pulling|Testing the image|warning", output)
}

//cluster:long
func TestFirstRunOnOneMachine(t *testing.T) {
	lab, registry := newLab(t, "first", hosts.Docker{Newest: true, ContainerdStore: true, IPv6: true})
	u := newUser(t, lab)
	guide := readGuide(t)

	output := u.runCodeBlock(guide.installAndDeploy)
	assert.Contains(t, output, "Pulling "+officialName())
	assert.Contains(t, output, confirmationPrompt)
	assert.Contains(t, output, "Nothing is wrong")
	assert.NotContains(t, output, "was not checked")
	require.NoError(t, os.WriteFile(filepath.Join(u.dir, "send.py"), []byte(guide.publisher), 0o644))
	u.runQuoted(guide, "warren output amqpUrl | python3 send.py")
	assert.Equal(t, "true", strings.TrimSpace(u.run("docker network inspect warren-prod -f '{{.EnableIPv6}}'")))
	u.assertNothingToDo()

	t.Log("with the official image layout, there are no anonymous volumes, no log files and no log noise")
	// An anonymous volume has 64 hexadecimal digits as its name.
	assert.NotRegexp(t, "[0-9a-f]{64}", u.run("docker volume ls"))
	assert.Empty(t, u.run("docker exec warren-prod-rabbit1 find /var/log/rabbitmq -type f -size +0"))
	assert.NotContains(t, u.run("docker logs --tail 10 warren-prod-rabbit1"), "'warren-agent' authenticated")

	t.Log("an image that cannot be pulled produces a clear error")
	u.checkPullErrors(registry)

	t.Log("an upgrade to an image that has not been pulled shows its warning before the confirmation prompt")
	nextImage := "rabbitmq:" + testimage.Series().String() + ".99-management"
	registry.push(t, buildImage(t, "next", buildImage(t, "rabbitmq", testimage.Reference())),
		"private/"+nextImage)
	u.setConfig("warren:image", registry.proxyAddress+"/private/"+nextImage)
	u.logIn(registry)
	output, err := u.try("warren up", "no")
	assert.Error(t, err)
	beforePrompt, _, prompted := strings.Cut(output, confirmationPrompt)
	assert.True(t, prompted, output)
	assert.Contains(t, beforePrompt, "An upgrade can only be undone by restoring a backup")
	assert.NotContains(t, output, registryPassword)
	u.setConfig("warren:image", officialName())

	require.Contains(t, guide.text, "`warren:memoryLimit: 768MiB`")
	u.setConfig("warren:memoryLimit", "768MiB")
	u.runQuoted(guide, "warren up")
	require.Contains(t, guide.text, "`eval \"$(warren env)\"`")
	u.run(`eval "$(warren env)"; pulumi up --expect-no-changes`)
	assert.Contains(t, u.run("warren consume --queue orders --count 1"), "consumed 1")

	u.setConfig("warren:protect", "false")
	output = u.runCodeBlock(guide.breakAndDelete)
	// The output must not advise the user to remove the stack manually.
	assert.NotContains(t, output, "pulumi stack rm")
	assertEmpty(t, lab)
}

// checkPullErrors checks that `warren preview` explains each way in which pulling an image can fail.
func (u *user) checkPullErrors(r registry) {
	for image, reason := range map[string]string{
		r.proxyAddress + "/library/rabbitmq:4.3.66": "has no such tag",
		r.proxyAddress + "/private/rabbitmq:4.3.6":  "requires a login",
		r.proxyAddress + "/limited/rabbitmq:4.3.6":  "the rate limit of " + r.proxyAddress + " is exceeded",
		"127.0.0.1:1/rabbitmq:4.3.6":                "the engine cannot reach 127.0.0.1:1",
	} {
		u.setConfig("warren:image", image)
		assert.Contains(u.t, u.mustFail("warren preview"), reason)
	}
}

// logIn stores the user's login for the registry, as `docker login` does.
func (u *user) logIn(r registry) {
	login := base64.StdEncoding.EncodeToString([]byte(registryUser + ":" + registryPassword))
	u.run(fmt.Sprintf(`mkdir -p ~/.docker && echo '{"auths": {%q: {"auth": %q}}}' >~/.docker/config.json`,
		r.proxyAddress, login))
}

//cluster:long
func TestFirstRunOnThreeHosts(t *testing.T) {
	lab, _ := newLab(t, "first3", hosts.Docker{Newest: true, ContainerdStore: true},
		hosts.Docker{Newest: true, IPv6: true}, hosts.Docker{Newest: true, ContainerdStore: true, IPv6: true})
	u := newUser(t, lab)
	guide := readGuide(t)
	// Split the first code block around its `warren init` line, which is replaced by the variant for three
	// hosts.
	install, deploy, found := strings.Cut(guide.installAndDeploy, "warren init prod")
	require.True(t, found)
	_, deploy, _ = strings.Cut(deploy, "\n")
	// Build pairs for strings.NewReplacer, which replace the guide's example addresses with those of the
	// lab's hosts.
	var addresses []string
	for i, host := range lab.Hosts {
		addresses = append(addresses, fmt.Sprint("192.0.2.", i+1), host.Address.String())
	}
	u.runCodeBlock(install + strings.NewReplacer(addresses...).Replace(guide.initOnHosts))

	t.Log("even without any images, a closed port and a nearly full disk are reported before anything is " +
		"created")
	// setFirewall inserts ("-I") or deletes ("-D") a rule that blocks the Erlang distribution port from h1 to
	// h2.
	setFirewall := func(action string) {
		output, err := lab.Hosts[1].Command(t.Context(), "iptables", "-w", "-t", "raw", action, "PREROUTING",
			"-s", lab.Hosts[0].Address.String(), "-p", "tcp", "--dport", "25672", "-j", "DROP").CombinedOutput()
		require.NoError(t, err, "%s", output)
	}
	setFirewall("-I")
	info, err := connect(t, lab.Hosts[2]).Info(t.Context())
	require.NoError(t, err)
	volumes := filepath.Join(info.DockerRootDir, "volumes")
	require.NoError(t, livestack.MountDisk(volumes, "100m"))
	output := u.mustFail("warren up")
	assert.Regexp(t, `host h2 cannot be reached at \S+ from host h1, port 25672`, output)
	assert.Regexp(t, `host h3: \S+ has [\d.]+ MiB of free disk space`, output)
	assert.NotContains(t, output, confirmationPrompt)
	assertEmpty(t, lab)
	setFirewall("-D")
	require.NoError(t, livestack.Unmount(volumes))

	output = u.runCodeBlock(deploy)
	assert.Contains(t, output, "Nothing is wrong")
	assert.NotContains(t, output, "was not checked")
	u.run("warren produce --count 1")
	u.assertNothingToDo()

	t.Log("a deployment works while a host that is not reached over SSH is powered off")
	// In the stack file, replace the SSH address of host h3 with the address of its engine's socket.
	u.run(fmt.Sprintf("sed -i 's|%s|%s|' Pulumi.prod.yaml", lab.Hosts[2].SSH, u.grantEngineAccess(lab.Hosts[2])))
	u.run("warren up")
	require.NoError(t, lab.PowerOff(t.Context(), lab.Hosts[2]))
	assert.Contains(t, u.run(`eval "$(warren env)"; pulumi up`), "host h3 does not answer")
	require.NoError(t, lab.PowerOn(t.Context(), lab.Hosts[2]))
	u.grantEngineAccess(lab.Hosts[2])
	u.run("until warren status; do sleep 1; done")

	u.setConfig("warren:protect", "false")
	u.runCodeBlock(guide.breakAndDelete)
	assertEmpty(t, lab)
}
