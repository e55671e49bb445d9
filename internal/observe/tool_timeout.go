package observe

import (
	"context"
	"time"

	"warren/internal/rabbitmq"
)

// outsideToolTimeout limits each run of a command-line tool during an observation from outside. A user is
// waiting for such an observation, so it gives up on a slow node much earlier than an operation would.
const outsideToolTimeout = 20 * time.Second

// withToolTimeout applies outsideToolTimeout to the queries that run a command-line tool. The other queries
// use the management API, and the client limits those requests itself.
type withToolTimeout struct{ RabbitMQ }

func (r withToolTimeout) QuorumGroups(
	ctx context.Context, node string,
) (map[rabbitmq.QueueName]rabbitmq.Group, map[rabbitmq.QueueName]int, error) {
	ctx, cancel := context.WithTimeout(ctx, outsideToolTimeout)
	defer cancel()
	return r.RabbitMQ.QuorumGroups(ctx, node)
}

func (r withToolTimeout) NonVoters(
	ctx context.Context, node string, leaders map[rabbitmq.QueueName]string,
) (map[rabbitmq.QueueName][]string, error) {
	ctx, cancel := context.WithTimeout(ctx, outsideToolTimeout)
	defer cancel()
	return r.RabbitMQ.NonVoters(ctx, node, leaders)
}

func (r withToolTimeout) Streams(
	ctx context.Context, node string,
) (map[rabbitmq.QueueName][]rabbitmq.StreamReplica, error) {
	ctx, cancel := context.WithTimeout(ctx, outsideToolTimeout)
	defer cancel()
	return r.RabbitMQ.Streams(ctx, node)
}

func (r withToolTimeout) AppState(ctx context.Context, node string) (rabbitmq.AppState, error) {
	ctx, cancel := context.WithTimeout(ctx, outsideToolTimeout)
	defer cancel()
	return r.RabbitMQ.AppState(ctx, node)
}

func (r withToolTimeout) InMaintenance(ctx context.Context, node string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, outsideToolTimeout)
	defer cancel()
	return r.RabbitMQ.InMaintenance(ctx, node)
}

func (r withToolTimeout) SelfReport(ctx context.Context, node string) (rabbitmq.SelfReport, error) {
	ctx, cancel := context.WithTimeout(ctx, outsideToolTimeout)
	defer cancel()
	return r.RabbitMQ.SelfReport(ctx, node)
}
