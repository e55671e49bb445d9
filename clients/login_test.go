package clients

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"warren/clients/internal/transport"
)

// These are RabbitMQ's reply texts for a missing permission and for an expired token.
const (
	forbiddenReply = "ACCESS_REFUSED - write access to exchange 'e' in vhost '/' refused for user 'u'"
	expiredReply   = forbiddenReply + ", backend rabbit_auth_backend_oauth2 returned an error: " +
		`"Provided JWT token has expired at timestamp 1772550131 (validated at 1772550132)"`
)

// RabbitMQ up to 4.2.5 keeps a connection open after its OAuth token has expired, but refuses every
// operation. A client that can get a new token reconnects before it reports an error. Reconnecting disrupts
// everything else that shares the connection, so the client does so only once, and not at all if the cause
// is a missing permission.
func TestExpiredToken(t *testing.T) {
	operations := map[string]struct {
		use  func(context.Context, *Client) error
		want error // the error if the refusal is permanent
	}{
		"publish": {func(ctx context.Context, c *Client) error {
			p, err := c.NewProducer()
			if err != nil {
				return err
			}
			defer p.Close(ctx)
			return p.Publish(ctx, Message{})
		}, ErrChannelException},
		"consume": {func(ctx context.Context, c *Client) error {
			ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			consumer, err := c.NewConsumer("q", succeed, WithRequiredQueue())
			if err != nil {
				return err
			}
			return consumer.Run(ctx)
		}, ErrAccessRefused},
		"request": {func(ctx context.Context, c *Client) error {
			r := c.NewRequester()
			defer r.Close(ctx)
			_, err := r.Request(ctx, Message{Exchange: "e"})
			return err
		}, ErrChannelException},
		"declare": {func(ctx context.Context, c *Client) error {
			_, err := c.DeclareQueue(ctx, Queue{Name: "q"})
			return err
		}, ErrAccessRefused},
	}
	cases := map[string]struct {
		text        string // the broker's reply text
		permanent   bool   // whether every connection is refused, rather than only the first
		connections int    // the expected number of connections
	}{
		"expired":                {expiredReply, false, 2},
		"new token also expired": {expiredReply, true, 2},
		"forbidden":              {forbiddenReply, true, 1},
	}
	for name, test := range operations {
		for refusalName, refusal := range cases {
			t.Run(name+", "+refusalName, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					checkAccess := func(c *fakeChannel) bool {
						if refusal.permanent || c.connNumber == 1 {
							c.closeChannel(403, refusal.text)
							return false
						}
						return true
					}
					network := newMemoryNetwork()
					onPublish := func(c *fakeChannel, tag uint64, _ published) {
						if checkAccess(c) {
							c.ack(tag)
							// Only a requester both publishes and consumes on one channel. Send it a reply.
							if c.consumerTag != "" {
								echoRequest(c, published{})
							}
						}
					}
					b := serveFakeBroker(t, network.listen("broker:5672"), onPublish)
					b.onDeclare = checkAccess
					b.afterSubscribe = func(*fakeChannel) {}
					if name != "request" { // consuming replies requires no permission
						b.onSubscribe = checkAccess
					}
					c := newTestClient(t, []string{"amqp://broker:5672/"}, withNetwork(network),
						WithCredentials(func(context.Context) (username, password string, err error) {
							return "user", "token", nil
						}))
					// The second round checks that a repeated refusal does not cause another reconnect.
					for range 2 {
						err := test.use(testContext(t, 20*time.Second), c)
						if refusal.permanent {
							require.ErrorIs(t, err, test.want)
						} else {
							require.NoError(t, err)
						}
					}
					require.Equal(t, refusal.connections, b.connections())
				})
			})
		}
	}
}

// After its logins have been refused for about a minute, the client retries less often, whether or not a
// login has succeeded before. During that first minute it retries quickly, because an operator may be
// changing the password.
func TestRefusedLoginBacksOff(t *testing.T) {
	for _, successfulLogins := range []int32{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			network := newMemoryNetwork()
			b := serveFakeBroker(t, network.listen("broker:5672"), func(c *fakeChannel, _ uint64, _ published) {
				_ = c.Close()
			})
			b.password = "right"
			var calls atomic.Int32
			var earlyCalls int32 // attempts to log in during the first 45 s
			p := newTestProducer(t, []string{"amqp://broker:5672/"}, withNetwork(network),
				WithCredentials(func(context.Context) (username, password string, err error) {
					if calls.Add(1) <= successfulLogins {
						return "user", "right", nil
					}
					return "user", "wrong", nil
				}))
			for began := time.Now(); time.Since(began) < 10*time.Minute; {
				require.ErrorIs(t, p.Publish(t.Context(), Message{}), ErrAuthentication)
				if time.Since(began) < 45*time.Second {
					earlyCalls = calls.Load()
				}
			}
			require.Greater(t, earlyCalls, int32(100))
			require.Less(t, calls.Load(), int32(1000), "with the normal backoff there would be thousands of attempts")
		})
	}
}

