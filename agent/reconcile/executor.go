package reconcile

import (
	"context"
	"fmt"
	"time"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
)

const (
	// callTimeout bounds a call that takes RabbitMQ seconds. It is for a machine that is many times slower.
	callTimeout = 2 * time.Minute
	// bootTimeout bounds a call that waits for RabbitMQ to start or stop in a node, which may have much to
	// recover.
	bootTimeout = 10 * time.Minute
)

// RabbitMQ is what the actor calls; [rabbitmq.Client] and [rabbitmq.LocalTools] do.
type RabbitMQ interface {
	AddReplica(ctx context.Context, node string, queue rabbitmq.QueueName, member string) error
	RemoveReplica(ctx context.Context, node string, queue rabbitmq.QueueName, member string) error
	SetLostReplicas(ctx context.Context, node, member string, queues []rabbitmq.QueueName) error
	DeleteUser(ctx context.Context, node, name string) error
	EnableFeatureFlag(ctx context.Context, node, name string) error
	TransferLeadership(ctx context.Context, node string, transfers []rabbitmq.Transfer) error
	ChangeReplica(ctx context.Context, node string, queue rabbitmq.QueueName, member string, add bool) error
}

// Host is the node's own container. Some actions are possible only there.
type Host interface {
	// Start starts RabbitMQ.
	Start(ctx context.Context) error
	// Stop stops RabbitMQ and its Erlang virtual machine.
	Stop(ctx context.Context) error
	// SetDataAside moves the node's data to another place on its volume.
	SetDataAside(ctx context.Context) error
}

// Executor carries out the planner's actions. Each is one call: over HTTP where RabbitMQ has an endpoint,
// otherwise by a command-line tool. Every call can be repeated after an interruption. A call that succeeds
// proves nothing, so the caller observes the cluster again.
type Executor struct {
	RabbitMQ RabbitMQ
	Tools    rabbitmq.Tools
	// Host is nil outside a node's container.
	Host Host
}

