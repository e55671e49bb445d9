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

// dockerHost is where containers of a cluster run: one of its hosts, or the only engine. Each has a network
// of its own, by which those on the same host find each other.
type dockerHost struct {
	*deployment
	// resource and component are the options for existing resources and components. While the host is
	// unreachable, they leave them as they are.
	resource, component []pulumi.ResourceOption
	network             *docker.Network
	// host is the host's name, and engine its engine. unreachable reports that this does not answer.
	host        string
	engine      *engine.Client
	unreachable bool
	// trial is nil if the host has no node.
	trial *docker.Container
	// image is the ID of the RabbitMQ image.
	image pulumi.StringInput
}

// declareHosts declares what the hosts of a cluster have each, by the name of the host.
func (d *deployment) declareHosts(ctx *pulumi.Context) (all map[string]*dockerHost, err error) {
	all = map[string]*dockerHost{}
	for _, host := range d.Topology.HostNames() {
		opts := ignoreChangesIf(d.Found.IsUnreachable(host), []pulumi.ResourceOption{pulumi.Parent(d.cluster)})
		p := &dockerHost{
			deployment: d, resource: slices.Clone(opts), component: slices.Clone(opts),
			host: host, engine: d.Engine.On(host), unreachable: d.Found.IsUnreachable(host),
		}
		all[host] = p
		if host != "" {
			provider, err := newProvider(ctx, d.name(topology.EngineResource(host)), d.Topology.Host(host),
				p.unreachable, pulumi.Parent(d.cluster))
			if err != nil {
				return nil, err
			}
			p.resource = append(p.resource, pulumi.Provider(provider))
			p.component = append(p.component, pulumi.Providers(provider))
		}
		if p.network, err = p.newNetwork(ctx, d.name(onHost("network", host))); err != nil {
			return nil, err
		}
		if host == "" {
			if err := d.checkEngine(ctx, p.network); err != nil {
				return nil, err
			}
		}
		p.image, err = p.newImage(ctx, d.nodeImageName(host), d.Topology.Image, topology.RoleNode, p.resource...)
		if err != nil {
			return nil, err
		}
		if p.trial, err = p.newTrial(ctx, d.name(onHost(topology.TrialHost, host))); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// onHost is the name of a part of the cluster that every host has.
func onHost(part, host string) string {
	if host == "" {
		return part
	}
	return part + "-" + host
}

// newProvider declares the Docker provider of a host.
func newProvider(
	ctx *pulumi.Context, name string, host topology.Host, unreachable bool, opts ...pulumi.ResourceOption,
) (*docker.Provider, error) {
	if unreachable && !strings.HasPrefix(host.Engine, "ssh://") {
		host = topology.Host{Engine: topology.UnreachableEngine}
	}
	// The provider is started for an unreachable host, too, and would fail if it looked for the engine then.
	provider := &docker.ProviderArgs{
		Host: pulumi.String(host.Engine), DisableDockerDaemonCheck: pulumi.Bool(true),
	}
	if host.CertPath != "" {
		provider.CertPath = pulumi.String(host.CertPath)
	}
	if len(host.SSHOptions) > 0 {
		provider.SshOpts = pulumi.ToStringArray(host.SSHOptions)
	}
	return docker.NewProvider(ctx, name, provider, opts...)
}

// foreignNames are the names that a container on a host must be told, because they are on other hosts.
func foreignNames(cluster *topology.Cluster, host string) docker.ContainerHostArrayInput {
	names := cluster.ForeignNames(host)
	if len(names) == 0 {
		return nil
	}
	var array docker.ContainerHostArray
	for _, name := range slices.Sorted(maps.Keys(names)) {
		array = append(array, docker.ContainerHostArgs{Host: pulumi.String(name), Ip: pulumi.String(names[name])})
	}
	return array
}

// publishToHosts makes the ports of a node's container that its peers use reachable for the other hosts, at
// the address of its own.
func publishToHosts(cluster *topology.Cluster, host string) docker.ContainerPortArray {
	if !cluster.HasHosts() {
		return nil
	}
	var ports docker.ContainerPortArray
	for _, port := range cluster.HostPorts() {
		ports = append(ports, publish(cluster, host, port, port))
	}
	return ports
}

// ignoreChanges leaves a resource, and everything in a component, as it is in the state. Pulumi does not ask
// a provider about a resource that does not change, so that its engine need not answer.
var ignoreChanges = pulumi.Transformations([]pulumi.ResourceTransformation{
	func(args *pulumi.ResourceTransformationArgs) *pulumi.ResourceTransformationResult {
		return &pulumi.ResourceTransformationResult{
			Props: args.Props, Opts: append(args.Opts, pulumi.IgnoreChanges([]string{"*"})),
		}
	},
})

// ignoreChangesIf adds to the options of a resource that it stays as it is in the state, if its engine is
// unreachable.
func ignoreChangesIf(away bool, opts []pulumi.ResourceOption) []pulumi.ResourceOption {
	if !away {
		return opts
	}
	return append(append([]pulumi.ResourceOption{}, opts...), ignoreChanges)
}

// newNetwork declares the bridge network of a stack on a host. Its members find each other by host name
// through the engine's DNS, which only user-defined networks have.
func (at *dockerHost) newNetwork(ctx *pulumi.Context, name string) (*docker.Network, error) {
	cluster := at.Topology
	renewal := at.Found.NetworkRenewal(at.host, cluster.NetworkName(), at.Owner)
	keep, err := irreplaceable(ctx, name, "the network "+cluster.NetworkName(),
		at.Found.InUse(at.host, cluster.NetworkName()))
	if err != nil {
		return nil, err
	}
	// What the state keeps is deleted last, so that an interrupted destroy can be resumed.
	opts := append(slices.Clip(at.resource), keep, pulumi.DependsOn(at.kept), ignoreNetworkDefaults)
	if renewal == "" { // one that is lost has another ID than its successor, and is deleted later
		opts = append(opts, ignoreLabels)
	}
	var array docker.NetworkLabelArray
	for key, value := range at.labelled("", renewal, nil) {
		array = append(array, docker.NetworkLabelArgs{Label: key, Value: value})
	}
	return docker.NewNetwork(ctx, name, &docker.NetworkArgs{
		Name:   pulumi.String(cluster.NetworkName()),
		Driver: pulumi.String("bridge"),
		Labels: array,
	}, opts...)
}

// checkEngine waits until Pulumi has the network of a cluster on one engine, and makes sure that this is the
// engine that was looked at. Nothing else is declared before.
func (d *deployment) checkEngine(ctx *pulumi.Context, network *docker.Network) error {
	id, err := internals.UnsafeAwaitOutput(ctx.Context(), network.ID())
	if err != nil {
		return fmt.Errorf("the network of cluster %s: %w", d.Topology.Stack, err)
	}
	if !id.Known { // in a preview that would make it
		return nil
	}
	return d.Found.CheckEngine(ctx.Context(), d.Engine[0], d.Topology, string(id.Value.(pulumi.ID)))
}

// newVolume declares a volume of the stack.
func (at *dockerHost) newVolume(
	ctx *pulumi.Context, resourceName, name, role string, others labels, opts ...pulumi.ResourceOption,
) (*docker.Volume, error) {
	renewal := at.Found.VolumeRenewal(at.host, name)
	keep, err := irreplaceable(ctx, resourceName, "the volume "+name, at.Found.InUse(at.host, name))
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
	for key, value := range at.labelled(role, renewal, others) {
		array = append(array, docker.VolumeLabelArgs{Label: key, Value: value})
	}
	return docker.NewVolume(ctx, resourceName, &docker.VolumeArgs{Name: pulumi.String(name), Labels: array},
		append(slices.Clip(opts), renew, keep, pulumi.DependsOn(at.kept))...)
}

// ignoreNetworkDefaults keeps what an engine adds to new networks, such as IPv6, from replacing the network.
var ignoreNetworkDefaults = pulumi.IgnoreChanges([]string{"ipv6", "ipamConfigs", "ipamOptions", "options"})

// ignoreLabels is the option of a network or a volume that exists. Docker can't change labels, so a
// difference would replace the network with everything in it, or the volume with its data.
var ignoreLabels = pulumi.IgnoreChanges([]string{"labels"})
