package cluster

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"warren/internal/project"
	"warren/internal/release"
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
)

// StackOutputs returns the outputs of the cluster in a stack of the Pulumi project in dir or above it,
// secrets included. If the stack's program does not export them, they are those of its component. name
// chooses one of several components, and may be empty.
//
// It runs `pulumi stack output`. The Automation API would run the same command, but only after `pulumi
// stack select`, which changes the stack that the user's next command works on.
func StackOutputs(ctx context.Context, dir, stack, name string) (outputs topology.Outputs, err error) {
	root, err := project.Find(dir)
	if err != nil {
		return outputs, err
	}
	text, err := pulumi(ctx, root, stack, "output", "--json")
	if err != nil {
		return outputs, err
	}
	if outputs, err = DecodeOutputs(bytes.NewReader(text)); err != nil || name != "" {
		if text, err = pulumi(ctx, root, stack, "export"); err != nil {
			return outputs, err
		}
		outputs, err = componentOutputs(text, name)
	}
	if errors.Is(err, ErrNotUp) {
		return outputs, fmt.Errorf("stack %q: %w; bring it up with `warren up --stack %[1]s` or `pulumi up`", stack,
			err)
	}
	outputs.Stack = cmp.Or(outputs.Stack, stack)
	return outputs, cmp.Or(err, release.Check(stack, outputs.Version))
}

// componentOutputs returns the outputs of a cluster in a state, which `pulumi stack export --show-secrets`
// has printed. name is that of the component, or empty for the only one.
func componentOutputs(state []byte, name string) (outputs topology.Outputs, err error) {
	var exported struct {
		Deployment struct {
			Resources []struct {
				URN, Type string
				Outputs   map[string]json.RawMessage
			}
		}
	}
	if err := json.Unmarshal(state, &exported); err != nil {
		return outputs, fmt.Errorf("decode the stack's state: %w", err)
	}
	clusters := map[string]map[string]json.RawMessage{}
	for _, r := range exported.Deployment.Resources {
		if r.Type == topology.ClusterType && r.Outputs["nodes"] != nil {
			clusters[r.URN[strings.LastIndex(r.URN, "::")+2:]] = r.Outputs
		}
	}
	names := slices.Sorted(maps.Keys(clusters))
	switch {
	case len(names) == 0:
		return outputs, fmt.Errorf("%w: it has no cluster", ErrNotUp)
	case len(names) == 1 && name == "":
		name = names[0]
	case clusters[name] == nil:
		return outputs, fmt.Errorf("choose one of the stack's clusters by --cluster: %s", strings.Join(names, ", "))
	}
	for key, value := range clusters[name] {
		var secret struct{ Plaintext string }
		if json.Unmarshal(value, &secret) == nil && secret.Plaintext != "" {
			clusters[name][key] = json.RawMessage(secret.Plaintext)
		}
	}
	text, err := json.Marshal(clusters[name])
	return outputs, errors.Join(err, json.Unmarshal(text, &outputs))
}

// pulumi returns what a subcommand of `pulumi stack` prints of a stack. It runs in Warren's environment, as
// `warren up` does, unless the user has a Pulumi and the stack is of a program of their own.
func pulumi(ctx context.Context, root, stack string, args ...string) ([]byte, error) {
	path, err := exec.LookPath("pulumi")
	env := os.Environ()
	if err != nil || project.Manages(ctx, root, stack) {
		own, missing := exec.LookPath(filepath.Join(project.Tools(root), "pulumi"))
		if missing == nil && (err != nil || !project.Read(root).Installed()) {
			path, err = own, nil
		}
		for name, value := range project.Env(ctx, root) {
			env = append(env, name+"="+value)
		}
	}
	if err != nil {
		return nil, project.ErrNoPulumi
	}
	cmd := exec.CommandContext(ctx, path, slices.Concat([]string{"stack"}, args,
		[]string{"--show-secrets", "--non-interactive", "--color", "never", "--stack", stack})...)
	var stderr strings.Builder
	cmd.Dir, cmd.Env, cmd.Stderr = root, env, &stderr
	text, err := cmd.Output()
	switch {
	case ctx.Err() != nil:
		return nil, fmt.Errorf("read outputs of stack %q: %w", stack, ctx.Err())
	case err != nil:
		return nil, explainPulumi(stack, err, stderr.String())
	}
	return text, nil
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
		return fmt.Errorf("%w: %q. If it runs already, go to the folder that has its state, or set "+
			"PULUMI_BACKEND_URL. To make a new cluster, run `warren up --stack %s`", ErrNoStack, name, name)
	case stderr == "":
		return fmt.Errorf("read outputs of stack %q: %w", name, err)
	default:
		return cmp.Or(project.PassphraseError(name, stderr),
			fmt.Errorf("read outputs of stack %q: %w: %s", name, err, stderr))
	}
}
