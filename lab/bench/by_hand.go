package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	moby "github.com/moby/moby/client"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/internal/wait"
	"warren/topology"
)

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

// removeByHand does what `docker compose down --volumes` does. It stops the containers that [startByHand] has
// created, all at once, and then removes them together with their volumes and their network.
func removeByHand(ctx context.Context, docker *engine.Client, copies []containerCopy) error {
	err := parallel.Each(copies, func(c containerCopy) error {
		_, err := docker.ContainerStop(ctx, strings.TrimPrefix(c.Name, "/"),
			moby.ContainerStopOptions{Timeout: new(composeStopSeconds)})
		return err
	})
	if err != nil {
		return err
	}
	return docker.RemoveStack(ctx, scratchName)
}

// composeStopSeconds is how long Docker Compose waits for a container to stop before it kills the container.
const composeStopSeconds = 10
