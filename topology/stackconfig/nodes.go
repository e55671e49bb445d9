package stackconfig

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"warren/internal/suggest"
	"warren/topology"
)

const (
	// A Raft group of fewer nodes has no majority left once one of them is gone.
	minNodes = 3
	// Every node is connected to every other, and the metadata are on all of them: more nodes make a cluster
	// slower.
	maxNodes = 15
	// RAM nodes get everything they know from the disc nodes; a single one of these would be a point of
	// failure.
	minDiscNodes = 2
	// maxHostName is the longest label of a host name (RFC 1035).
	maxHostName = 63
)

// nodePattern is a label of a host name. It is also a part of an Erlang node name.
var nodePattern = regexp.MustCompile(`^[a-z]([a-z0-9-]*[a-z0-9])?$`)

// reservedNames are the host names that no node can have, with their owners.
var reservedNames = map[string]string{
	topology.LoadBalancerHost:   "the load balancer",
	topology.BalancerConfigHost: "the job that gives HAProxy its configuration",
	topology.ReconcileJobHost:   "the reconcile job",
	topology.TrialHost:          "the trial",
	topology.PrometheusHost:     "Prometheus",
	topology.AlertmanagerHost:   "Alertmanager",
	topology.GrafanaHost:        "Grafana",
	// Docker and Debian write these into every container's /etc/hosts.
	"localhost":       "the machine itself",
	"ip6-localhost":   "the machine itself",
	"ip6-loopback":    "the machine itself",
	"ip6-localnet":    "a network",
	"ip6-mcastprefix": "a network",
	"ip6-allnodes":    "a multicast group",
	"ip6-allrouters":  "a multicast group",
}

// derivedSuffixes are the endings by which other things are named after a node. A node whose name has one
// could be taken for what belongs to another node.
var derivedSuffixes = []struct{ text, of string }{
	{topology.JoinJobSuffix, "join jobs"},
	{topology.VolumeSuffix, "volumes"},
	{topology.MinoritySuffix, "servers in haproxy.cfg"},
}

func checkNodes(c checker, written topology.NodesConfig) {
	if written.Count < 0 || written.Count > maxNodes || len(written.List) > maxNodes {
		c.add(fmt.Sprintf("gives %d nodes", cmp.Or(len(written.List), written.Count)),
			fmt.Sprintf("use an odd number from %d to %d", minNodes, maxNodes))
	} else if n := len(c.Nodes); n < minNodes {
		c.add(fmt.Sprintf("gives %s, and a cluster of fewer than %d has no majority once a node is gone",
			topology.Plural(n, "node"), minNodes), fmt.Sprintf("use an odd number from %d", minNodes))
	}
	names := map[string]int{}
	for i, n := range c.Nodes {
		node := c.index(i)
		checkUnique(node.field("name"), names, i, n.Name, "give every node its own name")
		checkNodeName(node.field("name"), n)
		oneOf(topology.Disc, topology.RAM)(node.field("type"), n.Type)
	}
	pins := map[string]int{}
	for i, n := range written.List {
		node := c.index(i)
		onHostsOnly(topology.AMQPPort)(node.field("amqpPort"), n.AMQPPort)
		onHostsOnly(topology.ManagementPort)(node.field("managementPort"), n.ManagementPort)
		checkPin(node.field("host"), n.Host)
		checkUnique(node.field("host"), pins, i, n.Host, "give every node a host of its own")
	}
}

// checkUnique reports a value of entry i of a list that an earlier entry has too. It notes values in seen.
func checkUnique(c checker, seen map[string]int, i int, value, remedy string) {
	if first, twice := seen[value]; !twice {
		seen[value] = i
	} else if value != "" {
		c.add(fmt.Sprintf("is %q, as is that of %s[%d]", value, rootKey(c.key), first), remedy)
	}
}

const nameRemedy = "use lower-case letters, digits and '-', beginning with a letter and ending without '-'"

// checkNodeName checks a name, which is a host name and part of other names.
func checkNodeName(c checker, n topology.Node) {
	is := "is " + quoted(n.Name)
	if !nodePattern.MatchString(n.Name) {
		c.add(is+", which is no host name", nameRemedy)
		return
	}
	if host := topology.JoinJobHost(n); len(host) > maxHostName {
		c.add(fmt.Sprintf("has %d letters, and the host name %s would have %d", len(n.Name), host, len(host)),
			fmt.Sprintf("use at most %d letters", maxHostName-len(host)+len(n.Name)))
	}
	if owner, reserved := reservedNames[n.Name]; reserved {
		c.add(is+", the name of "+owner, "use another name")
	}
	for _, h := range c.Hosts {
		if b := (topology.Balancer{Host: h.Name}); n.Name == b.Name() || n.Name == b.KeepalivedName() {
			c.add(is+", the name of the load balancer on "+h.Name, "use another name")
		}
		if program, onHost := strings.CutSuffix(n.Name, "-"+h.Name); onHost && isMonitoringProgram(program) {
			c.add(is+", the name of "+reservedNames[program]+" on "+h.Name, "use another name")
		}
	}
	for _, suffix := range derivedSuffixes {
		if strings.HasSuffix(n.Name, suffix.text) {
			c.add(is+", and Warren names "+suffix.of+" by a node's name and "+suffix.text, "use another ending")
		}
	}
}

func isMonitoringProgram(name string) bool {
	return name == topology.PrometheusHost || name == topology.AlertmanagerHost || name == topology.GrafanaHost
}

func checkNodeTypes(c checker, types map[string]topology.NodeType) {
	var names []string
	for _, n := range c.Nodes {
		names = append(names, n.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(types)) {
		if i := slices.Index(names, name); i < 0 {
			c.add("names the unknown node "+quoted(name), "name nodes of this stack"+suggest.DidYouMean(name, names))
		} else if listed := c.Nodes[i].Type; types[name] != "" && listed != types[name] {
			c.add(fmt.Sprintf("says %q of %s, and nodes[%d].type says %q", types[name], name, i, listed),
				"say it in one place")
		}
	}
	if ram := c.NodesOfType(topology.RAM); len(ram) > 0 && !c.Series.HasRAMNodes() {
		c.add(fmt.Sprintf("makes %s a RAM node, and new clusters of RabbitMQ %s have none",
			strings.Join(ram, ", "), c.Series),
			"before an upgrade, list the nodes by name in warren:nodes, with new disc nodes in place of RAM nodes")
	}
	seeds, disc := c.Seeds(), 0
	for _, n := range seeds {
		if n.Type != topology.RAM {
			disc++
		}
	}
	if disc < minDiscNodes && len(seeds) >= minNodes {
		c.add(fmt.Sprintf("leaves %s among the first %d nodes", topology.Plural(disc, "disc node"), len(seeds)),
			fmt.Sprintf("leave at least %d, or list disc nodes first in warren:nodes: only they begin a cluster",
				minDiscNodes))
	}
}
