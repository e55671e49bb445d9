// Package stackconfig reads what an operator says about a stack's cluster, and makes a topology.Cluster of
// it. It reports every mistake at once, with what is wrong and what to write instead.
//
// settings.go lists the settings, each with its default, its description and its rules.
package stackconfig

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"warren/topology"
)

// New makes the cluster that a configuration describes for a stack of that name. The error is
// [topology.Problems], with every mistake.
func New(stack string, config topology.Config) (*topology.Cluster, error) {
	cluster, problems := build(stack, config)
	if len(problems) > 0 {
		return nil, problems
	}
	return cluster, nil
}

// Parse is like New, for a configuration as Pulumi stores it: keys without the namespace, values as text,
// structured ones as JSON. The keys of secrets are known but not read.
func Parse(stack string, raw map[string]string) (*topology.Cluster, error) {
	config, problems := decode(raw)
	misread := map[string]bool{}
	for _, p := range problems {
		misread[rootKey(p.Key)] = true
	}
	cluster, semantic := build(stack, config)
	for _, p := range semantic {
		// A value that could not be read was left at its default: what is wrong with that is not the
		// operator's mistake.
		if !misread[rootKey(p.Key)] {
			problems = append(problems, p)
		}
	}
	if len(problems) > 0 {
		return nil, problems
	}
	return cluster, nil
}

// build fills in the defaults and applies the rules. The cluster is usable only if there are no problems.
func build(stack string, config topology.Config) (*topology.Cluster, topology.Problems) {
	cluster := &topology.Cluster{Stack: stack, Config: config}
	all := slices.DeleteFunc(allSettings(&cluster.Config), func(s setting) bool { return !s.field.IsValid() })
	for _, s := range all {
		if s.field.IsZero() {
			s.field.Set(s.fallback)
		}
	}
	derive(cluster)

	var problems topology.Problems
	c := checker{Cluster: cluster, written: config, problems: &problems}
	checkStackName(c.at("stack"), stack)
	for _, s := range all {
		s.check(c.at(s.key))
	}
	return cluster, problems
}

const (
	defaultBindAddress = "127.0.0.1"
	// defaultLogDriver keeps logs in files of the engine, which grow without limit unless options bound them.
	defaultLogDriver = "json-file"
	// defaultLoadBalancers is how many of several hosts have a load balancer.
	defaultLoadBalancers = 2

	// diskPerMemory is how much free disk space a node wants for each byte of its memory limit, as RabbitMQ's
	// production checklist advises: it may have to write out all that it has in memory.
	diskPerMemory = 1.5
	// leastDiskFreeLimit is the default for nodes with little memory, and for those without a memory limit.
	leastDiskFreeLimit = 2_000_000_000
)

// derive fills in what follows from several settings. It takes any values: the rules come after it.
func derive(c *topology.Cluster) {
	c.RabbitMQConf = strings.TrimSpace(c.RabbitMQConf)
	c.TLSClientAuthority = strings.TrimSpace(c.TLSClientAuthority)
	c.TLSInterNode = c.TLSInterNode || c.HasHosts() && c.HasTLS()
	c.Protected = *c.Protect
	for _, file := range c.Config.PluginFiles {
		c.PluginFiles = append(c.PluginFiles, topology.PluginFile{Path: file})
	}

	if c.Config.Series == "" {
		c.Series, _ = seriesOfImage(c.Image)
	} else {
		c.Series, _ = topology.ParseSeries(c.Config.Series)
	}
	if c.Series.HasPartitionHandling() {
		c.PartitionHandling = cmp.Or(c.PartitionHandling, topology.PartitionAutoheal)
	}
	if c.LogDriver == defaultLogDriver && len(c.LogOptions) == 0 {
		c.LogOptions = map[string]string{"max-size": "10m", "max-file": "3"}
	}
	disk := max(leastDiskFreeLimit, int64(diskPerMemory*float64(c.MemoryLimit.Bytes())))
	c.DiskFreeLimit = cmp.Or(c.DiskFreeLimit, topology.Size(strconv.FormatInt(disk, 10)))

	c.LoadBalancers = cmp.Or(c.LoadBalancers, min(defaultLoadBalancers, len(c.HostNames())))
	c.Nodes = nodesOf(c.Config)
	place(c)
}

