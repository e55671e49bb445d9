package erlang

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"warren/topology"
)

// Each source file has its own variable, so that the linker only includes the modules that a binary uses.
// Otherwise a change to any module would change the agent binary, and the next deployment would restart all
// nodes.
var (
	//go:embed warren_node.erl
	nodeSource string
	//go:embed warren_loss.erl
	lossSource string
	//go:embed warren_persist.erl
	persistSource string
	//go:embed warren_transfer.erl
	transferSource string
	//go:embed warren_replicas.erl
	replicasSource string
	//go:embed warren_sandbox.erl
	sandboxSource string
	//go:embed warren_fault.erl
	faultSource string
	//go:embed warren_doctor.erl
	doctorSource string
	//go:embed warren_plugins.erl
	pluginsSource string
	//go:embed warren_definitions.erl
	definitionsSource string
	//go:embed warren_lock.erl
	lockSource string
	//go:embed node_pulse.erl
	pulseSource string
	//go:embed node_repair.erl
	repairSource string
	//go:embed replica_guard.erl
	guardSource string
	//go:embed warren_redirect.erl
	redirectSource string
	//go:embed prompt_election.erl
	electionSource string
	//go:embed peer_addresses.erl
	addressesSource string
	//go:embed quiet_logins.erl
	quietLoginsSource string
	//go:embed quick_shutdown.erl
	shutdownSource string
	//go:embed channel_reserve.erl
	reserveSource string
	//go:embed burst_guard.erl
	burstGuardSource string
	//go:embed consume_guard.erl
	consumeGuardSource string
	//go:embed default_limit.erl
	defaultLimitSource string
	//go:embed letter_tracker.erl
	letterTrackerSource string
	//go:embed temp_queues.erl
	tempQueuesSource string
	//go:embed warren_process.erl
	processSource string
	//go:embed warren_record.erl
	recordSource string
	//go:embed warren_parameter.erl
	parameterSource string
	//go:embed warren_budget.erl
	budgetSource string
)

// budgetModule returns the module through which every call is made.
func budgetModule() module { return module{"warren_budget", budgetSource} }

// processModule returns the module with which the resident modules start their processes.
func processModule() module { return module{"warren_process", processSource} }

// redirectModule returns the module that redirects calls of RabbitMQ's modules.
func redirectModule() module { return module{"warren_redirect", redirectSource} }

// recordModule returns the module that accesses the fields of RabbitMQ's private records.
func recordModule() module { return module{"warren_record", recordSource} }

// parameterModule returns the module that stores Warren's records in global parameters.
func parameterModule() module { return module{"warren_parameter", parameterSource} }

// Node returns a call of a function in warren_node.erl, which observes and changes nodes and replicas.
func Node(function string, argument any) Call {
	return Call{module: module{"warren_node", nodeSource}, function: function, argument: argument}
}

// Loss returns a call of a function in warren_loss.erl, which finds what an action would discard.
func Loss(function string, argument any) Call {
	return Call{
		module: module{"warren_loss", lossSource}, function: function, argument: argument,
		dependencies: []module{persistModule(), recordModule()},
	}
}

// persistModule returns the module that keeps new messages from being discarded by an imminent restart.
func persistModule() module { return module{"warren_persist", persistSource} }

// Repair returns a call of a function in node_repair.erl, which restarts stopped replicas and virtual hosts.
func Repair(function string, argument any) Call {
	return Call{
		module: module{topology.ModuleNodeRepair, repairSource}, function: function, argument: argument,
		dependencies: repairDependencies(),
	}
}

// repairDependencies returns the modules whose functions node_repair.erl calls, even if they are not started.
func repairDependencies() []module {
	return []module{
		{topology.ModuleNodePulse, pulseSource}, {topology.ModuleReplicaGuard, guardSource},
		{"warren_node", nodeSource}, parameterModule(),
	}
}

// Transfer returns a call of a function in warren_transfer.erl, which moves messages.
func Transfer(function string, argument any) Call {
	return Call{
		module: module{"warren_transfer", transferSource}, function: function, argument: argument,
		dependencies: []module{parameterModule()},
	}
}

// Replicas returns a call of a function in warren_replicas.erl, which does the parts of a backup and a
// restore that must run inside a node.
func Replicas(function string, argument any) Call {
	return Call{
		module: module{"warren_replicas", replicasSource}, function: function, argument: argument,
		dependencies: []module{Loss("", nil).module, parameterModule()},
	}
}

// Doctor returns a call of a function in warren_doctor.erl, which looks for problems inside a node.
func Doctor(function string, argument any) Call {
	return Call{module: module{"warren_doctor", doctorSource}, function: function, argument: argument}
}

