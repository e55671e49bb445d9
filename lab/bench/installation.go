package bench

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"go.yaml.in/yaml/v3"

	"warren/infra/deploy"
	"warren/internal/engine"
	"warren/internal/project"
	"warren/internal/testimage"
	"warren/topology"
)

// definitionsFile is the definitions file of an [installation].
const definitionsFile = "app.yaml"

// installation is a directory that `warren init` has set up for the benchmarks' temporary (scratch) stack,
// together with the warren binary to run in it.
type installation struct {
	dir, binary string
	// env contains additional environment variables, as NAME=VALUE.
	env []string
}

// warrenProgram returns the warren binary to measure. That is the binary that the environment variable
// WARREN_PROGRAM names, such as a released binary, or otherwise bin/warren in the repository at root.
func warrenProgram(root string) string {
	return cmp.Or(os.Getenv(project.ProgramVariable), filepath.Join(root, "bin", "warren"))
}

// newInstallation creates an installation in a temporary directory, with the scratch stack's settings from
// the repository. If any hosts are given, the stack runs on them.
func newInstallation(ctx context.Context, hosts ...topology.Host) (w installation, err error) {
	if err := checkNoScratchVolumes(ctx); err != nil {
		return w, err
	}
	root, _, err := deploy.Activate(ctx, ".", io.Discard)
	if err != nil {
		return w, err
	}
	w.binary = warrenProgram(root)
	settings, err := installationSettings(root, hosts)
	if err != nil {
		return w, err
	}
	if w.dir, err = os.MkdirTemp("", "warren-"); err != nil {
		return w, err
	}
	file := filepath.Join(w.dir, project.StackFile(scratchName))
	if err := w.run(ctx, "init", scratchName); err != nil {
		return w, err
	}
	if err := os.WriteFile(file, settings, 0o600); err != nil {
		return w, err
	}
	return w, w.run(ctx, "images")
}

// installationSettings returns the contents of an installation's stack file. root is the repository.
func installationSettings(root string, hosts []topology.Host) ([]byte, error) {
	text, err := os.ReadFile(filepath.Join(root, project.StackFile(scratchName)))
	if err != nil {
		return nil, err
	}
	var file map[string]map[string]any
	if err := yaml.Unmarshal(text, &file); err != nil {
		return nil, fmt.Errorf("reading %s: %w", project.StackFile(scratchName), err)
	}
	config := file["config"]
	config["warren:image"] = testimage.Reference()
	config["warren:application"] = definitionsFile
	config["warren:memoryLimit"] = "2GiB" // The commands benchmark needs this at its large size.
	if len(hosts) > 0 {
		config["warren:hosts"] = hosts
		// The result is compared with that of one machine, which has no TLS.
		config["warren:tls"] = string(topology.TLSOff)
		delete(config, "warren:ports") // Each host has its own address, and uses the standard ports.
	}
	return json.Marshal(file) // JSON is valid YAML.
}

func (w installation) run(ctx context.Context, args ...string) error {
	_, err := w.execute(ctx, w.binary, args...)
	return err
}

// checkNoScratchVolumes returns an error if this machine's engine already has data of a stack with the
// scratch stack's name. [installation.remove] would delete that data, even if the stack is protected.
func checkNoScratchVolumes(ctx context.Context) error {
	docker, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer docker.Close()
	volumes, err := docker.Volumes(ctx, engine.OfStack(scratchName))
	if err != nil {
		return err
	}
	if len(volumes) > 0 {
		return fmt.Errorf("a stack named %[1]s already exists: if a killed run has left it behind, remove the "+
			"containers, volumes and network with the label %[2]s=%[1]s", scratchName, topology.LabelStack)
	}
	return nil
}

// remove deletes the installation's directory, and its stack from this machine's engine.
func (w installation) remove(ctx context.Context) error {
	docker, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer docker.Close()
	return errors.Join(docker.RemoveStack(ctx, scratchName), os.RemoveAll(w.dir))
}
