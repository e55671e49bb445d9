package erlang

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

// Each source has a variable of its own, so that a program only contains the modules that it uses. Otherwise
// a change to any module would change the agent, and so restart all nodes.
var (
	//go:embed warren_node.erl
	nodeSource string
	//go:embed warren_transfer.erl
	transferSource string
	//go:embed warren_replicas.erl
	replicasSource string
	//go:embed warren_sandbox.erl
	sandboxSource string
	//go:embed warren_fault.erl
	faultSource string
	//go:embed node_pulse.erl
	pulseSource string
	//go:embed prompt_election.erl
	electionSource string
	//go:embed peer_addresses.erl
	addressesSource string
	//go:embed quiet_logins.erl
	quietLoginsSource string
	//go:embed quick_shutdown.erl
	shutdownSource string
)

// Node returns a call of a function in warren_node.erl, which observes and changes nodes and replicas.
func Node(function string, argument any) Call {
	return Call{module: module{"warren_node", nodeSource}, function: function, argument: argument}
}

// Transfer returns a call of a function in warren_transfer.erl, which moves messages.
func Transfer(function string, argument any) Call {
	return Call{module: module{"warren_transfer", transferSource}, function: function, argument: argument}
}

// Replicas returns a call of a function in warren_replicas.erl, which does the parts of a backup and a
// restore that must run inside a node.
func Replicas(function string, argument any) Call {
	return Call{module: module{"warren_replicas", replicasSource}, function: function, argument: argument}
}

// Fault returns a call of a function in warren_fault.erl, which injects and heals faults.
func Fault(function string, argument any) Call {
	return Call{module: module{"warren_fault", faultSource}, function: function, argument: argument}
}

// BootSandbox returns the call that boots RabbitMQ so that no message expires: see warren_sandbox.erl. It is
// for the [StartupScript] of a virtual machine that does not boot RabbitMQ by itself.
func BootSandbox() Call {
	return Call{module: module{"warren_sandbox", sandboxSource}, function: "boot"}
}

// The modules that run in a node for as long as the node does. Each has a function start.
const (
	// NodePulse reports the node's state to its agent. Its argument is the agent's UDP port.
	NodePulse = "node_pulse"
	// PromptElection calls elections as soon as the node of a leader is gone. It has no argument.
	PromptElection = "prompt_election"
	// PeerAddresses caches the addresses of other nodes. Its argument is a list of their host names.
	PeerAddresses = "peer_addresses"
	// QuietLogins keeps the successful logins of a user out of the log. Its argument is the user's name.
	QuietLogins = "quiet_logins"
	// QuickShutdown keeps a shutdown from waiting for nodes that shut down too. It has no argument.
	QuickShutdown = "quick_shutdown"
)

func residentModules() map[string]module {
	return map[string]module{
		NodePulse:      {NodePulse, pulseSource},
		PromptElection: {PromptElection, electionSource},
		PeerAddresses:  {PeerAddresses, addressesSource},
		QuietLogins:    {QuietLogins, quietLoginsSource},
		QuickShutdown:  {QuickShutdown, shutdownSource},
	}
}

// ModulesScript returns the [StartupScript] that starts modules such as [NodePulse]. It takes a JSON object
// with the argument of each module, and returns an error for a module that it does not know.
func ModulesScript(modulesJSON string) (string, error) {
	var arguments map[string]any
	if err := json.Unmarshal([]byte(modulesJSON), &arguments); err != nil {
		return "", fmt.Errorf("read the list of Erlang modules: %w", err)
	}
	var calls []Call
	for _, name := range slices.Sorted(maps.Keys(arguments)) {
		m, known := residentModules()[name]
		if !known {
			return "", fmt.Errorf("there is no Erlang module %q to start", name)
		}
		calls = append(calls, Call{module: m, function: "start", argument: arguments[name]})
	}
	return StartupScript(calls...)
}
