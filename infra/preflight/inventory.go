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

// ObjectKey identifies a Docker object by its host and name. Host is empty if the stack runs on a single
// Docker engine.
type ObjectKey struct{ Host, Name string }

// inventory records which volumes, networks and images exist on the engines.
//
// Pulumi's state may list objects that were removed manually or lost with their host. A refresh would
// detect that, but it needs every engine to be reachable. Warren therefore checks for itself, and gives
// each missing object a renewal token. The token is a value that cannot be in the state yet, so Pulumi
// creates the object again.
type inventory struct {
	// objects maps the name of each reachable host to the objects that its engine has listed.
	objects map[string]stackObjects
	// volumes and networks are the sets of the stack's existing volumes and networks.
	volumes, networks map[ObjectKey]bool
	// images maps a host and an image reference to the ID of that image on that host.
	images map[ObjectKey]string
	// renewalToken is this deployment's token. It is a number that is higher than that of any earlier
	// deployment.
	renewalToken string
}

func newInventory(now time.Time) inventory {
	return inventory{
		volumes: map[ObjectKey]bool{}, networks: map[ObjectKey]bool{}, images: map[ObjectKey]string{},
		objects: map[string]stackObjects{}, renewalToken: fmt.Sprint(now.Unix()),
	}
}

// stackObjects contains the Docker objects that a stack has on one engine.
type stackObjects struct {
	containers []container.Summary
	volumes    []volume.Volume
	networks   []network.Summary
	images     map[string]string
}

// listObjects lists a stack's objects on an engine, and looks up the IDs of the given images.
func listObjects(
	ctx context.Context, docker *engine.Client, stack string, images ...string,
) (objects stackObjects, err error) {
	filter := engine.OfStack(stack)
	objects.containers, err = docker.Containers(ctx, filter)
	if err != nil {
		return objects, fmt.Errorf("listing the containers of stack %s: %w", stack, err)
	}
	objects.volumes, err = docker.Volumes(ctx, filter)
	if err != nil {
		return objects, fmt.Errorf("listing the volumes of stack %s: %w", stack, err)
	}
	objects.networks, err = docker.Networks(ctx, filter)
	if err != nil {
		return objects, fmt.Errorf("listing the networks of stack %s: %w", stack, err)
	}
	objects.images = map[string]string{}
	for _, reference := range images {
		// An image that cannot be inspected is reported by other checks.
		if image, err := docker.ImageInspect(ctx, reference); err == nil {
			objects.images[reference] = image.ID
		}
	}
	return objects, nil
}

// addObjects records the objects that were found on a host.
func (s *LiveState) addObjects(host string, objects stackObjects) {
	s.objects[host] = objects
	for _, c := range objects.containers {
		s.Containers[ObjectKey{host, containerName(c)}] = parseContainer(c)
		s.resources = append(s.resources, resource{"container " + containerName(c), c.Labels})
	}
	for _, v := range objects.volumes {
		s.volumes[ObjectKey{host, v.Name}] = true
		s.resources = append(s.resources, resource{"volume " + v.Name, v.Labels})
	}
	for _, n := range objects.networks {
		s.networks[ObjectKey{host, n.Name}] = true
		s.resources = append(s.resources, resource{"network " + n.Name, n.Labels})
	}
	for reference, id := range objects.images {
		s.images[ObjectKey{host, reference}] = id
	}
}

// OnHost returns a phrase such as " on host h1" for use in messages. It returns an empty string if the name
// is empty.
func OnHost(name string) string {
	if name == "" {
		return ""
	}
	return " on host " + name
}

// ImageID returns the ID of an image on a host, or an empty string if the host does not have the image.
func (s *LiveState) ImageID(host, reference string) string {
	return s.images[ObjectKey{host, reference}]
}

// ImageOfRole finds a container with the given role, and returns its host and the ID of its image. It
// prefers a container on the given host. The ID is empty if no host has such a container.
func (s *LiveState) ImageOfRole(role, host string) (imageHost, id string) {
	byName := func(a, b ObjectKey) int { return cmp.Compare(a.Name, b.Name) }
	for _, key := range slices.SortedFunc(maps.Keys(s.Containers), byName) {
		if c := s.Containers[key]; c.Role == role && (id == "" || key.Host == host) {
			imageHost = key.Host
			id = c.Image
		}
	}
	return imageHost, id
}

// InUse reports whether a container from the last deployment uses the named network or volume on a host.
func (s *LiveState) InUse(host, name string) bool {
	for key, c := range s.Containers {
		if key.Host == host && (s.networks[ObjectKey{host, name}] || slices.Contains(c.Volumes, name)) {
			return s.Last.Deployed
		}
	}
	return false
}

// KeepsDataIn reports whether the named volume is the existing data volume of a node that stays on its host.
// The volume of a node that moves has to be replaced, even if an earlier attempt has created the new volume.
func (s *LiveState) KeepsDataIn(cluster *topology.Cluster, name string) bool {
	return slices.ContainsFunc(cluster.Nodes, func(n topology.Node) bool {
		_, moves := s.MovesFrom(n)
		stays := !moves && cmp.Or(s.Last.NodeHosts[n.Name], n.Host) == n.Host
		return stays && cluster.VolumeName(n) == name && s.volumes[ObjectKey{n.Host, name}]
	})
}

// VolumeRenewal returns the renewal token for a volume. It is empty if the volume exists or was never
// created.
func (s *LiveState) VolumeRenewal(host, name string) string {
	return s.renewalTokenFor(host, s.volumes[ObjectKey{host, name}])
}

// NetworkRenewal is like VolumeRenewal for a network.
func (s *LiveState) NetworkRenewal(host, name string) string {
	return s.renewalTokenFor(host, s.networks[ObjectKey{host, name}])
}

// ImageRenewal is like VolumeRenewal for an image.
func (s *LiveState) ImageRenewal(host, reference string) string {
	_, exists := s.images[ObjectKey{host, reference}]
	return s.renewalTokenFor(host, exists)
}

// renewalTokenFor returns the renewal token for an object on a host, or an empty string if the object must
// not be recreated. As long as the stack has never been deployed completely, the state is either empty or
// contains what an interrupted deployment created. In that case, missing objects are renewed only if the
// operator has confirmed that the cluster is lost.
func (s *LiveState) renewalTokenFor(host string, exists bool) string {
	if exists || s.IsUnreachable(host) || !s.Last.Deployed && !s.lossConfirmed {
		return ""
	}
	return s.renewalToken
}
