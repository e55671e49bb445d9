package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	"warren/internal/parallel"
	"warren/topology"
)

// Labeled selects what has all of some labels, each written as "key" or "key=value".
func Labeled(labels ...string) client.Filters { return client.Filters{}.Add("label", labels...) }

// OfStack selects what belongs to a stack.
func OfStack(stack string) client.Filters { return Labeled(topology.StackLabel(stack)) }

// Containers lists the containers that a filter selects, running or not. A nil filter selects all.
func (c *Client) Containers(ctx context.Context, filter client.Filters) ([]container.Summary, error) {
	list, err := c.ContainerList(ctx, client.ContainerListOptions{All: true, Filters: filter})
	return list.Items, err
}

// Running lists the running containers that a filter selects.
func (c *Client) Running(ctx context.Context, filter client.Filters) ([]container.Summary, error) {
	list, err := c.ContainerList(ctx, client.ContainerListOptions{Filters: filter})
	return list.Items, err
}

// Volumes lists the volumes that a filter selects.
func (c *Client) Volumes(ctx context.Context, filter client.Filters) ([]volume.Volume, error) {
	list, err := c.VolumeList(ctx, client.VolumeListOptions{Filters: filter})
	return list.Items, err
}

// Networks lists the networks that a filter selects.
func (c *Client) Networks(ctx context.Context, filter client.Filters) ([]network.Summary, error) {
	list, err := c.NetworkList(ctx, client.NetworkListOptions{Filters: filter})
	return list.Items, err
}

// RemoveVolume removes a volume that no container uses, if there is one. What is in it is lost.
func (c *Client) RemoveVolume(ctx context.Context, name string) error {
	_, err := c.VolumeRemove(ctx, name, client.VolumeRemoveOptions{Force: true})
	return err
}

// RemoveNetwork removes a network that no container uses.
func (c *Client) RemoveNetwork(ctx context.Context, name string) error {
	_, err := c.NetworkRemove(ctx, name, client.NetworkRemoveOptions{})
	return err
}

// RemoveStack removes everything with a stack's label: containers, volumes and networks. What is in the
// volumes is lost.
func (c *Client) RemoveStack(ctx context.Context, stack string) error {
	containers, err := c.Containers(ctx, OfStack(stack))
	if err != nil {
		return fmt.Errorf("find what stack %s has on the engine: %w", stack, err)
	}
	problems := []error{parallel.Each(containers, func(s container.Summary) error {
		return c.Remove(ctx, s.ID)
	})}
	volumes, err := c.Volumes(ctx, OfStack(stack))
	problems = append(problems, err)
	for _, v := range volumes {
		problems = append(problems, c.RemoveVolume(ctx, v.Name))
	}
	networks, err := c.Networks(ctx, OfStack(stack))
	problems = append(problems, err)
	for _, n := range networks {
		problems = append(problems, c.RemoveNetwork(ctx, n.ID))
	}
	if err := errors.Join(problems...); err != nil {
		return fmt.Errorf("remove what stack %s has on the engine: %w", stack, err)
	}
	return nil
}

// HasVolume reports whether the engine has a volume of a name.
func (c *Client) HasVolume(ctx context.Context, name string) (bool, error) {
	found, err := c.Volumes(ctx, client.Filters{}.Add("name", "^"+name+"$"))
	return len(found) > 0, err
}
