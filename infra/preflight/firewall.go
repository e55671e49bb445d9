package preflight

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"warren/internal/engine"
	"warren/topology"
)

// firewallProblems finds ports that hosts need of each other and can't reach. It tests them only while a host
// has nothing of the stack yet, because running nodes reach each other. The error says that the test could
// not run on some hosts. The problems of the other hosts are still returned.
func firewallProblems(ctx context.Context, answers []machine, cluster *topology.Cluster) ([]string, error) {
	var hosts []engine.HostPorts
	isNew := false
	for _, a := range answers {
		running, err := a.Running(ctx, engine.OfStack(cluster.Stack))
		if err != nil {
			return nil, err
		}
		host := engine.HostPorts{
			Client: a.Client, Address: cluster.Host(a.Host).Address, Listening: len(running) > 0,
			Ports: portsForHosts(cluster, a.Host),
		}
		if host.Listening {
			host.Ports = slices.DeleteFunc(host.Ports, func(port int) bool {
				_, published := publisher(running, host.Address, port)
				return !published
			})
		}
		isNew = isNew || !host.Listening
		hosts = append(hosts, host)
	}
	if !isNew || len(hosts) < 2 {
		return nil, nil
	}
	missed, tried, err := engine.UnreachablePorts(ctx, hosts, cluster.Image)
	return unreachedPorts(hosts, missed, tried), err
}

// portsForHosts returns the ports of a host that the others use.
func portsForHosts(cluster *topology.Cluster, host string) []int {
	var ports []int
	for _, p := range hostPorts(cluster, host) {
		if p.forHosts {
			ports = append(ports, p.number)
		}
	}
	return ports
}

// unreachedPorts says which ports must be opened between hosts, with one sentence for the same problem. If no
// host at all reaches a port of the running stack, the network is not the cause: the program behind that port
// is down.
func unreachedPorts(targets []engine.HostPorts, missed []engine.UnreachablePort, tried []string) []string {
	var problems []string
	for _, to := range targets {
		others := slices.DeleteFunc(slices.Clone(tried), func(host string) bool { return host == to.Host })
		from := map[int][]string{}
		for _, m := range missed {
			if m.To == to.Host {
				from[m.Port] = append(from[m.Port], m.From)
			}
		}
		ports := map[string][]int{}
		for _, port := range slices.Sorted(maps.Keys(from)) {
			if to.Listening && len(from[port]) == len(others) {
				continue
			}
			slices.Sort(from[port])
			hosts := "host " + strings.Join(from[port], " and host ")
			ports[hosts] = append(ports[hosts], port)
		}
		for _, hosts := range slices.Sorted(maps.Keys(ports)) {
			problems = append(problems, fmt.Sprintf("host %s can't be reached at %s from %s, port %s: open these "+
				"ports between the hosts", to.Host, to.Address, hosts, portList(ports[hosts])))
		}
	}
	return problems
}

// portList writes sorted ports for people: "4369, 6000 to 6015".
func portList(ports []int) string {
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
