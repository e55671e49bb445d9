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

// What RabbitMQ says if a user lacks a permission, and if the token has expired.
const (
	forbidden = "ACCESS_REFUSED - write access to exchange 'e' in vhost '/' refused for user 'u'"
	expired   = forbidden + ", backend rabbit_auth_backend_oauth2 returned an error: " +
		`"Provided JWT token has expired at timestamp 1772550131 (validated at 1772550132)"`
)

// Up to 4.2.5, RabbitMQ keeps a connection whose token has expired, and refuses what comes over it. A client
// that can get another token logs in again before it blames the message, the queue or the declaration. It
// does so once if that does not help, and not at all if the user lacks the permission: others may share the
// connection.
func TestExpiredToken(t *testing.T) {
	uses := map[string]struct {
		use  func(context.Context, *Client) error
		want error // if it is refused for good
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
		text        string
		forGood     bool
		connections int
	}{
		"expired":          {expired, false, 2},
		"expired for good": {expired, true, 2},
		"forbidden":        {forbidden, true, 1},
	}
	for name, test := range uses {
		for why, refusal := range cases {
			t.Run(name+", "+why, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					allow := func(c *fakeChannel) bool {
						if refusal.forGood || c.number == 1 {
							c.closeChannel(403, refusal.text)
							return false
						}
						return true
					}
					network := newMemoryNetwork()
					answer := func(c *fakeChannel, tag uint64, _ published) {
						if allow(c) {
							c.ack(tag)
							if c.consumer != "" {
								echo(c, published{})
							}
						}
					}
					b := serveFakeBroker(t, network.listen("broker:5672"), answer)
					b.onDeclare, b.onConsume = allow, func(*fakeChannel) {}
					if name != "request" { // to receive replies takes no permission
						b.onSubscribe = allow
					}
					c := newTestClient(t, []string{"amqp://broker:5672/"}, withNetwork(network),
						WithCredentials(func(context.Context) (username, password string, err error) {
							return "user", "token", nil
						}))
					for range 2 {
						err := test.use(within(t, 20*time.Second), c)
						if refusal.forGood {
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

// A consumer whose token expires while nothing comes learns that from its probe.
func TestTokenExpiresWhileAConsumerIsIdle(t *testing.T) {
	b, stats := runInBubble(t, time.Hour, func(b *fakeBroker) {
		b.onConsume = func(*fakeChannel) {}
		b.onGet = func(c *fakeChannel) bool {
			if c.number == 1 {
				c.closeChannel(403, expired)
			}
			return c.number > 1
		}
	}, succeed, WithCredentials(func(context.Context) (username, password string, err error) {
		return "user", "token", nil
	}))
	require.Equal(t, 2, b.connections())
	require.EqualValues(t, 1, stats.Reconnects)
}

// A login that is refused for long stays refused until somebody changes something. So the client tries less
// often after a minute, whether or not the login was accepted before. Until then, the password may be about
// to change.
func TestRefusedLoginIsRepeatedRarely(t *testing.T) {
	for _, accepted := range []int32{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			network := newMemoryNetwork()
			b := serveFakeBroker(t, network.listen("broker:5672"), func(c *fakeChannel, _ uint64, _ published) {
				_ = c.Close()
			})
			b.password = "right"
			var asked atomic.Int32
			var soon int32
			p := newClosedProducer(t, []string{"amqp://broker:5672/"}, withNetwork(network),
				WithCredentials(func(context.Context) (username, password string, err error) {
					if asked.Add(1) <= accepted {
						return "user", "right", nil
					}
					return "user", "wrong", nil
				}))
			for began := time.Now(); time.Since(began) < 10*time.Minute; {
				require.ErrorIs(t, p.Publish(t.Context(), Message{}), ErrAuthentication)
				if time.Since(began) < 45*time.Second {
					soon = asked.Load()
				}
			}
			require.Greater(t, soon, int32(100))
			require.Less(t, asked.Load(), int32(1000), "with the usual pauses there are thousands")
		})
	}
}

// A vault may take longer than an endpoint may be silent. It is asked once, also for an attempt with a hedge.
func TestSlowCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout, vault = 200 * time.Millisecond, 300 * time.Millisecond
		network := newMemoryNetwork()
		silent := network.listen("broker:5672")
		silent.conns = make(chan net.Conn, 3) // they are accepted, and nobody reads them
		asked := 0
		c := newTestClient(t, []string{"amqp://broker:5672/"}, withNetwork(network),
			WithCredentials(func(context.Context) (username, password string, err error) {
				asked++
				time.Sleep(vault)
				return "user", "password", nil
			}))
		began := time.Now()
		_, hedged, _, err := c.connector.dial(t.Context(), c.connector.endpoints[0], timeout, time.Millisecond)
		require.ErrorIs(t, err, transport.Timeout(timeout))
		require.Equal(t, vault+timeout, time.Since(began))
		require.True(t, hedged)
		require.Equal(t, 1, asked)
		require.Len(t, silent.conns, 2)
	})
}

// A function for the credentials that takes too long, and does not look at its context, is called once at a
// time. Its answer counts although it is late.
func TestLateCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		serveFakeBroker(t, network.listen("broker:5672"), ackAll)
		asked := 0
		c := newTestClient(t, []string{"amqp://broker:5672/"}, withNetwork(network),
			WithCredentials(func(context.Context) (username, password string, err error) {
				asked++
				time.Sleep(15 * time.Second)
				return "user", "password", nil
			}))
		for range 3 {
			began := time.Now()
			_, err := c.DeclareQueue(within(t, time.Second), Queue{Name: "q"})
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.Equal(t, time.Second, time.Since(began))
		}
		_, err := c.DeclareQueue(within(t, 20*time.Second), Queue{Name: "q"})
		require.NoError(t, err)
		require.Equal(t, 1, asked)
	})
}

// A declaration whose time ends before there was another attempt to connect says why the last one failed.
func TestRefusedLoginIsTheReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		b := serveFakeBroker(t, network.listen("broker:5672"), ackAll)
		b.password = "right"
		const pause = 1_000_000 * time.Hour // at most: it is a random one
		c := newTestClient(t, []string{"amqp://user:wrong@broker:5672/"}, withNetwork(network),
			WithReconnectBackoff(pause, pause))
		for _, ended := range []bool{false, true} {
			_, err := c.DeclareQueue(within(t, time.Second), Queue{Name: "q"})
			require.ErrorIs(t, err, ErrAuthentication)
			require.Equal(t, ended, errors.Is(err, context.DeadlineExceeded))
		}
	})
}
