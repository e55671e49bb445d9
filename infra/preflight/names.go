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

// containerNames returns the names of the stack's containers on a host, each with what it is.
func containerNames(cluster *topology.Cluster, host string) map[string]string {
	names := map[string]string{}
	if host == cluster.ReconcileJobHostName() {
		names[cluster.ReconcileJobName()] = "the reconcile job"
	}
	for _, b := range balancersOn(cluster, host) {
		names[b.ContainerName()] = "the load balancer"
		names[b.ConfigJobName()] = "the load balancer's configuration"
		if cluster.VirtualAddress != "" {
			names[b.KeepalivedContainerName()] = "keepalived"
		}
	}
	maps.Copy(names, monitoringNames(cluster, host))
	for _, n := range cluster.Nodes {
		if n.Host == host {
			names[cluster.TrialContainerName()] = "the trial"
			names[cluster.ContainerName(n)] = "node " + n.Name
			names[cluster.JoinJobName(n)] = "the join job of node " + n.Name
		}
	}
	return names
}

// volumeNames returns the names of the stack's volumes on a host, each with what it is.
func volumeNames(cluster *topology.Cluster, host string) map[string]string {
	names := map[string]string{}
	for _, b := range balancersOn(cluster, host) {
		names[b.VolumeName()] = "the load balancer's configuration"
	}
	for name, what := range monitoringNames(cluster, host) {
		names[topology.MonitoringVolumeName(name)] = what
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

// balancersOn returns the load balancers of a host: one, or none.
func balancersOn(cluster *topology.Cluster, host string) []topology.Balancer {
	return slices.DeleteFunc(cluster.Balancers(), func(b topology.Balancer) bool { return b.Host != host })
}

// monitoringNames returns the names of the containers that watch the stack, if they are on a host.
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

// restored says what to do with a volume without labels, which may have data that somebody brings back.
func restored(cluster *topology.Cluster, volume string) string {
	const otherwise = "choose another name for the stack or the node"
	i := slices.IndexFunc(cluster.Nodes, func(n topology.Node) bool { return cluster.VolumeName(n) == volume })
	if i < 0 {
		return otherwise
	}
	return fmt.Sprintf("%s. To restore this node's data from that volume, copy the data into one with the "+
		"stack's labels: docker volume create --label %s --label %s --label %s=%s %s", otherwise,
		topology.StackLabel(cluster.Stack), topology.RoleLabel(topology.RoleNode), topology.LabelNode,
		cluster.Nodes[i].Name, volume)
}

// nameProblems finds containers and volumes on a host that have names which the stack needs there, and do not
// belong to it. For example, a stack "dev" with a node "x-rabbit1" and a stack "dev-x" with a node "rabbit1"
// need the same names.
func nameProblems(
	ctx context.Context, docker *engine.Client, cluster *topology.Cluster, host string,
) ([]string, error) {
	containers, err := docker.Containers(ctx, nil)
	if err != nil {
		return nil, fmt.Errorf("list the engine's containers: %w", err)
	}
	volumes, err := docker.Volumes(ctx, nil)
	if err != nil {
		return nil, fmt.Errorf("list the engine's volumes: %w", err)
	}
	var problems []string
	find := func(kind, name string, labels map[string]string, names map[string]string) {
		what, ours := names[name]
		owner := labels[topology.LabelStack]
		if !ours || owner == cluster.Stack {
			return
		}
		whose := "belongs to stack " + owner
		if owner == "" {
			whose = "is not Warren's"
		}
		remedy := "choose another name for the stack or the node, or remove it"
		if kind == "volume" && owner == "" {
			remedy = restored(cluster, name)
		}
		problems = append(problems, fmt.Sprintf("the %s %s %s, but %s of stack %s needs that name: %s", kind, name,
			whose, what, cluster.Stack, remedy))
	}
	names := containerNames(cluster, host)
	for _, c := range containers {
		for _, name := range c.Names {
			find("container", strings.TrimPrefix(name, "/"), c.Labels, names)
		}
	}
	names = volumeNames(cluster, host)
	for _, v := range volumes {
		find("volume", v.Name, v.Labels, names)
	}
	return problems, nil
}
