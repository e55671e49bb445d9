package bench

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	moby "github.com/moby/moby/client"
	"go.yaml.in/yaml/v3"

	"warren/infra/deploy"
	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/internal/project"
	"warren/internal/tempnode"
	"warren/internal/wait"
	"warren/topology"
)

// These are the row names of the deployment/first benchmark.
const (
	rowFirstUp           = "warren up, with the self-test"
	rowByHand            = "Docker API"
	rowUpWithTestedImage = "warren up, image already tested"
	rowUpUnchanged       = "warren up, no changes"
)

// firstDeployment measures how long it takes to create a healthy cluster when the toolchain and images are
// already present. It has no target, because the self-test of the image is worth the time that it adds.
func firstDeployment() Benchmark {
	return Benchmark{
		Name: "deployment/first",
		Description: "Time to create a healthy three-node cluster with `warren up`, in a directory set up by " +
			"`warren init`. The baseline creates and starts the same containers with the same files all at once " +
			"through the Docker API, and waits until the job containers have exited.",
		Metrics:  []Metric{{Name: "time", Unit: Seconds}},
		Variants: []Variant{{Name: variantWarren, Measure: measureFirstDeployment}},
		Baseline: rowByHand,
	}
}

func measureFirstDeployment(ctx context.Context, b *Bench) error {
	// The benchmarks share one temporary (scratch) stack. Delete it, because this benchmark starts from
	// nothing.
	b.removeScratch(ctx)
	warren, err := newInstallation(ctx)
	if err != nil {
		return err
	}
	defer b.cleanUp(ctx, warren.remove)
	docker, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer docker.Close()

	measure := func(row string, operation func() error) error {
		began := time.Now()
		if err := operation(); err != nil {
			return err
		}
		b.record(Sample{Row: row, Values: map[string]float64{"time": time.Since(began).Seconds()}})
		return nil
	}
	up := func() error { return warren.run(ctx, "up") }

	// The first deployment includes the image's self-test. The second has nothing to change.
	if err := tempnode.ForgetSelfTests(); err != nil {
		return err
	}
	if err := measure(rowFirstUp, up); err != nil {
		return err
	}
	if err := measure(rowUpUnchanged, up); err != nil {
		return err
	}
	copies, err := copyContainers(ctx, docker)
	if err != nil {
		return err
	}
	if err := warren.run(ctx, "down"); err != nil {
		return err
	}

	// Deploy again, now that the image has passed its self-test.
	if err := measure(rowUpWithTestedImage, up); err != nil {
		return err
	}
	if err := warren.run(ctx, "down"); err != nil {
		return err
	}

	return measure(rowByHand, func() error { return startByHand(ctx, docker, copies) })
}

// installation is a directory that `warren init` has set up for the benchmarks' temporary (scratch) stack,
// together with the warren binary to run in it.
type installation struct{ dir, binary string }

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
	config["warren:application"] = "app.yaml"
	if len(hosts) > 0 {
		config["warren:hosts"] = hosts
		// The result is compared with that of one machine, which has no TLS.
		config["warren:tls"] = string(topology.TLSOff)
		delete(config, "warren:ports") // Each host has its own address, and uses the standard ports.
	}
	return json.Marshal(file) // JSON is valid YAML.
}

func (w installation) run(ctx context.Context, args ...string) error {
	command := exec.CommandContext(ctx, w.binary, args...)
	command.Dir = w.dir
	// In a new session, the command cannot reuse the SSH logins of the previous command. It also does not
	// receive a Ctrl-C from the terminal, so the interrupt is forwarded.
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGINT) }
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("warren %s: %w\n%s", args[0], err, output)
	}
	return nil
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

// containerCopy contains everything needed to recreate a container.
type containerCopy struct {
	container.InspectResponse
	// archives contains a tar archive of each of the container's configuration directories in /etc.
	archives [][]byte
}

// copyContainers returns copies of the scratch stack's containers, except for the node template.
func copyContainers(ctx context.Context, docker *engine.Client) (copies []containerCopy, err error) {
	all, err := docker.Containers(ctx, engine.OfStack(scratchName))
	if err != nil {
		return nil, err
	}
	for _, c := range all {
		role := c.Labels[topology.LabelRole]
		dirs := []string{topology.UploadPath}
		if role == topology.RoleTemplate {
			continue
		}
		if role == topology.RoleNode {
			dirs = append(dirs, topology.RabbitMQConfDir)
		}
		var copied containerCopy
		if copied.InspectResponse, err = docker.Inspect(ctx, c.ID); err != nil {
			return nil, err
		}
		for _, dir := range dirs {
			response, err := docker.CopyFromContainer(ctx, c.ID, moby.CopyFromContainerOptions{SourcePath: dir})
			if err != nil {
				return nil, err
			}
			archive, err := io.ReadAll(response.Content)
			if err := errors.Join(err, response.Content.Close()); err != nil {
				return nil, err
			}
			copied.archives = append(copied.archives, archive)
		}
		copies = append(copies, copied)
	}
	return copies, nil
}

// startByHand recreates the copied containers through the Docker API, without Warren or Pulumi. It starts
// all of them concurrently, and waits until the job containers have exited.
func startByHand(ctx context.Context, docker *engine.Client, copies []containerCopy) error {
	networkName := (&topology.Cluster{Stack: scratchName}).NetworkName()
	labels := map[string]string{topology.LabelStack: scratchName}
	if _, err := docker.NetworkCreate(ctx, networkName, moby.NetworkCreateOptions{Labels: labels}); err != nil {
		return err
	}
	return parallel.Each(copies, func(c containerCopy) error {
		for _, m := range c.Mounts {
			if _, err := docker.VolumeCreate(ctx, moby.VolumeCreateOptions{Name: m.Name, Labels: labels}); err != nil {
				return err
			}
		}
		options := moby.ContainerCreateOptions{
			Name: strings.TrimPrefix(c.Name, "/"), Config: c.Config, HostConfig: c.HostConfig,
		}
		if _, attached := c.NetworkSettings.Networks[networkName]; attached {
			options.HostConfig.NetworkMode = container.NetworkMode(networkName)
			options.NetworkingConfig = &network.NetworkingConfig{
				EndpointsConfig: map[string]*network.EndpointSettings{
					networkName: {Aliases: []string{c.Config.Hostname}},
				},
			}
		}
		created, err := docker.ContainerCreate(ctx, options)
		if err != nil {
			return err
		}
		for _, archive := range c.archives {
			_, err := docker.CopyToContainer(ctx, created.ID, moby.CopyToContainerOptions{
				DestinationPath: "/etc", Content: bytes.NewReader(archive),
			})
			if err != nil {
				return err
			}
		}
		if err := docker.Start(ctx, created.ID); err != nil {
			return err
		}
		if c.State.Running {
			return nil // The original container was still running, so it is not a job.
		}
		return waitForJob(ctx, docker, created.ID, options.Name)
	})
}

// waitForJob waits until a job container exits. It returns an error if the exit status is not 0.
func waitForJob(ctx context.Context, docker *engine.Client, id, name string) error {
	return wait.Within(ctx, stallTimeout, 250*time.Millisecond, name, func(ctx context.Context) error {
		job, err := docker.Inspect(ctx, id)
		if err != nil {
			return err
		}
		if job.State.Running {
			return errors.New("the container is still running")
		}
		if job.State.ExitCode != 0 {
			return wait.Abort(fmt.Errorf("the container exited with status %d", job.State.ExitCode))
		}
		return nil
	})
}
