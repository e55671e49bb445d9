package topology_test

import (
	"fmt"

	"warren/topology"
)

// sampleSecrets contains made-up secrets with characters that need quoting in some of the file formats.
var sampleSecrets = topology.Secrets{
	AdminPassword: `pa'ss"w:ö$rd\`, StatsPassword: `st'at"s $x\`, ErlangCookie: "COOKIE",
}

// sampleHosts returns one host for each of the given zones, named h1, h2 and so on.
func sampleHosts(zones ...string) []topology.Host {
	hosts := make([]topology.Host, len(zones))
	for i, zone := range zones {
		hosts[i] = topology.Host{
			Name: fmt.Sprintf("h%d", i+1), Engine: fmt.Sprintf("ssh://root@192.0.2.%d", i+1),
			Address: fmt.Sprintf("192.0.2.%d", i+1), Zone: zone,
		}
	}
	return hosts
}
