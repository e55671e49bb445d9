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
	"regexp"
	"slices"
	"strings"

	"warren/internal/project"
	"warren/internal/release"
	"warren/topology"
)

// Errors that callers may want to distinguish.
var (
	// ErrNoStack means that the Pulumi backend has no stack with the given name.
	ErrNoStack = errors.New("no such stack")
	// ErrNotUp means that the stack exists but has no outputs, because it was never deployed or was destroyed.
	ErrNotUp = errors.New("stack is not up")
	// ErrOnlyURLs means that the outputs contain AMQP URLs but no description of the nodes. The outputs are
	// returned together with this error.
	ErrOnlyURLs = errors.New("the outputs contain amqpUrls but no nodes, which is only enough for `warren " +
		"verify` with --no-faults or --inject")
)

// StackOutputs returns the outputs of a stack's cluster, including secrets. The Pulumi project must be in
// dir or one of its parents. If the Pulumi program does not export the outputs, they are read from the
// cluster component in the stack's state. If the stack has several cluster components, componentName names
// the one to read. Otherwise it may be empty.
//
// StackOutputs runs `pulumi stack output` directly. The Automation API would run the same command, but it
// first runs `pulumi stack select`, which changes the stack that the user's next command acts on.
func StackOutputs(
	ctx context.Context, dir, stack, componentName string,
) (outputs topology.Outputs, err error) {
	root, err := project.Find(dir)
	if err != nil {
		return outputs, err
	}
	text, err := runPulumiStack(ctx, root, stack, "output", "--json", "--show-secrets")
	if err != nil {
		return outputs, err
	}

	outputs, err = DecodeOutputs(bytes.NewReader(text))
	if err != nil || componentName != "" {
		text, err = runPulumiStack(ctx, root, stack, "export", "--show-secrets")
		if err != nil {
			return outputs, err
		}
		outputs, err = componentOutputs(text, componentName)
	}
	if errors.Is(err, ErrNotUp) {
		return outputs,
			fmt.Errorf("stack %q: %w; deploy it with `warren up --stack %[1]s` or `pulumi up`", stack, err)
	}
	outputs.Stack = cmp.Or(outputs.Stack, project.ShortName(stack))
	if err != nil {
		return outputs, err
	}
	return outputs, release.Check(stack, outputs.Version)
}

// hiddenSecret is the text that Pulumi prints instead of a secret.
const hiddenSecret = "[secret]"

// PublicOutputs is like [StackOutputs] for a caller that only uses the stack's containers. It leaves out the
// passwords and the AMQP URLs if it can, because decrypting them doubles the time that Pulumi takes.
func PublicOutputs(ctx context.Context, dir, stack, componentName string) (topology.Outputs, error) {
	root, err := project.Find(dir)
	if err != nil {
		return topology.Outputs{}, err
	}
	text, err := runPulumiStack(ctx, root, stack, "output", "--json")
	if err != nil {
		return topology.Outputs{}, err
	}
	outputs, isComplete := decodePublicOutputs(text)
	if !isComplete || componentName != "" {
		return StackOutputs(ctx, dir, stack, componentName)
	}
	return outputs, release.Check(stack, outputs.Version)
}

// decodePublicOutputs decodes outputs whose secrets are hidden. It reports whether they say where the
// containers are. A Pulumi program may not export that, or may have made it secret too.
func decodePublicOutputs(text []byte) (outputs topology.Outputs, isComplete bool) {
	var public struct {
		topology.Outputs
		// These fields take the text that replaces the secret lists and maps.
		AMQPURLs         any `json:"amqpUrls"`
		BalancedAMQPURLs any `json:"balancedAmqpUrls"`
		Users            any `json:"users"`
	}
	err := json.Unmarshal(text, &public)
	return public.Outputs, err == nil && len(public.Nodes) > 0 && public.Engine != hiddenSecret
}

// componentOutputs extracts the outputs of a cluster component from the output of `pulumi stack export
// --show-secrets`. name is the component's name, and may be empty if there is only one.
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
		return outputs, fmt.Errorf("decoding the stack's state: %w", err)
	}

	clusters := map[string]map[string]json.RawMessage{}
	for _, r := range exported.Deployment.Resources {
		if r.Type == topology.ClusterType && r.Outputs["nodes"] != nil {
			componentName := r.URN[strings.LastIndex(r.URN, "::")+2:]
			clusters[componentName] = r.Outputs
		}
	}
	names := slices.Sorted(maps.Keys(clusters))
	switch {
	case len(names) == 0:
		return outputs, fmt.Errorf("%w: its state contains no cluster", ErrNotUp)
	case len(names) == 1 && name == "":
		name = names[0]
	case clusters[name] == nil:
		return outputs,
			fmt.Errorf("choose one of the stack's clusters with --cluster: %s", strings.Join(names, ", "))
	}

	// The state wraps each secret in an object that contains the value as JSON text.
	for key, value := range clusters[name] {
		var secret struct{ Plaintext string }
		if json.Unmarshal(value, &secret) == nil && secret.Plaintext != "" {
			clusters[name][key] = json.RawMessage(secret.Plaintext)
		}
	}
	text, err := json.Marshal(clusters[name])
	if err != nil {
		return outputs, err
	}
	err = json.Unmarshal(text, &outputs)
	return outputs, err
}

