package clients

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"warren/clients/internal/transport"
)

// fakeNode is a fake broker that reports its name and its majority, as Warren's nodes do.
type fakeNode struct {
	*fakeBroker
	queue         *fakeQueue
	reported      atomic.Value // the majority, as a string
	subscriptions atomic.Int32
	frozenUntil   atomic.Pointer[time.Time]
}

// fakeCluster consists of the nodes a, b and c.
type fakeCluster struct {
	network *memoryNetwork
	nodes   []*fakeNode
	uris    []string
}

func startFakeCluster(t *testing.T) *fakeCluster {
	cluster := &fakeCluster{network: newMemoryNetwork()}
	for _, name := range []string{"a", "b", "c"} {
		n := &fakeNode{fakeBroker: serveFakeBroker(t, cluster.network.listen(name+":5672"), nil)}
		n.queue = attachQueue(n.fakeBroker, false)
		n.nodeName = func(int) string { return name }
		n.majority = func() string { return fmt.Sprint(n.reported.Load()) }
		n.frozenUntil.Store(new(time.Now()))
		n.onAccept = func(*fakeConn) error {
			time.Sleep(time.Until(*n.frozenUntil.Load()))
			return nil
		}
		n.onSubscribe = func(*fakeChannel) bool {
			n.subscriptions.Add(1)
			return true
		}
		cluster.nodes, cluster.uris = append(cluster.nodes, n), append(cluster.uris, n.uri())
	}
	cluster.report("a,b,c", "a,b,c", "a,b,c")
	return cluster
}

// report sets the majority that each node reports.
func (cluster *fakeCluster) report(majorities ...string) {
	for i, majority := range majorities {
		cluster.nodes[i].reported.Store(majority)
	}
}

// freeze keeps a node from sending heartbeats and greetings for the given duration.
func (n *fakeNode) freeze(d time.Duration) {
	thawed := time.Now().Add(d)
	n.muteHeartbeats.Store(true)
	time.AfterFunc(d, func() { n.muteHeartbeats.Store(false) })
	n.frozenUntil.Store(&thawed)
}

// consume runs a consumer that has all endpoints, and returns when it has subscribed on node a.
func (cluster *fakeCluster) consume(t *testing.T, opts ...ConsumerOption) *Consumer {
	c, err := NewConsumer(cluster.uris, "q", succeed, append(opts, withNetwork(cluster.network))...)
	require.NoError(t, err)
	runInBackground(t, c)
	synctest.Wait()
	return c
}

// subscriptions returns the number of attempts to subscribe that each node has received.
func (cluster *fakeCluster) subscriptions() (counts []int32) {
	synctest.Wait()
	for _, n := range cluster.nodes {
		counts = append(counts, n.subscriptions.Load())
	}
	return counts
}

func TestConsumerMovesOnlyToABetterNode(t *testing.T) {
	stays := []int32{1, 0, 0}
	for name, test := range map[string]struct {
		majorities []string
		want       []int32
	}{
		"the node is isolated":                  {[]string{"none", "b,c", "b,c"}, []int32{1, 1, 0}},
		"the next node is isolated too":         {[]string{"none", "none", "c,d,e"}, []int32{1, 0, 1}},
		"all is well":                           {[]string{"a,b,c", "a,b,c", "a,b,c"}, stays},
		"another node is isolated":              {[]string{"a,c", "none", "a,c"}, stays},
		"there is no majority":                  {[]string{"none", "none", "none"}, stays},
		"only one link is broken":               {[]string{"a,c", "b,c", "a,b,c"}, stays},
		"the node is last to see the recovery":  {[]string{"none", "a,b,c", "a,b,c"}, stays},
		"the other nodes have not reported yet": {[]string{"none", "", ""}, stays},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := startFakeCluster(t)
				var cause error
				cluster.consume(t, WithStateChange(func(c StateChange) {
					if cause == nil {
						cause = c.Err
					}
				}))
				// The deliveries stop, and the nodes need 2.25 s to notice why.
				cluster.nodes[0].queue.add("m")
				time.Sleep(2250 * time.Millisecond)
				cluster.report(test.majorities...)
				time.Sleep(time.Second)
				require.Equal(t, test.want, cluster.subscriptions())
				time.Sleep(time.Hour)
				require.Equal(t, test.want, cluster.subscriptions())
				require.Equal(t, !slices.Equal(test.want, stays), errors.Is(cause, errIsolated), "%v", cause)
			})
		})
	}
}

