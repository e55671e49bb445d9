package livestack

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/moby/moby/client"
	"github.com/pulumi/pulumi/sdk/v3/go/auto"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/internal/engine"
	"warren/internal/project"
	"warren/internal/testimage"
	"warren/topology"
)

// Deployment is an isolated stack that runs on the real Docker engine and is managed with the real Pulumi
// CLI. It has its own directory for its project, state and passphrase.
type Deployment struct {
	// Name is the name of the stack, Pulumi is its Automation API handle, and Docker is its engine.
	Name   string
	Pulumi auto.Stack
	Docker *engine.Client
	// Cluster is the name of the stack's cluster, which appears in the names and labels of its Docker objects.
	// For Warren's own Pulumi program, it equals Name.
	Cluster string

	// dir is the directory of the Pulumi project, config contains the stack's settings, and env contains the
	// environment variables that select its state and passphrase.
	dir    string
	config map[string]any
	env    map[string]string
	// isExample is true if the project is one of the examples, which have their own settings.
	isExample bool
}

// Prepare adds the project's toolchain to the environment of this process, and builds the Pulumi program
// and the warren command. Call it before running tests. Otherwise, several test packages would build these
// binaries at the same time.
func Prepare(ctx context.Context) error {
	root, err := project.Find(".")
	if err != nil {
		return err
	}
	if err := isolatePulumi(ctx, filepath.Join(root, ".warren", "test-pulumi-home")); err != nil {
		return err
	}
	if _, err := project.Activate(ctx, root); err != nil {
		return err
	}
	if err := build(ctx, ".warren/bin/infra", "./infra"); err != nil {
		return err
	}
	return build(ctx, "bin/warren", "./cmd/warren")
}

// build builds a program of this repository, unless it is up to date. Both paths are relative to the
// repository.
func build(ctx context.Context, file, source string) error {
	root, err := project.Find(".")
	if err != nil {
		return err
	}
	output, err := exec.CommandContext(ctx, "go", "build", "-C", root, "-o", file, source).CombinedOutput()
	if err != nil {
		return fmt.Errorf("building %s: %w\n%s", source, err, output)
	}
	return nil
}

// newWarrenDeployment creates an empty stack of Warren's own Pulumi program in dir, which must be empty. By
// default, the stack has free ports and is not protected. The settings in config take precedence.
func newWarrenDeployment(ctx context.Context, dir string, config map[string]any) (*Deployment, error) {
	ports, err := freePorts(ctx)
	if err != nil {
		return nil, err
	}
	settings := map[string]any{"warren:ports": ports, "warren:protect": false}
	maps.Copy(settings, config)
	d, err := newDeployment(ctx, dir, ".", settings)
	if err != nil {
		return nil, err
	}
	d.Cluster = d.Name
	return d, nil
}

// newDeployment creates an empty stack with a random name. It mirrors the repository in dir, which must be
// empty. project is the path of the stack's Pulumi project, relative to the repository.
func newDeployment(ctx context.Context, dir, project string, config map[string]any) (*Deployment, error) {
	return newNamedDeployment(ctx, NewName(), dir, project, config)
}

// NewName returns a random stack name.
func NewName() string { return "e2e-" + randomHex(3) }

// newNamedDeployment is like newDeployment, but uses the given stack name.
func newNamedDeployment(
	ctx context.Context, name, dir, project string, config map[string]any,
) (*Deployment, error) {
	if _, err := exec.LookPath("pulumi"); err != nil {
		return nil, errors.New("pulumi is not on PATH: run `eval \"$(tools/env)\"` in the project directory")
	}
	docker, err := engine.Connect(topology.Host{})
	if err != nil {
		return nil, err
	}
	if err := mirrorRepository(dir); err != nil {
		return nil, err
	}

	d := &Deployment{
		Name: name, Docker: docker, dir: filepath.Join(dir, project), config: config, isExample: project != ".",
	}
	if err := d.configure(nil); err != nil {
		return nil, err
	}

	state := filepath.Join(d.dir, "state")
	if err := os.Mkdir(state, 0o700); err != nil {
		return nil, err
	}
	d.env = map[string]string{
		"PULUMI_BACKEND_URL":                       "file://" + state,
		"PULUMI_CONFIG_PASSPHRASE":                 randomHex(16),
		"PULUMI_CONFIG_PASSPHRASE_FILE":            "",
		"PULUMI_FALLBACK_TO_STATE_SECRETS_MANAGER": "true",
		"PULUMI_SKIP_UPDATE_CHECK":                 "true",
		// Tell the Pulumi program where its project is. Old versions of the language host do not set this
		// variable, and the program cannot derive the path from its own directory, which is a symbolic link here.
		pulumi.EnvPulumiRootDirectory: d.dir,
	}
	d.Pulumi, err = auto.NewStackLocalSource(ctx, d.Name, d.dir, auto.EnvVars(d.env))
	return d, err
}

