package reconcile

import (
	"context"
	"errors"
	"fmt"
	"time"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
)

const (
	// callTimeout limits a call that normally takes a few seconds. It allows for a much slower machine.
	callTimeout = 2 * time.Minute
	// bootTimeout limits a call that waits for RabbitMQ to start or stop. A node may have a lot of data to
	// recover.
	bootTimeout = 10 * time.Minute
)

// RabbitMQ contains the calls that an [Executor] makes. [rabbitmq.Client] implements it.
type RabbitMQ interface {
	AddReplica(ctx context.Context, node string, queue rabbitmq.QueueName, member string) error
	RemoveReplica(ctx context.Context, node string, queue rabbitmq.QueueName, member string) error
	SetLostReplicas(ctx context.Context, node, member string, queues []rabbitmq.QueueName) error
	RestartStopped(ctx context.Context, node string) error
	DeleteUser(ctx context.Context, node, name string) error
	EnableFeatureFlag(ctx context.Context, node, name string) error
	TransferLeadership(ctx context.Context, node string, transfers []rabbitmq.Transfer) error
	ChangeReplica(ctx context.Context, node string, queue rabbitmq.QueueName, member string, add bool) error
}

// LocalNode performs the actions that are only possible inside the node's own container. The node's agent
// implements it.
type LocalNode interface {
	// Start starts RabbitMQ.
	Start(ctx context.Context) error
	// Stop stops RabbitMQ and its Erlang VM.
	Stop(ctx context.Context) error
	// SetDataAside moves the node's data to another directory on its volume.
	SetDataAside(ctx context.Context) error
}

// Executor carries out the planner's actions. It uses the management API where RabbitMQ has an endpoint,
// and a command-line tool otherwise. Every action is safe to repeat after an interruption. A successful
// call does not prove that the action took effect, so the caller must observe the cluster again.
type Executor struct {
	RabbitMQ RabbitMQ
	// Tools runs RabbitMQ's command-line tools, such as rabbitmqctl.
	Tools rabbitmq.Tools
	// LocalNode starts and stops the local node. It is nil outside a node's container.
	LocalNode LocalNode
}