// An isolated node can refuse a subscription, not know the queue yet, or never respond.
func TestConsumerLeavesAnIsolatedNodeBeforeItHasSubscribed(t *testing.T) {
	for _, reason := range []string{"NOT_FOUND - queue 'q' is unavailable", "NOT_FOUND - no queue 'q'", ""} {
		synctest.Test(t, func(t *testing.T) {
			cluster := startFakeCluster(t)
			cluster.report("none", "b,c", "b,c")
			cluster.nodes[0].onSubscribe = func(c *fakeChannel) bool {
				if reason != "" {
					c.closeChannel(404, reason)
				}
				return false
			}
			cluster.nodes[1].queue.add("m")
			c := cluster.consume(t)
			time.Sleep(1100 * time.Millisecond)
			require.EqualValues(t, 1, c.Stats().Handled, reason)
		})
	}
}

// A consumer leaves a frozen node once the other nodes have given up on it, and not because of a short pause.
func TestConsumerAndAFrozenNode(t *testing.T) {
	for start := time.Duration(0); start < 2*time.Second; start += 100 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			cluster := startFakeCluster(t)
			cluster.consume(t)
			time.Sleep(start)
			cluster.nodes[0].freeze(2 * time.Second)
			time.Sleep(time.Minute)
			require.Equal(t, []int32{1, 0, 0}, cluster.subscriptions())

			cluster.nodes[0].queue.add("m")
			synctest.Wait()
			cluster.nodes[0].freeze(time.Minute)
			time.Sleep(3 * time.Second)
			cluster.report("a,b,c", "b,c", "b,c")
			time.Sleep(time.Second + defaultConnectTimeout)
			require.Equal(t, []int32{1, 1, 0}, cluster.subscriptions())
			time.Sleep(time.Minute)
		})
	}
}

// Missing heartbeats cost no delivery while no other node is better, unless they are missing for a minute.
func TestConsumerWaitsForFrozenNodes(t *testing.T) {
	for pause, wantFailed := range map[time.Duration]int{time.Minute: 0, 80 * time.Second: 1} {
		synctest.Test(t, func(t *testing.T) {
			cluster := startFakeCluster(t)
			cluster.nodes[0].queue.add("m")
			c, err := NewConsumer(cluster.uris, "q", func(ctx context.Context, _ Delivery) error {
				return sleep(ctx, 2*time.Minute)
			}, withNetwork(cluster.network))
			require.NoError(t, err)
			runInBackground(t, c)
			synctest.Wait()
			cluster.nodes[0].freeze(pause)
			cluster.nodes[1].freeze(pause)
			cluster.report("a,b,c", "a,b,c", "none")
			time.Sleep(10 * time.Minute)
			_, failed := cluster.nodes[0].queue.counts()
			require.Equal(t, wantFailed, failed)
		})
	}
}

// A connection can be dead although its node is not, for example after a virtual address has moved.
func TestConsumerReplacesASilentConnectionToItsOnlyEndpoint(t *testing.T) {
	_, stats := runConsumerFor(t, 2*defaultHeartbeat, func(b *fakeBroker) {
		attachQueue(b, false).add("a")
		b.muteHeartbeats.Store(true)
		b.onSubscribe = func(c *fakeChannel) bool { return c.connNumber > 1 }
	}, succeed)
	require.EqualValues(t, 1, stats.Handled)
}

