package component

import (
	"fmt"
	"slices"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi/internals"

	"warren/topology"
)

// newNetwork declares the bridge network of a stack on a host. Its members find each other by host name
// through the engine's DNS, which only user-defined networks have.
func (at *place) newNetwork(ctx *pulumi.Context, name string, args *ClusterArgs) (*docker.Network, error) {
	cluster := args.Topology
	renewal := args.Found.NetworkRenewal(at.host, cluster.NetworkName(), at.owner)
	keep, err := Irreplaceable(ctx, name, "the network "+cluster.NetworkName(),
		args.Found.InUse(at.host, cluster.NetworkName()))
	if err != nil {
		return nil, err
	}
	opts := append(slices.Clip(at.resource), keep)
	if renewal == "" { // one that is lost has another ID than its successor, and is deleted later
		opts = append(opts, ignoreLabels)
	}
	var array docker.NetworkLabelArray
	for _, pair := range renewable(renewal,
		label{pulumi.String(topology.LabelStack), pulumi.String(cluster.Stack)},
		label{pulumi.String(topology.LabelOwner), args.Owner}) {
		array = append(array, docker.NetworkLabelArgs{Label: pair.key, Value: pair.value})
	}
	return docker.NewNetwork(ctx, name, &docker.NetworkArgs{
		Name:   pulumi.String(cluster.NetworkName()),
		Driver: pulumi.String("bridge"),
		Labels: array,
	}, opts...)
}

// checkEngine waits until Pulumi has the network of a cluster on one engine, and makes sure that this is the
// engine that was looked at. Nothing else is declared before.
func (a *ClusterArgs) checkEngine(ctx *pulumi.Context, network *docker.Network) error {
	id, err := internals.UnsafeAwaitOutput(ctx.Context(), network.ID())
	if err != nil {
		return fmt.Errorf("the network of cluster %s: %w", a.Topology.Stack, err)
	}
	if !id.Known { // in a preview that would make it
		return nil
	}
	return a.Found.CheckEngine(ctx.Context(), a.Engine[0], a.Topology, string(id.Value.(pulumi.ID)))
}
