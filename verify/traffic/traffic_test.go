package traffic

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/clients"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/history"
)

func TestPathsAreTheBalancerAnyNodeAndEachNode(t *testing.T) {
	paths := Paths(topology.Outputs{
		BalancedAMQPURLs: []string{"amqp://lb"},
		AMQPURLs:         []string{"amqp://1", "amqp://2"},
		Nodes:            []topology.NodeOutput{{Name: "rabbit1"}, {Name: "rabbit2"}},
	})
	assert.Equal(t, []Path{
		{Name: history.LoadBalancer, Endpoints: []string{"amqp://lb"}},
		{Name: history.AnyNode, Endpoints: []string{"amqp://1", "amqp://2"}},
		{Name: "rabbit1", Endpoints: []string{"amqp://1"}},
		{Name: "rabbit2", Endpoints: []string{"amqp://2"}},
	}, paths)
}

func TestMessageCarriesItsID(t *testing.T) {
	m := newMessage("q", "any-node/000001", 64)
	assert.Len(t, m.Body, 64)
	assert.Equal(t, "q", m.RoutingKey)
	// historyID returns the message's ID only if the body matches that ID.
	assert.Equal(t, "any-node/000001", historyID(m))
	assert.Equal(t, "any-node/000001", historyID(newMessage("q", "any-node/000001", 0)),
		"a requested size that is too small for the ID must still work")
}

func TestCorruptBodyIsDetected(t *testing.T) {
	m := newMessage("q", "a", 64)
	m.Body[63] = '!'
	assert.Equal(t, "a with another body (64 bytes)", historyID(m))

	swapped := newMessage("q", "a", 64)
	swapped.Body = newMessage("q", "b", 64).Body
	assert.NotEqual(t, "a", historyID(swapped))

	for length := range 64 {
		truncated := newMessage("q", "a", 64)
		truncated.Body = truncated.Body[:length]
		assert.NotEqual(t, "a", historyID(truncated), "%d bytes are left", length)
	}
}

func TestOutcomeOfAPublish(t *testing.T) {
	for _, c := range []struct {
		err  error
		want history.Outcome
	}{
		{nil, history.Confirmed},
		{fmt.Errorf("publish: %w", clients.ErrNacked), history.Nacked},
		{clients.ErrUnroutable, history.Returned},
		{clients.ErrUnconfirmed, history.Unknown},
		// The message was nacked, but an earlier, unconfirmed attempt to publish it may have reached the queue.
		{errors.Join(clients.ErrNacked, clients.ErrUnconfirmed), history.Unknown},
		{clients.ErrClosed, history.Unknown},
		{&clients.PublishError{Attempts: 2, Err: clients.ErrUnconfirmed, Unknown: true}, history.Unknown},
		// This error has no attempts, so the message was never written to a connection.
		{fmt.Errorf("publish: %w", &clients.PublishError{Err: clients.ErrUnconfirmed}), history.Unsent},
	} {
		assert.Equal(t, c.want, classifyOutcome(c.err), "%v", c.err)
	}
}

// The checker must know the guarantees of every workload.
func TestWorkloadsHaveGuarantees(t *testing.T) {
	for _, w := range AllWorkloads() {
		g, known := checker.GuaranteeOf(w.Name)
		assert.True(t, known, w.Name)
		assert.Equal(t, g.FanOut, w.audience() == history.Everyone, w.Name)
		assert.Equal(t, g.SingleActiveConsumer, w.audience() == history.SingleActiveConsumer, w.Name)
		found, err := FindWorkload(w.Name)
		assert.NoError(t, err)
		assert.Equal(t, w, found)
	}
	_, err := FindWorkload("streem")
	assert.ErrorContains(t, err, `did you mean "stream"?`)
}

func TestWorkloadsNeedTheirSeries(t *testing.T) {
	retry, err := FindWorkload("delayed-retry")
	assert.NoError(t, err)
	assert.NoError(t, retry.CheckSupported("4.3"))
	assert.EqualError(t, retry.CheckSupported("4.0"),
		"workload delayed-retry needs RabbitMQ 4.3, and this is 4.0")
	assert.NoError(t, DefaultWorkload().CheckSupported("3.10"))
}

// Drain waits for a confirmed message that is never delivered. With the dead-letters workload it must wait
// longer than the given minute, because RabbitMQ can take six minutes to retry a dead-lettered message.
func TestDrainWaitsLongerForDeadLettering(t *testing.T) {
	for name, minWait := range map[string]time.Duration{"quorum": time.Minute, "dead-letters": 6 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			workload, err := FindWorkload(name)
			require.NoError(t, err)
			recorder := history.NewRecorder("test", history.AnyNode)
			recorder.Attempt("p", history.AnyNode, "1").Done(history.Confirmed, nil)
			flow := &Traffic{recorder: recorder, config: Config{Workload: workload}}
			began := time.Now()
			missing, err := flow.Drain(t.Context(), time.Minute)
			require.NoError(t, err)
			assert.Equal(t, 1, missing)
			assert.GreaterOrEqual(t, time.Since(began), minWait, name)
			assert.Less(t, time.Since(began), minWait+2*time.Minute, name)
		})
	}
}

func TestTrafficDescribesItself(t *testing.T) {
	c := Config{Paths: make([]Path, 5), Rate: 100}
	assert.Equal(t, "5 producers and 5 consumers, one of each per path, every producer publishing 100 "+
		"messages a second", c.String())
	c.Unconfirmed = true
	assert.Contains(t, c.String(), "without publisher confirms")
}