// Checks never log in. They become rare on an idle connection, and all its consumers share them.
func TestCostOfChecks(t *testing.T) {
	const idleChecks = 48 // in ten minutes: one every 16 s, and a few more at first
	for name, test := range map[string]struct {
		endpoints, consumers int
		opts                 []ConsumerOption
		busy, otherBroker    bool
		want                 int
	}{
		"idle":              {endpoints: 3, consumers: 1, want: idleChecks},
		"many consumers":    {endpoints: 3, consumers: 50, want: idleChecks},
		"a longer interval": {endpoints: 3, consumers: 1, opts: []ConsumerOption{WithProbe(time.Minute)}, want: 6},
		"disabled":          {endpoints: 3, consumers: 1, opts: []ConsumerOption{WithProbe(0)}},
		"busy":              {endpoints: 3, consumers: 1, busy: true},
		"a load balancer":   {endpoints: 1, consumers: 1},
		"another broker":    {endpoints: 3, consumers: 1, otherBroker: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := startFakeCluster(t)
				own := cluster.nodes[0]
				if test.otherBroker {
					own.majority = nil
				}
				client := newTestClient(t, cluster.uris[:test.endpoints], withNetwork(cluster.network))
				for range test.consumers {
					c, err := client.NewConsumer("q", succeed, test.opts...)
					require.NoError(t, err)
					runInBackground(t, c)
				}
				for range 1200 {
					if test.busy {
						own.queue.add("m")
					}
					time.Sleep(500 * time.Millisecond)
				}
				require.InDelta(t, test.want, own.connections()-1, float64(test.want)/5)
				require.EqualValues(t, 1, own.logins.Load())
				require.Zero(t, cluster.nodes[1].connections()+cluster.nodes[2].connections())
			})
		})
	}
}

// The timeouts of a producer do not end a connection that has a consumer, but they hasten the next check. On
// another broker, which cannot be checked, the producer gives up the connection in the end.
func TestProducerSharesAnIsolatedConnection(t *testing.T) {
	for otherBroker, limit := range map[bool]time.Duration{
		false: defaultConfirmTimeout + 2*time.Second, true: 8 * transport.Patience,
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := startFakeCluster(t)
			cluster.nodes[0].onPublish = func(*fakeChannel, uint64, published) {}
			if otherBroker {
				cluster.nodes[0].majority = nil
			}
			client := newTestClient(t, cluster.uris, withNetwork(cluster.network))
			c, err := client.NewConsumer("q", succeed)
			require.NoError(t, err)
			runInBackground(t, c)
			p := newSharedProducer(t, client, WithPublishTimeout(limit))
			time.Sleep(10 * time.Minute)
			cluster.report("none", "b,c", "b,c")
			require.NoError(t, p.Publish(t.Context(), Message{}))
		})
	}
}

// Each basic.consume that a queue without a majority receives can become a dead consumer.
func TestOverdueSubscriptionIsNotRepeated(t *testing.T) {
	var attempts atomic.Int32
	runConsumerFor(t, time.Hour, func(b *fakeBroker) {
		b.onSubscribe = func(*fakeChannel) bool {
			attempts.Add(1)
			return false
		}
	}, succeed)
	require.EqualValues(t, 1, attempts.Load())
}

// Only Warren's nodes are asked to refuse a subscription without a majority. The queue is not missing then.
func TestConsumerWaitsForAMajority(t *testing.T) {
	for _, isWarren := range []bool{true, false} {
		var refusals atomic.Int32
		b, stats := runConsumerFor(t, 2*time.Minute, func(b *fakeBroker) {
			attachQueue(b, false).add("m")
			if isWarren {
				b.majority = func() string { return noMajority }
			}
			recoversAt := time.Now().Add(time.Minute)
			b.onSubscribe = func(c *fakeChannel) bool {
				refuses := strings.Contains(c.consumeArguments, requireMajorityArgument) && time.Now().Before(recoversAt)
				if refuses {
					refusals.Add(1)
					c.closeChannel(404, "NOT_FOUND - queue 'q' in vhost '/' is unavailable without a majority")
				}
				return !refuses
			}
		}, succeed, WithRequiredQueue())
		require.Equal(t, isWarren, refusals.Load() > 0)
		require.EqualValues(t, 1, stats.Handled)
		require.Equal(t, 1, b.connections())
	}
}
