package component

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi/internals"

	"warren/infra/agentbinary"
	"warren/internal/engine"
	"warren/topology"
)

// place is where containers of a cluster run: one of its hosts, or the only engine. Each has a network of its
// own, by which those on the same host find each other.
type place struct {
	// resource and component are the options for existing resources and components. While the host is away,
	// they leave them as they are.
	resource, component []pulumi.ResourceOption
	network             *docker.Network
	// host is the host's name, and engine its engine. away reports that this does not answer.
	host   string
	engine *engine.Client
	away   bool
	// stack and owner are the labels by which the state's own containers are known.
	stack, owner string
	cookie       pulumi.StringOutput
	*deployment
	// trial is nil if the host has no node.
	trial *docker.Container
	// image is the ID of the RabbitMQ image.
	image pulumi.StringInput
	agent *agentbinary.Binary
}

// deployment is what all hosts share while the program runs.
type deployment struct {
	// waiting ends when the deployment has failed.
	waiting     context.Context
	stopWaiting context.CancelFunc
	// tried runs the only trial, which ends with trialErr.
	tried    sync.Once
	trialErr error
}

// places declares what the hosts of a cluster have each, by the name of the host.
func (c *Cluster) places(
	ctx *pulumi.Context, args *ClusterArgs, name func(part string) string,
) (map[string]*place, error) {
	who, err := internals.UnsafeAwaitOutput(ctx.Context(), args.Owner.ToStringOutput())
	if err != nil {
		return nil, err
	}
	owner, _ := who.Value.(string) // empty in a preview that can't know it yet
	all := map[string]*place{}
	shared := &deployment{}
	shared.waiting, shared.stopWaiting = context.WithCancel(ctx.Context())
	for _, host := range args.Topology.HostNames() {
		opts := ignoreChangesIf(args.Found.IsUnreachable(host), []pulumi.ResourceOption{pulumi.Parent(c)})
		p := &place{
			resource: slices.Clone(opts), component: slices.Clone(opts),
			host: host, engine: args.Engine.On(host), away: args.Found.IsUnreachable(host),
			stack: args.Topology.Stack, owner: owner, cookie: args.Secrets.cookie(),
			deployment: shared,
		}
		all[host] = p
		if host != "" {
			provider, err := newProvider(ctx, name(topology.EngineResource(host)), args.Topology.Host(host),
				pulumi.Parent(c))
			if err != nil {
				return nil, err
			}
			p.resource = append(p.resource, pulumi.Provider(provider))
			p.component = append(p.component, pulumi.Providers(provider))
		}
		if p.network, err = p.newNetwork(ctx, name(onHost("network", host)), args); err != nil {
			return nil, err
		}
		if host == "" {
			if err := args.checkEngine(ctx, p.network); err != nil {
				return nil, err
			}
		}
		p.image, err = p.newImage(ctx, name(onHost("rabbitmq-image", host)), args.Topology.Image, topology.RoleNode,
			args, p.resource...)
		if err != nil {
			return nil, err
		}
		p.agent, err = agentbinary.GivenOrBuilt(ctx.Context(), ".", p.engine, args.Agents[host])
		if err != nil {
			return nil, err
		}
		if p.trial, err = newTrial(ctx, name(onHost(topology.TrialHost, host)), args, p); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// checkHosts returns an error if Engine does not stand for the hosts of the topology. What is there would not
// be found on its host, and all volumes would be replaced.
func (a *ClusterArgs) checkHosts() error {
	known := slices.Clone(a.Found.Unreachable)
	for _, h := range a.Engine {
		known = append(known, h.Host)
	}
	sorted := func(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
	if slices.Equal(sorted(known), sorted(a.Topology.HostNames())) {
		return nil
	}
	return errors.New("the Engine of ClusterArgs does not stand for the hosts of the topology: leave it out, " +
		"or set it to what component.Connect returns for this topology")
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
	ctx *pulumi.Context, name string, host topology.Host, opts ...pulumi.ResourceOption,
) (*docker.Provider, error) {
	// The provider is started for a host that is away, too, and would fail if it looked for the engine then.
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

// Connect returns the Docker engines of a topology, for ClusterArgs and for package preflight. setting
// returns a setting of the Docker provider, such as docker:host for "host", or empty text.
func Connect(cluster *topology.Cluster, setting func(name string) string) (engine.Group, error) {
	return engine.ConnectAll(cluster, setting)
}
