// Package stackconfig parses and validates a stack's configuration, and builds a [topology.Cluster] from
// it. It reports all problems at once, each with an explanation and a remedy.
//
// The file settings.go lists every setting with its default, description and validation rules.
package stackconfig

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"warren/topology"
)

// New validates a configuration and builds the cluster for the named stack. If the configuration is
// invalid, the error is a [topology.Problems] that lists every problem. The caller can pass the problems
// from [Decode], which are then listed first.
func New(stack string, config topology.Config, problems ...topology.Problem) (*topology.Cluster, error) {
	undecodable := map[string]bool{}
	for _, p := range problems {
		undecodable[rootKey(p.Key)] = true
	}
	cluster, validationProblems := build(stack, config)
	for _, p := range validationProblems {
		// A setting that could not be decoded was left at its default. Problems with that default would only
		// confuse the operator.
		if !undecodable[rootKey(p.Key)] {
			problems = append(problems, p)
		}
	}
	if len(problems) > 0 {
		return nil, topology.Problems(problems)
	}
	keepParameterLimits(cluster)
	return cluster, nil
}

// Parse calls [Decode] and then [New].
func Parse(stack string, raw map[string]string) (*topology.Cluster, error) {
	config, problems := Decode(raw)
	return New(stack, config, problems...)
}

// build fills in the defaults and applies the rules. The cluster is usable only if there are no problems.
func build(stack string, config topology.Config) (*topology.Cluster, topology.Problems) {
	cluster := &topology.Cluster{Stack: stack, Config: config}
	all := slices.DeleteFunc(allSettings(&cluster.Config), func(s setting) bool { return !s.field.IsValid() })
	for _, s := range all {
		if s.field.IsZero() {
			s.field.Set(s.defaultValue)
		}
	}
	derive(cluster)

	var problems topology.Problems
	c := checker{Cluster: cluster, original: config, problems: &problems}
	checkStackName(c.at("stack"), stack)
	for _, s := range all {
		s.check(c.at(s.key))
	}
	return cluster, problems
}

const (
	defaultBindAddress = "127.0.0.1"
	// defaultLogDriver stores logs in files on the Docker host, which grow without limit unless log options
	// restrict them.
	defaultLogDriver = "json-file"
	// defaultLoadBalancers is the default number of load balancers in a multi-host stack.
	defaultLoadBalancers = 2

	// diskPerMemory is the ratio of the default disk free limit to the memory limit. RabbitMQ's production
	// checklist recommends this ratio, because a node may have to write all of its memory to disk.
	diskPerMemory = 1.5
	// smallestDefaultDiskFreeLimit is the default for nodes with little memory or without a memory limit.
	smallestDefaultDiskFreeLimit = 2_000_000_000
)

// derive fills in the values that depend on several settings. It runs before validation, so it must cope
// with invalid values.
func derive(c *topology.Cluster) {
	c.Image = topology.ImageFor(c.Config, "")
	c.RabbitMQConf = strings.TrimSpace(c.RabbitMQConf)
	c.TLSClientAuthority = strings.TrimSpace(c.TLSClientAuthority)
	c.TLS = cmp.Or(c.TLS, defaultTLS(c.Config))
	c.TLSInterNode = c.TLSInterNode || c.HasHosts() && c.HasTLS()
	c.Protected = *c.Protect
	c.AutoRepair = *c.Config.AutoRepair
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
	defaultDiskFreeLimit := max(smallestDefaultDiskFreeLimit,
		int64(diskPerMemory*float64(c.MemoryLimit.Bytes())))
	c.DiskFreeLimit = cmp.Or(c.DiskFreeLimit, topology.Size(strconv.FormatInt(defaultDiskFreeLimit, 10)))
	c.ConnectionMax = cmp.Or(c.ConnectionMax, c.DefaultConnectionMax())

	derivePorts(&c.Ports, c.HasHosts())
	c.LoadBalancers = cmp.Or(c.LoadBalancers, min(defaultLoadBalancers, len(c.HostNames())))
	c.Nodes = nodesOf(c.Config)
	assignHosts(c)
}

