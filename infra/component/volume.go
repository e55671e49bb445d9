package component

import (
	"fmt"
	"slices"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/internal/datadir"
	"warren/topology"
)

// newVolume declares a volume of the stack, such as the volume with a node's data.
func (h *dockerHost) newVolume(
	ctx *pulumi.Context, resourceName, name, role string, extra labels, opts ...pulumi.ResourceOption,
) (*docker.Volume, error) {
	renewal := h.Live.VolumeRenewal(h.host, name)
	noReplace, err := preventReplacement(ctx, resourceName, "the volume "+name, h.Live.InUse(h.host, name),
		h.Live.KeepsDataIn(h.Topology, name))
	if err != nil {
		return nil, err
	}
	// The ID of a volume is its name, so a lost volume has the same ID as its replacement. Pulumi must
	// therefore delete the lost volume before it creates the replacement. That also removes the containers
	// that used the volume from the state.
	renewalOption := pulumi.DeleteBeforeReplace(true)
	if renewal == "" {
		renewalOption = ignoreLabels
	}
	var array docker.VolumeLabelArray
	for key, value := range h.resourceLabels(role, renewal, extra) {
		array = append(array, docker.VolumeLabelArgs{Label: key, Value: value})
	}
	return docker.NewVolume(ctx, resourceName, &docker.VolumeArgs{Name: pulumi.String(name), Labels: array},
		append(slices.Clip(opts), renewalOption, noReplace, pulumi.DependsOn(h.stashes))...)
}

// ignoreLabels is the option for a network or volume that already exists. Docker cannot change labels, so
// any difference would replace the network with all its containers, or the volume with its data.
var ignoreLabels = pulumi.IgnoreChanges([]string{"labels"})

// dataMounts returns the mounts for a node's volume and, if it has one, its data directory.
func dataMounts(volume *docker.Volume, directory string) docker.ContainerVolumeArray {
	if directory == "" {
		return docker.ContainerVolumeArray{
			docker.ContainerVolumeArgs{VolumeName: volume.Name, ContainerPath: pulumi.String(topology.DataPath)},
		}
	}
	// Mounting the directory by its HostPath lets the container start even if the disk that holds the
	// directory is not mounted on the host. The agent then exits, and the engine keeps restarting the
	// container until the disk is back. The engine would not retry a container that failed to start.
	return docker.ContainerVolumeArray{
		docker.ContainerVolumeArgs{
			HostPath: pulumi.String(directory), ContainerPath: pulumi.String(topology.DataPath),
		},
		docker.ContainerVolumeArgs{VolumeName: volume.Name, ContainerPath: pulumi.String(topology.NodeVolumePath)},
	}
}

// placeData creates the node's data directory, or moves its data, while the node has no container.
func (a nodeArgs) placeData(ctx *pulumi.Context, n *Node) error {
	request, needed := a.Live.DataRequest(a.Topology, a.node)
	if !needed || ctx.DryRun() {
		return nil
	}
	host := datadir.Host{Docker: a.engine, Image: a.Topology.Image, Owner: a.Owner}
	err := host.Place(ctx.Context(), request, func(text string) {
		_ = ctx.Log.Info(text, &pulumi.LogArgs{Resource: n}) // A logging error must not fail the deployment.
	})
	if err != nil {
		return fmt.Errorf("%s is stopped, and no data was lost: %w. Fix the cause or restore the old "+
			"dataDirectory, and deploy again", a.node.Name, err)
	}
	return nil
}
