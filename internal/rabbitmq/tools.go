package rabbitmq

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"warren/internal/rabbitmq/erlang"
)

// These are RabbitMQ's command-line tools. Each call starts an Erlang VM, which takes a second of CPU time.
const (
	CTL         = "rabbitmqctl"
	UpgradeTool = "rabbitmq-upgrade"
)

// toolTimeout limits a command whose context has no deadline.
const toolTimeout = 2 * time.Minute

// Command is one invocation of a command-line tool.
type Command struct {
	// Tool is the name of the executable, such as [CTL].
	Tool string
	// Node is the node that the tool connects to.
	Node string
	Args []string
	// Input is the tool's standard input. Secrets must only be passed this way.
	Input string
}

// CommandLine returns the program that runs the command, and its arguments.
//
// RabbitMQ's wrapper script uses the number of arguments to decide whether a tool may read its standard
// input. A command with input therefore gets no options, and its node is passed in the environment.
func (c Command) CommandLine() []string {
	if c.Input == "" {
		return slices.Concat([]string{c.Tool, "--quiet", "--node", c.Node}, c.Args)
	}
	line := slices.Concat([]string{c.Tool}, c.Args)
	if slices.Equal(line, []string{CTL, "eval"}) {
		line = erlang.EvalCommand()
	}
	return slices.Concat([]string{"env", "RABBITMQ_NODENAME=" + c.Node}, line)
}

// Tools runs RabbitMQ's command-line tools.
type Tools interface {
	// Run runs a command and returns its output. If the command fails, the error includes its error message.
	Run(ctx context.Context, command Command) (output string, err error)
}

// noTools is the Tools of a client that can only use the management API.
type noTools struct{}

func (noTools) Run(_ context.Context, command Command) (string, error) {
	return "", fmt.Errorf("%s is not available to this client", command.Tool)
}

// LocalTools runs the command-line tools on the local machine.
type LocalTools struct {
	// Start and Wait, if set, are called instead of the exec.Cmd methods with the same names. They are needed
	// if this process also reaps orphaned child processes, because the reaper could otherwise collect a tool's
	// exit status before exec.Cmd.Wait does.
	Start, Wait func(*exec.Cmd) error
}

// Run runs a command. If ctx is done first, it kills the command and all its child processes.
func (t LocalTools) Run(ctx context.Context, command Command) (string, error) {
	if _, bounded := ctx.Deadline(); !bounded {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, toolTimeout)
		defer cancel()
	}
	line := command.CommandLine()
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Stdin = strings.NewReader(command.Input)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	// Each tool is a shell script that starts an Erlang VM, so the whole process group has to be killed.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	if err := t.run(cmd); err != nil {
		return stdout.String(), &ToolError{Command: command, Output: errorSummary(stdout.String(), stderr.String()),
			Err: errors.Join(err, ctx.Err())}
	}
	return stdout.String(), nil
}

func (t LocalTools) run(cmd *exec.Cmd) error {
	if t.Start == nil {
		return cmd.Run()
	}
	if err := t.Start(cmd); err != nil {
		return err
	}
	return t.Wait(cmd)
}

// ToolError describes a failed command.
type ToolError struct {
	Command Command
	// Output is the error message that the command printed, shortened.
	Output string
	Err    error
}

// Error returns the command and its error message. It omits the command's input, which may be secret.
func (e *ToolError) Error() string {
	return fmt.Sprintf("%s %s on %s: %v: %s", e.Command.Tool, strings.Join(e.Command.Args, " "), e.Command.Node,
		e.Err, e.Output)
}

// Unwrap returns the underlying error.
func (e *ToolError) Unwrap() error { return e.Err }

// errorSummary extracts the error message from a command's output, which often includes lengthy usage
// information.
func errorSummary(outputs ...string) string {
	const limit = 400
	text := strings.Join(strings.Fields(strings.Join(outputs, " ")), " ")
	if i := strings.Index(text, "Error"); i > 0 {
		text = text[i:]
	}
	if len(text) > limit {
		text = text[:limit] + "…"
	}
	return text
}
