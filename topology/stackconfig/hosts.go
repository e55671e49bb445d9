package stackconfig

import (
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"warren/internal/english"
	"warren/internal/suggest"
	"warren/topology"
)

func checkHosts(c checker, hosts []topology.Host) {
	const uniqueRemedy = "use a different value for each host"
	// Each map records the index of the first host that has a given value.
	names, engines, addresses := map[string]int{}, map[string]int{}, map[string]int{}
	for i, h := range hosts {
		hostChecker := c.index(i)
		if !hostLabelPattern.MatchString(h.Name) {
			hostChecker.field("name").invalid(h.Name, nameRemedy)
		}
		checkEngine(hostChecker, h)
		checkDataDirectory(hostChecker.field("dataDirectory"), h.DataDirectory)
		checkHostAddress(hostChecker.field("address"), h.Address)
		checkUnique(hostChecker.field("name"), names, i, h.Name, uniqueRemedy)
		checkUnique(hostChecker.field("engine"), engines, i, h.Engine, uniqueRemedy)
		checkUnique(hostChecker.field("address"), addresses, i, h.Address, uniqueRemedy)
		if (h.Zone == "") != (hosts[0].Zone == "") {
			hostChecker.field("zone").add("is set for some hosts but not for others",
				"set a zone for all hosts or for none")
		}
	}
}

func checkEngine(c checker, h topology.Host) {
	engine, err := url.Parse(h.Engine)
	valid := err == nil && (engine.Scheme == "unix" && engine.Host == "" && engine.Path != "" ||
		engine.Scheme == "tcp" && engine.Host != "" && engine.Port() != "" && engine.Path == "" ||
		engine.Scheme == "ssh" && engine.Hostname() != "")
	if !valid {
		c.field("engine").invalid(h.Engine, "use unix:///path, tcp://address:port or ssh://user@address")
		return
	}
	if _, hasPassword := engine.User.Password(); hasPassword {
		c.field("engine").add("contains a password", "authenticate with an SSH key, and use ssh://user@address")
	}
	if h.CertPath != "" && engine.Scheme != "tcp" {
		c.field("certPath").add("does not apply to "+engine.Scheme+":// engines", "remove it")
	}
	if len(h.SSHOptions) > 0 && engine.Scheme != "ssh" {
		c.field("sshOptions").add("does not apply to "+engine.Scheme+":// engines", "remove it")
	}
}

func checkHostAddress(c checker, text string) {
	const remedy = "use the IP address at which clients and the other hosts reach this host"
	address, err := netip.ParseAddr(text)
	switch {
	case err != nil || address.Zone() != "": // This is an IPv6 zone such as %eth0, not the host's zone.
		c.invalid(text, remedy)
	case address.IsLoopback():
		c.add("is "+text+", a loopback address", remedy)
	case address.IsUnspecified() || address.IsMulticast():
		c.add("is "+text+", which is not a valid host address", remedy)
	case !address.Unmap().Is4():
		c.add("is "+text+", but nodes communicate over IPv4 only", "use an IPv4 address")
	}
}

// checkPlacement checks that there is a host for each node. With three or more zones, it also checks that
// the cluster keeps a majority when any one zone is lost. With fewer zones, no placement could achieve
// that.
func checkPlacement(c checker, hosts []topology.Host) {
	if c.HasHosts() && len(hosts) < len(c.Nodes) {
		c.add("has "+english.Plural(len(hosts), "host")+" for "+english.Plural(len(c.Nodes), "node"),
			"add a host for each node, or use fewer nodes")
	}
	if critical := criticalZones(c.Cluster); len(critical) > 0 && len(zonesOf(hosts)) > 2 {
		c.add(fmt.Sprintf("places half of the nodes or more in zone %s, so losing that zone would stop the cluster",
			strings.Join(critical, " and zone ")),
			"use an odd number of nodes, add hosts to the other zones, or pin fewer nodes there with nodes[].host")
	}
}

// checkPinnedHost checks the host that a node is pinned to.
func checkPinnedHost(c checker, host string) {
	switch names := c.HostNames(); {
	case host == "":
	case !c.HasHosts():
		c.add("is "+quoted(host)+", but warren:hosts is not set", "set warren:hosts, or remove this setting")
	case !slices.Contains(names, host):
		c.add("is "+quoted(host)+", which is not in warren:hosts",
			"use the name of a host"+suggest.DidYouMean(host, names))
	}
}

func checkLoadBalancers(c checker, n int) {
	switch {
	case !c.HasHosts() && n != 1:
		c.add(fmt.Sprintf("is %d, but warren:hosts is not set", n),
			"set warren:hosts (each host can run one load balancer), or remove this setting")
	case c.HasHosts() && (n < 1 || n > len(c.Hosts)):
		c.add(fmt.Sprintf("is %d, but the stack has %s", n, english.Plural(len(c.Hosts), "host")),
			"use a number from 1 to the number of hosts")
	}
}

func checkVirtualAddress(c checker, text string) {
	const remedy = "use a free IP address on the hosts' network"
	address, err := netip.ParseAddr(text)
	switch {
	case text == "":
		return
	case !c.HasHosts():
		c.add("is "+quoted(text)+", but warren:hosts is not set",
			"list the hosts that share the address in warren:hosts, or remove this setting")
		return
	case err != nil || address.Zone() != "":
		c.invalid(text, remedy)
		return
	case address.IsLoopback() || address.IsUnspecified() || address.IsMulticast():
		c.add("is "+text+", which hosts cannot share", remedy)
	}
	if n := len(c.LoadBalancerHosts); n < 2 {
		c.add("is set, but the stack has only "+english.Plural(n, "load balancer"),
			"set warren:loadBalancers to 2 or more, or remove this setting")
	}
	for i, h := range c.Hosts {
		switch other, err := netip.ParseAddr(h.Address); {
		case err != nil: // checkHosts reports this problem.
		case other == address:
			c.add(fmt.Sprintf("is %s, which is the address of hosts[%d]", address, i), remedy)
		case other.Is4() != address.Is4():
			c.add(fmt.Sprintf("is %s, but hosts[%d] has the address %s", address, i, other), "use an IPv4 address")
		}
	}
}
