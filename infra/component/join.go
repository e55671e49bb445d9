package component

import (
	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/internal/plan"
	"warren/topology"
)

// newJoinJob declares the job that makes a node a member of the cluster, with its replicas online. The job
// also installs the node's certificates and the administrator user, so these can change without a restart
// of the node. A label contains the ID of the node's container, which makes the job run again whenever that
// container is replaced.
//
// The job is a container that runs Warren's agent (see jobs.go). Package internal/plan decides which steps
// the node needs, such as `rabbitmqctl join_cluster`, and package agent/reconcile performs them.
func newJoinJob(
	ctx *pulumi.Context, name string, args nodeArgs, n *Node, opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster := args.Topology
	desired := plan.Desired{
		Scope: plan.ScopeJoin, Self: plan.NodeName(args.node.NodeName()), Nodes: nodesFor(cluster, args.node),
		Address: cluster.Host(args.node.Host).Address,
	}
	files := docker.ContainerUploadArray{
		secretFile(topology.UploadedDefinitionsPath, args.administratorDefinitions),
	}
	if n.TLSVolume != nil {
		files = append(files, args.TLS.tlsFiles(cluster, args.node)...)
	}
	containerName := cluster.JoinJobName(args.node)
	job := args.agentJob(containerName, topology.JoinJobHost(args.node), desired, files)
	job.Volumes = tlsMount(n.TLSVolume)
	job.Labels = args.containerLabels(topology.RoleJoinJob,
		args.Live.AgentJobGeneration(args.node.Host, containerName, desired),
		labels{topology.LabelNode: pulumi.String(args.node.Name), topology.LabelNodeContainer: n.Container.ID()})
	return args.newContainer(ctx, name, job, nil, opts...)
}