// Fetching the credentials does not count towards the connect timeout. The credentials are fetched only
// once, even if the attempt starts a second, parallel dial.
func TestSlowCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout, fetchTime = 400 * time.Millisecond, 500 * time.Millisecond
		network := newMemoryNetwork()
		silentListener := network.listen("broker:5672")
		silentListener.conns = make(chan net.Conn, 3) // accept connections but never read from them
		calls := 0
		c := newTestClient(t, []string{"amqp://broker:5672/"}, withNetwork(network), WithConnectTimeout(timeout),
			WithCredentials(func(context.Context) (username, password string, err error) {
				calls++
				time.Sleep(fetchTime)
				return "user", "password", nil
			}))
		began := time.Now()
		err := newDialRace(c.connector).attempt(0).err
		require.ErrorIs(t, err, transport.Timeout(timeout))
		require.Equal(t, fetchTime+timeout, time.Since(began))
		require.Equal(t, 1, calls)
		require.Len(t, silentListener.conns, 2)
	})
}

// If the credentials function is slow and ignores its context, later attempts to connect wait for the
// running call and use its result, instead of calling the function again.
func TestLateCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		serveFakeBroker(t, network.listen("broker:5672"), ackAll)
		calls := 0
		c := newTestClient(t, []string{"amqp://broker:5672/"}, withNetwork(network),
			WithCredentials(func(context.Context) (username, password string, err error) {
				calls++
				time.Sleep(15 * time.Second)
				return "user", "password", nil
			}))
		for range 3 {
			began := time.Now()
			_, err := c.DeclareQueue(testContext(t, time.Second), Queue{Name: "q"})
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.Equal(t, time.Second, time.Since(began))
		}
		_, err := c.DeclareQueue(testContext(t, 20*time.Second), Queue{Name: "q"})
		require.NoError(t, err)
		require.Equal(t, 1, calls)
	})
}

// If a declaration times out during the reconnect backoff, its error includes the reason why the last
// attempt to connect failed.
func TestTimeoutIncludesTheRefusedLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		b := serveFakeBroker(t, network.listen("broker:5672"), ackAll)
		b.password = "right"
		// The backoff delay is a random duration up to this bound, so it practically always outlasts the test.
		const pause = 1_000_000 * time.Hour
		c := newTestClient(t, []string{"amqp://user:wrong@broker:5672/"}, withNetwork(network),
			WithReconnectBackoff(pause, pause))
		// The first declaration fails as soon as the login is refused. The second times out during the backoff.
		for _, timedOut := range []bool{false, true} {
			_, err := c.DeclareQueue(testContext(t, time.Second), Queue{Name: "q"})
			require.ErrorIs(t, err, ErrAuthentication)
			require.Equal(t, timedOut, errors.Is(err, context.DeadlineExceeded))
		}
	})
}

// A node whose metadata store has stopped keeps its connections open, but refuses every operation on them.
func TestAProducerLeavesANodeThatRefusesAccess(t *testing.T) {
	refuse := func(c *fakeChannel, _ uint64, _ published) { c.closeChannel(403, forbiddenReply) }

	t.Run("another node works", func(t *testing.T) {
		broken := startFakeBroker(t, refuse)
		healthy := startFakeBroker(t, ackAll)
		p := newTestProducer(t, []string{broken.uri(), healthy.uri()})
		require.NoError(t, p.Publish(testContext(t, time.Minute), Message{}))
		require.Len(t, healthy.received(), 1)
	})

	t.Run("the permission is really missing", func(t *testing.T) {
		first := startFakeBroker(t, refuse)
		second := startFakeBroker(t, refuse)
		p := newTestProducer(t, []string{first.uri(), second.uri()})
		for range 5 {
			require.ErrorIs(t, p.Publish(testContext(t, time.Minute), Message{}), ErrChannelException)
		}
		require.Equal(t, 2, first.connections()+second.connections(), "the producer must not keep reconnecting")
	})
}
