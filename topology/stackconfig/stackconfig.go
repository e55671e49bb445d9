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
// [topology.Problems], with every mistake. These begin with those that [Decode] has found, if any are given.
func New(stack string, config topology.Config, problems ...topology.Problem) (*topology.Cluster, error) {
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
		return nil, topology.Problems(problems)
	}
	return cluster, nil
}

// Parse is [Decode] and [New].
func Parse(stack string, raw map[string]string) (*topology.Cluster, error) {
	config, problems := Decode(raw)
	return New(stack, config, problems...)
}

// ForProduction gives a configuration the defaults of an installed Warren, where these are not those of a
// clone: official images, RabbitMQ's conventional ports at the load balancer, and no application.
func ForProduction(c topology.Config) topology.Config {
	c.Image = cmp.Or(c.Image, topology.OfficialImage)
	c.HAProxyImage = cmp.Or(c.HAProxyImage, topology.OfficialHAProxyImage)
	m, p := &c.Monitoring, &c.Ports
	m.PrometheusImage = cmp.Or(m.PrometheusImage, topology.OfficialPrometheusImage)
	m.AlertmanagerImage = cmp.Or(m.AlertmanagerImage, topology.OfficialAlertmanagerImage)
	if c.Application == nil {
		c.Application = topology.FilesConfig{}
	}
	// A load balancer that is moved takes its port with TLS along.
	if p.LoadBalancerAMQP == 0 {
		p.LoadBalancerAMQPTLS = cmp.Or(p.LoadBalancerAMQPTLS, topology.AMQPTLSPort)
	}
	if p.LoadBalancerManagement == 0 {
		p.LoadBalancerManagementTLS = cmp.Or(p.LoadBalancerManagementTLS, topology.ManagementTLSPort)
	}
	if len(c.Hosts) > 0 { // the conventional ports in plain text are those by which nodes reach each other
		p.LoadBalancerAMQP = cmp.Or(p.LoadBalancerAMQP, 5670)
		p.LoadBalancerManagement = cmp.Or(p.LoadBalancerManagement, 15670)
		return c
	}
	p.AMQP, p.Management = cmp.Or(p.AMQP, topology.AMQPPort+1), cmp.Or(p.Management, topology.ManagementPort+1)
	p.LoadBalancerAMQP = cmp.Or(p.LoadBalancerAMQP, topology.AMQPPort)
	p.LoadBalancerManagement = cmp.Or(p.LoadBalancerManagement, topology.ManagementPort)
	return c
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

	p := &c.Ports
	p.LoadBalancerAMQPTLS = cmp.Or(p.LoadBalancerAMQPTLS, p.LoadBalancerAMQP+p.TLSOffset)
	p.LoadBalancerManagementTLS = cmp.Or(p.LoadBalancerManagementTLS, p.LoadBalancerManagement+p.TLSOffset)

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

// Keys returns the full keys of Warren's settings in a project's configuration, by their names. They are in
// Warren's namespace, or else in the project's, where `pulumi config set nodes 5` puts them.
func Keys(project string, configuration map[string]string) map[string]string {
	keys := map[string]string{}
	for _, namespace := range []string{project + ":", Namespace} {
		for key := range configuration {
			if name, found := strings.CutPrefix(key, namespace); found {
				keys[name] = key
			}
		}
	}
	return keys
}
