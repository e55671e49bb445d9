package node

import _ "embed"

// Every node loads the Erlang modules below. The agent puts them in place, and a node
// compiles them at boot for the Erlang version that it runs, as render.ErlangArgs says.

// PromptElection is the source of the module at topology.PromptElectionPath. It lets the followers of a Raft
// group call an election as soon as their leader's node is gone.
//
//go:embed prompt_election.erl
var PromptElection string

// QuorumTicks is the source of the module at topology.QuorumTicksPath. It lets quorum queues tick less often
// on a node that has many of them.
//
//go:embed quorum_ticks.erl
var QuorumTicks string

// NodePulse is the source of the module at topology.NodePulsePath. It reports the node's state to the node's
// agent several times a second, at AgentPort by UDP.
//
//go:embed node_pulse.erl
var NodePulse string

// PeerAddresses is the source of the module at topology.PeerAddressesPath. It keeps the addresses of the
// other nodes, so that a name server that does not answer stops no heartbeats.
//
//go:embed peer_addresses.erl
var PeerAddresses string
