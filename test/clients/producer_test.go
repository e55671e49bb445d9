//go:build cluster

package clients_test

import (
	"errors"
	"fmt"
	"net/url"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	. "warren/clients"
)

//cluster:shared
func TestFullQueue(t *testing.T) {
	uri := readOutputs(t).AMQPURL
	queue := declareQueue(t, uri, amqp.Table{"x-max-length": 5, "x-overflow": "reject-publish"})
	p := newTestProducer(t, []string{uri})

	// A quorum queue accepts slightly more than its limit before it starts nacking. If the deadline passes
	// while an attempt is in flight, the outcome is rightly unknown, and the next message is tried.
	var err error
	eventually(t, func() bool {
		err = p.Publish(testContext(t, time.Second), Message{RoutingKey: queue})
		return err != nil && !errors.Is(err, ErrUnconfirmed)
	}, "no message was certainly refused")
	require.ErrorIs(t, err, ErrNacked)
	var publishError *PublishError
	require.ErrorAs(t, err, &publishError)
	require.Greater(t, publishError.Attempts, 1, "the message should have been retried")

	// A message that is being retried is confirmed as soon as the queue has room.
	nacks := p.Stats().NegativeConfirms
	confirmation, err := p.PublishAsync(testContext(t, testTimeout), Message{RoutingKey: queue})
	require.NoError(t, err)
	eventually(t, func() bool { return p.Stats().NegativeConfirms > nacks }, "the message should be nacked")
	_, err = dialBroker(t, uri).QueuePurge(queue, false)
	require.NoError(t, err)
	require.NoError(t, confirmation.Wait(testContext(t, testTimeout)))
}

//cluster:shared
func TestUnroutable(t *testing.T) {
	uri := readOutputs(t).AMQPURL
	queue := declareQueue(t, uri, nil)
	p := newTestProducer(t, []string{uri})

	err := p.Publish(testContext(t, testTimeout), Message{RoutingKey: "no queue has this name"})
	require.ErrorIs(t, err, ErrUnroutable)
	require.NotErrorIs(t, err, ErrUnconfirmed)

	// Returns are matched to the right messages, even if many messages in flight have the same ID. The
	// messages share ten IDs, and every seventh message is unroutable.
	var confirmations []*Confirmation
	for i := range 1000 {
		m := Message{ID: fmt.Sprint("same-", i%10), RoutingKey: queue}
		if i%7 == 0 {
			m.RoutingKey = "no queue has this name"
		}
		c, err := p.PublishAsync(testContext(t, testTimeout), m)
		require.NoError(t, err)
		confirmations = append(confirmations, c)
	}
	for i, c := range confirmations {
		err := c.Wait(testContext(t, testTimeout))
		if i%7 == 0 {
			require.ErrorIs(t, err, ErrUnroutable, "message %d", i)
		} else {
			require.NoError(t, err, "message %d", i)
		}
	}
}

// A message that causes a channel exception must not make other messages fail.
//
//cluster:shared
func TestMissingExchange(t *testing.T) {
	uri := readOutputs(t).AMQPURL
	queue := declareQueue(t, uri, nil)
	p := newTestProducer(t, []string{uri})
	var confirmations []*Confirmation
	for i := range 50 {
		m := Message{RoutingKey: queue}
		if i == 20 {
			m.Exchange = "no such exchange"
		}
		c, err := p.PublishAsync(testContext(t, testTimeout), m)
		require.NoError(t, err)
		confirmations = append(confirmations, c)
	}
	for i, c := range confirmations {
		err := c.Wait(testContext(t, testTimeout))
		if i == 20 {
			require.ErrorIs(t, err, ErrChannelException)
			require.ErrorContains(t, err, "no such exchange")
		} else {
			require.NoError(t, err, "message %d", i)
		}
	}
}

