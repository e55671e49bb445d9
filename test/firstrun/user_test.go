//go:build cluster

package firstrun

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/lab/hosts"
	"warren/test/labtest"
	"warren/test/livestack"
	"warren/topology"
)

// newLab starts one simulated host for each engine, and a registry that they share.
func newLab(t *testing.T, name string, engines ...hosts.Docker) (*hosts.Lab, registry) {
	t.Helper()
	lab := labtest.Start(t, name, len(engines), engines...)
	return lab, startRegistry(t, lab)
}

// connect returns a client for a host's Docker engine.
func connect(t *testing.T, host hosts.Host) *engine.Client {
	t.Helper()
	client, err := engine.Connect(topology.Host{Engine: host.Engine})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// assertEmpty asserts that no host has any container or volume, or a network of the stack "prod".
func assertEmpty(t *testing.T, lab *hosts.Lab) {
	t.Helper()
	for _, host := range lab.Hosts {
		client := connect(t, host)
		containers, err := client.Containers(t.Context(), nil)
		require.NoError(t, err)
		assert.Empty(t, containers, "containers on %s", host.Name)
		volumes, err := client.Volumes(t.Context(), nil)
		require.NoError(t, err)
		assert.Empty(t, volumes, "volumes on %s", host.Name)
		networks, err := client.Networks(t.Context(), engine.OfStack("prod"))
		require.NoError(t, err)
		assert.Empty(t, networks, "networks on %s", host.Name)
	}
}

// nobody is the ID of the unprivileged user and group.
const nobody = 65534

// user runs commands in a terminal on one host of a lab.
type user struct {
	t    *testing.T
	host hosts.Host
	// id is the ID of both the user and the user's group.
	id int
	// home is the home directory, and dir the working directory.
	home, dir string
	env       []string
}

// newUser returns an unprivileged user on the first host of a lab. The user has installed a release of
// Warren, has access to that host's Docker engine, and can reach all hosts over SSH.
func newUser(t *testing.T, lab *hosts.Lab) *user {
	t.Helper()
	home, err := os.MkdirTemp("", "warren-user") //nolint:usetesting // Only root can enter t.TempDir.
	require.NoError(t, err)
	livestack.CleanUp(t, func() { assert.NoError(t, os.RemoveAll(home)) })
	u := &user{t: t, host: lab.Hosts[0], id: nobody, home: home, dir: home}

	// Copy the programs and plugins instead of linking them, because the unprivileged user may not be able to
	// read the originals.
	installed := livestack.NewWorkstation(t)
	bin := filepath.Join(home, "bin")
	copyFile(t, filepath.Join(installed.Bin, "warren"), filepath.Join(bin, "warren"))
	copyFile(t, filepath.Join(installed.Bin, "pulumi"), filepath.Join(bin, "pulumi"))
	copyFile(t, filepath.Join(lab.BinaryDirectory(), "docker"), filepath.Join(bin, "docker"))
	plugins, err := fs.Glob(os.DirFS(installed.Home), ".pulumi/plugins/*/*")
	require.NoError(t, err)
	for _, plugin := range plugins {
		copyFile(t, filepath.Join(installed.Home, plugin), filepath.Join(home, plugin))
	}
	// Wrap ssh in a script that names the key explicitly. ssh would not find the key in this home directory,
	// because it ignores $HOME and uses the directory in /etc/passwd.
	if lab.Key != "" {
		copyFile(t, lab.Key, filepath.Join(home, "key"))
		ssh := fmt.Sprintf("#!/bin/sh\nexec /usr/bin/ssh -i %s/key -o UserKnownHostsFile=%[1]s/known_hosts "+
			"-o StrictHostKeyChecking=accept-new -o LogLevel=ERROR \"$@\"\n", home)
		require.NoError(t, os.WriteFile(filepath.Join(bin, "ssh"), []byte(ssh), 0o700))
	}
	require.NoError(t, filepath.WalkDir(home, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Lchown(path, nobody, nobody)
	}))

	u.env = []string{
		"PATH=" + bin + ":/usr/bin:/bin:/usr/sbin", "HOME=" + home, "SHELL=/bin/bash", "TERM=xterm",
		"DOCKER_HOST=" + u.grantEngineAccess(u.host), "PULUMI_SKIP_UPDATE_CHECK=true",
		"PULUMI_HOME=" + filepath.Join(home, ".pulumi"),
	}
	return u
}

