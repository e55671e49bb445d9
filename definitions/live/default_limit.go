package live

import (
	"context"
	"fmt"
	"slices"

	"warren/definitions"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
	"warren/topology"
)

// awaitDefaultLimit waits until the operator policies of default_limit.erl reflect the given changes, which
// have been applied. These policies decide the delivery limit of a quorum queue, and pass the settings of the
// other operator policies on to it.
func (s *State) awaitDefaultLimit(ctx context.Context, changes []definitions.Change) error {
	matters := func(change definitions.Change) bool {
		if change.Kind == definitions.Queue {
			return change.Verb == definitions.Create && change.Want.QueueType() != topology.ClassicQueue
		}
		return change.Kind == definitions.Policy || change.Kind == definitions.OperatorPolicy
	}
	if s.evaluate == nil || !slices.ContainsFunc(changes, matters) {
		return nil
	}
	series, err := topology.ParseSeries(s.Outputs().RabbitMQSeries)
	if err != nil || !series.LimitsDeliveries() {
		return err
	}
	err = wait.WithTimeout(ctx, settleTimeout, func(ctx context.Context) error {
		return erlang.SettleDefaultLimit().Run(ctx, s.evaluate, nil)
	})
	if err != nil {
		return fmt.Errorf("waiting for the queues to get their default delivery limit: %w", err)
	}
	return nil
}

// settleTimeout allows for RabbitMQ to change the limit of thousands of quorum queues, one after another.
const settleTimeout = 5 * listTimeout