//cluster:shared
func TestMemoryAlarm(t *testing.T) {
	outputs := readOutputs(t)
	queue := declareQueue(t, outputs.AMQPURL, nil)
	var states stateLog
	p := newTestProducer(t, []string{outputs.AMQPURL}, WithStateChange(states.record))
	require.NoError(t, p.Publish(testContext(t, testTimeout), Message{RoutingKey: queue}))

	dockerEngine := newEngine(t)
	nodeContainer := outputs.Nodes[0].Container
	watermark := dockerEngine.exec(nodeContainer, "rabbitmqctl", "eval",
		"vm_memory_monitor:get_vm_memory_high_watermark().")
	setWatermark := func(watermark string) {
		dockerEngine.exec(nodeContainer, "rabbitmqctl", "eval",
			"vm_memory_monitor:set_vm_memory_high_watermark("+watermark+").")
	}
	t.Cleanup(func() { setWatermark(watermark) })
	// Lower the memory watermark so far that the node raises an alarm.
	setWatermark("0.0001")

	// The alarm is raised the next time that the node checks its memory use.
	var err error
	eventually(t, func() bool {
		err = p.Publish(testContext(t, 3*time.Second), Message{RoutingKey: queue})
		return err != nil
	}, "the memory alarm should block publishing")
	require.ErrorIs(t, err, ErrUnconfirmed)
	require.ErrorIs(t, err, ErrBlocked, "the error should include the reason")
	require.Equal(t, 1, states.count(Blocked))
	confirmation, err := p.PublishAsync(testContext(t, testTimeout), Message{RoutingKey: queue})
	require.NoError(t, err)

	setWatermark(watermark)
	require.NoError(t, confirmation.Wait(testContext(t, testTimeout)))
	require.Zero(t, p.Stats().Reconnects, "an alarm must not cause a reconnect")
	// The state was Connected once at the start, and again when the alarm ended.
	require.Equal(t, 2, states.count(Connected))
}

//cluster:shared
func TestRefusedConnection(t *testing.T) {
	uri := readOutputs(t).AMQPURL
	queue := declareQueue(t, uri, nil)
	for name, test := range map[string]struct {
		change func(*url.URL)
		want   error
	}{
		"wrong password": {func(u *url.URL) { u.User = url.UserPassword(u.User.Username(), "S3cret-Wr0ng") },
			ErrAuthentication},
		"missing vhost": {func(u *url.URL) { u.Path = "/no-such-vhost" }, ErrVhost},
	} {
		t.Run(name, func(t *testing.T) {
			var states stateLog
			badURI := changeURI(t, uri, test.change)
			p := newTestProducer(t, []string{badURI}, WithStateChange(states.record))
			err := p.Publish(testContext(t, testTimeout), Message{RoutingKey: queue})
			require.ErrorIs(t, err, test.want)
			var publishError *PublishError
			require.ErrorAs(t, err, &publishError)
			require.Zero(t, publishError.Attempts)
			assert.NotContains(t, err.Error(), "S3cret-Wr0ng")
			// The callback runs asynchronously.
			eventually(t, func() bool { return errors.Is(states.lastError(), test.want) },
				"the state change should include the reason")

			c, err := NewConsumer([]string{badURI}, queue, discard)
			require.NoError(t, err)
			err = c.Run(testContext(t, testTimeout))
			require.ErrorIs(t, err, test.want)
			assert.NotContains(t, err.Error(), "S3cret-Wr0ng")
		})
	}
}

//cluster:shared
func TestNoEndpointReachable(t *testing.T) {
	unreachable := []string{"amqp://u:S3cret@127.0.0.1:1/", "amqp://u:S3cret@127.0.0.1:2/"}
	var states stateLog
	p := newTestProducer(t, unreachable, WithStateChange(states.record))
	err := p.Publish(testContext(t, time.Second), Message{RoutingKey: "q"})
	require.ErrorIs(t, err, ErrUnconfirmed)
	require.ErrorContains(t, err, "connection refused")
	require.NotContains(t, err.Error(), "S3cret")
	var publishError *PublishError
	require.True(t, errors.As(err, &publishError))
	require.Zero(t, publishError.Attempts, "the message was never sent")
	require.Greater(t, states.count(Connecting), 3, "the producer should keep retrying")

	c, err := NewConsumer(unreachable, "q", discard)
	require.NoError(t, err)
	require.NoError(t, c.Run(testContext(t, time.Second)), "retrying until the context is done is not an error")
}
