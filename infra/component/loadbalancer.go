package component

import (
	_ "embed"
	"slices"
	"time"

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
	// ConfigJob has given HAProxy the cluster's configuration.
	ConfigJob *docker.Container
	// Keepalived gives its host the virtual address; nil if the topology has none.
	Keepalived *docker.Container

	// ready is fulfilled when all of them work.
	ready []pulumi.ResourceArrayOutput
}

// loadBalancerArgs say what is special about a load balancer. The rest is the same for the whole cluster.
type loadBalancerArgs struct {
	*dockerHost
	balancer topology.Balancer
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
	cluster := args.Topology
	image, err := args.newImage(ctx, name+"-image", cluster.HAProxyImage, topology.RoleLoadBalancer, inside)
	if err != nil {
		return nil, err
	}
	config := name + "-config"
	lb.Volume, err = args.newVolume(ctx, config, args.balancer.VolumeName(), topology.RoleLoadBalancer,
		nil, inside)
	if err != nil {
		return nil, err
	}
	if lb.Container, err = lb.newContainer(ctx, name, args, image, inside, dependsOn); err != nil {
		return nil, err
	}
	if lb.ConfigJob, err = lb.newConfigJob(ctx, config, args, image, inside, dependsOn); err != nil {
		return nil, err
	}
	haproxy := args.balancer.ContainerName()
	lb.ready = []pulumi.ResourceArrayOutput{
		args.await(ctx, lb.Container, goal{container: haproxy, failure: "HAProxy did not start."}),
		args.await(ctx, lb.ConfigJob, goal{
			container: args.balancer.ConfigJobName(), job: true, subject: haproxy,
			failure: "The load balancer did not take its configuration.",
		}),
	}
	lb.Keepalived, err = lb.newKeepalived(ctx, name+"-"+topology.KeepalivedHost, args, inside)
	if err != nil {
		return nil, err
	}
	if lb.Keepalived != nil {
		lb.ready = append(lb.ready, args.await(ctx, lb.Keepalived, goal{
			container: args.balancer.KeepalivedContainerName(), failure: "keepalived did not start.",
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
	container := lb.container(args, image, topology.RoleLoadBalancer, args.balancer.ContainerName(),
		args.Found.Generation(args.balancer.Host, args.balancer.ContainerName()))
	container.Restart = pulumi.String("unless-stopped")
	container.Hostname = pulumi.String(topology.LoadBalancerHost)
	container.Entrypoints = pulumi.ToStringArray([]string{"sh", ServerScriptPath})
	container.Uploads = docker.ContainerUploadArray{script(ServerScriptPath, ServerScript)}
	container.Ports = balancerPorts(args.balancer)
	container.NetworksAdvanced = attach(args.network.Name, topology.LoadBalancerHost)
	container.Healthcheck = listening(statsPort(cluster))
	container.Memory = mebibytes(cluster.LoadBalancerMemory())
	container.MemorySwap = mebibytes(cluster.LoadBalancerMemory())
	return args.newContainer(ctx, name, container, nil, opts...)
}

// newConfigJob declares the job that puts the cluster's configuration into the volume, and succeeds once
// HAProxy runs with it. HAProxy finds it there again whenever it starts.
func (lb *LoadBalancer) newConfigJob(
	ctx *pulumi.Context, name string, args loadBalancerArgs, image pulumi.StringInput,
	opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster := args.Topology
	uploads := docker.ContainerUploadArray{
		secretFile(HAProxyConfPath, render.HAProxyConf(args.balancer, args.Secrets)),
		script(ConfigScriptPath, ConfigScript),
	}
	if cluster.HasTLS() {
		uploads = append(uploads, args.agentFile(),
			secretFile(CertificatePath, args.TLS.Servers[topology.LoadBalancerHost]))
	}
	if cluster.NeedsTLSBetweenHosts() {
		uploads = append(uploads, file(AuthorityPath, args.TLS.Authority))
	}
	container := lb.container(args, image, topology.RoleLoadBalancerConfig, args.balancer.ConfigJobName(),
		args.Found.ConfigJobGeneration(args.balancer))
	container.Entrypoints = pulumi.ToStringArray([]string{"sh", ConfigScriptPath})
	container.Uploads = uploads
	container.NetworkMode = pulumi.String("none")
	return args.newContainer(ctx, name, container, nil, opts...)
}

// container has what the load balancer's containers have in common.
func (lb *LoadBalancer) container(
	args loadBalancerArgs, image pulumi.StringInput, role, name, generation string,
) *docker.ContainerArgs {
	return &docker.ContainerArgs{
		Name:  pulumi.String(name),
		Image: image,
		// HAProxy's master reads the configuration and opens the log as root. The configuration makes the workers
		// drop to user haproxy.
		User:    pulumi.String("root"),
		Volumes: lb.volumes(),
		// The official image sends SIGUSR1 to stop. HAProxy then waits for clients to leave, and AMQP clients
		// don't.
		StopSignal:   pulumi.String("SIGTERM"),
		StopTimeout:  stopGrace,
		Capabilities: serverCapabilities(),
		Labels:       args.containerLabels(role, generation, nil),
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

// newKeepalived declares that the host of a load balancer takes part in the virtual address: nil without one.
// The container is on the host's own network, whose addresses it changes.
func (lb *LoadBalancer) newKeepalived(
	ctx *pulumi.Context, name string, args loadBalancerArgs, opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster, at := args.Topology, args.balancer
	if cluster.VirtualAddress == "" {
		return nil, nil
	}
	image, err := args.newImage(ctx, name+"-image", topology.KeepalivedImage, topology.RoleVirtualAddress,
		opts...)
	if err != nil {
		return nil, err
	}
	return args.newContainer(ctx, name, &docker.ContainerArgs{
		Name:  pulumi.String(at.KeepalivedContainerName()),
		Image: image,
		Entrypoints: pulumi.ToStringArray([]string{
			"bash", KeepalivedScriptPath, cluster.Host(at.Host).Address, cluster.VirtualAddress,
		}),
		User: pulumi.String("root"),
		Uploads: docker.ContainerUploadArray{
			script(KeepalivedScriptPath, KeepalivedScript),
			script(render.KeepalivedCheckPath, CheckScript),
			file(KeepalivedConfPath, render.KeepalivedConf(at)),
		},
		NetworkMode:  pulumi.String("host"),
		Capabilities: keepalivedCapabilities(),
		Healthcheck:  healthcheck(5*time.Second, 5*time.Second, 3, "test", "-s", KeepalivedPIDPath),
		Restart:      pulumi.String("unless-stopped"),
		StopSignal:   pulumi.String("SIGTERM"), // on which it releases the address
		StopTimeout:  stopGrace,
		Labels: args.containerLabels(topology.RoleVirtualAddress,
			args.Found.Generation(at.Host, at.KeepalivedContainerName()), nil),
	}, nil, append(slices.Clip(opts), after(lb.ready...))...)
}

// Scripts in the containers.
const (
	// ServerScriptPath is where the container of HAProxy has ServerScript.
	ServerScriptPath = topology.UploadPath + "/serve-haproxy"
	// ConfigScriptPath is where the container with the configuration has ConfigScript.
	ConfigScriptPath = topology.UploadPath + "/offer-haproxy"
	// KeepalivedScriptPath is where the container of keepalived has KeepalivedScript.
	KeepalivedScriptPath = topology.UploadPath + "/serve-keepalived"
)

// What the scripts read.
const (
	// VolumePath is where the container of HAProxy and that with the configuration mount the volume that
	// connects them.
	VolumePath = topology.LoadBalancerPath
	// HAProxyConfPath is where ConfigScript expects haproxy.cfg.
	HAProxyConfPath = topology.UploadPath + "/haproxy.cfg"
	// CertificatePath is where ConfigScript expects HAProxy's certificate, if the stack has TLS. Then it has the
	// agent as well.
	CertificatePath = topology.UploadPath + "/certificate.pem"
	// AuthorityPath is where ConfigScript expects the certificate of the authority of nodes on other hosts, if
	// HAProxy reaches these over TLS.
	AuthorityPath = topology.UploadPath + "/ca.pem"
	// KeepalivedConfPath is where KeepalivedScript expects keepalived.conf.
	KeepalivedConfPath = topology.UploadPath + "/keepalived.conf"
)

// What health checks look for.
const (
	// KeepalivedPIDPath exists in the container of keepalived while that runs.
	KeepalivedPIDPath = "/run/warren-vrrp.pid"
)

var (
	// ServerScript runs HAProxy, and reloads it when there is a new configuration in the volume.
	//
	//go:embed serve-haproxy.sh
	ServerScript string
	// ConfigScript puts a configuration into the volume and tells whether HAProxy accepts it.
	//
	//go:embed offer-haproxy.sh
	ConfigScript string
	// KeepalivedScript runs keepalived on the interface with an address.
	//
	//go:embed serve-keepalived.sh
	KeepalivedScript string
	// CheckScript asks HAProxy whether its host may have the virtual address.
	//
	//go:embed check-haproxy.sh
	CheckScript string
)
