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

// LoadBalancer is an HAProxy in front of a cluster. Changing a node never replaces the load balancer,
// because the load balancer does not use any property of the node resources. Changing HAProxy's
// configuration does not replace the container either, because that would close every connection. Instead,
// HAProxy receives the configuration through a volume and reloads it.
//
// [render.HAProxyConf] generates that configuration from topology/render/templates/haproxy.cfg.tmpl.
type LoadBalancer struct {
	pulumi.ResourceState

	// Volume passes the configuration from the config job to HAProxy.
	Volume *docker.Volume
	// Container runs HAProxy.
	Container *docker.Container
	// ConfigJob is the job that delivers the cluster's configuration to HAProxy.
	ConfigJob *docker.Container
	// Keepalived manages the virtual address on the load balancer's host. It is nil if the cluster has no
	// virtual address.
	Keepalived *docker.Container

	// ready resolves when all of the load balancer's containers are working.
	ready []pulumi.ResourceArrayOutput
}

// loadBalancerArgs contains the arguments that are specific to one load balancer.
type loadBalancerArgs struct {
	*dockerHost
	balancer topology.Balancer
	// dependsOn lists the resources that must be ready before the load balancer is created, and that are
	// deleted after it. It is an argument rather than a DependsOn resource option on the component, because it
	// must apply to the component's children.
	dependsOn []pulumi.ResourceArrayOutput
}

// newLoadBalancer declares a load balancer. It is ready when HAProxy accepts connections with the new
// configuration.
func newLoadBalancer(
	ctx *pulumi.Context, name string, args loadBalancerArgs, opts ...pulumi.ResourceOption,
) (*LoadBalancer, error) {
	lb := &LoadBalancer{}
	if err := ctx.RegisterComponentResource(topology.LoadBalancerType, name, lb, opts...); err != nil {
		return nil, err
	}
	parent := pulumi.Parent(lb)
	dependsOn := after(args.dependsOn...)
	cluster := args.Topology
	image, err := args.newImage(ctx, name+"-image", cluster.HAProxyImage, topology.RoleLoadBalancer, parent)
	if err != nil {
		return nil, err
	}
	configName := name + "-config"
	lb.Volume, err = args.newVolume(ctx, configName, args.balancer.VolumeName(), topology.RoleLoadBalancer,
		nil, parent)
	if err != nil {
		return nil, err
	}
	lb.Container, err = lb.newContainer(ctx, name, args, image, parent, dependsOn)
	if err != nil {
		return nil, err
	}
	lb.ConfigJob, err = lb.newConfigJob(ctx, configName, args, image, parent, dependsOn)
	if err != nil {
		return nil, err
	}
	haproxy := args.balancer.ContainerName()
	lb.ready = []pulumi.ResourceArrayOutput{
		args.await(ctx, lb.Container, goal{container: haproxy, failure: "HAProxy did not start."}),
		args.await(ctx, lb.ConfigJob, goal{
			container: args.balancer.ConfigJobName(), isJob: true, subject: haproxy,
			failure: "The load balancer did not accept its configuration.",
		}),
	}
	lb.Keepalived, err = lb.newKeepalived(ctx, name+"-"+topology.KeepalivedHost, args, parent)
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
	container := lb.baseContainerArgs(args, image, topology.RoleLoadBalancer, args.balancer.ContainerName(),
		args.Live.Generation(args.balancer.Host, args.balancer.ContainerName()))
	container.Restart = pulumi.String("unless-stopped")
	container.Hostname = pulumi.String(topology.LoadBalancerHost)
	container.Entrypoints = pulumi.ToStringArray([]string{"sh", ServerScriptPath})
	container.Uploads = docker.ContainerUploadArray{scriptFile(ServerScriptPath, ServerScript)}
	container.Ports = balancerPorts(args.balancer)
	container.NetworksAdvanced = attachToNetwork(args.network.Name, topology.LoadBalancerHost)
	container.Healthcheck = listeningHealthcheck(statsPort(cluster))
	container.Memory = mebibytes(cluster.LoadBalancerMemory())
	container.Sysctls = pulumi.ToStringMap(topology.BalancerSysctls())
	return args.newContainer(ctx, name, container, nil, opts...)
}

