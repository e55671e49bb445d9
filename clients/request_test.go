package clients

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// withRequester runs a test in virtual time with a requester that is connected to a fake broker. The broker
// confirms every message, and calls onRequest for each request.
func withRequester(t *testing.T, onRequest func(c *fakeChannel, m published),
	test func(t *testing.T, b *fakeBroker, c *Client, r *Requester)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		b := serveFakeBroker(t, network.listen("broker:5672"), func(c *fakeChannel, tag uint64, m published) {
			c.ack(tag)
			// Only the requester's channel has a consumer, for the replies. Messages on other channels are not
			// requests.
			if c.consumerTag != "" {
				onRequest(c, m)
			}
		})
		b.afterSubscribe = func(*fakeChannel) {}
		c := newTestClient(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network))
		test(t, b, c, c.NewRequester())
	})
}

// echoRequest sends the request back as its own reply.
func echoRequest(c *fakeChannel, m published) { c.deliverRaw(1, c.rawProperties, m.body) }

// A request's expiration, in milliseconds, is the time until the deadline of its context, unless the
// request has its own expiration. The reply shows the request's expiration, because it is an echo.
func TestRequestExpires(t *testing.T) {
	withRequester(t, echoRequest, func(t *testing.T, _ *fakeBroker, _ *Client, r *Requester) {
		for given, want := range map[string]string{"": "5000", "70": "70"} {
			reply, err := r.Request(testContext(t, 5*time.Second), Message{Expiration: given})
			require.NoError(t, err)
			require.Equal(t, want, reply.Expiration)
		}
		reply, err := r.Request(t.Context(), Message{})
		require.NoError(t, err)
		require.Empty(t, reply.Expiration)
	})
}

// Close fails pending requests with ErrClosed.
func TestCloseEndsRequests(t *testing.T) {
	withRequester(t, func(*fakeChannel, published) {}, func(t *testing.T, _ *fakeBroker, _ *Client,
		r *Requester) {
		requestErr := make(chan error, 1)
		go func() {
			_, err := r.Request(t.Context(), Message{})
			requestErr <- err
		}()
		synctest.Wait()
		require.NoError(t, r.Close(t.Context()))
		err := <-requestErr
		require.ErrorIs(t, err, ErrClosed)
		require.ErrorIs(t, err, ErrNoReply)
	})
}

// Unroutable messages that the broker returns (basic.return) while a requester is closing must not block
// other users of the connection.
func TestReturnsWhileARequesterCloses(t *testing.T) {
	withRequester(t, echoRequest, func(t *testing.T, b *fakeBroker, c *Client, r *Requester) {
		b.onChannelClose = func(c *fakeChannel) {
			if c.consumerTag != "" {
				for range 50 {
					c.returnUnroutable(published{})
				}
			}
		}
		p := newSharedProducer(t, c)
		require.NoError(t, p.Publish(t.Context(), Message{}))
		_, err := r.Request(t.Context(), Message{})
		require.NoError(t, err)
		began := time.Now()
		require.NoError(t, r.Close(t.Context()))
		require.NoError(t, p.Publish(t.Context(), Message{}))
		require.Less(t, time.Since(began), time.Second)
	})
}

// A node that is partitioned from its peers accepts requests but never confirms them. The requester must
// reconnect, even if each request has a shorter timeout than the confirm timeout. If the node is healthy
// and only the queue "dead" fails to confirm, the requester must keep its connection.
func TestRequesterLeavesANodeWithoutPeers(t *testing.T) {
	for _, partitioned := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			network := newMemoryNetwork()
			onPublish := func(c *fakeChannel, tag uint64, m published) {
				// The first connection leads to the node under test. If that node is partitioned, it confirms nothing,
				// and otherwise everything except requests to "dead". Later connections confirm everything.
				if c.connNumber > 1 || !partitioned && m.routingKey != "dead" {
					c.ack(tag)
					echoRequest(c, m)
				}
			}
			b := serveFakeBroker(t, network.listen("broker:5672"), onPublish)
			b.afterSubscribe = func(*fakeChannel) {}
			c := newTestClient(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network))
			r := c.NewRequester()
			for range 10 {
				_, _ = r.Request(testContext(t, time.Second), Message{RoutingKey: "dead"})
				_, _ = r.Request(testContext(t, time.Second), Message{RoutingKey: "q"})
			}
			_, err := r.Request(testContext(t, time.Second), Message{RoutingKey: "q"})
			require.NoError(t, err)
			if partitioned {
				require.Equal(t, 2, b.connections())
			} else {
				require.Equal(t, 1, b.connections())
			}
		})
	}
}