// nodesOf gives every node its name, type and ports.
func nodesOf(c topology.Config) []topology.Node {
	nodes := slices.Clone(c.Nodes.List)
	if len(nodes) == 0 {
		for i := range min(c.Nodes.Count, maxNodes) {
			nodes = append(nodes, topology.Node{Name: fmt.Sprintf("rabbit%d", i+1)})
		}
	}
	for i := range nodes {
		n := &nodes[i]
		n.Type = cmp.Or(n.Type, c.NodeTypes[n.Name], topology.Disc)
		n.AMQPPort = cmp.Or(n.AMQPPort, c.Ports.AMQP+i)
		n.ManagementPort = cmp.Or(n.ManagementPort, c.Ports.Management+i)
		if len(c.Hosts) > 0 {
			n.AMQPPort, n.ManagementPort = topology.AMQPPort, topology.ManagementPort
		}
	}
	return nodes
}

// Warnings lists what is allowed in this cluster but probably not intended.
func Warnings(c *topology.Cluster) []string {
	var warnings []string
	warn := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }
	if n := len(c.Nodes); n%2 == 0 {
		warn("warren:nodes gives %d nodes, which survive no more failures than %d nodes (%d), and all stop if the "+
			"network splits them in half: use an odd number", n, n-1, (n-1)/2)
	}
	if c.Series.Compare(topology.NewestSeries) > 0 {
		warn("RabbitMQ %s is newer than %s, the newest series that Warren was tested with", c.Series,
			topology.NewestSeries)
	}
	if c.PartitionHandling != "" && !c.Series.HasPartitionHandling() {
		warn("warren:partitionHandling has no effect in RabbitMQ %s, where only a majority of nodes "+
			"continues: leave it out", c.Series)
	}
	if ram := c.NodesOfType(topology.RAM); len(ram) > 0 {
		warn("%s is a RAM node: RabbitMQ deprecates these, and they are gone in 4.2 and later",
			strings.Join(ram, ", "))
	}
	if w := c.MemoryHighWatermark; w > maxSafeWatermark {
		warn("warren:memoryHighWatermark is %v: above %v a node may be killed for its memory before it "+
			"blocks publishers. Lower it", w, maxSafeWatermark)
	}
	if c.HeartbeatSeconds < minSafeHeartbeat {
		warn("warren:heartbeatSeconds is %d: values below %d close healthy connections",
			c.HeartbeatSeconds, minSafeHeartbeat)
	}
	if critical := criticalZones(c); len(critical) > 0 {
		warn("the loss of zone %s stops the cluster, because the "+
			"others hold no majority of the nodes: use three zones", strings.Join(critical, " or zone "))
	}
	if c.HasHosts() && !c.HasTLS() {
		warn("the stack is on several hosts without TLS: messages and passwords cross the " +
			"network in plain text, and whoever can alter that traffic can run commands on the nodes. Set " +
			"warren:tls, and close the ports as docs/hosts.md says")
	}
	for _, h := range c.Hosts {
		if strings.HasPrefix(h.Engine, "tcp:") && h.CertPath == "" {
			warn("the engine of host %s has no TLS: everybody who reaches %s "+
				"is root there. Set certPath, or use ssh://", h.Name, h.Engine)
		}
	}
	return warnings
}

// Namespace is that of a stack's configuration: `pulumi config set warren:nodes 5`.
const Namespace = "warren:"

// Aliases returns the keys that Warren reads and that a project has under its own name, with that name. A
// project that was started by `pulumi new` is not called warren, and Pulumi puts settings into its namespace
// by itself: `pulumi config set nodes 5`. A key that is set in Warren's namespace has no alias.
func Aliases(project string, configuration map[string]string) map[string]string {
	aliases := map[string]string{}
	for key := range configuration {
		name, own := strings.CutPrefix(key, project+":")
		if _, set := configuration[Namespace+name]; own && !set {
			aliases[Namespace+name] = key
		}
	}
	return aliases
}
