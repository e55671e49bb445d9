package rabbitmq

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// RabbitMQ's command-line tools. Each starts an Erlang virtual machine, which takes a second of CPU time.
const (
	CTL     = "rabbitmqctl"
	Upgrade = "rabbitmq-upgrade"
)

// toolTimeout bounds a command for which its caller sets no earlier end.
const toolTimeout = 2 * time.Minute

// Command is one call of a tool.
type Command struct {
	Tool string
	// Node is the node that the tool talks to.
	Node string
	Args []string
	// Input is what the tool reads: secrets go this way, and no other.
	Input string
}

// CommandLine returns the arguments of the tool, and the variables that must be added to its environment.
//
// RabbitMQ's wrapper script decides from the number of arguments whether a tool may read its standard input.
// So a command with input gets no options, and its node is named in the environment.
func (c Command) CommandLine() (args, env []string) {
	if c.Input != "" {
		return c.Args, []string{"RABBITMQ_NODENAME=" + c.Node}
	}
	return append([]string{"--quiet", "--node", c.Node}, c.Args...), nil
}

// Tools run commands.
type Tools interface {
	// Run returns what the command printed. Its error holds what the command complained of.
	Run(ctx context.Context, command Command) (output string, err error)
}

// LocalTools are the tools of this machine.
type LocalTools struct {
	// Start and Wait start a command and wait for its end, if they are set: somebody else waits for the
	// children of this process, too.
	Start, Wait func(*exec.Cmd) error
}

// Run runs a command. If ctx ends first, the command and everything that it started are killed.
func (t LocalTools) Run(ctx context.Context, command Command) (string, error) {
	if _, bounded := ctx.Deadline(); !bounded {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, toolTimeout)
		defer cancel()
	}
	args, env := command.CommandLine()
	cmd := exec.CommandContext(ctx, command.Tool, args...)
	cmd.Env = append(cmd.Environ(), env...)
	cmd.Stdin = strings.NewReader(command.Input)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	// a tool is a shell script that starts the virtual machine
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	if err := t.run(cmd); err != nil {
		return stdout.String(), &ToolError{Command: command, Output: complaint(stdout.String(), stderr.String()),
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

// ToolError is a command that failed.
type ToolError struct {
	Command Command
	Output  string
	Err     error
}

// Error names the command without its input, and what it complained of.
func (e *ToolError) Error() string {
	return fmt.Sprintf("%s %s on %s: %v: %s", e.Command.Tool, strings.Join(e.Command.Args, " "), e.Command.Node,
		e.Err, e.Output)
}

// Unwrap returns why the command ended.
func (e *ToolError) Unwrap() error { return e.Err }

// complaint is the part of a command's output that says what is wrong. The tools explain at length how to
// use them.
func complaint(outputs ...string) string {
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
