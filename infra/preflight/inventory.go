package preflight

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/volume"

	"warren/internal/engine"
	"warren/topology"
)

// Place names something on the engine of a host. Without hosts, the host's name is empty.
type Place struct{ Host, Name string }

// inventory is what exists on the engines. Pulumi's state may list things that were removed by hand or lost
// with their host. A refresh would find that, but needs every engine. So the program looks by itself, and
// gives what is missing a renewal: a value that can't be in the state yet, so that Pulumi creates the thing
// again.
type inventory struct {
	volumes, networks map[Place]bool
	// images are the IDs of images, by reference.
	images map[Place]string
	// fresh is the next renewal, a number higher than that of any earlier deployment.
	fresh string
}

func newInventory(now time.Time) inventory {
	return inventory{
		volumes: map[Place]bool{}, networks: map[Place]bool{}, images: map[Place]string{},
		fresh: fmt.Sprint(now.Unix()),
	}
}

// listing is what one engine has of a stack.
type listing struct {
	containers []container.Summary
	volumes    []volume.Volume
	networks   []network.Summary
	images     map[string]string
}

// list lists what an engine has of a stack, and which of some images it has.
func list(
	ctx context.Context, docker *engine.Client, stack string, images ...string,
) (of listing, err error) {
	ours := engine.OfStack(stack)
	of.containers, err = docker.Containers(ctx, ours)
	if err != nil {
		return of, fmt.Errorf("list the containers of stack %s: %w", stack, err)
	}
	volumes, err := docker.Volumes(ctx, ours)
	if err != nil {
		return of, fmt.Errorf("list the volumes of stack %s: %w", stack, err)
	}
	of.volumes = volumes
	if of.networks, err = docker.Networks(ctx, ours); err != nil {
		return of, fmt.Errorf("list the networks of stack %s: %w", stack, err)
	}
	of.images = map[string]string{}
	for _, reference := range images {
		// What can't be looked up is for preflight to tell.
		if image, err := docker.ImageInspect(ctx, reference); err == nil {
			of.images[reference] = image.ID
		}
	}
	return of, nil
}

// add adds what the engine of a host has.
func (s *LiveState) add(host string, of listing) {
	for _, c := range of.containers {
		s.Containers[Place{host, nameOf(c)}] = containerOf(c)
		s.resources = append(s.resources, resource{"container " + nameOf(c), c.Labels})
	}
	for _, v := range of.volumes {
		s.volumes[Place{host, v.Name}] = true
		s.resources = append(s.resources, resource{"volume " + v.Name, v.Labels})
	}
	for _, n := range of.networks {
		s.networks[Place{host, n.Name}] = true
		s.resources = append(s.resources, resource{"network " + n.Name, n.Labels})
	}
	for reference, id := range of.images {
		s.images[Place{host, reference}] = id
	}
}

// OnHost returns " on host h1", or empty for the only engine.
func OnHost(name string) string {
	if name == "" {
		return ""
	}
	return " on host " + name
}

// Image returns the ID of an image on a host; empty if it is not there.
func (s *LiveState) Image(host, reference string) string {
	return s.images[Place{host, reference}]
}

// ImageOf returns the ID of the image that a container of a role has, and that container's host: the given
// one, if it has such a container. The ID is empty if no host has.
func (s *LiveState) ImageOf(role, host string) (on, id string) {
	byName := func(a, b Place) int { return cmp.Compare(a.Name, b.Name) }
	for _, at := range slices.SortedFunc(maps.Keys(s.Containers), byName) {
		if c := s.Containers[at]; c.Role == role && (id == "" || at.Host == host) {
			on, id = at.Host, c.Image
		}
	}
	return on, id
}

// InUse reports whether the last deployment has left a container on a host that needs the network or the
// volume of a name.
func (s *LiveState) InUse(host, name string) bool {
	for at, c := range s.Containers {
		if at.Host == host && (s.networks[Place{host, name}] || slices.Contains(c.Volumes, name)) {
			return s.Last.Deployed
		}
	}
	return false
}

// VolumeRenewal returns the renewal of a volume: empty if it is there or was never made.
func (s *LiveState) VolumeRenewal(host, name string) string {
	return s.renewal(host, s.volumes[Place{host, name}])
}

// NetworkRenewal returns the renewal of a network, see VolumeRenewal. If the only engine has nothing of the
// state that owner identifies, it may be the wrong one. Then the network is not renewed, so that CheckEngine
// gets the one of the state.
func (s *LiveState) NetworkRenewal(host, name, owner string) string {
	if host == "" && !s.has(owner) && !s.lost {
		return ""
	}
	return s.renewal(host, s.networks[Place{host, name}])
}

// ImageRenewal returns the renewal of an image, see VolumeRenewal.
func (s *LiveState) ImageRenewal(host, reference string) string {
	_, there := s.images[Place{host, reference}]
	return s.renewal(host, there)
}

// renewal returns the renewal of something on a host. A first deployment renews nothing: the state knows
// nothing, or what an interrupted one has made. If that is lost, somebody confirms it.
func (s *LiveState) renewal(host string, there bool) string {
	if there || s.IsUnreachable(host) || !s.Last.Deployed && !s.lost {
		return ""
	}
	return s.fresh
}
