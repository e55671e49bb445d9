package preflight

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/internal/engine"
	"warren/topology"
)

// containerNames maps the names of the stack's containers on a host to descriptions of them.
func containerNames(cluster *topology.Cluster, host string) map[string]string {
	names := map[string]string{}
	if host == cluster.ReconcileJobHostName() {
		names[cluster.ReconcileJobName()] = "the reconcile job"
	}
	for _, b := range balancersOn(cluster, host) {
		names[b.ContainerName()] = "the load balancer"
		names[b.ConfigJobName()] = "the load balancer's config job"
		if cluster.VirtualAddress != "" {
			names[b.KeepalivedContainerName()] = "keepalived"
		}
	}
	maps.Copy(names, monitoringNames(cluster, host))
	for _, n := range cluster.Nodes {
		if n.Host == host {
			names[cluster.TemplateName()] = "the node template"
			names[cluster.ContainerName(n)] = "node " + n.Name
			names[cluster.JoinJobName(n)] = "the join job of node " + n.Name
		}
	}
	return names
}

// volumeNames maps the names of the stack's volumes on a host to descriptions of them.
func volumeNames(cluster *topology.Cluster, host string) map[string]string {
	names := map[string]string{}
	for _, b := range balancersOn(cluster, host) {
		names[b.VolumeName()] = "the load balancer's configuration"
	}
	for name, description := range monitoringNames(cluster, host) {
		names[topology.MonitoringVolumeName(name)] = description
	}
	for _, n := range cluster.Nodes {
		if n.Host != host {
			continue
		}
		names[cluster.VolumeName(n)] = "node " + n.Name
		if cluster.HasTLS() {
			names[cluster.TLSVolumeName(n)] = "the certificate of node " + n.Name
		}
	}
	return names
}

// balancersOn returns the load balancers on a host. The slice has at most one element.
func balancersOn(cluster *topology.Cluster, host string) []topology.Balancer {
	return slices.DeleteFunc(cluster.Balancers(), func(b topology.Balancer) bool { return b.Host != host })
}

// monitoringNames maps the names of the monitoring containers on a host to descriptions of them.
func monitoringNames(cluster *topology.Cluster, host string) map[string]string {
	monitor, found := cluster.MonitorOn(host)
	if !found {
		return nil
	}
	out := monitor.Output()
	names := map[string]string{out.Prometheus: "Prometheus", out.Alertmanager: "Alertmanager"}
	if monitor.HasGrafana() {
		names[out.Grafana] = "Grafana"
	}
	return names
}

// unlabeledVolumeRemedy returns the advice for a volume that has a name which the stack needs, but no stack
// label. Such a volume may contain data that the operator wants to restore.
func unlabeledVolumeRemedy(cluster *topology.Cluster, volume string) string {
	const rename = "choose another name for the stack or the node"
	i := slices.IndexFunc(cluster.Nodes, func(n topology.Node) bool { return cluster.VolumeName(n) == volume })
	if i < 0 {
		return rename
	}
	return fmt.Sprintf("%s. To restore this node's data from that volume, copy the data into a volume with the "+
		"stack's labels: docker volume create --label %s --label %s --label %s=%s %s", rename,
		topology.StackLabel(cluster.Stack), topology.RoleLabel(topology.RoleNode), topology.LabelNode,
		cluster.Nodes[i].Name, volume)
}

// nameProblems finds containers and volumes on a host that have a name which the stack needs, but do not
// belong to the stack. For example, a stack "dev" with a node "x-rabbit1" and a stack "dev-x" with a node
// "rabbit1" need the same names.
func nameProblems(
	ctx context.Context, docker *engine.Client, cluster *topology.Cluster, host string,
) ([]string, error) {
	containers, err := docker.Containers(ctx, nil)
	if err != nil {
		return nil, fmt.Errorf("listing the engine's containers: %w", err)
	}
	volumes, err := docker.Volumes(ctx, nil)
	if err != nil {
		return nil, fmt.Errorf("listing the engine's volumes: %w", err)
	}
	var problems []string
	checkName := func(kind, name string, labels map[string]string, names map[string]string) {
		description, needed := names[name]
		ownerStack := labels[topology.LabelStack]
		if !needed || ownerStack == cluster.Stack {
			return
		}
		ownership := "belongs to stack " + ownerStack
		if ownerStack == "" {
			ownership = "does not belong to Warren"
		}
		remedy := "choose another name for the stack or the node, or remove it"
		if kind == "volume" && ownerStack == "" {
			remedy = unlabeledVolumeRemedy(cluster, name)
		}
		problems = append(problems, fmt.Sprintf("the %s %s %s, but %s of stack %s needs that name: %s", kind, name,
			ownership, description, cluster.Stack, remedy))
	}
	names := containerNames(cluster, host)
	for _, c := range containers {
		for _, name := range c.Names {
			checkName("container", strings.TrimPrefix(name, "/"), c.Labels, names)
		}
	}
	names = volumeNames(cluster, host)
	for _, v := range volumes {
		checkName("volume", v.Name, v.Labels, names)
	}
	return problems, nil
}