// mirrorRepository recreates the repository's Pulumi projects in a directory, so that Pulumi does not write
// into the repository. Files that are only read are linked instead of copied.
func mirrorRepository(dir string) error {
	root, err := project.Find(".")
	if err != nil {
		return err
	}
	// Create bin now if it does not exist yet, so that the loop below links it.
	if err := os.MkdirAll(filepath.Join(root, "bin"), 0o755); err != nil {
		return err
	}
	entries, err := os.ReadDir(root)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		name := entry.Name()
		isStackFile, _ := filepath.Match("Pulumi.*.yaml", name)
		if isStackFile || strings.HasPrefix(name, ".") || name == "examples" {
			continue
		}
		if err := os.Symlink(filepath.Join(root, name), filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return os.CopyFS(filepath.Join(dir, "examples"), os.DirFS(filepath.Join(root, "examples")))
}

// configure applies changes to the stack's settings. A nil value removes a setting.
func (d *Deployment) configure(changes map[string]any) error {
	maps.Copy(d.config, changes)
	maps.DeleteFunc(d.config, func(_ string, value any) bool { return value == nil })
	config := d.config
	if !d.isExample {
		config = withLocalSettings(config)
	}
	text, err := json.Marshal(map[string]any{"config": config}) // JSON is valid YAML.
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(d.dir, "Pulumi."+d.Name+".yaml"), text, 0o600)
}

// withLocalSettings returns config with the sample application and the images that need no registry, as in
// the repository's stack files. The settings in config take precedence.
func withLocalSettings(config map[string]any) map[string]any {
	settings := map[string]any{
		"warren:image":        testimage.Reference(),
		"warren:haproxyImage": topology.LocalHAProxyImage,
		"warren:application":  topology.SampleApplicationFile,
	}
	// Tests use TLS only if they ask for it, also on simulated hosts.
	if config["warren:hosts"] != nil || config["warren:bindAddress"] != nil {
		settings["warren:tls"] = topology.TLSOff
	}
	maps.Copy(settings, config)

	enabled, _ := config["warren:monitoring"].(bool)
	given, isMap := config["warren:monitoring"].(map[string]any)
	if enabled || isMap && given["remote"] == nil {
		monitoring := map[string]any{
			"prometheusImage": topology.LocalPrometheusImage, "alertmanagerImage": topology.LocalAlertmanagerImage,
		}
		maps.Copy(monitoring, given)
		settings["warren:monitoring"] = monitoring
	}
	return settings
}

// Command returns a command that runs in the project directory and uses the stack's state.
func (d *Deployment) Command(ctx context.Context, name string, args ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, name, args...)
	command.Dir = d.dir
	command.Env = os.Environ()
	for key, value := range d.env {
		command.Env = append(command.Env, key+"="+value)
	}
	return command
}

// outputsJSON formats outputs in the same way as `pulumi stack output --json --show-secrets`.
func outputsJSON(outputs auto.OutputMap) ([]byte, error) {
	values := map[string]any{}
	for name, output := range outputs {
		values[name] = output.Value
	}
	return json.Marshal(values)
}

// dockerObjects returns the names of all of the stack's objects on the Docker engine.
func (d *Deployment) dockerObjects(ctx context.Context) (containers, volumes, networks []string, err error) {
	containerList, err := d.Docker.Containers(ctx, d.filter())
	if err != nil {
		return nil, nil, nil, err
	}
	for _, c := range containerList {
		containers = append(containers, strings.TrimPrefix(c.Names[0], "/"))
	}
	volumeList, err := d.Docker.Volumes(ctx, d.filter())
	if err != nil {
		return nil, nil, nil, err
	}
	for _, v := range volumeList {
		volumes = append(volumes, v.Name)
	}
	networkList, err := d.Docker.Networks(ctx, d.filter())
	if err != nil {
		return nil, nil, nil, err
	}
	for _, n := range networkList {
		networks = append(networks, n.Name)
	}
	return containers, volumes, networks, nil
}

// filter returns a Docker filter that selects the stack's objects.
func (d *Deployment) filter() client.Filters {
	return engine.OfStack(d.Cluster)
}

// randomHex returns n random bytes as 2n hexadecimal digits.
func randomHex(n int) string {
	b := make([]byte, n)
	_, _ = rand.Read(b) // Read never fails.
	return hex.EncodeToString(b)
}