// grantEngineAccess gives the user access to the socket of a host's engine, and returns the engine's address.
func (u *user) grantEngineAccess(host hosts.Host) string {
	socket := strings.TrimPrefix(host.Engine, "unix://")
	require.NoError(u.t, os.Chown(socket, 0, nobody))
	for dir := filepath.Dir(socket); dir != "/run"; dir = filepath.Dir(dir) {
		require.NoError(u.t, os.Chmod(dir, 0o711))
	}
	return host.Engine
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	content, err := os.ReadFile(from)
	require.NoError(t, err)
	require.NoError(t, os.MkdirAll(filepath.Dir(to), 0o700))
	require.NoError(t, os.WriteFile(to, content, 0o700))
}

// confirmationPrompt is the question that Warren asks before it deploys a protected stack.
const confirmationPrompt = "Continue? [y/N] "

// escapeSequences matches terminal control sequences.
var escapeSequences = regexp.MustCompile(`\x1b(\[[0-9;?]*[A-Za-z]|[78]|\][^\x1b]*\x1b\\)|\r`)

// try runs a shell command in a terminal, and returns the terminal's output. It accepts the defaults at the
// prompts of `warren init`, and replies to a confirmation prompt of Warren or Pulumi with answer, which is
// "yes" or "no".
func (u *user) try(command, answer string) (string, error) {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(u.t.Context(), 20*time.Minute)
	defer cancel()
	id := fmt.Sprint(u.id)
	cmd := u.host.Command(ctx, "setpriv", "--reuid", id, "--regid", id, "--clear-groups",
		"script", "--quiet", "--return",
		"--command", "stty cols 200 rows 100; set -eo pipefail; "+command, "/dev/null")
	cmd.Dir = u.dir
	cmd.Env = u.env
	cmd.WaitDelay = time.Second
	keyboard, err := cmd.StdinPipe()
	require.NoError(u.t, err)
	screen := &terminal{keyboard: keyboard, replies: []reply{
		{"\x1b[6n", "\x1b[1;1R"}, // Reply to a query for the cursor position.
		{confirmationPrompt, answer + "\r"},
		// Press Enter at each prompt of `warren init`. The last reply is for Pulumi's confirmation menu.
		{"for this machine: ", "\r"}, {"[y/N] ", "\r"}, {"[Y/n] ", "\r"},
		{"Use arrows to move", answer + "\r"},
	}}
	cmd.Stdout = screen
	cmd.Stderr = screen

	start := time.Now()
	err = cmd.Run()
	u.t.Logf("%5.1f s  %s", time.Since(start).Seconds(), command)
	output := escapeSequences.ReplaceAllString(screen.output.String(), "")
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", command, err, lastScreens(output))
	}
	return output, err
}

// lastScreens returns the end of a terminal's output, which can be long because Pulumi redraws its display.
func lastScreens(output string) string {
	return output[max(0, len(output)-12000):]
}

// run runs a command that must succeed, answers "yes" to the confirmation prompt, and returns the output.
func (u *user) run(command string) string {
	u.t.Helper()
	output, err := u.try(command, "yes")
	require.NoError(u.t, err)
	return output
}

// mustFail runs a command that must fail, and returns its output.
func (u *user) mustFail(command string) string {
	u.t.Helper()
	output, err := u.try(command, "yes")
	require.Error(u.t, err, output)
	return output
}

// setConfig changes the value of a setting in the stack's file.
func (u *user) setConfig(key, value string) {
	u.t.Helper()
	file := filepath.Join(u.dir, "Pulumi.prod.yaml")
	text, err := os.ReadFile(file)
	require.NoError(u.t, err)
	line := regexp.MustCompile(`(?m)^  ` + key + `: .*$`)
	require.Regexp(u.t, line, string(text))
	require.NoError(u.t, os.WriteFile(file, line.ReplaceAll(text, []byte("  "+key+": "+value)), 0o600))
}

// reply contains the keys to type when a prompt appears.
type reply struct{ prompt, keys string }

// terminal records the output of a command, and types the replies to its prompts.
type terminal struct {
	keyboard io.Writer
	replies  []reply
	output   strings.Builder
	// lastReplyOffset is the length that the output had when the last reply was typed.
	lastReplyOffset int
}

func (term *terminal) Write(p []byte) (int, error) {
	term.output.Write(p)
	for i, r := range term.replies {
		if r.keys == "" || !strings.Contains(term.output.String()[term.lastReplyOffset:], r.prompt) {
			continue
		}
		term.lastReplyOffset = term.output.Len()
		// A reply that consists of a word followed by Enter is used only once. Pulumi redraws its menu after each
		// key, so the prompt appears again and would otherwise be answered twice.
		if len(r.keys) > 1 && strings.HasSuffix(r.keys, "\r") {
			term.replies[i].keys = ""
		}
		if _, err := io.WriteString(term.keyboard, r.keys); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}
