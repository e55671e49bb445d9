package stackconfig

import (
	"cmp"
	"slices"

	"warren/topology"
)

// monitorCount is the number of hosts that run Prometheus and Alertmanager in a multi-host stack.
const monitorCount = 2

// assignHosts assigns the nodes, the load balancers and the monitors (each a Prometheus with an
// Alertmanager) to hosts.
func assignHosts(c *topology.Cluster) {
	if !c.HasHosts() {
		// A stack on one machine has a single host, whose name is empty.
		c.LoadBalancerHosts = []string{""}
		c.MonitoringHosts = []string{""}
		return
	}
	for i, host := range spread(c.Hosts, hostsOf(c.Nodes)) {
		c.Nodes[i].Host = host
	}
	// Load balancers and monitors cannot be pinned to a host, so spread gets one empty entry for each.
	c.LoadBalancerHosts = spread(c.Hosts, make([]string, min(max(c.LoadBalancers, 0), len(c.Hosts))))
	c.MonitoringHosts = spread(c.Hosts, make([]string, min(monitorCount, len(c.Hosts))))
}

func hostsOf(nodes []topology.Node) []string {
	hosts := make([]string, len(nodes))
	for i, n := range nodes {
		hosts[i] = n.Host
	}
	return hosts
}

// spread assigns each member of a group to a different host, and returns the host names. The pins argument
// has one entry per member, which is either the name of the host that the member must use or empty.
//
// An unpinned member goes to the zone with the fewest members, with ties broken by zone name, and within
// that zone to the first free host. As a result, the order of hosts in different zones does not matter, and
// replacing a host with another host in the same zone moves only the members that were on it.
//
// The result for a member is empty if no host is left for it, or if it is pinned to a host that does not
// exist or is already taken.
func spread(hosts []topology.Host, pins []string) []string {
	assignments := make([]string, len(pins))
	membersByZone := map[string]int{} // The number of members in each zone.
	var free []topology.Host
	for _, h := range hosts {
		member := slices.Index(pins, h.Name)
		if member < 0 || h.Name == "" {
			free = append(free, h)
			continue
		}
		assignments[member] = h.Name
		membersByZone[h.Zone]++
	}

	for member, pin := range pins {
		if pin != "" || len(free) == 0 {
			continue
		}
		chosen := 0
		for i := range free {
			if isPreferred(membersByZone, free[i], free[chosen]) {
				chosen = i
			}
		}
		assignments[member] = free[chosen].Name
		membersByZone[free[chosen].Zone]++
		free = slices.Delete(free, chosen, chosen+1)
	}
	return assignments
}

// isPreferred reports whether host a should be chosen over host b, given the number of members in each
// zone.
func isPreferred(membersByZone map[string]int, a, b topology.Host) bool {
	return cmp.Or(cmp.Compare(membersByZone[a.Zone], membersByZone[b.Zone]), cmp.Compare(a.Zone, b.Zone)) < 0
}

// zonesOf returns the distinct zones of the hosts, sorted by name.
func zonesOf(hosts []topology.Host) []string {
	var zones []string
	for _, h := range hosts {
		zones = append(zones, h.Zone)
	}
	slices.Sort(zones)
	return slices.Compact(zones)
}

// criticalZones returns the zones whose loss would leave the cluster without a majority of its nodes. It
// returns nil if the hosts have no zones.
func criticalZones(c *topology.Cluster) []string {
	if !c.HasHosts() || c.Hosts[0].Zone == "" {
		return nil
	}
	return criticalZonesAmong(c.Hosts, hostsOf(c.Nodes))
}

// criticalZonesAmong returns the zones whose loss would leave a group without a majority. The assignments
// argument names the host of each member.
func criticalZonesAmong(hosts []topology.Host, assignments []string) []string {
	var critical []string
	for _, zone := range zonesOf(hosts) {
		membersInZone := 0
		for _, h := range hosts {
			if h.Zone == zone && slices.Contains(assignments, h.Name) {
				membersInZone++
			}
		}
		if 2*(len(assignments)-membersInZone) <= len(assignments) {
			critical = append(critical, zone)
		}
	}
	return critical
}
