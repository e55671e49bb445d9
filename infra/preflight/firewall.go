package preflight

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/topology"
)

// firewallProblems finds the ports that the hosts need to reach on each other, but cannot. It only tries
// the connections if some host has no running containers of the stack yet, because running nodes already
// reach each other. An error means that the connections could not be tried on some hosts. The problems of
// the other hosts are still returned.
func firewallProblems(ctx context.Context, machines []machine, cluster *topology.Cluster) ([]string, error) {
	hosts, err := parallel.Map(machines, func(m machine) (engine.HostPorts, error) {
		return m.portsToTest(ctx, cluster)
	})
	if err != nil {
		return nil, err
	}
	hasNewHost := slices.ContainsFunc(hosts, func(host engine.HostPorts) bool { return !host.Listening })
	if !hasNewHost || len(hosts) < 2 {
		return nil, nil
	}
	unreachable, testedHosts, err := engine.UnreachablePorts(ctx, hosts, cluster.Image)
	return describeUnreachablePorts(hosts, unreachable, testedHosts), err
}

// portsToTest returns the ports of a machine to which the other hosts should try to connect.
func (m machine) portsToTest(ctx context.Context, cluster *topology.Cluster) (engine.HostPorts, error) {
	running, err := m.Running(ctx, engine.OfStack(cluster.Stack))
	if err != nil {
		return engine.HostPorts{}, err
	}
	host := engine.HostPorts{
		Client: m.Client, Address: cluster.Host(m.Host).Address, Listening: len(running) > 0,
		Ports: portsUsedByOtherHosts(cluster, m.Host),
	}
	// On a host that already runs the stack, the check opens no ports itself, so only the ports that the
	// running containers publish can be tried.
	if host.Listening {
		host.Ports = slices.DeleteFunc(host.Ports, func(port int) bool {
			_, published := findPublisher(running, host.Address, port)
			return !published
		})
	}
	return host, nil
}

// portsUsedByOtherHosts returns the ports of a host that the other hosts connect to.
func portsUsedByOtherHosts(cluster *topology.Cluster, host string) []int {
	var ports []int
	for _, p := range hostPorts(cluster, host) {
		if p.usedByOtherHosts {
			ports = append(ports, p.number)
		}
	}
	return ports
}

// describeUnreachablePorts lists the ports that must be opened between hosts. Ports that are blocked between
// the same hosts are combined into one problem. If no host at all can reach a port of the running stack, the
// cause is not the network but a service that is down, so the port is not listed.
func describeUnreachablePorts(
	targets []engine.HostPorts, unreachable []engine.UnreachablePort, testedHosts []string,
) []string {
	var problems []string
	for _, target := range targets {
		otherHosts := slices.DeleteFunc(slices.Clone(testedHosts),
			func(host string) bool { return host == target.Host })
		sourcesByPort := map[int][]string{}
		for _, u := range unreachable {
			if u.To == target.Host {
				sourcesByPort[u.Port] = append(sourcesByPort[u.Port], u.From)
			}
		}

		portsBySources := map[string][]int{}
		for _, port := range slices.Sorted(maps.Keys(sourcesByPort)) {
			if target.Listening && len(sourcesByPort[port]) == len(otherHosts) {
				continue
			}
			slices.Sort(sourcesByPort[port])
			sources := "host " + strings.Join(sourcesByPort[port], " and host ")
			portsBySources[sources] = append(portsBySources[sources], port)
		}
		for _, sources := range slices.Sorted(maps.Keys(portsBySources)) {
			problems = append(problems, fmt.Sprintf("host %s cannot be reached at %s from %s, port %s: open these "+
				"ports between the hosts", target.Host, target.Address, sources, formatPorts(portsBySources[sources])))
		}
	}
	return problems
}

// formatPorts formats a sorted list of ports, combining consecutive ports into ranges, as in "4369, 6000 to
// 6015".
func formatPorts(ports []int) string {
	var parts []string
	for i := 0; i < len(ports); i++ {
		first := i
		for i+1 < len(ports) && ports[i+1] == ports[i]+1 {
			i++
		}
		part := strconv.Itoa(ports[first])
		if first < i {
			part += " to " + strconv.Itoa(ports[i])
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, ", ")
}