// Do carries out an action. The view is what the action was found right in.
func (a *Executor) Do(ctx context.Context, action plan.Action, view plan.State) error {
	timeout := callTimeout
	switch action.Verb {
	case plan.StartNode, plan.FoundCluster, plan.StopNode, plan.StartApp, plan.StopApp, plan.ResetNode:
		timeout = bootTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := a.do(ctx, action, view); err != nil {
		return fmt.Errorf("%s: %w", action, err)
	}
	return nil
}

func (a *Executor) do(ctx context.Context, action plan.Action, view plan.State) error {
	node := string(action.Node)
	switch action.Verb {
	case plan.StartNode, plan.FoundCluster, plan.StopNode, plan.SetDataAside:
		return a.onHost(ctx, action.Verb)
	case plan.RestartNode:
		return a.run(ctx, rabbitmq.CTL, node, "stop")
	case plan.DrainNode:
		return a.run(ctx, rabbitmq.Upgrade, node, "drain")
	case plan.ReviveNode:
		return a.run(ctx, rabbitmq.Upgrade, node, "revive")
	case plan.StartApp:
		return a.run(ctx, rabbitmq.CTL, node, "start_app")
	case plan.StopApp:
		return a.run(ctx, rabbitmq.CTL, node, "stop_app")
	case plan.ResetNode:
		// The virtual machine ends as well. Otherwise a reset that hangs in it could take effect later.
		return a.sequence(ctx, node, []string{"stop_app"}, []string{"reset"}, []string{"stop"})
	}
	asked, err := memberToAsk(view, action.Node)
	if err != nil {
		return err
	}
	switch action.Verb {
	case plan.ForgetNode:
		return a.run(ctx, rabbitmq.CTL, asked, "forget_cluster_node", node)
	case plan.RememberReplicas:
		return a.RabbitMQ.SetLostReplicas(ctx, asked, node, names(action.Queues))
	case plan.AddReplica, plan.RemoveReplica:
		return a.changeReplica(ctx, action, view, asked)
	case plan.EnableFlags:
		return a.enableFlags(ctx, view, asked)
	case plan.DeleteUser:
		return a.RabbitMQ.DeleteUser(ctx, asked, action.User)
	case plan.TransferLeadership:
		return a.Transfer(ctx, []plan.Action{action})
	default:
		return fmt.Errorf("%s is not for an agent", action.Verb)
	}
}

func (a *Executor) onHost(ctx context.Context, verb plan.Verb) error {
	if a.Host == nil {
		return fmt.Errorf("%s is for the agent in the node's own container", verb)
	}
	switch verb {
	case plan.StopNode:
		return a.Host.Stop(ctx)
	case plan.SetDataAside:
		return a.Host.SetDataAside(ctx)
	default:
		return a.Host.Start(ctx)
	}
}

func (a *Executor) run(ctx context.Context, tool, node string, args ...string) error {
	_, err := a.Tools.Run(ctx, rabbitmq.Command{Tool: tool, Node: node, Args: args})
	return err
}

// sequence runs commands of rabbitmqctl. Each of them can be repeated.
func (a *Executor) sequence(ctx context.Context, node string, commands ...[]string) error {
	for _, args := range commands {
		if err := a.run(ctx, rabbitmq.CTL, node, args...); err != nil {
			return err
		}
	}
	return nil
}

// memberToAsk is a member to send a command to. It prefers members other than the action's own node, and then
// those that serve.
func memberToAsk(view plan.State, node plan.NodeName) (string, error) {
	best, rank := "", 0
	for _, n := range view.Nodes {
		r := 0
		if n.Member.Is(true) && n.Running() && n.ClusterID.Is(view.ClusterID) {
			r = 1
			if n.Name != node {
				r += 2
			}
			if n.State == plan.Serving {
				r++
			}
		}
		if r > rank {
			best, rank = string(n.Name), r
		}
	}
	if best == "" {
		return "", fmt.Errorf("no member of the cluster runs that could be asked")
	}
	return best, nil
}

// changeReplica adds or removes a replica. Before 3.13 the management API has no endpoint for that, and for
// streams and some names none at all. It also refuses a node that is no member, such as one that was reset.
func (a *Executor) changeReplica(
	ctx context.Context, action plan.Action, view plan.State, asked string,
) error {
	node, add := string(action.Node), action.Verb == plan.AddReplica
	queue := rabbitmq.QueueName(action.Queue)
	switch on, _ := view.Node(action.Node); {
	case action.QueueType == plan.Stream, !view.HasQuorumQueueAPI(), queue.HasNoPath(), !on.Member.Is(true):
		return a.RabbitMQ.ChangeReplica(ctx, asked, queue, node, add)
	case add:
		return a.RabbitMQ.AddReplica(ctx, asked, queue, node)
	default:
		return a.RabbitMQ.RemoveReplica(ctx, asked, queue, node)
	}
}

func (a *Executor) enableFlags(ctx context.Context, view plan.State, asked string) error {
	for _, flag := range view.Flags {
		if !flag.Stable || flag.Enabled {
			continue
		}
		if err := a.RabbitMQ.EnableFeatureFlag(ctx, asked, flag.Name); err != nil {
			return err
		}
	}
	return nil
}

// Transfer hands over the leaders of one or more queues on one node. A separate call for each would start an
// Erlang virtual machine every time, and delay the stop of the node.
func (a *Executor) Transfer(ctx context.Context, actions []plan.Action) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	transfers := make([]rabbitmq.Transfer, len(actions))
	for i, action := range actions {
		transfers[i] = rabbitmq.Transfer{Queue: rabbitmq.QueueName(action.Queue), To: string(action.Target)}
	}
	return a.RabbitMQ.TransferLeadership(ctx, string(actions[0].Node), transfers)
}

func names(ids []plan.QueueID) []rabbitmq.QueueName {
	queues := make([]rabbitmq.QueueName, len(ids))
	for i, id := range ids {
		queues[i] = rabbitmq.QueueName(id)
	}
	return queues
}
