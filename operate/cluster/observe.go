package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"warren/internal/plan"
	"warren/internal/wait"
	"warren/topology"
)

// Desired returns the desired state for the planner. It contains only the names and types of the stack's
// nodes.
func (c *Cluster) Desired() plan.Desired {
	var d plan.Desired
	for _, n := range c.Nodes() {
		d.Nodes = append(d.Nodes, plan.DesiredNode{Name: plan.NodeName(n.NodeName), Type: n.Type})
	}
	return d
}

// ObserveFromNode returns the cluster state as observed by a node's agent. It fails if the agent cannot
// list all queues.
func (c *Cluster) ObserveFromNode(ctx context.Context, node topology.NodeOutput) (plan.State, error) {
	desired, err := json.Marshal(c.Desired())
	if err != nil {
		return plan.State{}, err
	}
	output, err := c.DockerOn(node.Host).RunAsRabbitMQ(ctx, node.Container, "",
		"env", topology.DesiredVariable+"="+string(desired), topology.AgentPath, "look")
	if err != nil {
		return plan.State{}, err
	}
	var state plan.State
	if err := json.Unmarshal([]byte(output), &state); err != nil {
		return plan.State{}, err
	}
	if !state.QueuesKnown {
		return plan.State{}, errors.New("the node's agent cannot list the queues")
	}
	return state, nil
}

// bootTimeout limits how long a node may take to start. The job that joins a node to the cluster during a
// deployment uses the same limit.
const bootTimeout = 15 * time.Minute

// AwaitServing waits until a node accepts AMQP clients. The node's container must have been started.
func (c *Cluster) AwaitServing(ctx context.Context, node topology.NodeOutput) error {
	return wait.Within(ctx, bootTimeout, 250*time.Millisecond, node.Name+" to serve",
		func(ctx context.Context) error {
			handshakeErr := c.CheckAMQP(ctx, node)
			if handshakeErr == nil {
				return nil
			}
			condition, err := c.Condition(ctx, node.Container)
			switch {
			case err != nil:
				return err
			case condition.ExitCode == topology.ExitDataMissing:
				return wait.Abort(topology.MissingDataError{Directory: node.DataDirectory})
			case condition.State == StateMissing:
				return wait.Abort(fmt.Errorf("the container %s does not exist", node.Container))
			}
			return handshakeErr
		})
}
