package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"warren/internal/engine"
	"warren/topology"
)

// Reachable returns the engines that answer, and the names of the hosts whose engines do not. It
// fails with an *Error if the deployment can't go on without those.
func Reachable(
	ctx context.Context, hosts engine.Group, cluster *topology.Cluster, last LastDeployment,
) (reached engine.Group, away []string, err error) {
	asking, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	answers, failures := ask(asking, hosts)
	var answering engine.Group
	var heard []answer
	var unheard []string
	for i, h := range hosts {
		if failures[i] == nil {
			answering, heard = append(answering, h), append(heard, answers[i])
			continue
		}
		away = append(away, h.Host)
		unheard = append(unheard, unreachable(h, failures[i]))
	}
	if len(away) == 0 {
		return hosts, nil, nil
	}
	if why := needed(cluster, last, away); why != "" {
		return nil, nil, &Error{append(unheard, why)}
	}
	if !last.Deployed {
		looking, cancel := context.WithTimeout(ctx, engineTimeout)
		defer cancel()
		others, _ := problemsOf(looking, heard, cluster) // if that fails, what is known already is told
		return nil, nil, &Error{append(unheard, others...)}
	}
	var nodeHosts []string
	for _, n := range cluster.Nodes {
		nodeHosts = append(nodeHosts, n.Host)
	}
	if _, majorityLeft := nodesOnHosts(nodeHosts, away); !majorityLeft {
		return nil, nil, &Error{unheard}
	}
	return answering, away, nil
}

// nodesOnHosts counts the nodes on some hosts, given the host of each node. It reports whether the other
// nodes are a majority.
func nodesOnHosts(nodeHosts, hosts []string) (n int, majorityLeft bool) {
	for _, host := range nodeHosts {
		if slices.Contains(hosts, host) {
			n++
		}
	}
	return n, 2*n < len(nodeHosts)
}

// needed says what a deployment is to change that needs all hosts: nodes that come or go change the members
// of queues everywhere.
func needed(cluster *topology.Cluster, last LastDeployment, away []string) string {
	var names []string
	for _, n := range cluster.Nodes {
		names = append(names, n.Name)
	}
	sorted := func(names []string) []string { return slices.Sorted(slices.Values(names)) }
	if !last.Deployed || slices.Equal(sorted(names), sorted(last.Nodes)) {
		return ""
	}
	return fmt.Sprintf("nodes can't be added or removed while host %s does not answer: start it, or change "+
		"warren:nodes back from %s to %s",
		strings.Join(away, " and host "), strings.Join(names, ", "), strings.Join(last.Nodes, ", "))
}
