//go:build cluster

package doctor_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/doctor"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/traffic"
)

// The test kills two of three nodes, which stops a quorum queue and a classic queue. `warren doctor` must
// still report both by name, although RabbitMQ omits stopped queues when it is asked to list queues with
// their message counts.
//
//cluster:long
//cluster:shared
func TestStoppedQueuesAreReported(t *testing.T) {
	c := livetest.Open(t)
	victims := c.Nodes()[1:3]
	quorum := livetest.DeclareQuorumQueue(t, c).Queue
	classic := traffic.Queue{
		Name: "warren-test-classic", Type: topology.ClassicQueue, Node: victims[0].NodeName,
	}
	require.NoError(t, classic.Declare(t.Context(), c))
	t.Cleanup(func() { assert.NoError(t, classic.Delete(context.Background(), c)) })
	livetest.WaitHealthy(t, c)
	livetest.SyncRaDirectory(t, c)

	for _, node := range victims {
		require.NoError(t, c.Kill(t.Context(), node.Container))
	}
	wantProblems := map[string]doctor.Kind{quorum: "queue-without-leader", classic.Name: "queue-down"}
	require.NoError(t,
		wait.WhileProgressing(t.Context(), livetest.RecoveryTimeout, time.Second,
			"the queue problems to be reported",
			func(ctx context.Context) error {
				status, err := doctor.Observe(ctx, c)
				if err != nil {
					return err
				}
				problems := status.Problems()
				for name, kind := range wantProblems {
					if !slices.ContainsFunc(problems, func(p doctor.Problem) bool {
						return p.Kind == kind && p.Queue.Name == name
					}) {
						return fmt.Errorf("no %s problem for queue %s among %v", kind, name, problems)
					}
				}
				return nil
			}))
	for _, node := range victims {
		require.NoError(t, c.Start(t.Context(), node.Container))
	}
	livetest.WaitHealthy(t, c)
}

// A durable classic queue on a killed node makes RabbitMQ refuse every publish to its exchange, until the
// doctor's command has removed the binding.
//
//cluster:shared
func TestQueueThatBlocksAnExchangeIsNamed(t *testing.T) {
	const exchange = "amq.fanout"
	c := livetest.Open(t)
	victim := c.Nodes()[1]
	classic := traffic.Queue{Name: "-warren test's queue", Type: topology.ClassicQueue, Node: victim.NodeName}
	require.NoError(t, classic.Declare(t.Context(), c))
	t.Cleanup(func() { assert.NoError(t, classic.Delete(context.Background(), c)) })
	connection, err := c.DialAMQP(t.Context(), c.Outputs().AMQPURLs[0], nil)
	require.NoError(t, err)
	defer connection.Close()
	channel, err := connection.Channel()
	require.NoError(t, err)
	require.NoError(t, channel.QueueBind(classic.Name, "", exchange, false, nil))
	require.NoError(t, channel.Confirm(false))
	isConfirmed := func() bool {
		confirmation, err := channel.PublishWithDeferredConfirm(exchange, "", true, false, amqp.Publishing{})
		require.NoError(t, err)
		acked, err := confirmation.WaitContext(contextWithTimeout(t))
		require.NoError(t, err)
		return acked
	}
	require.True(t, isConfirmed())

	require.NoError(t, c.Kill(t.Context(), victim.Container))
	t.Cleanup(func() {
		assert.NoError(t, c.Start(context.Background(), victim.Container))
		assert.NoError(t, doctor.WaitRecovered(context.Background(), c, livetest.RecoveryTimeout))
	})
	diagnosis := waitForDiagnosis(t, c, "queue-down")
	assert.False(t, isConfirmed())
	assert.Contains(t, diagnosis.Summary, "publishes to the exchange "+exchange+" fail")
	status, err := doctor.Check(t.Context(), c)
	require.NoError(t, err)
	assert.Contains(t, fmt.Sprint(status.Problems()), diagnosis.Summary)

	runDockerFixes(t, diagnosis)
	assert.True(t, isConfirmed())
}
