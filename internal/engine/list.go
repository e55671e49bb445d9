package engine

import (
	"context"
	"errors"
	"fmt"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	"warren/internal/parallel"
	"warren/topology"
)

// Labeled returns a filter for the objects that have all of the given labels. Each label is written as
// "key" or "key=value".
func Labeled(labels ...string) client.Filters { return client.Filters{}.Add("label", labels...) }

// OfStack returns a filter for the objects that belong to a stack.
func OfStack(stack string) client.Filters { return Labeled(topology.StackLabel(stack)) }

// Containers lists the containers that match a filter, whether or not they are running. A nil filter
// matches all containers.
func (c *Client) Containers(ctx context.Context, filter client.Filters) ([]container.Summary, error) {
	list, err := c.ContainerList(ctx, client.ContainerListOptions{All: true, Filters: filter})
	return list.Items, err
}

// Running lists the running containers that match a filter.
func (c *Client) Running(ctx context.Context, filter client.Filters) ([]container.Summary, error) {
	list, err := c.ContainerList(ctx, client.ContainerListOptions{Filters: filter})
	return list.Items, err
}

// Volumes lists the volumes that match a filter.
func (c *Client) Volumes(ctx context.Context, filter client.Filters) ([]volume.Volume, error) {
	list, err := c.VolumeList(ctx, client.VolumeListOptions{Filters: filter})
	return list.Items, err
}

// Networks lists the networks that match a filter.
func (c *Client) Networks(ctx context.Context, filter client.Filters) ([]network.Summary, error) {
	list, err := c.NetworkList(ctx, client.NetworkListOptions{Filters: filter})
	return list.Items, err
}

// RemoveVolume removes an unused volume and all data in it. It succeeds if the volume does not exist.
func (c *Client) RemoveVolume(ctx context.Context, name string) error {
	_, err := c.VolumeRemove(ctx, name, client.VolumeRemoveOptions{Force: true})
	return err
}

// RemoveNetwork removes a network that no container uses. It succeeds if the network does not exist.
func (c *Client) RemoveNetwork(ctx context.Context, name string) error {
	_, err := c.NetworkRemove(ctx, name, client.NetworkRemoveOptions{})
	if cerrdefs.IsNotFound(err) {
		return nil
	}
	return err
}

// RemoveStack removes all containers, volumes and networks that have a stack's label, including the data in
// the volumes. If one removal fails, it continues with the others and reports all errors at the end.
func (c *Client) RemoveStack(ctx context.Context, stack string) error {
	containers, err := c.Containers(ctx, OfStack(stack))
	if err != nil {
		return fmt.Errorf("listing the containers of stack %s: %w", stack, err)
	}
	errs := []error{parallel.Each(containers, func(s container.Summary) error {
		return c.Remove(ctx, s.ID)
	})}
	volumes, err := c.Volumes(ctx, OfStack(stack))
	errs = append(errs, err)
	for _, v := range volumes {
		errs = append(errs, c.RemoveVolume(ctx, v.Name))
	}
	networks, err := c.Networks(ctx, OfStack(stack))
	errs = append(errs, err)
	for _, n := range networks {
		errs = append(errs, c.RemoveNetwork(ctx, n.ID))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("removing stack %s from the engine: %w", stack, err)
	}
	return nil
}

// HasVolume reports whether the engine has a volume with the given name.
func (c *Client) HasVolume(ctx context.Context, name string) (bool, error) {
	volumes, err := c.Volumes(ctx, client.Filters{}.Add("name", "^"+name+"$"))
	return len(volumes) > 0, err
}
