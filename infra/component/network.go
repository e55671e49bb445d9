package component

import (
	"fmt"
	"maps"
	"slices"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi/internals"

	"warren/topology"
)

// newNetwork declares the stack's bridge network on the host. Containers find each other by host name
// through the engine's DNS server, which is only available on user-defined networks.
func (h *dockerHost) newNetwork(ctx *pulumi.Context, name string) (*docker.Network, error) {
	cluster := h.Topology
	renewal := h.Live.NetworkRenewal(h.host, cluster.NetworkName())
	noReplace, err := preventReplacement(ctx, name, "the network "+cluster.NetworkName(),
		h.Live.InUse(h.host, cluster.NetworkName()), false)
	if err != nil {
		return nil, err
	}
	// A stash is a Pulumi resource that stores a value in the state, such as the stack's owner or its secrets.
	// Depending on the stashes makes Pulumi delete them last, so that an interrupted destroy can be resumed.
	opts := append(slices.Clip(h.resourceOpts), noReplace, pulumi.DependsOn(h.stashes), ignoreNetworkDefaults)
	// renewal is a new label value that forces Pulumi to replace a lost network. The new network has a
	// different ID, so Pulumi can delete the old network afterwards. If the network is not lost, renewal is
	// empty and the labels are ignored.
	if renewal == "" {
		opts = append(opts, ignoreLabels)
	}
	var array docker.NetworkLabelArray
	for key, value := range h.resourceLabels("", renewal, nil) {
		array = append(array, docker.NetworkLabelArgs{Label: key, Value: value})
	}
	return docker.NewNetwork(ctx, name, &docker.NetworkArgs{
		Name:   pulumi.String(cluster.NetworkName()),
		Driver: pulumi.String("bridge"),
		Labels: array,
	}, opts...)
}

// checkEngine waits until Pulumi has created the network of a cluster without hosts, and verifies that the
// network is on the engine that Warren inspected. No other Docker object is declared before this check.
func (d *deployment) checkEngine(ctx *pulumi.Context, network *docker.Network) error {
	id, err := internals.UnsafeAwaitOutput(ctx.Context(), network.ID())
	if err != nil {
		return fmt.Errorf("waiting for the network of cluster %s: %w", d.Topology.Stack, err)
	}
	// The ID is unknown in a preview that would create the network.
	if !id.Known {
		return nil
	}
	return d.Live.CheckEngine(ctx.Context(), d.Engines[0], d.Topology, string(id.Value.(pulumi.ID)))
}

// ignoreNetworkDefaults prevents Pulumi from replacing a network because of the defaults that an engine
// adds to it, such as IPv6.
var ignoreNetworkDefaults = pulumi.IgnoreChanges([]string{"ipv6", "ipamConfigs", "ipamOptions", "options"})

// attachToNetwork attaches a container to the stack's network under the given host name.
func attachToNetwork(network pulumi.StringInput, alias string) docker.ContainerNetworksAdvancedArray {
	return docker.ContainerNetworksAdvancedArray{docker.ContainerNetworksAdvancedArgs{
		Name:    network,
		Aliases: pulumi.ToStringArray([]string{alias}),
	}}
}

// publishPort publishes a container port on the host's address, or on the stack's bind address.
func publishPort(
	cluster *topology.Cluster, host string, containerPort, hostPort int,
) docker.ContainerPortArgs {
	return docker.ContainerPortArgs{
		Internal: pulumi.Int(containerPort),
		External: pulumi.Int(hostPort),
		Ip:       pulumi.String(cluster.PublishAddress(host)),
	}
}

// publishPorts publishes several ports of a container.
func publishPorts(
	cluster *topology.Cluster, host string, ports []topology.PublishedPort,
) docker.ContainerPortArray {
	var array docker.ContainerPortArray
	for _, p := range ports {
		array = append(array, publishPort(cluster, host, p.ContainerPort, p.HostPort))
	}
	return array
}

// extraHosts returns the /etc/hosts entries with which a container resolves the names of containers on
// other hosts.
func extraHosts(cluster *topology.Cluster, host string) docker.ContainerHostArrayInput {
	addressByName := cluster.RemoteNodeAddresses(host)
	if len(addressByName) == 0 {
		return nil
	}
	var array docker.ContainerHostArray
	for _, name := range slices.Sorted(maps.Keys(addressByName)) {
		array = append(array,
			docker.ContainerHostArgs{Host: pulumi.String(name), Ip: pulumi.String(addressByName[name])})
	}
	return array
}

// publishToHosts publishes a node's inter-node ports on the address of its host, so that the other hosts
// can reach them.
func publishToHosts(cluster *topology.Cluster, host string) docker.ContainerPortArray {
	if !cluster.HasHosts() {
		return nil
	}
	var ports docker.ContainerPortArray
	for _, port := range cluster.InterHostPorts() {
		ports = append(ports, publishPort(cluster, host, port, port))
	}
	return ports
}
