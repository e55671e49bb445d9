package main

import (
	"bytes"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"

	"warren/test/livestack"
)

const (
	// shortTimeout limits a test in the short tier. It is several times the duration of the slowest test, but
	// short enough for CI to still show the output.
	shortTimeout = "40m"
	// longTimeout limits any other test. It allows for the slowest test on a machine that is three times slower
	// than average.
	longTimeout = "3h"
	// logDirectory receives the output of each test. It is relative to the repository.
	logDirectory = ".warren/test-logs"
)

// testProcesses runs each test in a process of its own. It compiles each package only once, because linking a
// test binary takes longer than many of the tests.
type testProcesses struct {
	// short is true if the tests run with the flag -short.
	short bool
	// binaryDir is a temporary directory for the test binaries.
	binaryDir string
	// compiling is held while a binary is compiled, so that two workers do not compile the same package.
	compiling sync.Mutex
}

func newTestProcesses(short bool) (*testProcesses, error) {
	binaryDir, err := os.MkdirTemp("", "warren-tests-")
	if err != nil {
		return nil, err
	}
	return &testProcesses{short: short, binaryDir: binaryDir}, nil
}

// run runs one test with additional environment variables, and writes its output to the test's log file.
func (p *testProcesses) run(ctx context.Context, test clusterTest, env []string) (result, error) {
	if err := os.MkdirAll(filepath.Dir(logFile(test)), 0o755); err != nil {
		return result{}, err
	}
	log, err := os.Create(logFile(test))
	if err != nil {
		return result{}, err
	}
	defer log.Close()

	testErr := p.compileAndRun(ctx, test, env, log)
	output, err := os.ReadFile(logFile(test))
	if err != nil {
		return result{}, err
	}
	r := result{Outcome: outcomeOf(test, output, testErr)}
	if r.Outcome != passed {
		r.logExcerpt = excerpt(output)
	}
	return r, nil
}

func (p *testProcesses) compileAndRun(
	ctx context.Context, test clusterTest, env []string, log io.Writer,
) error {
	binary, err := p.compile(ctx, test.pkg(), log)
	if err != nil {
		return err
	}
	// With -test.parallel=1, a test whose subtests each start a node has only one node at a time.
	args := []string{"-test.run=^" + test.name + "$", "-test.v", "-test.parallel=1"}
	if p.short {
		args = append(args, "-test.short", "-test.timeout="+shortTimeout)
	} else {
		args = append(args, "-test.timeout="+longTimeout)
	}
	command := newCommand(ctx, log, env, binary, args...)
	command.Dir = test.pkg()
	return command.Run()
}

// compile returns the path of a package's test binary, and builds the binary unless it already exists.
func (p *testProcesses) compile(ctx context.Context, pkg string, log io.Writer) (string, error) {
	p.compiling.Lock()
	defer p.compiling.Unlock()
	binary := filepath.Join(p.binaryDir, pkg, filepath.Base(pkg)+".test")
	if _, err := os.Stat(binary); err == nil {
		return binary, nil
	}
	// Like `go test` itself, omit the debugging information, which makes linking faster.
	args := []string{"test", "-c", "-tags", "cluster", "-vet=off", "-ldflags=-s -w", "-o", binary}
	return binary, newCommand(ctx, log, nil, "go", append(args, importPath(pkg))...).Run()
}

// importPath converts the directory of a package, such as "./clients", to its import path. The go command
// does not accept the directory of a package in another module.
func importPath(pkg string) string { return livestack.ModulePath + strings.TrimPrefix(pkg, ".") }

// newCommand returns a command with additional environment variables. When ctx is done, the command is
// interrupted instead of killed, so that the tests can remove what they have created.
func newCommand(ctx context.Context, output io.Writer, env []string, name string, args ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, name, args...)
	// `go test` ignores an interrupt while tests are running, so send the signal to the whole process group.
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGINT) }
	command.Env = append(os.Environ(), env...)
	command.Stdout = output
	command.Stderr = output
	return command
}

func logFile(test clusterTest) string { return filepath.Join(logDirectory, test.id()+".log") }

// skipLine matches the line with which a verbose test reports that it, or one of its subtests, was skipped.
var skipLine = regexp.MustCompile(`(?m)^ *--- SKIP: `)

// outcomeOf determines the outcome of a test from its verbose output and the error of its process. The exit
// status alone is not enough, because it is also 0 if the test was not found, or if the test or any of its
// subtests was skipped.
func outcomeOf(test clusterTest, output []byte, testErr error) outcome {
	switch {
	case testErr != nil:
		return failed
	case bytes.Contains(output, []byte("\n--- PASS: "+test.name+" (")) && !skipLine.Match(output):
		return passed
	default:
		return skipped
	}
}

// excerpt returns the lines of a test's output that are most likely to explain why it did not pass: the first
// failed assertion, and the end. A CI server may keep nothing but the runner's own output.
func excerpt(output []byte) []string {
	const linesPerPart = 60
	lines := strings.Split(strings.TrimSpace(string(output)), "\n")
	endStart := max(0, len(lines)-linesPerPart)
	var selected []string
	for i, line := range lines[:endStart] {
		if strings.Contains(line, "Error Trace:") {
			selected = append(selected, lines[i:min(i+linesPerPart, endStart)]...)
			selected = append(selected, "…")
			break
		}
	}
	return append(selected, lines[endStart:]...)
}
