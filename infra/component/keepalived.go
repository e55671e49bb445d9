package component

import (
	"time"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/topology"
	"warren/topology/render"
)

// newKeepalived declares that the host of a load balancer takes part in the virtual address: nil without one.
// The container is on the host's own network, whose addresses it changes.
func (lb *LoadBalancer) newKeepalived(
	ctx *pulumi.Context, name string, args loadBalancerArgs, opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster, at := args.Topology, args.balancer
	if cluster.VirtualAddress == "" {
		return nil, nil
	}
	image, err := args.at.newImage(ctx, name+"-image", topology.KeepalivedImage, topology.RoleVirtualAddress,
		args.ClusterArgs, opts...)
	if err != nil {
		return nil, err
	}
	return args.at.newContainer(ctx, name, &docker.ContainerArgs{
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
		LogDriver:    pulumi.String(cluster.LogDriver),
		LogOpts:      logOptions(cluster),
		SecurityOpts: noNewPrivileges,
		Labels: containerLabels(cluster.Stack, args.Owner, topology.RoleVirtualAddress,
			topology.LabelGeneration, args.Found.Generation(at.Host, at.KeepalivedContainerName())),
	}, nil, append(opts[:len(opts):len(opts)], after(lb.ready...))...)
}