// The confirm timeout restarts when a connection is unblocked, because the broker needs time to process the
// backlog.
func TestRequesterStaysWhenUnblocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		b := serveFakeBroker(t, network.listen("broker:5672"), func(c *fakeChannel, tag uint64, _ published) {
			c.block()
			// The connection is blocked for longer than the confirm timeout. The confirm then arrives within the
			// timeout, counted from the unblocking.
			time.Sleep(defaultConfirmTimeout * 3 / 2)
			c.unblock()
			time.Sleep(defaultConfirmTimeout * 3 / 4)
			c.ack(tag)
			echoRequest(c, published{})
		})
		b.afterSubscribe = func(*fakeChannel) {}
		c := newTestClient(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network))
		_, err := c.NewRequester().Request(testContext(t, time.Minute), Message{})
		require.NoError(t, err)
	})
}

// A request to a missing exchange closes the channel, so all other pending requests lose their replies.
// Only the request that caused the exception, which cannot have been handled, fails with
// ErrChannelException.
func TestRequestToAMissingExchange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		b := serveFakeBroker(t, network.listen("broker:5672"), func(c *fakeChannel, tag uint64, m published) {
			if m.exchange == "missing" {
				c.closeChannel(404, "NOT_FOUND - no exchange 'missing' in vhost '/'")
				return
			}
			c.ack(tag)
		})
		b.afterSubscribe = func(*fakeChannel) {}
		c := newTestClient(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network))
		r := c.NewRequester()
		otherRequestErr := make(chan error, 1)
		go func() {
			_, err := r.Request(t.Context(), Message{RoutingKey: "q"})
			otherRequestErr <- err
		}()
		synctest.Wait()
		_, err := r.Request(t.Context(), Message{Exchange: "missing"})
		require.ErrorIs(t, err, ErrChannelException)
		require.NotErrorIs(t, err, ErrNoReply)
		require.ErrorIs(t, <-otherRequestErr, ErrNoReply)
	})
}

// After an exchange is deleted, the broker refuses the next request to it, but an earlier unconfirmed
// request may have been handled. The requester cannot determine which of the two requests was refused, so
// both fail with ErrNoReply, even if the earlier request was cancelled.
func TestRequestsToADeletedExchange(t *testing.T) {
	for _, cancelFirst := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			network := newMemoryNetwork()
			b := serveFakeBroker(t, network.listen("broker:5672"), func(c *fakeChannel, tag uint64, _ published) {
				if tag > 1 {
					c.closeChannel(404, "NOT_FOUND - no exchange 'deleted' in vhost '/'")
				}
			})
			b.afterSubscribe = func(*fakeChannel) {}
			c := newTestClient(t, []string{"amqp://user:password@broker:5672/"}, withNetwork(network))
			r := c.NewRequester()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			firstRequestErr := make(chan error, 1)
			go func() {
				_, err := r.Request(ctx, Message{Exchange: "deleted"})
				firstRequestErr <- err
			}()
			synctest.Wait()
			if cancelFirst {
				cancel()
				synctest.Wait()
			}
			_, err := r.Request(t.Context(), Message{Exchange: "deleted"})
			require.ErrorIs(t, err, ErrNoReply)
			require.ErrorIs(t, <-firstRequestErr, ErrNoReply)
		})
	}
}

// RabbitMQ before 4.2 delivers a reply to a direct reply-to address, but also returns it as unroutable.
// Respond therefore sends such replies without the mandatory flag. A reply to a deleted queue is counted as
// returned. The handler still succeeds, because the requester is gone and a retry would not reach it.
func TestUnroutableReplies(t *testing.T) {
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, m published) {
		// Return every message that has the mandatory flag.
		if c.publishFlags&1 != 0 {
			c.returnUnroutable(m)
		}
		c.ack(tag)
	})
	p := newTestProducer(t, []string{b.uri()})
	respond := Respond(p, func(context.Context, Delivery) (Message, error) { return Message{}, nil })
	for replyTo, wantReturned := range map[string]int64{directReplyTo + ".g1h2": 0, "replies": 1} {
		before := p.Stats().Returned
		require.NoError(t, respond(testContext(t, 5*time.Second), Delivery{Message: Message{ReplyTo: replyTo}}))
		require.Equal(t, wantReturned, p.Stats().Returned-before, replyTo)
	}
}
