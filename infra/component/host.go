package component

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi/internals"

	"warren/internal/engine"
	"warren/topology"
)

// dockerHost is a place where the cluster's containers run. It is either one of the cluster's hosts, or the
// only engine of a cluster without hosts. Each dockerHost has its own Docker network, on which its
// containers find each other.
type dockerHost struct {
	*deployment
	// resourceOpts and componentOpts are the options for the host's resources and components. While the host
	// is unreachable, they make Pulumi leave the resources unchanged.
	resourceOpts, componentOpts []pulumi.ResourceOption
	// network is the stack's Docker network on this host.
	network *docker.Network
	// host is the name of the host, and engine is its client. unreachable is true if the engine does not
	// respond.
	host        string
	engine      *engine.Client
	unreachable bool
	// trial is the container of the trial node, which boots new settings before the real nodes get them. It is
	// nil if the host has no node.
	trial *docker.Container
	// image is the ID of the RabbitMQ image.
	image pulumi.StringInput
}

// declareHosts declares the provider, network, RabbitMQ image and trial node of each host. The result is
// keyed by host name.
func (d *deployment) declareHosts(ctx *pulumi.Context) (hosts map[string]*dockerHost, err error) {
	hosts = map[string]*dockerHost{}
	for _, host := range d.Topology.HostNames() {
		opts := ignoreChangesIf(d.Live.IsUnreachable(host), []pulumi.ResourceOption{pulumi.Parent(d.cluster)})
		h := &dockerHost{
			deployment: d, resourceOpts: slices.Clone(opts), componentOpts: slices.Clone(opts),
			host: host, engine: d.Engines.On(host), unreachable: d.Live.IsUnreachable(host),
		}
		hosts[host] = h
		if host != "" { // In a cluster without hosts, the only host name is empty.
			provider, err := newProvider(ctx, d.name(topology.EngineResource(host)), d.Topology.Host(host),
				h.unreachable, pulumi.Parent(d.cluster))
			if err != nil {
				return nil, err
			}
			h.resourceOpts = append(h.resourceOpts, pulumi.Provider(provider))
			h.componentOpts = append(h.componentOpts, pulumi.Providers(provider))
		}
		h.network, err = h.newNetwork(ctx, d.name(withHostSuffix("network", host)))
		if err != nil {
			return nil, err
		}
		if host == "" {
			if err := d.checkEngine(ctx, h.network); err != nil {
				return nil, err
			}
		}
		imageName := d.nodeImageName(host)
		h.image, err = h.newImage(ctx, imageName, d.Topology.Image, topology.RoleNode, h.resourceOpts...)
		if err != nil {
			return nil, err
		}
		h.trial, err = h.newTrial(ctx, d.name(withHostSuffix(topology.TrialHost, host)))
		if err != nil {
			return nil, err
		}
	}
	return hosts, nil
}

// withHostSuffix returns the name for a part of the cluster that exists once on every host.
func withHostSuffix(part, host string) string {
	if host == "" {
		return part
	}
	return part + "-" + host
}

// newProvider declares the Docker provider of a host.
func newProvider(
	ctx *pulumi.Context, name string, host topology.Host, unreachable bool, opts ...pulumi.ResourceOption,
) (*docker.Provider, error) {
	// The provider pings its engine unless the address is an ssh:// address, and fails if there is no
	// response. Give it a placeholder ssh:// address that cannot be resolved.
	if unreachable && !strings.HasPrefix(host.Engine, "ssh://") {
		host = topology.Host{Engine: topology.UnreachableEngine}
	}
	// The provider is also started for an unreachable host, where its daemon check would fail.
	providerArgs := &docker.ProviderArgs{
		Host: pulumi.String(host.Engine), DisableDockerDaemonCheck: pulumi.Bool(true),
	}
	if host.CertPath != "" {
		providerArgs.CertPath = pulumi.String(host.CertPath)
	}
	if len(host.SSHOptions) > 0 {
		providerArgs.SshOpts = pulumi.ToStringArray(host.SSHOptions)
	}
	return docker.NewProvider(ctx, name, providerArgs, opts...)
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

// ignoreChanges is a resource option that leaves a resource, or all resources in a component, as they are
// in the state. Pulumi does not call the provider for an unchanged resource, so the engine does not have to
// be reachable.
var ignoreChanges = pulumi.Transformations([]pulumi.ResourceTransformation{
	func(args *pulumi.ResourceTransformationArgs) *pulumi.ResourceTransformationResult {
		return &pulumi.ResourceTransformationResult{
			Props: args.Props, Opts: append(args.Opts, pulumi.IgnoreChanges([]string{"*"})),
		}
	},
})

// ignoreChangesIf returns opts with ignoreChanges added if unreachable is true.
func ignoreChangesIf(unreachable bool, opts []pulumi.ResourceOption) []pulumi.ResourceOption {
	if !unreachable {
		return opts
	}
	return append(slices.Clone(opts), ignoreChanges)
}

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

// newVolume declares a volume of the stack.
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

// ignoreNetworkDefaults prevents Pulumi from replacing a network because of the defaults that an engine
// adds to it, such as IPv6.
var ignoreNetworkDefaults = pulumi.IgnoreChanges([]string{"ipv6", "ipamConfigs", "ipamOptions", "options"})

// ignoreLabels is the option for a network or volume that already exists. Docker cannot change labels, so
// any difference would replace the network with all its containers, or the volume with its data.
var ignoreLabels = pulumi.IgnoreChanges([]string{"labels"})