// Fault returns a call of a function in warren_fault.erl, which injects and heals faults.
func Fault(function string, argument any) Call {
	return Call{module: module{"warren_fault", faultSource}, function: function, argument: argument}
}

// Plugins returns a call of a function in warren_plugins.erl, which finds the objects that need a plugin.
func Plugins(function string, argument any) Call {
	return Call{module: module{"warren_plugins", pluginsSource}, function: function, argument: argument}
}

// Definitions returns a call of a function in warren_definitions.erl, which validates definitions.
func Definitions(function string, argument any) Call {
	return Call{module: module{"warren_definitions", definitionsSource}, function: function, argument: argument}
}

// Lock returns a call of a function in warren_lock.erl, which keeps two commands from stopping nodes at once.
func Lock(function string, argument any) Call {
	return Call{module: module{"warren_lock", lockSource}, function: function, argument: argument}
}

// BootSandbox returns the call that boots RabbitMQ in a mode in which no message expires; see
// warren_sandbox.erl. A sandbox is a temporary node that opens the data in a backup. Use the call in the
// [StartupScript] of an Erlang VM that does not boot RabbitMQ automatically.
func BootSandbox() Call {
	return Call{
		module: module{"warren_sandbox", sandboxSource}, function: "boot",
		dependencies: []module{redirectModule(), {topology.ModuleDefaultLimit, defaultLimitSource}},
	}
}

// residentModules returns, by name, the modules that run for the whole lifetime of a node.
func residentModules() map[string]module {
	return map[string]module{
		topology.ModuleNodePulse:      {topology.ModuleNodePulse, pulseSource},
		topology.ModuleNodeRepair:     {topology.ModuleNodeRepair, repairSource},
		topology.ModuleReplicaGuard:   {topology.ModuleReplicaGuard, guardSource},
		topology.ModulePromptElection: {topology.ModulePromptElection, electionSource},
		topology.ModulePeerAddresses:  {topology.ModulePeerAddresses, addressesSource},
		topology.ModuleQuietLogins:    {topology.ModuleQuietLogins, quietLoginsSource},
		topology.ModuleQuickShutdown:  {topology.ModuleQuickShutdown, shutdownSource},
		topology.ModuleChannelReserve: {topology.ModuleChannelReserve, reserveSource},
		topology.ModuleBurstGuard:     {topology.ModuleBurstGuard, burstGuardSource},
		topology.ModuleConsumeGuard:   {topology.ModuleConsumeGuard, consumeGuardSource},
		topology.ModuleDefaultLimit:   {topology.ModuleDefaultLimit, defaultLimitSource},
		topology.ModuleLetterTracker:  {topology.ModuleLetterTracker, letterTrackerSource},
		topology.ModuleTempQueues:     {topology.ModuleTempQueues, tempQueuesSource},
	}
}

// NodeScripts contains the scripts that an Erlang VM runs around the boot of RabbitMQ.
type NodeScripts struct {
	// BeforeBoot is for [BootArguments]. It is empty if nothing has to precede the boot.
	BeforeBoot string
	// Startup is for [StartupArguments].
	Startup string
}

// ModulesScripts returns the scripts that start a node's resident modules. modulesJSON is a JSON object that
// maps each module's name to its argument. An unknown module is an error.
func ModulesScripts(modulesJSON string) (NodeScripts, error) {
	var arguments map[string]any
	if err := json.Unmarshal([]byte(modulesJSON), &arguments); err != nil {
		return NodeScripts{}, fmt.Errorf("parsing the list of Erlang modules: %w", err)
	}
	var installs, calls []Call
	for _, name := range slices.Sorted(maps.Keys(arguments)) {
		m, known := residentModules()[name]
		if !known {
			return NodeScripts{}, fmt.Errorf("cannot start the unknown Erlang module %q", name)
		}
		if name == topology.ModuleReplicaGuard || name == topology.ModuleDefaultLimit {
			installs = append(installs, Call{
				module: m, function: "install", argument: arguments[name], dependencies: []module{redirectModule()},
			})
		}
		dependencies := []module{processModule(), redirectModule(), recordModule()}
		if name == topology.ModuleNodeRepair {
			dependencies = append(dependencies, repairDependencies()...)
		}
		calls = append(calls, Call{
			module: m, function: "start", argument: arguments[name], dependencies: dependencies,
		})
	}
	startup, err := script(scriptOptions{when: atStartup, cache: topology.ModuleCachePath}, calls...)
	if err != nil {
		return NodeScripts{}, err
	}
	if len(installs) == 0 {
		return NodeScripts{Startup: startup}, nil
	}
	install, err := script(scriptOptions{when: beforeBoot, cache: topology.ModuleCachePath}, installs...)
	return NodeScripts{BeforeBoot: install, Startup: startup}, err
}
