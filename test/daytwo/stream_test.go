//go:build cluster

package daytwo

import (
	"context"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/internal/testimage"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/traffic"
)

// A stream needs a majority of the stream coordinator to elect a leader. A replaced node must therefore be a
// member of the coordinator by the time that the deployment ends, because another node may be stopped next.
//
//cluster:long
func TestAStreamSurvivesAStopAfterAReplacement(t *testing.T) {
	for _, series := range []string{testimage.Series().String(), "4.0", "3.10"} {
		t.Run(series, func(t *testing.T) { testStopAfterReplacement(t, testimage.Of(series)) })
	}
}

func testStopAfterReplacement(t *testing.T, image string) {
	s := livestack.New(t, map[string]any{"warren:image": image})
	c := openHealthy(t, s.MustUp())
	replaced := c.Nodes()[0]
	// The coordinator starts with the first stream. Its periodic check for new nodes must not hide the defect.
	s.Run(replaced.Name, "rabbitmqctl", "eval",
		`rpc:multicall(application, set_env, [rabbit, stream_tick_interval, 3600000]).`)
	stream := traffic.Queue{Name: "events", Type: topology.StreamQueue, Node: c.Nodes()[1].NodeName}
	require.NoError(t, stream.Declare(t.Context(), c))
	requireMembers(t, c, stream.Name, 3)
	publishConfirmed(t, openConfirmChannel(t, c), stream.Name)

	removeNode(t, c, replaced)
	s.MustUp()

	s.Run(replaced.Name, "rabbitmqctl", "eval", `true = is_pid(whereis(rabbit_stream_coordinator)).`)
	channel := openConfirmChannel(t, c) // This connects to the replaced node.
	require.NoError(t, channel.Qos(10, 0, false))
	ctx, cancel := context.WithTimeout(t.Context(), livetest.RecoveryTimeout)
	defer cancel()
	deliveries, err := channel.ConsumeWithContext(ctx, stream.Name, "", false, false, false, false,
		amqp.Table{"x-stream-offset": "first"})
	require.NoError(t, err)
	_, received := <-deliveries
	require.True(t, received, "the replaced node must deliver the first message")

	// RabbitMQ elects a leader whenever a stream's replicas change, so the leader may have moved.
	state, err := c.ObserveFromNode(t.Context(), replaced)
	require.NoError(t, err)
	observed, _ := plan.NewEvaluator(state, plan.Desired{}).Queue(plan.QueueID{VHost: "/", Name: stream.Name})
	leader, err := c.Node(string(observed.Leader))
	require.NoError(t, err)
	output, err := s.Warren("stop", leader.Name, "--yes").CombinedOutput()
	require.NoError(t, err, "%s", output)

	publish(t, c, stream.Name)
}
