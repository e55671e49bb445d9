package stackconfig

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"warren/internal/english"
	"warren/internal/suggest"
	"warren/topology"
)

const (
	// minNodes is the smallest Raft group that keeps a majority when one node fails.
	minNodes = 3
	// maxNodes limits the cluster size. Additional nodes slow a cluster down, because every node connects to
	// every other node and stores all metadata.
	maxNodes = 15
	// minDiscNodes is the minimum number of disc nodes among the seeds, which are the first three nodes. A
	// single disc node would be a single point of failure, because RAM nodes load all their metadata from the
	// disc nodes.
	minDiscNodes = 2
	// maxHostNameLength is the maximum length of a label in a host name (RFC 1035).
	maxHostNameLength = 63
)

// hostLabelPattern matches a single label of a host name, which also becomes part of the Erlang node name.
var hostLabelPattern = regexp.MustCompile(`^[a-z]([a-z0-9-]*[a-z0-9])?$`)

// reservedNames maps the host names that nodes must not use to a description of what already uses them.
var reservedNames = map[string]string{
	topology.LoadBalancerHost:   "the load balancer",
	topology.BalancerConfigHost: "the job that installs HAProxy's configuration",
	topology.ReconcileJobHost:   "the reconcile job",
	topology.TemplateHost:       "the node template",
	topology.PrometheusHost:     "Prometheus",
	topology.AlertmanagerHost:   "Alertmanager",
	topology.GrafanaHost:        "Grafana",
	// Docker and Debian write these names into every container's /etc/hosts.
	"localhost":       "the machine itself",
	"ip6-localhost":   "the machine itself",
	"ip6-loopback":    "the machine itself",
	"ip6-localnet":    "a network",
	"ip6-mcastprefix": "a network",
	"ip6-allnodes":    "a multicast group",
	"ip6-allrouters":  "a multicast group",
}

// derivedSuffixes lists the suffixes that are appended to a node's name to name other objects, such as the
// node's volume. A node whose own name ends in such a suffix could have the same name as an object of
// another node.
var derivedSuffixes = []struct{ text, usedFor string }{
	{topology.JoinJobSuffix, "join jobs"},
	{topology.VolumeSuffix, "volumes"},
	{topology.MinoritySuffix, "servers in haproxy.cfg"},
}

func checkNodes(c checker, config topology.NodesConfig) {
	if config.Count < 0 || config.Count > maxNodes || len(config.List) > maxNodes {
		c.add(fmt.Sprintf("specifies %d nodes", cmp.Or(len(config.List), config.Count)),
			fmt.Sprintf("use an odd number from %d to %d", minNodes, maxNodes))
	} else if n := len(c.Nodes); n < minNodes {
		c.add(fmt.Sprintf("specifies %s, but a cluster of fewer than %d loses its majority when a node fails",
			english.Plural(n, "node"), minNodes), fmt.Sprintf("use an odd number of at least %d", minNodes))
	}
	firstIndexByName := map[string]int{}
	for i, n := range c.Nodes {
		nodeChecker := c.index(i)
		checkUnique(nodeChecker.field("name"), firstIndexByName, i, n.Name, "give every node its own name")
		checkNodeName(nodeChecker.field("name"), n)
		oneOf(topology.Disc, topology.RAM)(nodeChecker.field("type"), n.Type)
	}
	// A node is pinned if its entry in warren:nodes names the host that it must run on.
	firstIndexByHost := map[string]int{}
	for i, n := range config.List {
		nodeChecker := c.index(i)
		standardPortOnHosts(topology.AMQPPort)(nodeChecker.field("amqpPort"), n.AMQPPort)
		standardPortOnHosts(topology.ManagementPort)(nodeChecker.field("managementPort"), n.ManagementPort)
		checkPinnedHost(nodeChecker.field("host"), n.Host)
		checkUnique(nodeChecker.field("host"), firstIndexByHost, i, n.Host, "pin each node to a different host")
	}
}

// checkUnique reports a problem if entry i of a list has the same value as an earlier entry. The seen map
// records the index of the first entry with each value.
func checkUnique(c checker, seen map[string]int, i int, value, remedy string) {
	if first, isDuplicate := seen[value]; !isDuplicate {
		seen[value] = i
	} else if value != "" {
		c.add(fmt.Sprintf("is %q, the same as in %s[%d]", value, rootKey(c.key), first), remedy)
	}
}

const nameRemedy = "use lower-case letters, digits and '-', starting with a letter and not ending with '-'"

// checkNodeName validates a node's name, which is used as a host name and as part of other names.
func checkNodeName(c checker, n topology.Node) {
	prefix := "is " + quoted(n.Name)
	if !hostLabelPattern.MatchString(n.Name) {
		c.add(prefix+", which is not a valid host name", nameRemedy)
		return
	}
	if host := topology.JoinJobHost(n); len(host) > maxHostNameLength {
		c.add(fmt.Sprintf("has %d characters, so the derived host name %s would have %d", len(n.Name), host,
			len(host)),
			fmt.Sprintf("use at most %d characters", maxHostNameLength-len(host)+len(n.Name)))
	}
	if usedBy, reserved := reservedNames[n.Name]; reserved {
		c.add(prefix+", the name of "+usedBy, "use another name")
	}
	for _, h := range c.Hosts {
		if b := (topology.Balancer{Host: h.Name}); n.Name == b.Name() || n.Name == b.KeepalivedName() {
			c.add(prefix+", the name of the load balancer on "+h.Name, "use another name")
		}
		if program, onHost := strings.CutSuffix(n.Name, "-"+h.Name); onHost && isMonitoringProgram(program) {
			c.add(prefix+", the name of "+reservedNames[program]+" on "+h.Name, "use another name")
		}
	}
	for _, suffix := range derivedSuffixes {
		if strings.HasSuffix(n.Name, suffix.text) {
			c.add(prefix+", but the suffix "+suffix.text+" is reserved for "+suffix.usedFor, "use another suffix")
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
			c.add("names the unknown node "+quoted(name),
				"use the name of a node in this stack"+suggest.DidYouMean(name, names))
		} else if listed := c.Nodes[i].Type; types[name] != "" && listed != types[name] {
			// The node's entry in warren:nodes can specify a type too, and the two settings must agree.
			c.add(fmt.Sprintf("sets the type %q for %s, but nodes[%d].type is %q", types[name], name, i, listed),
				"set the type in only one place")
		}
	}
	if ram := c.NodesOfType(topology.RAM); len(ram) > 0 && !c.Series.HasRAMNodes() {
		c.add(fmt.Sprintf("makes %s a RAM node, but new RabbitMQ %s clusters do not support RAM nodes",
			strings.Join(ram, ", "), c.Series),
			"before an upgrade, list the nodes by name in warren:nodes, with new disc nodes in place of RAM nodes")
	}
	seeds := c.Seeds()
	discCount := 0
	for _, n := range seeds {
		if n.Type != topology.RAM {
			discCount++
		}
	}
	if discCount < minDiscNodes && len(seeds) >= minNodes {
		c.add(fmt.Sprintf("leaves %s among the first %d nodes", english.Plural(discCount, "disc node"), len(seeds)),
			fmt.Sprintf("keep at least %d, or list disc nodes first in warren:nodes, because only disc nodes can "+
				"form a cluster",
				minDiscNodes))
	}
}
