package component

import (
	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/topology"
	"warren/topology/render"
)

// LoadBalancer is the HAProxy in front of a cluster. No change of a node replaces it, because it uses no
// property of the nodes. A change of its configuration does not replace its container either, which would
// close every connection. HAProxy gets the configuration over a volume and reloads it.
type LoadBalancer struct {
	pulumi.ResourceState

	// Volume is how HAProxy gets its configuration.
	Volume *docker.Volume
	// Container runs HAProxy.
	Container *docker.Container
	// Configuration is healthy while HAProxy runs with the cluster's configuration.
	Configuration *docker.Container
	// Keepalived gives its host the virtual address; nil if the topology has none.
	Keepalived *docker.Container

	// ready is fulfilled when all of them work.
	ready []pulumi.ResourceArrayOutput
}

// loadBalancerArgs say what is special about a load balancer. The rest is the same for the whole cluster.
type loadBalancerArgs struct {
	*ClusterArgs
	balancer topology.Balancer
	// at is where the load balancer runs.
	at *place
	// dependsOn is what has to be there before the load balancer, and is deleted after it. Unlike the resource
	// option, it applies to what is in the component.
	dependsOn []pulumi.ResourceArrayOutput
}

// newLoadBalancer declares a load balancer. It is complete when HAProxy accepts connections by its
// configuration.
func newLoadBalancer(
	ctx *pulumi.Context, name string, args loadBalancerArgs, opts ...pulumi.ResourceOption,
) (*LoadBalancer, error) {
	lb := &LoadBalancer{}
	if err := ctx.RegisterComponentResource(LoadBalancerType, name, lb, opts...); err != nil {
		return nil, err
	}
	inside := pulumi.Parent(lb)
	dependsOn := after(args.dependsOn...)
	cluster, host := args.Topology, args.balancer.Host
	image, err := args.at.newImage(ctx, name+"-image", cluster.HAProxyImage, topology.RoleLoadBalancer,
		args.ClusterArgs, inside)
	if err != nil {
		return nil, err
	}
	config := name + "-config"
	lb.Volume, err = newVolume(ctx, config, args.balancer.VolumeName(), host, cluster.Stack, args.Owner,
		args.Found, topology.RoleLoadBalancer, nil, inside)
	if err != nil {
		return nil, err
	}
	if lb.Container, err = lb.newContainer(ctx, name, args, image, inside, dependsOn); err != nil {
		return nil, err
	}
	if lb.Configuration, err = lb.newConfiguration(ctx, config, args, image, inside, dependsOn); err != nil {
		return nil, err
	}
	haproxy := args.balancer.ContainerName()
	lb.ready = []pulumi.ResourceArrayOutput{
		args.at.await(ctx, lb.Container, Goal{Container: haproxy, Failure: "HAProxy did not start."}),
		args.at.await(ctx, lb.Configuration, Goal{
			Container: args.balancer.ConfigContainerName(), Job: true, Subject: haproxy,
			Failure: "The load balancer did not take its configuration.",
		}),
	}
	lb.Keepalived, err = lb.newKeepalived(ctx, name+"-"+topology.KeepalivedHost, args, inside)
	if err != nil {
		return nil, err
	}
	if lb.Keepalived != nil {
		lb.ready = append(lb.ready, args.at.await(ctx, lb.Keepalived, Goal{
			Container: args.balancer.KeepalivedContainerName(), Failure: "keepalived did not start.",
		}))
	}
	return lb, ctx.RegisterResourceOutputs(lb, pulumi.Map{"container": lb.Container.Name})
}

// newContainer declares the container that runs HAProxy.
func (lb *LoadBalancer) newContainer(
	ctx *pulumi.Context, name string, args loadBalancerArgs, image pulumi.StringInput,
	opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster := args.Topology
	container := lb.container(args, image, topology.RoleLoadBalancer, args.balancer.ContainerName())
	container.Hostname = pulumi.String(topology.LoadBalancerHost)
	container.Entrypoints = pulumi.ToStringArray([]string{"sh", ServerScriptPath})
	container.Uploads = docker.ContainerUploadArray{script(ServerScriptPath, ServerScript)}
	container.Ports = balancerPorts(args.balancer)
	container.NetworksAdvanced = attach(args.at.network.Name, topology.LoadBalancerHost)
	container.Healthcheck = listening(statsPort(cluster))
	container.Memory = mebibytes(cluster.LoadBalancerMemory())
	container.MemorySwap = mebibytes(cluster.LoadBalancerMemory())
	return args.at.newContainer(ctx, name, container, nil, opts...)
}

