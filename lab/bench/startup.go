package bench

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	moby "github.com/moby/moby/client"

	"warren/infra/deploy"
	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/internal/project"
	"warren/internal/tempnode"
	"warren/internal/wait"
	"warren/topology"
)

// The rows of the startup.
const (
	rowFromNothing = "warren up"
	rowByHand      = "the same containers by hand"
	rowTested      = "warren up, from nothing, with an image that has been tested"
	rowAgain       = "warren up, nothing to do"
)

// startup measures how long it takes from nothing to a healthy cluster, with toolchain and images present.
func startup() Comparison {
	return Comparison{
		Name: "startup",
		Shows: "From nothing to a healthy cluster of three nodes: `warren up` in a folder of `warren init`, and " +
			"the same containers with the same files, created and started all at once through the engine's API, " +
			"until the jobs among them have ended.",
		Metrics: []Metric{{Name: "time", Unit: Seconds}},
		Sides:   []Side{{Name: sideWarren, Measure: measureStartup}},
		Claims:  []Claim{{Row: rowFromNothing, Metric: "time", Against: rowByHand, AtMost: 1.5}},
	}
}

func measureStartup(ctx context.Context, b *Bench) error {
	b.removeScratch(ctx)
	warren, err := newInstalled(ctx)
	if err != nil {
		return err
	}
	docker, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer docker.Close()
	defer b.cleanUp(ctx, func(ctx context.Context) error {
		return errors.Join(docker.RemoveStack(ctx, scratchName), os.RemoveAll(warren.folder))
	})
	var copies []containerCopy
	for _, step := range []struct {
		row string // empty for what is not timed
		do  func() error
	}{
		{"", tempnode.ForgetSelfTests},
		{rowFromNothing, func() error { return warren.run(ctx, "up") }},
		{rowAgain, func() error { return warren.run(ctx, "up") }},
		{"", func() (err error) { copies, err = copyContainers(ctx, docker); return err }},
		{"", func() error { return warren.run(ctx, "down") }},
		{rowTested, func() error { return warren.run(ctx, "up") }},
		{"", func() error { return warren.run(ctx, "down") }},
		{rowByHand, func() error { return startByHand(ctx, docker, copies) }},
	} {
		began := time.Now()
		if err := step.do(); err != nil {
			return err
		}
		if step.row != "" {
			b.record(Sample{Row: step.row, Values: map[string]float64{"time": time.Since(began).Seconds()}})
		}
	}
	return nil
}

// installed is a folder of `warren init` with the scratch stack, and the command that works in it.
type installed struct{ folder, program string }

// newInstalled makes one with the clone's command, or with the one that WARREN_PROGRAM names, such as a
// release.
func newInstalled(ctx context.Context) (w installed, err error) {
	root, _, err := deploy.Activate(ctx, ".", io.Discard)
	if err != nil {
		return w, err
	}
	w.program = cmp.Or(os.Getenv(project.ProgramVariable), filepath.Join(root, "bin", "warren"))
	settings, err := os.ReadFile(filepath.Join(root, project.StackFile(scratchName)))
	if err != nil {
		return w, err
	}
	if w.folder, err = os.MkdirTemp("", "warren-"); err != nil {
		return w, err
	}
	settings = append(settings, "  warren:application: app.yaml\n"...)
	file := filepath.Join(w.folder, project.StackFile(scratchName))
	return w, errors.Join(w.run(ctx, "init", scratchName), os.WriteFile(file, settings, 0o600),
		w.run(ctx, "images"))
}

func (w installed) run(ctx context.Context, args ...string) error {
	command := exec.CommandContext(ctx, w.program, args...)
	command.Dir = w.folder
	if said, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("warren %s: %w\n%s", args[0], err, said)
	}
	return nil
}

// containerCopy is what it takes to make a container again.
type containerCopy struct {
	container.InspectResponse
	// archives have the folders in /etc with its files.
	archives [][]byte
}

// copyContainers reads the containers of the scratch stack that have run.
func copyContainers(ctx context.Context, docker *engine.Client) (copies []containerCopy, err error) {
	all, err := docker.Containers(ctx, engine.OfStack(scratchName))
	for _, c := range all {
		role, folders := c.Labels[topology.LabelRole], []string{topology.UploadPath}
		if role == topology.RoleTrial {
			continue
		}
		if role == topology.RoleNode {
			folders = append(folders, topology.RabbitMQConfFolder)
		}
		var one containerCopy
		if one.InspectResponse, err = docker.Inspect(ctx, c.ID); err != nil {
			return nil, err
		}
		for _, folder := range folders {
			read, err := docker.CopyFromContainer(ctx, c.ID, moby.CopyFromContainerOptions{SourcePath: folder})
			if err != nil {
				return nil, err
			}
			archive, err := io.ReadAll(read.Content)
			if err := errors.Join(err, read.Content.Close()); err != nil {
				return nil, err
			}
			one.archives = append(one.archives, archive)
		}
		copies = append(copies, one)
	}
	return copies, err
}

// startByHand makes and starts containers at once, and waits until the jobs among them have ended.
func startByHand(ctx context.Context, docker *engine.Client, copies []containerCopy) error {
	name, labels := (&topology.Cluster{Stack: scratchName}).NetworkName(), map[string]string{
		topology.LabelStack: scratchName,
	}
	if _, err := docker.NetworkCreate(ctx, name, moby.NetworkCreateOptions{Labels: labels}); err != nil {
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
		if _, attached := c.NetworkSettings.Networks[name]; attached {
			options.HostConfig.NetworkMode = container.NetworkMode(name)
			options.NetworkingConfig = &network.NetworkingConfig{
				EndpointsConfig: map[string]*network.EndpointSettings{name: {Aliases: []string{c.Config.Hostname}}},
			}
		}
		created, err := docker.ContainerCreate(ctx, options)
		for _, archive := range c.archives {
			if err == nil {
				_, err = docker.CopyToContainer(ctx, created.ID, moby.CopyToContainerOptions{
					DestinationPath: "/etc", Content: bytes.NewReader(archive),
				})
			}
		}
		if err := cmp.Or(err, docker.Start(ctx, created.ID)); err != nil || c.State.Running {
			return err
		}
		return wait.Within(ctx, stallTimeout, 250*time.Millisecond, options.Name, func(ctx context.Context) error {
			switch now, err := docker.Inspect(ctx, created.ID); {
			case err != nil || now.State.Running:
				return cmp.Or(err, errors.New("it runs"))
			case now.State.ExitCode != 0:
				return wait.Abort(fmt.Errorf("it has ended with status %d", now.State.ExitCode))
			}
			return nil
		})
	})
}
