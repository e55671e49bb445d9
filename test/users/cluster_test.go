//go:build cluster

package users

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/clients"
	"warren/definitions"
	"warren/definitions/live"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

const (
	// settleTimeout is how long a cluster may take to become healthy, and messages may take to arrive, on a
	// busy machine.
	settleTimeout = 2 * time.Minute
	// publishInterval is the time between two messages.
	publishInterval = 10 * time.Millisecond
	// trafficMargin is how long messages flow before and after the change.
	trafficMargin = 2 * time.Second

	passwordsSetting = "warren:userPasswords"
)

// TestAPasswordChangesWhileMessagesFlow changes the administrator's password, which must not close a
// connection of the application or lose any message. It checks that no secret is exposed, and then prunes the
// application's user.
//
//cluster:long
func TestAPasswordChangesWhileMessagesFlow(t *testing.T) {
	secrets := map[string]string{"the first password": "s3cret-one", "the second password": "s3cret-two"}
	s := livestack.New(t, map[string]any{"warren:tls": "required"})
	s.SetSecret(passwordsSetting+".app", secrets["the first password"])
	outputsBefore := s.MustUp()
	assert.True(t, strings.HasPrefix(outputsBefore.AMQPURL, "amqps://app:s3cret-one@"),
		"amqpUrl must contain the application's credentials")
	c := livetest.Connect(t, outputsBefore)
	livetest.WaitHealthyWithin(t, c, settleTimeout)

	traffic := startWorkload(t, outputsBefore)
	require.NoError(t, wait.Sleep(t.Context(), trafficMargin))
	t.Log("longest gap between confirms while no deployment runs:", traffic.longestGap())
	s.MustUp()
	t.Log("longest gap during a deployment without changes:", traffic.longestGap())
	s.SetSecret("warren:adminPassword", secrets["the second password"])
	outputsAfter := s.MustUp()
	withNewPassword := livetest.Connect(t, outputsAfter)
	require.NoError(t, wait.Sleep(t.Context(), trafficMargin))
	t.Log("longest gap during the password change:", traffic.longestGap())
	traffic.stop(t)

	t.Log("new connections need the new password")
	assert.NoError(t, logIn(t, outputsAfter.AsAdministrator().AMQPURL, outputsAfter))
	assert.ErrorIs(t, logIn(t, outputsBefore.AsAdministrator().AMQPURL, outputsAfter), amqp.ErrCredentials)

	t.Log("no secret is exposed")
	secrets["the administrator's password"] = outputsBefore.Password
	secrets["the statistics password"] = outputsBefore.StatsPassword
	requireHidden(t, s, withNewPassword, secrets)

	t.Log("a user that is no longer in the definitions is removed")
	require.NoError(t, s.Unset(passwordsSetting))
	declare(t, withNewPassword, "queues: []", live.Options{Prune: true, WholeStack: true})
	assert.ErrorIs(t, logIn(t, outputsAfter.AMQPURL, outputsAfter), amqp.ErrCredentials)
	s.Destroy()
	s.AssertNothingLeft()
}

// declare applies definitions in the same way as `warren declare`.
func declare(t *testing.T, c *cluster.Cluster, text string, options live.Options) {
	t.Helper()
	state, err := live.Read(t.Context(), c)
	require.NoError(t, err)
	target, err := state.Target()
	require.NoError(t, err)
	app, err := definitions.Parse(target, definitions.Source{Name: "app.yaml", Text: []byte(text)})
	require.NoError(t, err)
	options.Passwords = map[string]string{}
	for name, user := range c.Outputs().Users {
		options.Passwords[name] = user.Password
	}
	_, err = state.Apply(t.Context(), app, options)
	require.NoError(t, err)
}

// logIn opens a connection and closes it again.
func logIn(t *testing.T, endpoint string, out topology.Outputs) error {
	t.Helper()
	config, err := out.TLSConfig()
	require.NoError(t, err)
	connection, err := amqp.DialTLS(endpoint, config)
	if err != nil {
		return err
	}
	return connection.Close()
}

