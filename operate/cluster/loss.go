package cluster

import (
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/container"

	"warren/internal/observe"
	"warren/internal/parallel"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// RestartOf returns the restart of a node, which can be asked what it would discard. The other fields are
// taken from options.
func (c *Cluster) RestartOf(node topology.NodeOutput, options observe.Restart) observe.Restart {
	options.Node = plan.NodeName(node.NodeName)
	options.Evaluate = c.DockerOn(node.Host).Evaluator(node.Container)
	return options
}

// AwaitNoLoss waits until every running node can be restarted without discarding messages. It returns an
// error with an [observe.LossError] for each node for which waiting does not help.
func (c *Cluster) AwaitNoLoss(ctx context.Context, options observe.Restart) error {
	return parallel.All(c.Nodes(), func(node topology.NodeOutput) error {
		if state, err := c.State(ctx, node.Container); err == nil && state != container.StateRunning {
			return nil
		}
		restart := c.RestartOf(node, options)
		err := restart.Forecast(ctx)
		if err == nil {
			err = restart.Await(ctx)
		}
		if err != nil {
			return fmt.Errorf("%s cannot be stopped: %w", node.Name, err)
		}
		return nil
	})
}

// HasMessagesAtRisk reports whether restarting some node may discard messages at this moment. That includes
// a serving node that cannot be asked. The answer is quick for a cluster without shared classic queues.
func (c *Cluster) HasMessagesAtRisk(ctx context.Context) bool {
	i := slices.IndexFunc(c.Nodes(), func(node topology.NodeOutput) bool { return c.Serves(ctx, node) })
	if i < 0 {
		return false
	}
	queues, err := c.RabbitMQ().Queues(ctx, c.Nodes()[i].NodeName)
	if err != nil {
		return true
	}
	atRisk, err := parallel.Map(c.Nodes(), func(node topology.NodeOutput) (bool, error) {
		isShared := func(q rabbitmq.Queue) bool {
			return q.Type == topology.ClassicQueue && q.Node == node.NodeName && !q.Exclusive && !q.AutoDelete
		}
		if !slices.ContainsFunc(queues, isShared) || !c.Serves(ctx, node) {
			return false, nil
		}
		losses, err := c.RestartOf(node, observe.Restart{}).Losses(ctx)
		return len(losses) > 0, err
	})
	return err != nil || slices.Contains(atRisk, true)
}
