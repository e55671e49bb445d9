package observe

import (
	"context"
	"sync"
	"time"

	"warren/agent/peer"
	"warren/agent/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// frozenAfter is how much longer a node may take to answer once its agent has not. The agent answers from
// memory. If both are silent, their container is frozen or cut off, and every look would wait for it.
const frozenAfter = 5 * time.Second

// nodeView is what is known of one node.
type nodeView struct {
	node plan.Node
	// runs: the node tells which cluster it is in. listens: it accepts AMQP clients. vm: its Erlang virtual
	// machine runs.
	runs, listens, vm bool
	// booting: the node's own agent says that RabbitMQ was started and has not come up since.
	booting bool
	// withoutQueues: its agent says that all its replicas have ended. They have their data, and a restart of the
	// node brings them back.
	withoutQueues bool
}

// lookAt looks at some nodes, all at the same time.
func (o *Observer) lookAt(ctx context.Context, nodes []plan.NodeName) []*nodeView {
	views := make([]*nodeView, len(nodes))
	var all sync.WaitGroup
	for i, name := range nodes {
		all.Go(func() { views[i] = o.lookAtOne(ctx, name) })
	}
	all.Wait()
	return views
}

// lookAtOne asks a node and its agent at the same time: one on a host that is off lets everybody wait.
func (o *Observer) lookAtOne(ctx context.Context, name plan.NodeName) *nodeView {
	s := &nodeView{node: plan.Node{Name: name}}
	var status peer.Status
	var silent error
	var agent sync.WaitGroup
	asking, giveUp := context.WithCancel(ctx)
	defer giveUp()
	agent.Go(func() {
		if status, silent = o.peers.Status(ctx, name.Host()); silent != nil {
			time.AfterFunc(frozenAfter, giveUp)
		}
	})
	id, vm, err := o.identify(asking, string(name))
	agent.Wait()
	if silent == nil {
		s.node.Stopping = status.Phase == peer.Stopping
		if n := status.Node; n != nil {
			s.node.Data, s.booting, s.withoutQueues = plan.Known(n.Data), n.Booting, n.WithoutQueues
			if !n.Data || n.ClusterID != "" {
				s.node.ClusterID = plan.Known(n.ClusterID)
			}
			if n.Version != "" {
				s.node.Version = plan.Known(n.Version)
			}
		}
	}
	if s.vm = vm; err != nil {
		return s
	}
	s.runs = true
	s.node.Data = plan.Known(true)
	s.node.ClusterID, s.node.Version = plan.Known(id.ClusterID), plan.Known(id.Version)
	s.listens = o.rabbit.Listens(ctx, string(name), topology.AMQPPort)
	s.node.State = plan.Starting // a node's listeners come last
	if s.listens {
		s.node.State = plan.Serving
	}
	return s
}

// identify asks a node which cluster it is in. vm tells whether its Erlang virtual machine runs. Where a node
// answers late or never, that is found out meanwhile.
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
