package render

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"

	"warren/internal/rabbitmq/erlang"
	"warren/topology"
)

// AdvancedConfig renders a node's advanced.config, an Erlang term with the settings that rabbitmq.conf has no
// key for.
func AdvancedConfig(c *topology.Cluster, node topology.Node) string {
	return render("advanced.config.tmpl", struct {
		detection
		NodeName string
		WALSize  int64
		// Own are the operator's own settings by application, Others those of applications that have no others.
		Own, Others map[string]string
	}{detectionOf(c), node.NodeName(), c.WALSize(), c.AdvancedConfig, othersOf(c)})
}

// othersOf are the operator's own settings of applications for which Warren makes none.
func othersOf(c *topology.Cluster) map[string]string {
	others := maps.Clone(c.AdvancedConfig)
	delete(others, "rabbit")
	if detectionOf(c).NetTickTime > 0 {
		delete(others, "kernel")
	}
	return others
}

// ErlangArgs renders RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS: flags of the virtual machine, and settings that
// must be there before it reads any configuration file, because it opens its distribution sockets first.
func ErlangArgs(c *topology.Cluster) string {
	// Idle schedulers sleep instead of spinning. Spinning costs CPU time that other containers on the machine
	// need, which shows as latency as soon as there are more schedulers than cores.
	args := []string{"+sbwt", "none", "+sbwtdcpu", "none", "+sbwtdio", "none"}
	d := detectionOf(c)
	if d.UserTimeout > 0 {
		options := fmt.Sprintf("[{raw,%d,%d,<<%d:32/native>>}]",
			ipprotoTCP, tcpUserTimeout, d.UserTimeout.Milliseconds())
		for _, parameter := range []string{"inet_dist_connect_options", "inet_dist_listen_options"} {
			args = append(args, "-kernel", parameter, options)
		}
	}
	if c.HasHosts() {
		// Osiris, which replicates streams, never takes the first port of its range. RabbitMQ 3.10 has no key
		// for it in rabbitmq.conf.
		args = append(args, "-osiris", "port_range",
			fmt.Sprintf("{%d,%d}", topology.FirstStreamPort-1, topology.LastStreamPort))
	}
	return strings.Join(append(args, InterNodeArgs(c)...), " ")
}

// ErlangModules renders [topology.ModulesVariable]: the Erlang modules that a node starts, with their
// arguments. It leaves out the modules that have failed the self-test.
func ErlangModules(c *topology.Cluster, selfTest topology.SelfTest) string {
	modules := map[string]any{erlang.QuietLogins: topology.AgentUsername}
	if selfTest.Check(topology.FeaturePulse) == nil {
		modules[erlang.NodePulse] = topology.AgentPort
	}
	if detectionOf(c).PromptElection && selfTest.Check(topology.FeaturePromptElection) == nil {
		modules[erlang.PromptElection] = nil
	}
	if selfTest.Check(topology.FeatureQuickShutdown) == nil {
		modules[erlang.QuickShutdown] = nil
	}
	// On several hosts, the containers have the addresses in a file.
	if !c.HasHosts() && selfTest.Check(topology.FeaturePeerAddresses) == nil {
		var seeds []string // A node learns about the other nodes when they connect.
		for _, n := range c.Seeds() {
			seeds = append(seeds, n.Name)
		}
		modules[erlang.PeerAddresses] = seeds
	}
	text, err := json.Marshal(modules)
	if err != nil {
		panic("render: " + err.Error()) // The values are numbers and strings.
	}
	return string(text)
}

// Linux's numbers for setsockopt.
const (
	ipprotoTCP     = 6
	tcpUserTimeout = 18
)