// newConfigJob declares the job that writes the cluster's configuration to the volume, and succeeds once
// HAProxy is running with it. HAProxy also reads the configuration from the volume whenever it restarts.
func (lb *LoadBalancer) newConfigJob(
	ctx *pulumi.Context, name string, args loadBalancerArgs, image pulumi.StringInput,
	opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster := args.Topology
	uploads := docker.ContainerUploadArray{
		secretFile(HAProxyConfPath, render.HAProxyConf(args.balancer, args.Secrets)),
		scriptFile(ConfigScriptPath, ConfigScript),
	}
	if cluster.HasTLS() {
		uploads = append(uploads, args.agentFile(),
			secretFile(CertificatePath, args.TLS.Servers[topology.LoadBalancerHost]))
	}
	if cluster.NeedsTLSBetweenHosts() {
		uploads = append(uploads, publicFile(AuthorityPath, args.TLS.Authority))
	}
	container := lb.baseContainerArgs(args, image, topology.RoleLoadBalancerConfig,
		args.balancer.ConfigJobName(),
		args.Live.ConfigJobGeneration(args.balancer))
	container.Entrypoints = pulumi.ToStringArray([]string{"sh", ConfigScriptPath})
	container.Uploads = uploads
	container.NetworkMode = pulumi.String("none")
	return args.newContainer(ctx, name, container, nil, opts...)
}

// baseContainerArgs returns the arguments that the HAProxy container and the config job share. generation
// is the value of a label that is changed to make Pulumi replace a lost container.
func (lb *LoadBalancer) baseContainerArgs(
	args loadBalancerArgs, image pulumi.StringInput, role, name, generation string,
) *docker.ContainerArgs {
	return &docker.ContainerArgs{
		Name:  pulumi.String(name),
		Image: image,
		// HAProxy's master process reads the configuration and opens the log as root. The configuration makes the
		// workers switch to the haproxy user.
		User:    pulumi.String("root"),
		Volumes: lb.volumes(),
		// The official image uses SIGUSR1 as its stop signal. That makes HAProxy wait for clients to disconnect,
		// which AMQP clients never do.
		StopSignal:   pulumi.String("SIGTERM"),
		StopTimeout:  stopGrace,
		Capabilities: serverCapabilities(),
		Labels:       args.containerLabels(role, generation, nil),
	}
}

// balancerPorts returns the published ports of a load balancer.
func balancerPorts(b topology.Balancer) docker.ContainerPortArray {
	var ports docker.ContainerPortArray
	for _, p := range b.Ports() {
		ports = append(ports, docker.ContainerPortArgs{
			Internal: pulumi.Int(p.ContainerPort), External: pulumi.Int(p.HostPort), Ip: pulumi.String(p.Address),
		})
	}
	return ports
}

// statsPort returns the port of HAProxy's statistics page inside its container.
func statsPort(cluster *topology.Cluster) int {
	if cluster.HasPlainText() {
		return topology.StatsPort
	}
	return topology.StatsTLSPort
}

// volumes returns the mount of the volume that the HAProxy container and the config job share.
func (lb *LoadBalancer) volumes() docker.ContainerVolumeArray {
	return docker.ContainerVolumeArray{docker.ContainerVolumeArgs{
		VolumeName:    lb.Volume.Name,
		ContainerPath: pulumi.String(VolumePath),
	}}
}