// newConfiguration declares that HAProxy runs with the cluster's configuration. A container sees to that. It
// offers the configuration to HAProxy, and becomes healthy once HAProxy has accepted it. If HAProxy later
// runs with another one, it offers the configuration again. It also does so after a restart of the engine.
func (lb *LoadBalancer) newConfiguration(
	ctx *pulumi.Context, name string, args loadBalancerArgs, image pulumi.StringInput,
	opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster := args.Topology
	configuration := args.Secrets.render(func(s topology.Secrets) (string, error) {
		return render.HAProxyConf(args.balancer, s), nil
	})
	uploads := docker.ContainerUploadArray{
		secretFile(HAProxyConfPath, configuration),
		script(ConfigScriptPath, ConfigScript),
	}
	if cluster.HasTLS() {
		uploads = append(uploads, agentFile(*args.at.agent),
			secretFile(CertificatePath, args.TLS.certificateOf(topology.LoadBalancerHost)))
	}
	if cluster.NeedsTLSBetweenHosts() {
		uploads = append(uploads, publicFile(AuthorityPath, args.TLS.Authority))
	}
	container := lb.container(args, image, topology.RoleLoadBalancerConfig, args.balancer.ConfigContainerName())
	container.Entrypoints = pulumi.ToStringArray([]string{"sh", ConfigScriptPath})
	container.Uploads = uploads
	// HAProxy looks for its name.
	container.NetworksAdvanced = attach(args.at.network.Name, topology.BalancerConfigHost)
	container.Healthcheck = untilFile(ProbedPath, TakenPath, RefusedPath)
	return args.at.newContainer(ctx, name, container, nil, opts...)
}

// container has what the load balancer's containers have in common.
func (lb *LoadBalancer) container(
	args loadBalancerArgs, image pulumi.StringInput, role, name string,
) *docker.ContainerArgs {
	cluster := args.Topology
	return &docker.ContainerArgs{
		Name:  pulumi.String(name),
		Image: image,
		// HAProxy's master reads the configuration and opens the log as root. The configuration makes the workers
		// drop to user haproxy.
		User:    pulumi.String("root"),
		Volumes: lb.volumes(),
		Restart: pulumi.String("unless-stopped"),
		// The official image sends SIGUSR1 to stop. HAProxy then waits for clients to leave, and AMQP clients
		// don't.
		StopSignal:   pulumi.String("SIGTERM"),
		StopTimeout:  stopGrace,
		LogDriver:    pulumi.String(cluster.LogDriver),
		LogOpts:      logOptions(cluster),
		SecurityOpts: noNewPrivileges,
		Capabilities: serverCapabilities(),
		Labels: containerLabels(cluster.Stack, args.Owner, role,
			topology.LabelGeneration, args.Found.Generation(args.balancer.Host, name)),
	}
}

// balancerPorts makes the ports of a load balancer reachable.
func balancerPorts(b topology.Balancer) docker.ContainerPortArray {
	var ports docker.ContainerPortArray
	for _, p := range b.Ports() {
		ports = append(ports, docker.ContainerPortArgs{
			Internal: pulumi.Int(p.Inside), External: pulumi.Int(p.Outside), Ip: pulumi.String(p.Address),
		})
	}
	return ports
}

// statsPort is where HAProxy shows its statistics inside its container.
func statsPort(cluster *topology.Cluster) int {
	if cluster.HasPlainText() {
		return topology.StatsPort
	}
	return topology.StatsTLSPort
}

// volumes connects the two containers.
func (lb *LoadBalancer) volumes() docker.ContainerVolumeArray {
	return docker.ContainerVolumeArray{docker.ContainerVolumeArgs{
		VolumeName:    lb.Volume.Name,
		ContainerPath: pulumi.String(VolumePath),
	}}
}
