//go:build cluster

package users

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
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
	// patience is how long a cluster may take to be healthy, and messages to arrive, on a busy machine.
	patience = 2 * time.Minute
	// interval is between two messages.
	interval = 10 * time.Millisecond
	// around is for how long messages flow before and after what is done.
	around = 2 * time.Second

	passwords = "warren:userPasswords"
)

// TestAPasswordChangesWhileMessagesFlow changes the password of the application's user, and then removes the
// user. No connection is closed and no message is lost by the first. No secret is in plain text anywhere.
func TestAPasswordChangesWhileMessagesFlow(t *testing.T) {
	secrets := map[string]string{"the first password": "s3cret-one", "the second password": "s3cret-two"}
	s := livestack.New(t, map[string]any{"warren:tls": "required"})
	s.SetSecret(passwords+".app", secrets["the first password"])
	out := s.MustUp()
	assert.True(t, strings.HasPrefix(out.AMQPURL, "amqps://app:s3cret-one@"), "the application's endpoint")
	c := livetest.Connect(t, out)
	livetest.HealthyWithin(t, c, patience)

	flow := start(t, out)
	require.NoError(t, wait.Sleep(t.Context(), around))
	t.Log("longest time without a confirm while nothing is done:", flow.gap())
	s.MustUp()
	t.Log("while Pulumi finds nothing to do:", flow.gap())
	s.SetSecret(passwords+".app", secrets["the second password"])
	changed := s.MustUp()
	renewed := livetest.Connect(t, changed)
	require.NoError(t, wait.Sleep(t.Context(), around))
	t.Log("while the cluster gets the new password:", flow.gap())
	flow.stop(t)

	t.Log("new connections need the new password")
	assert.NoError(t, logIn(t, changed.AMQPURL, changed))
	assert.ErrorIs(t, logIn(t, out.AMQPURL, changed), amqp.ErrCredentials)

	t.Log("no secret is where anybody can read it")
	for name, secret := range map[string]string{
		"the administrator's password": out.Password, "the statistics password": out.StatsPassword,
	} {
		secrets[name] = secret
	}
	requireHidden(t, s, renewed, secrets)

	t.Log("a user that is in no file goes")
	require.NoError(t, s.Unset(passwords))
	declare(t, renewed, "queues: []", live.Options{Prune: true})
	assert.ErrorIs(t, logIn(t, changed.AMQPURL, changed), amqp.ErrCredentials)
	s.Destroy()
	s.NothingLeft()
}

// declare does what `warren declare` does.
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

// logIn connects and leaves.
func logIn(t *testing.T, endpoint string, out topology.Outputs) error {
	t.Helper()
	config, err := out.TLSConfig()
	require.NoError(t, err)
	connection, err := amqp.DialTLS(endpoint, config)
	if err == nil {
		err = connection.Close()
	}
	return err
}

// flow is an application's messages: a producer and a consumer at work.
type flow struct {
	producer *clients.Producer
	consumer *clients.Consumer
	cancel   context.CancelFunc
	ended    sync.WaitGroup

	mu        sync.Mutex
	confirmed map[string]bool
	received  map[string]bool
	last      time.Time
	longest   time.Duration
	failed    atomic.Int64
}

// start lets messages flow as the application's user.
func start(t *testing.T, out topology.Outputs) *flow {
	t.Helper()
	config, err := out.TLSConfig()
	require.NoError(t, err)
	f := &flow{confirmed: map[string]bool{}, received: map[string]bool{}}
	f.producer, err = clients.NewProducer([]string{out.AMQPURL}, clients.WithTLSConfig(config))
	require.NoError(t, err)
	f.consumer, err = clients.NewConsumer(out.AMQPURLs, topology.DefaultQueue,
		func(_ context.Context, d clients.Delivery) error {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.received[d.ID] = true
			return nil
		}, clients.WithTLSConfig(config))
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	f.cancel = cancel
	running, stop := context.WithCancel(t.Context())
	t.Cleanup(stop)
	f.ended.Go(func() { assert.NoError(t, f.consumer.Run(running)) })
	t.Cleanup(cancel)
	f.ended.Go(func() { f.publish(ctx); f.drain(running); stop() })
	return f
}

// publish sends a message every interval until ctx ends.
func (f *flow) publish(ctx context.Context) {
	var pending sync.WaitGroup
	for wait.Sleep(ctx, interval) == nil {
		pending.Go(func() {
			m := clients.Message{
				ID: uuid.NewString(), Exchange: topology.DefaultExchange, RoutingKey: topology.DefaultRoutingKey,
			}
			if err := f.producer.Publish(context.WithoutCancel(ctx), m); err != nil {
				f.failed.Add(1)
				return
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			f.confirmed[m.ID] = true
			if !f.last.IsZero() { // before the first confirm, it connects
				f.longest = max(f.longest, time.Since(f.last))
			}
			f.last = time.Now()
		})
	}
	pending.Wait()
}

// gap is the longest time without a confirm since it was asked for last.
func (f *flow) gap() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	longest := f.longest
	if !f.last.IsZero() {
		longest = max(longest, time.Since(f.last))
	}
	f.longest = 0
	return longest.Round(time.Millisecond)
}

// missing is how many confirmed messages have not been received.
func (f *flow) missing() (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id := range f.confirmed {
		if !f.received[id] {
			n++
		}
	}
	return n
}

// drain waits until all have been received, or none comes any more.
func (f *flow) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for f.missing() > 0 && wait.Sleep(ctx, interval) == nil {
	}
}

// stop ends the flow, and requires that nothing was lost and no connection was closed.
func (f *flow) stop(t *testing.T) {
	t.Helper()
	f.cancel()
	f.ended.Wait()
	t.Logf("%d confirmed, %d lost", len(f.confirmed), f.missing())
	assert.NotEmpty(t, f.confirmed)
	assert.Zero(t, f.missing(), "messages that were confirmed and did not arrive")
	assert.Zero(t, f.failed.Load(), "messages that were not confirmed")
	assert.Zero(t, f.producer.Stats().Reconnects, "connections of the producer that were closed")
	assert.Zero(t, f.consumer.Stats().Reconnects, "connections of the consumer that were closed")
	assert.NoError(t, f.producer.Close(t.Context()))
}
