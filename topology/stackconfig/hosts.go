package stackconfig

import (
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"warren/internal/suggest"
	"warren/topology"
)

func checkHosts(c checker, hosts []topology.Host) {
	const own = "give every host its own"
	names, engines, addresses := map[string]int{}, map[string]int{}, map[string]int{}
	for i, h := range hosts {
		host := c.index(i)
		if !nodePattern.MatchString(h.Name) {
			host.field("name").invalid(h.Name, nameRemedy)
		}
		checkEngine(host, h)
		checkDataDirectory(host.field("dataDirectory"), h.DataDirectory)
		checkHostAddress(host.field("address"), h.Address)
		checkUnique(host.field("name"), names, i, h.Name, own)
		checkUnique(host.field("engine"), engines, i, h.Engine, own)
		checkUnique(host.field("address"), addresses, i, h.Address, own)
		if (h.Zone == "") != (hosts[0].Zone == "") {
			host.field("zone").add("is missing, or is the only one", "give all hosts a zone, or none")
		}
	}
}

func checkEngine(c checker, h topology.Host) {
	engine, err := url.Parse(h.Engine)
	valid := err == nil && (engine.Scheme == "unix" && engine.Host == "" && engine.Path != "" ||
		engine.Scheme == "tcp" && engine.Host != "" && engine.Port() != "" && engine.Path == "" ||
		engine.Scheme == "ssh" && engine.Hostname() != "")
	if !valid {
		c.field("engine").invalid(h.Engine, "write unix:///path, tcp://address:port or ssh://user@address")
		return
	}
	if _, secret := engine.User.Password(); secret {
		c.field("engine").add("has a password", "let SSH use a key, and write ssh://user@address")
	}
	if h.CertPath != "" && engine.Scheme != "tcp" {
		c.field("certPath").add("is given for an engine at "+engine.Scheme+"://", "leave it out")
	}
	if len(h.SSHOptions) > 0 && engine.Scheme != "ssh" {
		c.field("sshOptions").add("are given for an engine at "+engine.Scheme+"://", "leave them out")
	}
}

func checkHostAddress(c checker, text string) {
	const remedy = "write the IP address at which other hosts and clients reach it"
	switch address, err := netip.ParseAddr(text); {
	case err != nil || address.Zone() != "":
		c.invalid(text, remedy)
	case address.IsLoopback():
		c.add("is "+text+", a loopback address", remedy)
	case address.IsUnspecified() || address.IsMulticast():
		c.add("is "+text+", which is no host's", remedy)
	case !address.Unmap().Is4():
		c.add("is "+text+", and nodes talk to each other over IPv4 only", "write an IPv4 address")
	}
}

// checkPlacement checks that there is a host for each node, and that no zone takes the majority with it that
// need not.
func checkPlacement(c checker, hosts []topology.Host) {
	if c.HasHosts() && len(hosts) < len(c.Nodes) {
		c.add("has "+topology.Plural(len(hosts), "host")+" for "+topology.Plural(len(c.Nodes), "node"),
			"describe a host for each node, or use fewer nodes")
	}
	if critical := criticalZones(c.Cluster); len(critical) > 0 && len(zonesOf(hosts)) > 2 {
		c.add(fmt.Sprintf("has zone %s with half of the nodes or more, so that its loss stops the cluster",
			strings.Join(critical, " and zone ")),
			"use an odd number of nodes, add hosts to the other zones, or pin fewer nodes there with nodes[].host")
	}
}

// checkPin checks the host that a node must be on.
func checkPin(c checker, host string) {
	switch names := c.HostNames(); {
	case host == "":
	case !c.HasHosts():
		c.add("is "+quoted(host)+", but there is no warren:hosts", "describe the hosts, or leave it out")
	case !slices.Contains(names, host):
		c.add("is "+quoted(host)+", which is not in warren:hosts",
			"write the name of a host"+suggest.DidYouMean(host, names))
	}
}

func checkLoadBalancers(c checker, n int) {
	switch {
	case !c.HasHosts() && n != 1:
		c.add(fmt.Sprintf("is %d, but there is no warren:hosts", n),
			"describe the hosts, each of which can have one, or leave it out")
	case c.HasHosts() && (n < 1 || n > len(c.Hosts)):
		c.add(fmt.Sprintf("is %d, and there are %s", n, topology.Plural(len(c.Hosts), "host")),
			"write at least 1, and at most one for each host")
	}
}

func checkVirtualAddress(c checker, text string) {
	const remedy = "write a free IP address of the hosts' network"
	address, err := netip.ParseAddr(text)
	switch {
	case text == "":
		return
	case !c.HasHosts():
		c.add("is "+quoted(text)+", but there is no warren:hosts",
			"describe the hosts that share it, or leave it out")
		return
	case err != nil || address.Zone() != "":
		c.invalid(text, remedy)
		return
	case address.IsLoopback() || address.IsUnspecified() || address.IsMulticast():
		c.add("is "+text+", which hosts can't share", remedy)
	}
	if n := len(c.LoadBalancerHosts); n < 2 {
		c.add("is set, but there is "+topology.Plural(n, "load balancer"),
			"set warren:loadBalancers to 2 or more, or leave it out")
	}
	for i, h := range c.Hosts {
		switch other, err := netip.ParseAddr(h.Address); {
		case err != nil: // checkHosts reports it
		case other == address:
			c.add(fmt.Sprintf("is %s, which is the address of hosts[%d]", address, i), remedy)
		case other.Is4() != address.Is4():
			c.add(fmt.Sprintf("is %s, and hosts[%d] has the address %s", address, i, other), "write an IPv4 address")
		}
	}
}
