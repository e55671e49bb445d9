package component

import (
	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/preflight"
	"warren/internal/plan"
	"warren/topology"
	"warren/topology/render"
)

// A job is a container that does its work and exits. The exited container is the Pulumi resource. A job has
// no restart policy, so it only runs during a deployment. An operator's manual changes to the cluster
// therefore remain until the next deployment. A job runs again when Pulumi replaces it, either because its
// inputs have changed or because package preflight has changed its generation, a label that exists only to
// force a replacement.

// newReconcileJob declares the job that runs after all nodes have joined, and makes the cluster's
// membership match the stack. It adds missing replicas to queues and streams, removes the members that are
// no longer in the stack, and enables the feature flags that came with an upgrade. If a node cannot be
// removed without losing data, the job reports why and changes nothing.
//
// Pulumi deletes the containers of removed nodes at the very end of a deployment, and therefore after this
// job.
func (h *dockerHost) newReconcileJob(
	ctx *pulumi.Context, name string, opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster := h.Topology
	desired := plan.Desired{
		Scope: plan.ScopeReconcile, Nodes: preflight.Nodes(cluster), Users: cluster.ManagedUsers(),
	}
	job := h.agentJob(cluster.ReconcileJobName(), topology.ReconcileJobHost, desired,
		h.TLS.reconcileFiles(cluster))
	extra := labels{}
	if cluster.Protected {
		extra[topology.LabelProtected] = pulumi.String("true")
	}
	job.Labels = h.containerLabels(topology.RoleReconcileJob,
		h.Live.AgentJobGeneration(cluster.ReconcileJobHostName(), cluster.ReconcileJobName(), desired), extra)
	lockForScaleIn := func() error { return h.lockForScaleIn(ctx) }
	// The reconcile job of the previous deployment may be on another host, and must not run at the same time
	// as the new job. The previous job needs no graceful shutdown, so Pulumi can delete it first.
	return h.newContainer(ctx, name, job, lockForScaleIn, append(opts, pulumi.DeleteBeforeReplace(true))...)
}

// agentJob returns the container arguments for a job that the agent runs. The given files are uploaded in
// addition to the agent and the Erlang cookie.
func (h *dockerHost) agentJob(
	name, hostname string, desired plan.Desired, files docker.ContainerUploadArray,
) *docker.ContainerArgs {
	cluster := h.Topology
	desired.AcceptLoss = preflight.AcceptsLoss()
	return &docker.ContainerArgs{
		Name:     pulumi.String(name),
		Image:    h.image,
		Hostname: pulumi.String(hostname),
		// The agent switches to the rabbitmq user after it has made the files readable for that user.
		User:        pulumi.String("root"),
		Entrypoints: pulumi.ToStringArray([]string{topology.AgentPath, "run"}),
		Envs:        agentEnvironment(cluster, desired, topology.ToolArgsVariable, render.ToolArgs(cluster)),
		Uploads: append(append(interNodeOptions(cluster), files...),
			secretFile(topology.CookiePath, h.Secrets.ErlangCookie), h.agentFile()),
		NetworksAdvanced: attachToNetwork(h.network.Name, hostname),
		Hosts:            extraHosts(cluster, h.host),
		StopTimeout:      stopGrace,
		// The official images declare a volume at this path. Without the tmpfs, every job would get an anonymous
		// volume.
		Tmpfs:        pulumi.StringMap{topology.DataPath: pulumi.String("rw")},
		CpuShares:    lowCPUShares,
		Capabilities: serverCapabilities(),
	}
}
