package render

import (
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
	"strings"

	"warren/topology"
)

// AdvancedConfig renders a node's advanced.config, an Erlang term with the settings that cannot be
// expressed in rabbitmq.conf.
func AdvancedConfig(c *topology.Cluster, node topology.Node, selfTest topology.SelfTest) string {
	return render("advanced.config.tmpl", struct {
		detection
		// NodeName is the Erlang node name.
		NodeName string
		// HasDefaultLimit is true if the node's quorum queues drop messages at RabbitMQ's default delivery limit.
		HasDefaultLimit bool
		// DefaultPrefetch is [topology.DefaultPrefetch].
		DefaultPrefetch int
		topology.FlowControl
		// Custom contains all of the operator's settings, by Erlang application. CustomOnly contains the subset
		// for applications that Warren does not configure itself.
		Custom, CustomOnly map[string]string
	}{
		detectionOf(c), node.NodeName(), selfTest.Check(topology.FeatureDefaultLimit) != nil,
		topology.DefaultPrefetch, c.FlowControl(), c.AdvancedConfig,
		customOnlySettings(c),
	})
}

// customOnlySettings returns the operator's settings for the Erlang applications that Warren does not
// configure itself.
func customOnlySettings(c *topology.Cluster) map[string]string {
	others := maps.Clone(c.AdvancedConfig)
	// The template always has sections for these two applications, and has one for kernel if Warren sets the
	// tick time. It merges the operator's settings into those sections.
	delete(others, "rabbit")
	delete(others, "rabbitmq_management_agent")
	if detectionOf(c).NetTickTime > 0 {
		delete(others, "kernel")
	}
	return others
}

// ErlangArgs renders RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS. It contains flags for the Erlang virtual machine,
// and the settings that it needs to open its distribution sockets, which happens before it reads any
// configuration file.
func ErlangArgs(c *topology.Cluster) string {
	args := []string{topology.NoBusyWaitArgs}
	if ports := c.ErlangPorts(); ports > topology.DefaultErlangPorts {
		args = append(args, "+Q", strconv.Itoa(ports))
	}
	if processes := c.ErlangProcesses(); processes > topology.DefaultErlangProcesses {
		args = append(args, "+P", strconv.Itoa(processes))
	}
	d := detectionOf(c)
	if d.UserTimeout > 0 {
		options := fmt.Sprintf("[{raw,%d,%d,<<%d:32/native>>}]",
			ipprotoTCP, tcpUserTimeout, d.UserTimeout.Milliseconds())
		for _, parameter := range []string{"inet_dist_connect_options", "inet_dist_listen_options"} {
			args = append(args, "-kernel", parameter, options)
		}
	}
	if c.HasHosts() {
		// Osiris, which replicates streams, never uses the first port of its range. The range is set here because
		// RabbitMQ 3.10 has no key for it in rabbitmq.conf.
		args = append(args, "-osiris", "port_range",
			fmt.Sprintf("{%d,%d}", topology.FirstStreamPort-1, topology.LastStreamPort))
	}
	return strings.Join(append(args, InterNodeArgs(c)...), " ")
}

// ToolArgs renders [topology.ToolArgsVariable], which contains the flags for the Erlang virtual machines of
// RabbitMQ's command-line tools.
func ToolArgs(c *topology.Cluster) string {
	return strings.Join(append(InterNodeArgs(c), topology.SmallVMArgs), " ")
}

// ErlangModules renders [topology.ModulesVariable], which lists the Erlang modules of Warren that a node
// starts, and their arguments. It omits the modules that have failed the self-test, which checks them
// against the RabbitMQ version in the image.
func ErlangModules(c *topology.Cluster, selfTest topology.SelfTest) string {
	// This module keeps the agents' successful logins out of the node's log.
	modules := map[string]any{topology.ModuleQuietLogins: topology.AgentUsername}
	if selfTest.Check(topology.FeaturePulse) == nil {
		// This module sends health reports, called pulses, to the port of Warren's agent.
		modules[topology.ModuleNodePulse] = topology.AgentPort
	}
	if selfTest.Check(topology.FeatureRepairs) == nil {
		// This module also runs if repairs are turned off, because HAProxy and the doctor use its findings.
		modules[topology.ModuleNodeRepair] = topology.InspectionPath
	}
	if selfTest.Check(topology.FeatureReplicaGuard) == nil {
		modules[topology.ModuleReplicaGuard] = topology.LedgerPath
	}
	if detectionOf(c).PromptElection && selfTest.Check(topology.FeaturePromptElection) == nil {
		// This module starts Raft elections as soon as a leader's node is down.
		modules[topology.ModulePromptElection] = nil
	}
	if selfTest.Check(topology.FeatureQuickShutdown) == nil {
		modules[topology.ModuleQuickShutdown] = nil
	}
	if c.ChannelMax() > 0 && selfTest.Check(topology.FeatureChannelReserve) == nil {
		modules[topology.ModuleChannelReserve] = c.ChannelMax()
	}
	if selfTest.Check(topology.FeatureBurstGuard) == nil {
		modules[topology.ModuleBurstGuard] = c.FlowControl()
	}
	if selfTest.Check(topology.FeatureConsumeGuard) == nil {
		modules[topology.ModuleConsumeGuard] = nil
	}
	if c.Series.LimitsDeliveries() && selfTest.Check(topology.FeatureDefaultLimit) == nil {
		modules[topology.ModuleDefaultLimit] = nil
	}
	if selfTest.Check(topology.FeatureLetterTracker) == nil {
		modules[topology.ModuleLetterTracker] = nil
	}
	if !c.Series.HasQueueMasterLocator() && selfTest.Check(topology.FeatureTempQueues) == nil {
		modules[topology.ModuleTempQueues] = c.Series.KeepsLostQueues() && detectionOf(c).DeletesLostQueues
	}
	// This module caches the addresses of the other nodes. A multi-host stack does not need it, because its
	// containers have those addresses in their hosts files.
	if !c.HasHosts() && selfTest.Check(topology.FeaturePeerAddresses) == nil {
		var seeds []string // A node learns about the other nodes when they connect.
		for _, n := range c.Seeds() {
			seeds = append(seeds, n.Name)
		}
		modules[topology.ModulePeerAddresses] = seeds
	}
	text, err := json.Marshal(modules)
	if err != nil {
		panic("render: " + err.Error()) // The values are numbers and strings.
	}
	return string(text)
}

// DisabledModules renders [topology.DisabledModulesVariable]. It only lists the modules that decide about a
// loss, because the agents call those too. The commands check the other features themselves.
func DisabledModules(selfTest topology.SelfTest) string {
	var modules []string
	if selfTest.Check(topology.FeatureLossCheck) != nil {
		modules = append(modules, "warren_loss")
	}
	if selfTest.Check(topology.FeatureBusyQueues) != nil {
		modules = append(modules, "warren_persist")
	}
	return strings.Join(modules, ",")
}

// Linux constants for setsockopt.
const (
	ipprotoTCP     = 6
	tcpUserTimeout = 18
)