// runPulumiStack runs a subcommand of `pulumi stack` in the project directory root, and returns its output.
// It uses the same Pulumi, backend and passphrase as `warren up`.
func runPulumiStack(ctx context.Context, root, stack string, args ...string) ([]byte, error) {
	env := project.Env(ctx, root)
	// The PATH in env starts with Warren's own tools, but os/exec only searches the PATH of this process.
	path, err := exec.LookPath(filepath.Join(project.ToolsDir(root), "pulumi"))
	if err != nil || env["PATH"] == "" {
		path, err = exec.LookPath("pulumi")
	}
	if err != nil {
		return nil, project.ErrNoPulumi
	}

	cmd := exec.CommandContext(ctx, path, slices.Concat([]string{"stack"}, args,
		[]string{"--non-interactive", "--color", "never", "--stack", stack})...)
	var stderr strings.Builder
	cmd.Dir = root
	cmd.Env = cmd.Environ()
	for name, value := range env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	cmd.Stderr = &stderr
	text, err := cmd.Output()
	switch {
	case ctx.Err() != nil:
		return nil, fmt.Errorf("reading the outputs of stack %q: %w", stack, ctx.Err())
	case err != nil:
		return nil, explainPulumiError(ctx, root, stack, err, stderr.String())
	}
	return text, nil
}

// DecodeOutputs decodes stack outputs in the format of `pulumi stack output --json --show-secrets`.
func DecodeOutputs(r io.Reader) (topology.Outputs, error) {
	var outputs topology.Outputs
	err := json.NewDecoder(r).Decode(&outputs)
	// Pulumi also replaces secret lists with this text. The decoder then fails, but still fills in the password.
	if outputs.Password == hiddenSecret {
		return outputs, errors.New("the secrets in the stack outputs are hidden: read the outputs with `pulumi " +
			"stack output --json --show-secrets`")
	}
	if err != nil {
		return outputs, fmt.Errorf("decoding the stack outputs: %w", err)
	}
	if len(outputs.Nodes) == 0 && len(outputs.AMQPURLs) > 0 {
		return outputs, ErrOnlyURLs
	}
	if len(outputs.Nodes) == 0 {
		return outputs, fmt.Errorf("%w: its outputs have neither nodes nor amqpUrls", ErrNotUp)
	}
	return outputs, nil
}

// ReadOutputs reads stack outputs from a file. See [DecodeOutputs].
func ReadOutputs(path string) (topology.Outputs, error) {
	file, err := os.Open(path)
	if err != nil {
		return topology.Outputs{}, fmt.Errorf("reading the stack outputs: %w", err)
	}
	defer file.Close()
	outputs, err := DecodeOutputs(file)
	if err != nil {
		return outputs, fmt.Errorf("%s: %w", path, err)
	}
	return outputs, release.Check(outputs.Stack, outputs.Version)
}

// missingDirectory matches Pulumi's error for a file:// backend whose directory does not exist.
var missingDirectory = regexp.MustCompile(`unable to open .*no such file or directory`)

// explainPulumiError converts a failure of the Pulumi CLI into an error that explains what to do.
func explainPulumiError(ctx context.Context, root, stack string, err error, stderr string) error {
	backend := project.Backend(ctx, root)
	stderr = project.Redact(strings.TrimSpace(stderr), backend)
	// The directory of the fallback backend does not exist before the first deployment.
	isUnused := missingDirectory.MatchString(stderr) && project.UsesFallbackBackend(ctx, root)
	if isUnused || strings.Contains(stderr, "no stack named") {
		return fmt.Errorf("%w: %q in %s. %s. To create a new cluster, run `warren up --stack %[2]s`", ErrNoStack,
			stack, project.DescribeBackend(backend), project.OtherBackendAdvice(ctx, root, stack))
	}
	if stderr == "" {
		return fmt.Errorf("reading the outputs of stack %q: %w", stack, err)
	}
	if passphraseErr := project.PassphraseError(stack, stderr); passphraseErr != nil {
		return passphraseErr
	}
	return fmt.Errorf("reading the outputs of stack %q: %w: %s", stack, err, stderr)
}