// Do carries out an action. The state must be the one in which the action's preconditions were checked.
func (e *Executor) Do(ctx context.Context, action plan.Action, state plan.State) error {
	timeout := callTimeout
	switch action.Verb {
	case plan.StartNode, plan.BootstrapCluster, plan.StopNode, plan.StartApp, plan.StopApp, plan.ResetNode,
		plan.RestartProcesses:
		timeout = bootTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := e.do(ctx, action, state); err != nil {
		return fmt.Errorf("%s: %w", action, err)
	}
	return nil
}

func (e *Executor) do(ctx context.Context, action plan.Action, state plan.State) error {
	node := string(action.Node)
	switch action.Verb {
	case plan.StartNode, plan.BootstrapCluster, plan.StopNode, plan.SetDataAside:
		return e.onLocalNode(ctx, action.Verb)
	case plan.RestartNode:
		// Stopping is enough, because the container is then restarted.
		return e.runTool(ctx, rabbitmq.CTL, node, "stop")
	case plan.DrainNode:
		return e.runTool(ctx, rabbitmq.UpgradeTool, node, "drain")
	case plan.ReviveNode:
		if err := e.runTool(ctx, rabbitmq.UpgradeTool, node, "revive"); err != nil {
			return err
		}
		// RabbitMQ's revive skips a queue whose record still names this node as the leader.
		return e.RabbitMQ.RestartStopped(ctx, node)
	case plan.RestartProcesses:
		return e.RabbitMQ.RestartStopped(ctx, node)
	case plan.StartApp:
		return e.runTool(ctx, rabbitmq.CTL, node, "start_app")
	case plan.StopApp:
		return e.runTool(ctx, rabbitmq.CTL, node, "stop_app")
	case plan.ResetNode:
		// The final "stop" ends the Erlang VM. Otherwise a reset that is hanging in the VM could take effect
		// later.
		return e.runSequence(ctx, node, []string{"stop_app"}, []string{"reset"}, []string{"stop"})
	}

	// The remaining actions need a running member to receive the request, which may differ from the node that
	// they affect.
	member, err := chooseMember(state, action.Node)
	if err != nil {
		return err
	}
	switch action.Verb {
	case plan.ForgetNode:
		return e.runTool(ctx, rabbitmq.CTL, member, "forget_cluster_node", node)
	case plan.RecordLostReplicas:
		return e.RabbitMQ.SetLostReplicas(ctx, member, node, queueNames(action.Queues))
	case plan.AddReplica, plan.RemoveReplica:
		return e.changeReplica(ctx, action, state, member)
	case plan.EnableFeatureFlags:
		return e.enableFlags(ctx, state, member)
	case plan.DeleteUser:
		return e.RabbitMQ.DeleteUser(ctx, member, action.User)
	case plan.TransferLeadership:
		return e.Transfer(ctx, []plan.Action{action})
	default:
		return fmt.Errorf("an agent cannot run the action %s", action.Verb)
	}
}

// onLocalNode carries out an action that is only possible inside the node's own container.
func (e *Executor) onLocalNode(ctx context.Context, verb plan.Verb) error {
	if e.LocalNode == nil {
		return fmt.Errorf("the action %s can only run in the node's own container", verb)
	}
	switch verb {
	case plan.StopNode:
		return e.LocalNode.Stop(ctx)
	case plan.SetDataAside:
		return e.LocalNode.SetDataAside(ctx)
	default:
		return e.LocalNode.Start(ctx)
	}
}

func (e *Executor) runTool(ctx context.Context, tool, node string, args ...string) error {
	_, err := e.Tools.Run(ctx, rabbitmq.Command{Tool: tool, Node: node, Args: args})
	return err
}

// runSequence runs several rabbitmqctl commands in order, and stops at the first failure. Each command must
// be safe to repeat.
func (e *Executor) runSequence(ctx context.Context, node string, commands ...[]string) error {
	for _, args := range commands {
		if err := e.runTool(ctx, rabbitmq.CTL, node, args...); err != nil {
			return err
		}
	}
	return nil
}

// chooseMember returns a running member to send a command to. It prefers members other than the action's
// own node, and among those it prefers members that are serving.
func chooseMember(state plan.State, node plan.NodeName) (string, error) {
	var best string
	var bestScore int
	for _, n := range state.Nodes {
		score := 0
		if n.Member.Is(true) && n.Running() && n.ClusterID.Is(state.ClusterID) {
			score = 1
			if n.Name != node {
				score += 2
			}
			if n.State == plan.Serving {
				score++
			}
		}
		if score > bestScore {
			best, bestScore = string(n.Name), score
		}
	}
	if best == "" {
		return "", errors.New("no member of the cluster is running")
	}
	return best, nil
}

// changeReplica asks a running member to add or remove the replica on the action's node. It prefers the
// management API (AddReplica and RemoveReplica), and uses a command-line tool (ChangeReplica) where the API
// cannot be used: before RabbitMQ 3.13, for streams, for names that cannot appear in a URL, and for a node
// that is not a member, such as one that was reset.
func (e *Executor) changeReplica(
	ctx context.Context, action plan.Action, state plan.State, member string,
) error {
	node := string(action.Node)
	add := action.Verb == plan.AddReplica
	queue := rabbitmq.QueueName(action.Queue)
	observed, _ := state.Node(action.Node)
	switch {
	case action.QueueType == plan.Stream, !state.HasQuorumQueueAPI(), queue.IsUnaddressable(),
		!observed.Member.Is(true):
		return e.RabbitMQ.ChangeReplica(ctx, member, queue, node, add)
	case add:
		return e.RabbitMQ.AddReplica(ctx, member, queue, node)
	default:
		return e.RabbitMQ.RemoveReplica(ctx, member, queue, node)
	}
}

// enableFlags enables every stable feature flag that is not enabled yet.
func (e *Executor) enableFlags(ctx context.Context, state plan.State, member string) error {
	for _, flag := range state.Flags {
		if !flag.Stable || flag.Enabled {
			continue
		}
		if err := e.RabbitMQ.EnableFeatureFlag(ctx, member, flag.Name); err != nil {
			return err
		}
	}
	return nil
}

// Transfer transfers the leadership of one or more queues. actions must not be empty. It makes one call for
// all queues, to the node that leads the first queue, because each call can start an Erlang VM and would
// therefore slow down a rolling restart.
func (e *Executor) Transfer(ctx context.Context, actions []plan.Action) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	transfers := make([]rabbitmq.Transfer, len(actions))
	for i, action := range actions {
		transfers[i] = rabbitmq.Transfer{Queue: rabbitmq.QueueName(action.Queue), To: string(action.Target)}
	}
	return e.RabbitMQ.TransferLeadership(ctx, string(actions[0].Node), transfers)
}

func queueNames(ids []plan.QueueID) []rabbitmq.QueueName {
	queues := make([]rabbitmq.QueueName, len(ids))
	for i, id := range ids {
		queues[i] = rabbitmq.QueueName(id)
	}
	return queues
}
