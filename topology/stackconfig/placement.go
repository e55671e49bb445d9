package stackconfig

import (
	"cmp"
	"slices"

	"warren/topology"
)

// monitorCount is how many of several hosts run Prometheus and Alertmanager.
const monitorCount = 2

// place gives the nodes, the load balancers and the monitors their hosts.
func place(c *topology.Cluster) {
	if !c.HasHosts() {
		c.LoadBalancerHosts, c.MonitoringHosts = []string{""}, []string{""}
		return
	}
	for i, host := range spread(c.Hosts, hostsOf(c.Nodes)) {
		c.Nodes[i].Host = host
	}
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

// spread gives every member of a group a host of its own, by name. A pin is the host that a member must be
// on, or empty. A member that is not pinned goes to the zone with the fewest members, of several to the first
// by name, and there to the first free host. So the order of hosts in different zones does not matter, and
// a host that takes the place of another one in its zone moves only what was there. The place of a member is
// empty if there is no host left for it, or if it is pinned to one that does not exist or is taken.
func spread(hosts []topology.Host, pins []string) []string {
	places := make([]string, len(pins))
	members := map[string]int{} // by zone
	var free []topology.Host
	for _, h := range hosts {
		member := slices.Index(pins, h.Name)
		if member < 0 || h.Name == "" {
			free = append(free, h)
			continue
		}
		places[member] = h.Name
		members[h.Zone]++
	}
	for member, pin := range pins {
		if pin != "" || len(free) == 0 {
			continue
		}
		chosen := 0
		for i := range free {
			if before(members, free[i], free[chosen]) {
				chosen = i
			}
		}
		places[member] = free[chosen].Name
		members[free[chosen].Zone]++
		free = slices.Delete(free, chosen, chosen+1)
	}
	return places
}

// before reports whether a host is to be taken before another one that comes first in the list.
func before(members map[string]int, a, b topology.Host) bool {
	return cmp.Or(cmp.Compare(members[a.Zone], members[b.Zone]), cmp.Compare(a.Zone, b.Zone)) < 0
}

// zonesOf are the zones of hosts, by name.
func zonesOf(hosts []topology.Host) []string {
	var zones []string
	for _, h := range hosts {
		zones = append(zones, h.Zone)
	}
	slices.Sort(zones)
	return slices.Compact(zones)
}

// criticalZones are the zones whose loss leaves no majority of the nodes. Hosts without zones have none.
func criticalZones(c *topology.Cluster) []string {
	if !c.HasHosts() || c.Hosts[0].Zone == "" {
		return nil
	}
	return criticalAmong(c.Hosts, hostsOf(c.Nodes))
}

// criticalAmong are the zones whose loss leaves no majority of the members that have these places.
func criticalAmong(hosts []topology.Host, places []string) []string {
	var critical []string
	for _, zone := range zonesOf(hosts) {
		lost := 0
		for _, h := range hosts {
			if h.Zone == zone && slices.Contains(places, h.Name) {
				lost++
			}
		}
		if 2*(len(places)-lost) <= len(places) {
			critical = append(critical, zone)
		}
	}
	return critical
}
