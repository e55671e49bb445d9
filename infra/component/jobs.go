package component

import (
	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/preflight"
	"warren/internal/plan"
	"warren/topology"
	"warren/topology/render"
)

// A job is a container that does its work and exits, and the exited container is the resource. It has no
// restart policy, so only a deployment runs it, and what an operator does by hand stays until then. It runs
// again when Pulumi replaces it: because its inputs have changed, or because preflight has given it another
// generation.

// newJoinJob declares the job that makes a node a member of its cluster, with its replicas online. It also
// hands over the node's certificates and the administrator, which so change without a restart of the node.
// Its label runs it again for each new container of the node.
func newJoinJob(
	ctx *pulumi.Context, name string, args nodeArgs, n *Node, opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster := args.Topology
	desired := plan.Desired{
		Scope: plan.ScopeJoin, Self: plan.NodeName(args.node.NodeName()), Nodes: nodesFor(cluster, args.node),
		Address: cluster.Host(args.node.Host).Address,
	}
	files := docker.ContainerUploadArray{
		secretFile(topology.UploadedDefinitionsPath, args.administrator),
	}
	if n.TLSVolume != nil {
		files = append(files, args.TLS.tlsFiles(cluster, args.node)...)
	}
	container := cluster.JoinJobName(args.node)
	job := args.agentJob(container, topology.JoinJobHost(args.node), desired, files)
	job.Volumes = tlsMount(n.TLSVolume)
	job.Labels = args.containerLabels(topology.RoleJoinJob,
		args.Found.AgentJobGeneration(args.node.Host, container, desired),
		labels{topology.LabelNode: pulumi.String(args.node.Name), topology.LabelNodeContainer: n.Container.ID()})
	return args.newContainer(ctx, name, job, nil, opts...)
}

// newReconcileJob declares the job that makes the cluster consist of the stack's nodes, once these have
// joined. It gives queues and streams their replicas, removes other nodes from the cluster, and enables the
// feature flags that an upgrade brought. If a node can't leave without a loss, it says why and changes
// nothing.
//
// Pulumi deletes the containers of nodes that are no longer in the stack after everything else, so after this
// job.
func (at *dockerHost) newReconcileJob(
	ctx *pulumi.Context, name string, opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster := at.Topology
	desired := plan.Desired{
		Scope: plan.ScopeReconcile, Nodes: preflight.Nodes(cluster.Nodes), Users: cluster.ManagedUsers(),
	}
	job := at.agentJob(cluster.ReconcileJobName(), topology.ReconcileJobHost, desired,
		at.TLS.reconcileFiles(cluster))
	job.Labels = at.containerLabels(topology.RoleReconcileJob,
		at.Found.AgentJobGeneration(cluster.ReconcileJobHostName(), cluster.ReconcileJobName(), desired), nil)
	// One that may be on another host must not work beside its successor, and has nothing to hand over.
	return at.newContainer(ctx, name, job, nil, append(opts, pulumi.DeleteBeforeReplace(true))...)
}

// agentJob returns the container of a job that the agent does, with further files.
func (at *dockerHost) agentJob(
	name, hostname string, desired plan.Desired, files docker.ContainerUploadArray,
) *docker.ContainerArgs {
	cluster := at.Topology
	return &docker.ContainerArgs{
		Name:        pulumi.String(name),
		Image:       at.image,
		Hostname:    pulumi.String(hostname),
		User:        pulumi.String("root"), // the agent drops to user rabbitmq once that user can read the files
		Entrypoints: pulumi.ToStringArray([]string{topology.AgentPath, "run"}),
		Envs:        desiredEnvironment(cluster, desired, render.ToolEnvironment(cluster)...),
		Uploads: append(append(interNodeOptions(cluster), files...),
			secretFile(topology.CookiePath, at.Secrets.ErlangCookie), at.agentFile()),
		NetworksAdvanced: attach(at.network.Name, hostname),
		Hosts:            foreignNames(cluster, at.host),
		StopTimeout:      stopGrace,
		// The official images declare a volume there, so each job would get an anonymous one.
		Tmpfs:        pulumi.StringMap{topology.DataPath: pulumi.String("rw")},
		CpuShares:    lowShares,
		Capabilities: serverCapabilities(),
	}
}