// workload is a running producer and consumer, with a record of their messages.
type workload struct {
	producer       *clients.Producer
	consumer       *clients.Consumer
	stopPublishing context.CancelFunc
	goroutines     sync.WaitGroup

	mu sync.Mutex
	// confirmed and received contain message IDs.
	confirmed   map[string]bool
	received    map[string]bool
	lastConfirm time.Time
	// maxGap is the longest time between two confirms since the last call to longestGap.
	maxGap time.Duration
	// failedPublishes counts the messages that were not confirmed.
	failedPublishes atomic.Int64
}

// startWorkload starts to publish and consume messages as the application's user.
func startWorkload(t *testing.T, out topology.Outputs) *workload {
	t.Helper()
	config, err := out.TLSConfig()
	require.NoError(t, err)
	w := &workload{confirmed: map[string]bool{}, received: map[string]bool{}}
	w.producer, err = clients.NewProducer([]string{out.AMQPURL}, clients.WithTLSConfig(config))
	require.NoError(t, err)
	w.consumer, err = clients.NewConsumer(out.AMQPURLs, topology.DefaultQueue,
		func(_ context.Context, d clients.Delivery) error {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.received[d.ID] = true
			return nil
		}, clients.WithTLSConfig(config))
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	w.stopPublishing = cancel
	consumerCtx, stopConsuming := context.WithCancel(t.Context())
	t.Cleanup(stopConsuming)
	w.goroutines.Go(func() { assert.NoError(t, w.consumer.Run(consumerCtx)) })
	t.Cleanup(cancel)
	// When publishing is canceled, the consumer keeps running until it has received the confirmed messages.
	w.goroutines.Go(func() {
		w.publish(ctx)
		w.drain(consumerCtx)
		stopConsuming()
	})
	return w
}

// publish sends a message every publishInterval until ctx is canceled.
func (w *workload) publish(ctx context.Context) {
	var pending sync.WaitGroup
	for wait.Sleep(ctx, publishInterval) == nil {
		pending.Go(func() {
			m := clients.Message{
				ID: uuid.New().String(), Exchange: topology.DefaultExchange, RoutingKey: topology.DefaultRoutingKey,
			}
			if err := w.producer.Publish(context.WithoutCancel(ctx), m); err != nil {
				w.failedPublishes.Add(1)
				return
			}
			w.mu.Lock()
			defer w.mu.Unlock()
			w.confirmed[m.ID] = true
			if !w.lastConfirm.IsZero() { // The time before the first confirm is spent connecting.
				w.maxGap = max(w.maxGap, time.Since(w.lastConfirm))
			}
			w.lastConfirm = time.Now()
		})
	}
	pending.Wait()
}

// longestGap returns the longest time without a confirm since the previous call, and starts a new
// measurement.
func (w *workload) longestGap() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	longest := w.maxGap
	if !w.lastConfirm.IsZero() {
		longest = max(longest, time.Since(w.lastConfirm))
	}
	w.maxGap = 0
	return longest.Round(time.Millisecond)
}

// missing returns the number of confirmed messages that have not been received.
func (w *workload) missing() (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id := range w.confirmed {
		if !w.received[id] {
			n++
		}
	}
	return n
}

// drain waits until all confirmed messages have been received, for at most settleTimeout.
func (w *workload) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	for w.missing() > 0 {
		if err := wait.Sleep(ctx, publishInterval); err != nil {
			return
		}
	}
}

// stop stops the workload, and requires that no message was lost and no connection was closed.
func (w *workload) stop(t *testing.T) {
	t.Helper()
	w.stopPublishing()
	w.goroutines.Wait()
	t.Logf("%d confirmed, %d lost", len(w.confirmed), w.missing())
	assert.NotEmpty(t, w.confirmed)
	assert.Zero(t, w.missing(), "messages that were confirmed and did not arrive")
	assert.Zero(t, w.failedPublishes.Load(), "messages that were not confirmed")
	assert.Zero(t, w.producer.Stats().Reconnects, "connections of the producer that were closed")
	assert.Zero(t, w.consumer.Stats().Reconnects, "connections of the consumer that were closed")
	assert.NoError(t, w.producer.Close(t.Context()))
}
