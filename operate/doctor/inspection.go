package doctor

import (
	"context"
	"time"

	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/rabbitmq/erlang"
	"warren/topology"
)

// inspectTimeout allows for the time that the checks in warren_doctor.erl wait in total on a node where
// everything hangs, and for starting rabbitmqctl on a busy machine.
const inspectTimeout = 2 * time.Minute

// inspection describes a node from the inside. Each field is the result of a function in warren_doctor.erl.
type inspection struct {
	Processes []hungProcess
	// Missing lists essential processes that do not exist.
	Missing []string
	// Groups lists the Raft groups that make no progress.
	Groups []raftGroup
	// Queues lists the queues that the node leads, and that reject messages when they are full.
	Queues []queueLoad
	// Stuck lists the queues that the node leads, and that cannot get rid of their dead letters.
	Stuck []stuckQueue
	// Crashed lists the classic queues without a process.
	Crashed []plan.QueueID
	// Deleted lists the quorum queues of which the node is known to have no data.
	Deleted []plan.QueueID
	// Clients counts the node's connections for each user.
	Clients []userClients
	// Starved lists the idle consumers of the queues that have ready messages, but deliver none.
	Starved []idleConsumer
	// Capped lists the consumers that hold all that the default prefetch limit allows, and acknowledge nothing.
	Capped []cappedConsumer
	// Publishers lists the connections that flow control keeps blocked.
	Publishers []stuckPublisher
	// Looping lists the queues whose consumers keep receiving messages again, and acknowledge none.
	Looping []plan.QueueID
	// Links lists the shovels and federation links that are not running.
	Links []string
	// Sizes is only measured on a node that is short of memory or disk space.
	Sizes []queueSize
}

// hungProcess is an Erlang process that does not respond.
type hungProcess struct {
	PID, Module, Name string
	// Queue is the queue that the process implements, if any.
	Queue plan.QueueID
	// Mailbox is the number of Erlang messages that wait for the process.
	Mailbox int
	// Suspended is true if sys:resume would let the process continue.
	Suspended bool
	Stack     []string
}

// raftGroup is either a quorum queue, or another group with a name such as rabbitmq_metadata.
type raftGroup struct {
	Name  string
	Queue plan.QueueID
}

// queueLoad contains a queue's message counts and its length limits, which are -1 if they are not set.
type queueLoad struct {
	plan.QueueID
	Ready, ReadyBytes int
	// DeadLettered counts the messages that the dead-letter queue has not accepted yet.
	DeadLettered        int
	MaxLength, MaxBytes int
}

// userClients counts a user's connections to one node, their channels, and the connections that are blocked.
type userClients struct {
	User                           string
	Connections, Channels, Blocked int64
}

// idleConsumer is a consumer that holds no message.
type idleConsumer struct {
	plan.QueueID
	// Connection is the ID of the connection's Erlang process.
	User, Channel, Connection string
}

// stuckPublisher is a connection from which RabbitMQ has stopped reading. Connection is the ID of its Erlang
// process.
type stuckPublisher struct{ User, Name, Connection string }

// queueSize contains the bytes that a queue or stream uses on one node.
type queueSize struct {
	plan.QueueID
	Memory, Disk int64
}

// inspectNodes looks inside the nodes that serve clients. It inspects one node at a time, so that whatever an
// inspection costs is never taken from a majority at once.
func (c *serviceCheck) inspectNodes(ctx context.Context) {
	if err := c.cluster.Outputs().SelfTest.Check(topology.FeatureInspection); err != nil {
		c.couldNot("look inside the nodes: %v", err)
		return
	}
	c.inspections = map[string]inspection{}
	for _, n := range c.status.Nodes {
		// A frozen node has a finding of its own.
		if _, frozen := n.agentProblem(peer.VMFrozen, plan.QueueID{}); n.AMQP && !frozen {
			c.inspections[n.Name] = c.inspect(ctx, n)
		}
	}
}

// inspect returns what the checks have found inside a node, and records the checks that did not finish.
func (c *serviceCheck) inspect(ctx context.Context, n NodeStatus) (found inspection) {
	var checks []insideCheck
	check := func(function string, result any) {
		checks = append(checks, insideCheck{function: function, result: result})
	}
	check("hung_processes", &found.Processes)
	check("missing_processes", &found.Missing)
	check("stalled_groups", &found.Groups)
	check("limited_queues", &found.Queues)
	check("stuck_dead_letters", &found.Stuck)
	check("crashed_queues", &found.Crashed)
	check("deleted_replicas", &found.Deleted)
	check("clients", &found.Clients)
	check("starved_consumers", &found.Starved)
	check("capped_consumers", &found.Capped)
	check("stuck_publishers", &found.Publishers)
	check("redelivery_loops", &found.Looping)
	check("broken_links", &found.Links)
	if n.shortOfMemory() || n.shortOfDisk() {
		check("sizes", &found.Sizes) // This reads the directories of all queues.
	}
	c.runInside(ctx, n, checks)
	return found
}

// insideCheck is a function in warren_doctor.erl, with its argument and the variable that receives its
// result.
type insideCheck struct {
	function         string
	argument, result any
}

// runInside makes checks inside a node, and records those that did not finish.
func (c *serviceCheck) runInside(ctx context.Context, n NodeStatus, checks []insideCheck) {
	var calls []erlang.Call
	for _, check := range checks {
		calls = append(calls, erlang.Doctor(check.function, check.argument))
	}
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	evaluate := c.cluster.RabbitMQ().Evaluator(n.NodeName)
	answers, err := erlang.RunAll(ctx, evaluate, calls...)
	if err != nil {
		c.couldNot("look inside %s: %.300v", n.Name, err)
	}
	for i, answer := range answers {
		if err := answer.Decode(checks[i].result); err != nil {
			c.couldNot("complete a check inside %s: %.300v", n.Name, err)
		}
	}
}