// newKeepalived declares the container that lets the load balancer's host hold the virtual address. It
// returns nil if the cluster has no virtual address. The container uses the host's network, because it
// changes the host's addresses.
func (lb *LoadBalancer) newKeepalived(
	ctx *pulumi.Context, name string, args loadBalancerArgs, opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster := args.Topology
	balancer := args.balancer
	if cluster.VirtualAddress == "" {
		return nil, nil
	}
	image, err := args.newImage(ctx, name+"-image", topology.KeepalivedImage, topology.RoleVirtualAddress,
		opts...)
	if err != nil {
		return nil, err
	}
	return args.newContainer(ctx, name, &docker.ContainerArgs{
		Name:  pulumi.String(balancer.KeepalivedContainerName()),
		Image: image,
		Entrypoints: pulumi.ToStringArray([]string{
			"bash", KeepalivedScriptPath, cluster.Host(balancer.Host).Address, cluster.VirtualAddress,
		}),
		User: pulumi.String("root"),
		Uploads: docker.ContainerUploadArray{
			scriptFile(KeepalivedScriptPath, KeepalivedScript),
			scriptFile(render.KeepalivedCheckPath, CheckScript),
			publicFile(KeepalivedConfPath, render.KeepalivedConf(balancer)),
		},
		NetworkMode:  pulumi.String("host"),
		Capabilities: keepalivedCapabilities(),
		Healthcheck:  healthcheck(5*time.Second, 5*time.Second, 3, "test", "-s", KeepalivedPIDPath),
		Restart:      pulumi.String("unless-stopped"),
		StopSignal:   pulumi.String("SIGTERM"), // On this signal, keepalived releases the address.
		StopTimeout:  stopGrace,
		Labels: args.containerLabels(topology.RoleVirtualAddress,
			args.Live.Generation(balancer.Host, balancer.KeepalivedContainerName()), nil),
	}, nil, append(slices.Clip(opts), after(lb.ready...))...)
}

// These are the paths of the scripts inside the containers.
const (
	// ServerScriptPath is the path of ServerScript in the HAProxy container.
	ServerScriptPath = topology.UploadPath + "/serve-haproxy"
	// ConfigScriptPath is the path of ConfigScript in the config job's container.
	ConfigScriptPath = topology.UploadPath + "/offer-haproxy"
	// KeepalivedScriptPath is the path of KeepalivedScript in the keepalived container.
	KeepalivedScriptPath = topology.UploadPath + "/serve-keepalived"
)

// These are the paths of the files that the scripts read.
const (
	// VolumePath is where the HAProxy container and the config job mount their shared volume.
	VolumePath = topology.LoadBalancerPath
	// HAProxyConfPath is where ConfigScript expects haproxy.cfg.
	HAProxyConfPath = topology.UploadPath + "/haproxy.cfg"
	// CertificatePath is where ConfigScript expects HAProxy's certificate if the stack uses TLS. In that case,
	// the agent is uploaded as well, because ConfigScript runs its certificate subcommand.
	CertificatePath = topology.UploadPath + "/certificate.pem"
	// AuthorityPath is where ConfigScript expects the CA certificate for nodes on other hosts, if HAProxy
	// connects to them over TLS.
	AuthorityPath = topology.UploadPath + "/ca.pem"
	// KeepalivedConfPath is where KeepalivedScript expects keepalived.conf.
	KeepalivedConfPath = topology.UploadPath + "/keepalived.conf"
)

// KeepalivedPIDPath is the PID file that exists while keepalived is running. The health check looks for it.
const KeepalivedPIDPath = "/run/warren-vrrp.pid"

var (
	// ServerScript runs HAProxy, and reloads it when there is a new configuration in the volume.
	//
	//go:embed serve-haproxy.sh
	ServerScript string
	// ConfigScript writes a configuration to the volume, and fails if HAProxy rejects it.
	//
	//go:embed offer-haproxy.sh
	ConfigScript string
	// KeepalivedScript runs keepalived on the network interface that has the host's address.
	//
	//go:embed serve-keepalived.sh
	KeepalivedScript string
	// CheckScript queries HAProxy to decide whether its host may hold the virtual address.
	//
	//go:embed check-haproxy.sh
	CheckScript string
)
