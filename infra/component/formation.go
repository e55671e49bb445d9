package component

import (
	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/agent/plan"
	"warren/infra/preflight"
	"warren/topology"
)

// newFormation declares that the cluster consists of the stack's nodes. A container makes that true once
// these are members: it gives queues and streams their replicas, removes other nodes from the cluster,
// enables feature flags that an upgrade brought, and then is healthy. If a node can't leave without a loss,
// the container says why and changes nothing.
//
// Pulumi deletes the containers of nodes that are no longer in the stack after everything else, so after
// the formation.
func newFormation(
	ctx *pulumi.Context, name string, args *ClusterArgs, at *place, opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster := args.Topology
	desired := plan.Desired{
		Scope: plan.ScopeReconcile, Nodes: preflight.Nodes(cluster.Nodes), Users: cluster.ManagedUsers(),
		VirtualAddress: cluster.VirtualAMQP(),
	}
	if cluster.HasTLS() {
		desired.Balancers = cluster.BalancersFrom(cluster.FormationHostName())
	}
	container := helperArgs(cluster, desired, *at.agent, args.Secrets, cluster.FormationContainerName(),
		topology.FormationHost, at.image, at.network.Name)
	container.Hosts = foreignNames(cluster, cluster.FormationHostName())
	container.Uploads = append(container.Uploads.(docker.ContainerUploadArray),
		args.TLS.formationFiles(cluster)...)
	if cluster.HasHosts() {
		container.Ports = docker.ContainerPortArray{
			publish(cluster, cluster.FormationHostName(), topology.FormationPort, topology.FormationPort),
		}
	}
	container.Labels = containerLabels(cluster.Stack, args.Owner, topology.RoleFormation,
		topology.LabelGeneration, args.Found.FormationGeneration(cluster))
	// One that may be on another host must not work beside its successor, and has nothing to hand over.
	return at.newContainer(ctx, name, container, nil, append(opts, pulumi.DeleteBeforeReplace(true))...)
}
