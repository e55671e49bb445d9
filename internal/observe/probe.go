package observe

import (
	"context"
	"fmt"
	"sync"
	"time"

	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// frozenAfter is how much longer a probe waits for RabbitMQ on a node after the node's agent has failed to
// respond. The agent responds from memory, so load does not delay it. If neither responds, the container is
// frozen or partitioned. Without this limit, every observation would wait for the full timeout of the
// request to RabbitMQ.
const frozenAfter = 5 * time.Second

// Probe is the result of probing a single node.
type Probe struct {
	Name plan.NodeName
	// VM is true if the node's Erlang VM is running, and AMQP is true if the node is listening for clients.
	VM, AMQP bool
	// Identity is nil unless RabbitMQ is running on the node and has responded.
	Identity *rabbitmq.Identity
	// Members lists the members of the node's cluster, if they were queried.
	Members []rabbitmq.Node
	// Agent is the status of the node's agent, or nil if the agent did not respond.
	Agent *peer.Status
}

// QueuesStopped reports whether, according to the node's agent, all queue replicas on the node have
// stopped. They still have their data, and restarting the node brings them back.
func (p Probe) QueuesStopped() bool {
	return p.Agent != nil && p.Agent.Node != nil && p.Agent.Node.QueuesStopped
}

// isBooting reports whether, according to the node's agent, RabbitMQ has been started but has not finished
// booting.
func (p Probe) isBooting() bool { return p.Agent != nil && p.Agent.Node != nil && p.Agent.Node.Booting }

// isRunning reports whether RabbitMQ is known to be running, which it shows by answering the query for its
// identity.
func (p Probe) isRunning() bool { return p.Identity != nil }

// isListening reports whether the node is running and accepting AMQP clients.
func (p Probe) isListening() bool { return p.isRunning() && p.AMQP }

// probedNode is a probe together with the node state that has been derived so far.
type probedNode struct {
	Probe
	node plan.Node
}

// interpret derives as much of a node's state as possible from its probe alone.
func interpret(p Probe) *probedNode {
	n := plan.Node{Name: p.Name}
	var id rabbitmq.Identity
	if p.Agent != nil {
		n.Stopping = p.Agent.Phase == peer.Stopping
		if agentReport := p.Agent.Node; agentReport != nil {
			n.HasData = plan.Known(agentReport.HasData)
			n.FreeDisk = agentReport.FreeDisk
			addProblems(&n, agentReport)
			addHazards(&n, agentReport.Hazards)
			id.Version = agentReport.Version
			if !agentReport.HasData || agentReport.ClusterID != "" {
				n.ClusterID = plan.Known(agentReport.ClusterID)
			}
		}
	}
	if p.isRunning() {
		id = *p.Identity
		n.HasData = plan.Known(true)
		n.ClusterID = plan.Known(id.ClusterID)
		n.State = plan.Starting
		if p.AMQP { // A node opens its listeners at the end of its boot.
			n.State = plan.Serving
		}
	}
	if id.Version != "" {
		n.Version = plan.Known(id.Version)
	}
	if p.Members != nil {
		n.Alone = plan.Known(len(p.Members) == 1)
	}
	return &probedNode{p, n}
}

// addProblems adds the problems that a node's agent reports to the node's state.
func addProblems(n *plan.Node, report *peer.Node) {
	n.QueuesStopped = report.QueuesStopped
	unnamedVHosts := report.Impairment.StoppedVHosts
	for _, problem := range report.Problems {
		switch {
		case problem.Kind == peer.VMFrozen:
			n.Frozen = problem.Obstacle != ""
		case problem.Kind == peer.VHostStopped:
			n.StoppedServices = append(n.StoppedServices, fmt.Sprintf("the virtual host %q", problem.VHost))
			unnamedVHosts--
		case problem.Kind == peer.ReplicaStopped && problem.VHost == "":
			n.StoppedServices = append(n.StoppedServices, fmt.Sprintf("the replica of %q", problem.Name))
		}
	}
	if unnamedVHosts > 0 { // The list of problems has a limited length.
		n.StoppedServices = append(n.StoppedServices, fmt.Sprintf("%d of the virtual hosts", unnamedVHosts))
	}
}

// addHazards adds the hazards that a node's agent reports to the node's state.
func addHazards(n *plan.Node, hazards peer.Hazards) {
	n.DiskError, n.Starved = hazards.DiskError, hazards.Starved
	n.RaftRestarting, n.OnlyMetadataStopped = hazards.RaftRestarting, hazards.OnlyMetadataStopped
	n.MetadataStopped = hazards.MetadataStopped
	for _, q := range hazards.WithoutData {
		n.WithoutData = append(n.WithoutData, plan.QueueID(q))
	}
	for _, q := range hazards.CrashLooping {
		n.CrashLooping = append(n.CrashLooping, plan.QueueID(q))
	}
}

// probeAll probes the given nodes concurrently.
func (o *Observer) probeAll(ctx context.Context, nodes []plan.NodeName) []*probedNode {
	all := make([]*probedNode, len(nodes))
	var wg sync.WaitGroup
	for i, name := range nodes {
		wg.Go(func() { all[i] = interpret(o.probe(ctx, name)) })
	}
	wg.Wait()
	return all
}

// probe queries a node and its agent. It does so concurrently, because if the host is off, both requests
// time out, and the timeouts would otherwise add up.
func (o *Observer) probe(ctx context.Context, name plan.NodeName) Probe {
	p := Probe{Name: name}
	var agentQuery sync.WaitGroup
	identifyCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	agentQuery.Go(func() {
		status, err := o.peers.Status(ctx, name.Host())
		if err != nil {
			time.AfterFunc(frozenAfter, cancel)
			return
		}
		p.Agent = &status
	})
	id, vm, err := o.identify(identifyCtx, string(name))
	agentQuery.Wait()

	p.VM = vm
	if err == nil {
		p.Identity = &id
		p.AMQP = o.rabbit.Listens(ctx, string(name), topology.AMQPPort)
	}
	return p
}

// identify queries which cluster a node is in. The result vm reports whether the node's Erlang VM is
// running. If the query fails, vm is determined by connecting to the distribution port. If the query is
// slow, that check starts in parallel to save time.
func (o *Observer) identify(ctx context.Context, name string) (id rabbitmq.Identity, vm bool, err error) {
	const slowAfter = time.Second
	// The port check ignores the cancellation of ctx and relies on its own timeout. Otherwise a running node
	// could be reported as down.
	listens := func() bool {
		return o.rabbit.Listens(context.WithoutCancel(ctx), name, topology.DistributionPort)
	}
	vmRunning := make(chan bool, 1)
	timer := time.AfterFunc(slowAfter, func() { vmRunning <- listens() })
	id, err = o.rabbit.Identity(ctx, name)
	checkStarted := !timer.Stop()
	switch {
	case err == nil:
		return id, true, nil
	case checkStarted:
		return id, <-vmRunning, err
	default:
		return id, listens(), err
	}
}
