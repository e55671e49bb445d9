package component

import (
	"slices"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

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
	// template is the container from which temporary nodes are copied. It is nil if the host has no node.
	template *docker.Container
	// image is the ID of the RabbitMQ image.
	image pulumi.StringInput
}

// declareHosts declares the provider, network, RabbitMQ image and node template of each host. The result is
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
		h.template, err = h.newTemplate(ctx, d.name(withHostSuffix(topology.TemplateHost, host)))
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
	if unreachable && !host.UsesSSH() {
		host = topology.Host{Engine: topology.UnreachableEngine}
	}
	// The provider is also started for an unreachable host, where its daemon check would fail.
	providerArgs := &docker.ProviderArgs{
		Host: pulumi.String(host.Engine), DisableDockerDaemonCheck: pulumi.Bool(true),
	}
	if path, isSet := host.ProviderCertPath(); isSet {
		providerArgs.CertPath = pulumi.String(path)
	}
	if len(host.SSHOptions) > 0 {
		providerArgs.SshOpts = pulumi.ToStringArray(host.SSHOptions)
	}
	return docker.NewProvider(ctx, name, providerArgs, opts...)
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
