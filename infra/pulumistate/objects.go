package pulumistate

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"

	"warren/internal/engine"
	"warren/topology"
)

// DockerObject is a container, volume or network on an engine.
type DockerObject struct {
	Host topology.Host
	// ResourceType and ID are the type and the ID that the object has in a state. Name is its name in Docker.
	ResourceType, ID, Name string
	labels                 map[string]string
	// properties describes the object as the Docker provider does.
	properties map[string]any
}

// FindUntrackedOn returns the objects of a stack's owner that are on a host, but not in the state.
func (st State) FindUntrackedOn(
	ctx context.Context, stack string, host topology.Host, owner string,
) (objects []DockerObject, err error) {
	docker, err := engine.Connect(host)
	if err != nil {
		return nil, err
	}
	defer docker.Close()
	filter := engine.Labeled(topology.StackLabel(stack), topology.LabelOwner+"="+owner)
	known := map[string]bool{}
	for _, r := range st.Resources() {
		// Pulumi has already deleted such a volume. If it exists, a killed run has created its replacement.
		isDeleted := r.Text("type") == VolumeType && r["pendingReplacement"] == true
		if r.Host() == host.Name && !isDeleted {
			known[r.Text("id")] = true
		}
	}
	add := func(resourceType, id, name string, labels map[string]string, properties map[string]any) {
		if known[id] {
			return
		}
		known[id] = true
		properties["name"] = name
		properties["labels"] = labelProperty(labels)
		objects = append(objects, DockerObject{host, resourceType, id, name, labels, properties})
	}

	networks, err := docker.Networks(ctx, filter)
	if err != nil {
		return nil, err
	}
	for _, n := range networks {
		if st.HasOtherNetwork(host.Name, n.Name, n.ID) {
			return nil, nil
		}
		add(NetworkType, n.ID, n.Name, n.Labels, map[string]any{"driver": n.Driver, "ipamDriver": n.IPAM.Driver})
	}

	volumes, err := docker.Volumes(ctx, filter)
	if err != nil {
		return nil, err
	}
	for _, v := range volumes {
		add(VolumeType, v.Name, v.Name, v.Labels, map[string]any{"driver": v.Driver, "mountpoint": v.Mountpoint})
	}

	containers, err := docker.Containers(ctx, filter)
	if err != nil {
		return nil, err
	}
	for _, c := range containers {
		// Only the containers that Pulumi has created have this label.
		if known[c.ID] || c.Labels[topology.LabelInputs] == "" {
			continue
		}
		details, err := docker.Inspect(ctx, c.ID)
		if err != nil {
			return nil, err
		}
		image, err := docker.ImageInspect(ctx, details.Image)
		if err != nil {
			return nil, err
		}
		var imageEnv []string
		if image.Config != nil {
			imageEnv = image.Config.Env
		}
		name := strings.TrimPrefix(details.Name, "/")
		add(ContainerType, c.ID, name, c.Labels, containerProperties(details, imageEnv))
		if c.Labels[topology.LabelRole] == topology.RoleNode {
			// A data volume that the operator has created has no labels, so it was not listed above.
			volume := name + topology.VolumeSuffix
			add(VolumeType, volume, volume, c.Labels, map[string]any{})
		}
	}
	return objects, nil
}

// HasOtherNetwork reports whether the state knows the named network of a host only under another ID. Either
// the state is older than the network, or the engine runs a restored copy of the cluster, which has the same
// owner as the original. Only the operator can tell which is the case.
func (st State) HasOtherNetwork(host, name, id string) bool {
	var ids []string
	for _, r := range st.OfType(NetworkType) {
		if r.Host() == host && r.Object("inputs").Text("name") == name {
			ids = append(ids, r.Text("id"))
		}
	}
	return len(ids) > 0 && !slices.Contains(ids, id)
}

// labelProperty returns Warren's labels in the provider's format. Images and engines add others.
func labelProperty(labels map[string]string) []any {
	list := []any{}
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if strings.HasPrefix(key, "warren.") {
			list = append(list, map[string]any{"label": key, "value": labels[key]})
		}
	}
	return list
}

// containerProperties returns the properties of a container that the provider compares, apart from its name
// and labels, and those that control its deletion. Package component tells the provider to ignore all other
// properties, and puts their digests in a label. imageEnv is the environment of the container's image.
func containerProperties(c container.InspectResponse, imageEnv []string) map[string]any {
	envs := []any{}
	for _, variable := range c.Config.Env {
		if !slices.Contains(imageEnv, variable) {
			envs = append(envs, variable)
		}
	}
	volumes := []any{}
	for _, bind := range c.HostConfig.Binds {
		source, rest, _ := strings.Cut(bind, ":")
		target, _, _ := strings.Cut(rest, ":")
		sourceKey := "volumeName"
		if path.IsAbs(source) {
			sourceKey = "hostPath"
		}
		volumes = append(volumes, map[string]any{sourceKey: source, "containerPath": target})
	}
	networks := []any{}
	network := (&topology.Cluster{Stack: c.Config.Labels[topology.LabelStack]}).NetworkName()
	if _, isAttached := c.NetworkSettings.Networks[network]; isAttached {
		networks = append(networks, map[string]any{"name": network, "aliases": []any{c.Config.Hostname}})
	}
	return map[string]any{
		"image": c.Config.Image, "envs": envs, "volumes": volumes, "networksAdvanced": networks,
		"memory": c.HostConfig.Memory >> 20, "memorySwap": c.HostConfig.MemorySwap >> 20,
		"cpuShares": c.HostConfig.CPUShares, "restart": string(c.HostConfig.RestartPolicy.Name),
		"networkMode": string(c.HostConfig.NetworkMode), "start": false, "attach": true, "mustRun": false,
		"removeVolumes": true,
	}
}
