package observe

import (
	"context"
	"sync"
	"time"

	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// frozenAfter is how much longer a node may take to answer once its agent has not. The agent answers from
// memory. If both are silent, their container is frozen or cut off, and every look would wait for it.
const frozenAfter = 5 * time.Second

// Probe is what a node shows of itself.
type Probe struct {
	Name plan.NodeName
	// VM reports whether the node's Erlang virtual machine runs, and AMQP whether it listens for clients.
	VM, AMQP bool
	// Identity is nil unless RabbitMQ runs on the node and has answered.
	Identity *rabbitmq.Identity
	// Members are those of the node's cluster, if it was asked for them.
	Members []rabbitmq.Node
	// Agent is the answer of the node's agent, if it gave one.
	Agent *peer.Status
}

// WithoutQueues reports whether the node's agent says that all its replicas have ended. They have their data,
// and a restart of the node brings them back.
func (p Probe) WithoutQueues() bool {
	return p.Agent != nil && p.Agent.Node != nil && p.Agent.Node.WithoutQueues
}

// booting reports whether the node's agent says that RabbitMQ was started and has not come up since.
func (p Probe) booting() bool { return p.Agent != nil && p.Agent.Node != nil && p.Agent.Node.Booting }

// runs reports whether the node has told which cluster it is in.
func (p Probe) runs() bool { return p.Identity != nil }

// listens reports whether it accepts AMQP clients as well.
func (p Probe) listens() bool { return p.runs() && p.AMQP }

// probed is a node with what is known of it so far.
type probed struct {
	Probe
	node plan.Node
}

// interpret works out what follows from a probe alone.
func interpret(p Probe) *probed {
	n := plan.Node{Name: p.Name}
	var id rabbitmq.Identity
	if p.Agent != nil {
		n.Stopping = p.Agent.Phase == peer.Stopping
		if volume := p.Agent.Node; volume != nil {
			n.Data, id.Version = plan.Known(volume.Data), volume.Version
			if !volume.Data || volume.ClusterID != "" {
				n.ClusterID = plan.Known(volume.ClusterID)
			}
		}
	}
	if p.runs() {
		id = *p.Identity
		n.Data, n.ClusterID, n.State = plan.Known(true), plan.Known(id.ClusterID), plan.Starting
		if p.AMQP { // a node's listeners come last
			n.State = plan.Serving
		}
	}
	if id.Version != "" {
		n.Version = plan.Known(id.Version)
	}
	if p.Members != nil {
		n.Alone = plan.Known(len(p.Members) == 1)
	}
	return &probed{p, n}
}

// probeAll probes some nodes, all at the same time.
func (o *Observer) probeAll(ctx context.Context, nodes []plan.NodeName) []*probed {
	all := make([]*probed, len(nodes))
	var probing sync.WaitGroup
	for i, name := range nodes {
		probing.Go(func() { all[i] = interpret(o.probe(ctx, name)) })
	}
	probing.Wait()
	return all
}

// probe asks a node and its agent at the same time: one on a host that is off lets everybody wait.
func (o *Observer) probe(ctx context.Context, name plan.NodeName) Probe {
	p := Probe{Name: name}
	var agent sync.WaitGroup
	asking, giveUp := context.WithCancel(ctx)
	defer giveUp()
	agent.Go(func() {
		if status, err := o.peers.Status(ctx, name.Host()); err == nil {
			p.Agent = &status
		} else {
			time.AfterFunc(frozenAfter, giveUp)
		}
	})
	id, vm, err := o.identify(asking, string(name))
	agent.Wait()
	if p.VM = vm; err == nil {
		p.Identity, p.AMQP = &id, o.rabbit.Listens(ctx, string(name), topology.AMQPPort)
	}
	return p
}

// identify asks a node which cluster it is in. vm reports whether its Erlang virtual machine runs. Where a
// node answers late or never, that is found out meanwhile.
func (o *Observer) identify(ctx context.Context, name string) (id rabbitmq.Identity, vm bool, err error) {
	const late = time.Second
	// The probe has a limit of its own. If it were cut short, a node that runs would count as down.
	listens := func() bool {
		return o.rabbit.Listens(context.WithoutCancel(ctx), name, topology.DistributionPort)
	}
	answer := make(chan bool, 1)
	probe := time.AfterFunc(late, func() { answer <- listens() })
	id, err = o.rabbit.Identity(ctx, name)
	switch begun := !probe.Stop(); {
	case err == nil:
		return id, true, nil
	case begun:
		return id, <-answer, err
	default:
		return id, listens(), err
	}
}
