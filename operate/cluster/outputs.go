package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"warren/internal/project"
	"warren/topology"
)

// Errors that callers may want to tell apart.
var (
	// ErrNoStack says that the backend knows no stack of that name.
	ErrNoStack = errors.New("no such stack")
	// ErrNotUp says that the stack exists and has no outputs: it was never brought up, or was destroyed.
	ErrNotUp = errors.New("stack is not up")
	// ErrOnlyURLs says that outputs tell how AMQP clients reach a cluster, and nothing of its nodes. They are
	// returned with the error.
	ErrOnlyURLs = errors.New("it has amqpUrls and no nodes: only `warren verify` with --no-faults or " +
		"--inject works with that")
	// ErrNoPulumi says that there is no Pulumi CLI, neither on PATH nor in the project's own toolchain.
	ErrNoPulumi = errors.New("no pulumi command")
)

// StackOutputs returns the outputs of the named stack of the Pulumi project in dir or above it, secrets
// included.
//
// It runs `pulumi stack output`. The Automation API would run the same command, but only after `pulumi
// stack select`, which changes the stack that the user's next command works on.
func StackOutputs(ctx context.Context, dir, name string) (topology.Outputs, error) {
	folder, err := project.Find(dir)
	if err != nil {
		return topology.Outputs{}, fmt.Errorf("%w, or give the outputs with --outputs", err)
	}
	cmd, err := pulumi(ctx, folder, name,
		"stack", "output", "--json", "--show-secrets", "--non-interactive", "--color", "never", "--stack", name)
	if err != nil {
		return topology.Outputs{}, err
	}
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		if ctx.Err() != nil {
			return topology.Outputs{}, fmt.Errorf("read outputs of stack %q: %w", name, ctx.Err())
		}
		return topology.Outputs{}, explainPulumi(name, err, stderr.String())
	}
	outputs, err := DecodeOutputs(&stdout)
	if err != nil {
		return topology.Outputs{}, fmt.Errorf("stack %q: %w; bring it up with `make up STACK=%s` or `pulumi up "+
			"--stack %s`",
			name, err, name, name)
	}
	if outputs.Stack == "" {
		outputs.Stack = name
	}
	return outputs, nil
}

// pulumi returns a command of Pulumi's for a stack. It runs in the project's environment, as `warren up`
// does, unless the user has a Pulumi and the project's own state does not hold the stack.
func pulumi(ctx context.Context, root, stack string, args ...string) (*exec.Cmd, error) {
	path, err := exec.LookPath("pulumi")
	env := os.Environ()
	if err != nil || project.HasState(ctx, root, stack) {
		if own, missing := exec.LookPath(filepath.Join(project.Tools(root), "pulumi")); missing == nil {
			path, err = own, nil
		}
		for name, value := range project.Env(ctx, root) {
			env = append(env, name+"="+value)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%w: neither on PATH nor in %s; `make tools` installs one", ErrNoPulumi,
			project.Tools(root))
	}
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Dir, cmd.Env = root, env
	return cmd, nil
}

// DecodeOutputs decodes outputs as `pulumi stack output --json --show-secrets` prints them.
func DecodeOutputs(r io.Reader) (topology.Outputs, error) {
	var outputs topology.Outputs
	if err := json.NewDecoder(r).Decode(&outputs); err != nil {
		return outputs, fmt.Errorf("decode stack outputs: %w", err)
	}
	if len(outputs.Nodes) == 0 && len(outputs.AMQPURLs) > 0 {
		return outputs, ErrOnlyURLs
	}
	if len(outputs.Nodes) == 0 {
		return outputs, fmt.Errorf("%w: its outputs have neither nodes nor amqpUrls", ErrNotUp)
	}
	return outputs, nil
}

// ReadOutputs decodes outputs saved in a file.
func ReadOutputs(path string) (topology.Outputs, error) {
	file, err := os.Open(path)
	if err != nil {
		return topology.Outputs{}, fmt.Errorf("read stack outputs: %w", err)
	}
	defer file.Close()
	outputs, err := DecodeOutputs(file)
	if err != nil {
		return outputs, fmt.Errorf("%s: %w", path, err)
	}
	return outputs, nil
}

// explainPulumi turns a failure of the CLI into an error that says what to do.
func explainPulumi(name string, err error, stderr string) error {
	stderr = strings.TrimSpace(stderr)
	switch {
	case strings.Contains(stderr, "no stack named"):
		return fmt.Errorf("%w: %q. If it runs already, go to the clone that has its state, or set "+
			"PULUMI_BACKEND_URL. To make a new cluster, run `make up STACK=%s`", ErrNoStack, name, name)
	case strings.Contains(stderr, "incorrect passphrase"), strings.Contains(stderr, "passphrase must be set"):
		return fmt.Errorf("stack %q: its secrets cannot be read: set PULUMI_CONFIG_PASSPHRASE_FILE or "+
			"PULUMI_CONFIG_PASSPHRASE as when it was brought up: %s", name, stderr)
	case stderr == "":
		return fmt.Errorf("read outputs of stack %q: %w", name, err)
	default:
		return fmt.Errorf("read outputs of stack %q: %w: %s", name, err, stderr)
	}
}