// derivePorts fills in the AMQP and management ports. The load balancer gets RabbitMQ's standard ports
// wherever that is possible.
func derivePorts(p *topology.PortsConfig, hasHosts bool) {
	// If the operator has chosen a plain-text port, the TLS port follows it.
	if p.LoadBalancerAMQP != 0 {
		p.LoadBalancerAMQPTLS = cmp.Or(p.LoadBalancerAMQPTLS, p.LoadBalancerAMQP+p.TLSOffset)
	}
	if p.LoadBalancerManagement != 0 {
		p.LoadBalancerManagementTLS = cmp.Or(p.LoadBalancerManagementTLS, p.LoadBalancerManagement+p.TLSOffset)
	}
	p.LoadBalancerAMQPTLS = cmp.Or(p.LoadBalancerAMQPTLS, topology.AMQPTLSPort)
	p.LoadBalancerManagementTLS = cmp.Or(p.LoadBalancerManagementTLS, topology.ManagementTLSPort)

	if hasHosts {
		// The nodes need the standard plain-text ports to reach each other.
		p.AMQP = cmp.Or(p.AMQP, topology.AMQPPort)
		p.Management = cmp.Or(p.Management, topology.ManagementPort)
		p.LoadBalancerAMQP = cmp.Or(p.LoadBalancerAMQP, 5670)
		p.LoadBalancerManagement = cmp.Or(p.LoadBalancerManagement, 15670)
		return
	}
	p.AMQP = cmp.Or(p.AMQP, topology.AMQPPort+1)
	p.Management = cmp.Or(p.Management, topology.ManagementPort+1)
	p.LoadBalancerAMQP = cmp.Or(p.LoadBalancerAMQP, topology.AMQPPort)
	p.LoadBalancerManagement = cmp.Or(p.LoadBalancerManagement, topology.ManagementPort)
}

// nodesOf returns the configured nodes, with their names, types and ports filled in.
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
			n.AMQPPort = topology.AMQPPort
			n.ManagementPort = topology.ManagementPort
		}
	}
	return nodes
}

// Warnings describes the parts of the cluster's configuration that are valid but probably unintended.
func Warnings(c *topology.Cluster) []string {
	var warnings []string
	warn := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }
	if n := len(c.Nodes); n%2 == 0 {
		warn("warren:nodes specifies %d nodes, which tolerate no more failures than %d nodes (%d). The whole "+
			"cluster also stops if the network splits it in half. Use an odd number of nodes", n, n-1, (n-1)/2)
	}
	if c.PartitionHandling != "" && !c.Series.HasPartitionHandling() {
		warn("warren:partitionHandling has no effect in RabbitMQ %s, where only the majority side of a "+
			"partition keeps working. Remove the setting", c.Series)
	}
	if ram := c.NodesOfType(topology.RAM); len(ram) > 0 {
		warn("%s is a RAM node: RAM nodes are deprecated, and are not available in RabbitMQ 4.2 and later",
			strings.Join(ram, ", "))
	}
	if w := c.MemoryHighWatermark; w > maxSafeWatermark {
		warn("warren:memoryHighWatermark is %v. Above %v, a node may run out of memory and be killed before it "+
			"blocks publishers. Use a lower value", w, maxSafeWatermark)
	}
	// The default is exempt, because a small stack has not asked for that many connections.
	if n := c.ConnectionMax; n > c.DefaultConnectionMax() && c.ChannelMax() > 0 &&
		n*topology.ChannelsPerConnection > c.ChannelMax() {
		warn("warren:connectionMax is %d, but with a warren:memoryLimit of %s, a node only has memory for %d "+
			"channels, and for fewer connections. Raise warren:memoryLimit", n, c.MemoryLimit, c.ChannelMax())
	}
	if c.HeartbeatSeconds < minSafeHeartbeat {
		warn("warren:heartbeatSeconds is %d. Values below %d can close healthy connections",
			c.HeartbeatSeconds, minSafeHeartbeat)
	}
	if critical := criticalZones(c); len(critical) > 0 {
		warn("losing zone %s would stop the cluster, because the other zones do not have a majority of the "+
			"nodes. Use three zones", strings.Join(critical, " or zone "))
	}
	if c.HasHosts() && !c.HasTLS() {
		warn("the stack runs on several hosts without TLS. Messages and passwords cross the network in plain " +
			"text, and anyone who can modify that traffic can run commands on the nodes. Set warren:tls, and " +
			"restrict access to the ports as described in docs/hosts.md#open-the-firewall")
	}
	if !c.HasHosts() && !c.HasTLS() && defaultTLS(c.Config) == topology.TLSRequired {
		warn("other machines can connect to %s without TLS, because warren:tls is off. Their messages and "+
			"passwords cross the network in plain text", c.BindAddress)
	}
	return warnings
}

// Namespace is the prefix of Warren's configuration keys, as in `pulumi config set warren:nodes 5`.
const Namespace = "warren:"

// Keys maps the name of each setting in a configuration, such as "nodes", to its full key, such as
// "warren:nodes". A key in Warren's namespace takes precedence over a key in the project's namespace, which
// is where `pulumi config set nodes 5` puts the setting.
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
