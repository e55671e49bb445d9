package component

import (
	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/preflight"
	"warren/topology"
)

// newVolume declares a volume of the stack on a host, with pairs of further labels.
func newVolume(
	ctx *pulumi.Context, resourceName, name, host, stack string, owner pulumi.StringInput, found *preflight.LiveState,
	role string, further []string, opts ...pulumi.ResourceOption,
) (*docker.Volume, error) {
	renewal := found.VolumeRenewal(host, name)
	keep, err := Irreplaceable(ctx, resourceName, "the volume "+name, found.InUse(host, name))
	if err != nil {
		return nil, err
	}
	// A volume that is lost has the same ID as its successor, its name. So it is deleted first, and with it what
	// the state knows of the containers that had it.
	renew := pulumi.DeleteBeforeReplace(true)
	if renewal == "" {
		renew = ignoreLabels
	}
	var array docker.VolumeLabelArray
	for _, pair := range renewable(renewal, labels(stack, owner, role, further)...) {
		array = append(array, docker.VolumeLabelArgs{Label: pair.key, Value: pair.value})
	}
	return docker.NewVolume(ctx, resourceName, &docker.VolumeArgs{Name: pulumi.String(name), Labels: array},
		append(opts[:len(opts):len(opts)], renew, keep)...)
}

// renewable adds a generation to the labels of a network or a volume. If it is lost, it gets another
// generation, and Pulumi creates it again.
func renewable(renewal string, pairs ...label) []label {
	if renewal == "" {
		return pairs
	}
	return append(pairs, label{pulumi.String(topology.LabelGeneration), pulumi.String(renewal)})
}

// ignoreLabels is the option of a network or a volume that exists. Docker can't change labels, so a
// difference would replace the network with everything in it, or the volume with its data.
var ignoreLabels = pulumi.IgnoreChanges([]string{"labels"})
