package component

import (
	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/agent/plan"
	"warren/topology"
	"warren/topology/render"
)

// newMembership declares that the node with a resource of that name is a member of its cluster. A container
// makes that true. It joins its node if that is not yet a member of the right cluster, is healthy once the
// node runs as a member with its replicas online, and unhealthy when that is no longer so. Hence
//   - a deployment, which waits for it to be healthy, fails when the node can't join, and the next tries
//     again;
//   - a node that leaves the cluster later makes it unhealthy. The next deployment gives it another
//     generation, and so replaces it, which brings the node back;
//   - its label makes a new node container a new membership;
//   - another administrator makes a new membership, which tells the cluster, and leaves the node alone.
func newMembership(
	ctx *pulumi.Context, nodeName string, args nodeArgs, n *Node,
	opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster := args.Topology
	desired := plan.Desired{
		Scope: plan.ScopeJoin, Self: plan.NodeName(args.node.NodeName()), Nodes: nodesFor(cluster, args.node),
		Address: cluster.Host(args.node.Host).Address,
	}
	container := helperArgs(cluster, desired, *args.at.agent, args.Secrets,
		cluster.MembershipContainerName(args.node), topology.MembershipHost(args.node), args.at.image,
		args.at.network.Name)
	container.Hosts = foreignNames(cluster, args.node.Host)
	container.Uploads = append(container.Uploads.(docker.ContainerUploadArray),
		secretFile(topology.UploadedDefinitionsPath, args.Secrets.render(render.Administrator(cluster))))
	if n.TLSVolume != nil {
		container.Volumes = tlsMount(n.TLSVolume)
		container.Uploads = append(container.Uploads.(docker.ContainerUploadArray),
			args.TLS.tlsFiles(cluster, args.node)...)
	}
	container.Labels = append(
		containerLabels(cluster.Stack, args.Owner, topology.RoleMembership, topology.LabelNode, args.node.Name,
			topology.LabelGeneration, args.Found.MembershipGeneration(cluster, args.node)),
		docker.ContainerLabelArgs{Label: pulumi.String(topology.LabelNodeContainer), Value: n.Container.ID()})
	return args.at.newContainer(ctx, nodeName+topology.MembershipSuffix, container, nil, opts...)
}
