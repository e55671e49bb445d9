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
	"warren/topology"
)

// Deployment is a stack apart from all others, on the real engine and by the real Pulumi CLI: its project,
// state and passphrase are in a folder of its own.
type Deployment struct {
	// Name is the stack's name, Pulumi what works on it, Docker the engine it is on.
	Name   string
	Pulumi auto.Stack
	Docker *engine.Client
	// Cluster is the name of the stack's cluster, in the names and labels of all that belongs to it. In
	// Warren's own program it is the stack's name.
	Cluster string

	dir    string
	config map[string]any
	env    map[string]string
}

// Prepare puts the project's toolchain into the environment of this process, and builds the Pulumi program
// and the command line. Tests of several packages would otherwise write these files at the same time.
func Prepare(ctx context.Context) error {
	root, err := project.Find(".")
	if err != nil {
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

// build builds a program of this repository into a file there, unless that is up to date.
func build(ctx context.Context, file, source string) error {
	root, err := project.Find(".")
	if err != nil {
		return err
	}
	said, err := exec.CommandContext(ctx, "go", "build", "-C", root, "-o", file, source).CombinedOutput()
	if err != nil {
		return fmt.Errorf("build %s: %w\n%s", source, err, said)
	}
	return nil
}

// deployWarren makes an empty stack of Warren's own program in an empty folder, with ports of its own.
func deployWarren(ctx context.Context, folder string, config map[string]any) (*Deployment, error) {
	ports, err := freePorts(ctx)
	if err != nil {
		return nil, err
	}
	settings := map[string]any{"warren:ports": ports, "warren:protect": false}
	maps.Copy(settings, config)
	d, err := deploy(ctx, folder, ".", settings)
	if err != nil {
		return nil, err
	}
	d.Cluster = d.Name
	return d, nil
}

// deploy makes an empty stack of a project of this repository in an empty folder.
func deploy(ctx context.Context, folder, project string, config map[string]any) (*Deployment, error) {
	return deployAs(ctx, NewName(), folder, project, config)
}

// NewName returns a name for a stack that no other has.
func NewName() string { return "e2e-" + randomHex(3) }

// deployAs is deploy for a stack of that name.
func deployAs(ctx context.Context, name, folder, project string, config map[string]any) (*Deployment, error) {
	if _, err := exec.LookPath("pulumi"); err != nil {
		return nil, errors.New("there is no pulumi on PATH: run `eval \"$(tools/env)\"` in the project's folder")
	}
	docker, err := engine.Connect(topology.Host{})
	if err != nil {
		return nil, err
	}
	if err := checkOut(folder); err != nil {
		return nil, err
	}
	d := &Deployment{
		Name: name, Docker: docker, dir: filepath.Join(folder, project), config: config,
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
		// An old language host does not tell it, and from the program's folder, a link, this one is not found.
		pulumi.EnvPulumiRootDirectory: d.dir,
	}
	d.Pulumi, err = auto.NewStackLocalSource(ctx, d.Name, d.dir, auto.EnvVars(d.env))
	return d, err
}

// checkOut puts the projects of this repository into a folder, so that Pulumi writes nothing into this one.
// What they only read is linked.
func checkOut(folder string) error {
	root, err := project.Find(".")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(root, "bin"), 0o755); err != nil { // so that there is a link to it
		return err
	}
	entries, err := os.ReadDir(root)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		name := entry.Name()
		stackFile, _ := filepath.Match("Pulumi.*.yaml", name)
		if stackFile || strings.HasPrefix(name, ".") || name == "examples" {
			continue
		}
		if err := os.Symlink(filepath.Join(root, name), filepath.Join(folder, name)); err != nil {
			return err
		}
	}
	return os.CopyFS(filepath.Join(folder, "examples"), os.DirFS(filepath.Join(root, "examples")))
}

// configure sets settings, or removes those that are nil.
func (d *Deployment) configure(changes map[string]any) error {
	maps.Copy(d.config, changes)
	maps.DeleteFunc(d.config, func(_ string, value any) bool { return value == nil })
	text, err := json.Marshal(map[string]any{"config": d.config}) // YAML as well
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(d.dir, "Pulumi."+d.Name+".yaml"), text, 0o600)
}

// Command is a command in the project's folder and with the stack's state.
func (d *Deployment) Command(ctx context.Context, name string, args ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, name, args...)
	command.Dir, command.Env = d.dir, os.Environ()
	for key, value := range d.env {
		command.Env = append(command.Env, key+"="+value)
	}
	return command
}

// outputsJSON is what `pulumi stack output --json --show-secrets` prints.
func outputsJSON(outputs auto.OutputMap) ([]byte, error) {
	values := map[string]any{}
	for name, output := range outputs {
		values[name] = output.Value
	}
	return json.Marshal(values)
}

// leftovers are the names of everything of the stack that is on the engine.
func (d *Deployment) leftovers(ctx context.Context) (containers, volumes, networks []string, err error) {
	c, err := d.Docker.Containers(ctx, d.filter())
	if err != nil {
		return nil, nil, nil, err
	}
	for _, c := range c {
		containers = append(containers, strings.TrimPrefix(c.Names[0], "/"))
	}
	v, err := d.Docker.Volumes(ctx, d.filter())
	if err != nil {
		return nil, nil, nil, err
	}
	for _, v := range v {
		volumes = append(volumes, v.Name)
	}
	n, err := d.Docker.Networks(ctx, d.filter())
	if err != nil {
		return nil, nil, nil, err
	}
	for _, n := range n {
		networks = append(networks, n.Name)
	}
	return containers, volumes, networks, nil
}

// filter selects what belongs to the stack.
func (d *Deployment) filter() client.Filters {
	return engine.OfStack(d.Cluster)
}

func randomHex(n int) string {
	b := make([]byte, n)
	_, _ = rand.Read(b) // never fails
	return hex.EncodeToString(b)
}
