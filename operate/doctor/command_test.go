package doctor

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"warren/topology"
)

// stubDocker installs a fake docker command that prints its arguments. It returns a function that runs
// command lines in a single shell, as if they had been pasted, and returns the arguments of each docker
// call.
func stubDocker(t *testing.T) (run func(lines []string) ([][]string, error)) {
	t.Helper()
	dir := t.TempDir()
	// The script prints the number of its arguments and then each argument, all terminated by NUL bytes.
	script := "#!/bin/bash\nprintf '%s\\0' $# \"$@\"\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "docker"), []byte(script), 0o700))
	// The commands run in this directory, so a successful shell injection would create its files here.
	workDir := t.TempDir()
	return func(lines []string) ([][]string, error) {
		cmd := exec.CommandContext(t.Context(), "bash", "-e", "-c", strings.Join(lines, "\n"))
		cmd.Env = append(os.Environ(), "PATH="+dir)
		cmd.Dir = workDir
		output, err := cmd.CombinedOutput()
		if err != nil {
			return nil, fmt.Errorf("%w: %q", err, output)
		}
		if files, _ := os.ReadDir(workDir); len(files) > 0 {
			return nil, fmt.Errorf("the commands created the files %v", files)
		}
		words := strings.Split(strings.TrimSuffix(string(output), "\x00"), "\x00")
		var calls [][]string
		for len(words) > 0 {
			n, err := strconv.Atoi(words[0])
			if err != nil || n >= len(words) {
				return nil, fmt.Errorf("unexpected output %q", output)
			}
			calls = append(calls, words[1:n+1])
			words = words[n+1:]
		}
		return calls, nil
	}
}

// hostileNames are names that a shell or a terminal could misinterpret.
var hostileNames = []string{
	"$(touch pwned)", "`touch pwned`", "; touch pwned #", "a\nb", "it's", `say "hi"`, `back\slash\`,
	"\x1b[2J\x1b[31mred", "\u009b31m",
	"--if-empty", "-n", "--", "#comment", "~", "*", "{a,b}", "!!", "$HOME", " leading and trailing ", "",
	"Zürich 東京 🐇", "\u202e reversed",
	"\xff\xfe", strings.Repeat("x", 255), strings.Repeat("'", 255), "\t\r\n", "=x", "%2F",
}

// commandsForQueue diagnoses four queues that have the given name and various problems, and returns the
// suggested commands that operate on these queues. The queues are in the virtual hosts vhost, vhost+"2",
// vhost+"3" and vhost+"4".
func commandsForQueue(vhost, name string) []string {
	e := healthyExamination()
	nodes := e.Status.Queues[0].Members
	stopped := queue{VHost: vhost, Name: name, Type: topology.QuorumQueue, GroupSize: 3, Members: nodes}
	underReplicated := queue{VHost: vhost + "2", Name: name, Type: topology.QuorumQueue, GroupSize: 3,
		Leader:  nodes[0],
		Members: nodes[:2], Online: nodes[:1]}
	stream := underReplicated
	stream.Type = topology.StreamQueue
	stream.VHost = vhost + "3"
	classic := queue{VHost: vhost + "4", Name: name, Type: topology.ClassicQueue, State: "running",
		Durable: true, Members: nodes[:1]}
	e.Status.Queues = []queue{stopped, underReplicated, stream, classic}
	var commands []string
	for _, d := range e.diagnose() {
		for _, line := range d.Fix {
			if strings.HasPrefix(line, "docker exec") && strings.Contains(line, "--vhost") {
				commands = append(commands, line)
			}
		}
	}
	return commands
}

// checkCommands runs the suggested commands for a queue, and checks that its name and virtual host reach
// docker unchanged.
func checkCommands(
	t interface{ Fatalf(string, ...any) }, run func([]string) ([][]string, error), vhost, name string,
) {
	lines := commandsForQueue(vhost, name)
	for _, line := range lines {
		if strings.ContainsFunc(line, func(r rune) bool { return !unicode.IsPrint(r) }) {
			t.Fatalf("%q is not printable", line)
		}
	}
	calls, err := run(lines)
	// The four queues of commandsForQueue produce twelve commands in total.
	if err != nil || len(calls) != len(lines) || len(lines) != 12 {
		t.Fatalf("got %d calls from %d lines: %v: %q", len(calls), len(lines), err, lines)
	}
	for i, arguments := range calls {
		// RabbitMQ's tools only take a value that begins with a dash if it is attached to its option.
		pos := slices.IndexFunc(arguments, func(word string) bool { return strings.HasPrefix(word, "--vhost") })
		option, value, isAttached := strings.Cut(arguments[pos], "=")
		if isAttached != strings.HasPrefix(vhost, "-") {
			t.Fatalf("%q: the virtual host %q is passed in the wrong form", lines[i], vhost)
		}
		if isAttached {
			arguments = slices.Replace(arguments, pos, pos+1, option, value)
		}
		if !slices.Contains([]string{vhost, vhost + "2", vhost + "3", vhost + "4"}, arguments[pos+1]) {
			t.Fatalf("%q: the virtual host %q is not intact in %q", lines[i], vhost, arguments)
		}
		// After the virtual host and any options, "--" and the queue name must follow.
		pos += 2
		for pos < len(arguments) && (arguments[pos] == "--if-empty" || arguments[pos] == "--if-unused") {
			pos++
		}
		if pos+1 >= len(arguments) || arguments[pos] != "--" || arguments[pos+1] != name {
			t.Fatalf("%q: the name %q is not intact in %q", lines[i], name, arguments)
		}
	}
}

func TestHostileNamesArriveIntact(t *testing.T) {
	run := stubDocker(t)
	for _, name := range hostileNames {
		checkCommands(t, run, "/", name)
		checkCommands(t, run, name, "queue")
	}
}

func TestAnyNameArrivesIntact(t *testing.T) {
	run := stubDocker(t)
	names := rapid.OneOf(
		rapid.SampledFrom(hostileNames),
		rapid.StringMatching("[$`'\"\\\\;&|<>(){}*?!#~ a-z\n-]{1,40}"),
		rapid.StringN(1, 60, 255),
		rapid.Map(rapid.SliceOfN(rapid.Byte(), 1, 60), func(b []byte) string { return string(b) }),
	).Filter(func(name string) bool { return !strings.ContainsRune(name, 0) })
	rapid.Check(t, func(rt *rapid.T) {
		checkCommands(rt, run, names.Draw(rt, "vhost"), names.Draw(rt, "name"))
	})
}

func TestNameWithNULByteBecomesAComment(t *testing.T) {
	line := shellCommand("docker", "exec", "a\x00b")
	assert.True(t, strings.HasPrefix(line, "#"), line)
	assert.NotContains(t, line, "\x00")
}
