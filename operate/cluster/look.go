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

// Desired returns the stack's nodes as the planner takes them.
func (c *Cluster) Desired() plan.Desired {
	var d plan.Desired
	for _, n := range c.Nodes() {
		d.Nodes = append(d.Nodes, plan.DesiredNode{Name: plan.NodeName(n.NodeName), Type: n.Type})
	}
	return d
}

// Look has the agent of a node observe the cluster. It fails if the agent cannot list all queues.
func (c *Cluster) Look(ctx context.Context, node topology.NodeOutput) (plan.State, error) {
	desired, err := json.Marshal(c.Desired())
	if err != nil {
		return plan.State{}, err
	}
	printed, err := c.DockerOn(node.Host).RunAsRabbitMQ(ctx, node.Container, "",
		"env", topology.DesiredVariable+"="+string(desired), topology.AgentPath, "look")
	if err != nil {
		return plan.State{}, err
	}
	var state plan.State
	if err := json.Unmarshal([]byte(printed), &state); err != nil {
		return plan.State{}, err
	}
	if !state.QueuesKnown {
		return plan.State{}, errors.New("it can't list the queues")
	}
	return state, nil
}

// bootTimeout bounds the start of a node. A join job waits as long.
const bootTimeout = 15 * time.Minute

// AwaitServing waits until a node whose container was started accepts AMQP clients.
func (c *Cluster) AwaitServing(ctx context.Context, node topology.NodeOutput) error {
	return wait.Within(ctx, bootTimeout, 250*time.Millisecond, node.Name+" to serve",
		func(ctx context.Context) error {
			greetErr := c.Greet(ctx, node)
			if greetErr == nil {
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
			return greetErr
		})
}
