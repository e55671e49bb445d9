package clients

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// listenSilently accepts connections and never responds, like a frozen node.
func listenSilently(network *memoryNetwork, address string) (uri string) {
	listener := network.listen(address)
	listener.conns = make(chan net.Conn, 10_000)
	return "amqp://user:password@" + address + "/"
}

// timeFirstConfirm returns how long a new producer takes to get a confirm.
func timeFirstConfirm(t *testing.T, network *memoryNetwork, endpoints ...string) time.Duration {
	began := time.Now()
	p := newTestProducer(t, endpoints, withNetwork(network), WithPublishTimeout(24*time.Hour))
	require.NoError(t, p.Publish(t.Context(), Message{}))
	return time.Since(began)
}

// A second dial helps if the first has received nothing. It would only add to the load of a slow broker.
func TestOnlyASilentEndpointGetsASecondDial(t *testing.T) {
	for name, test := range map[string]struct {
		slowGreeting bool
		connections  int
	}{"silent": {true, 2}, "slow": {false, 1}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := startSlowBroker(t, []uint32{connectionStartOk, connectionOpen})
				if test.slowGreeting {
					b.onAccept = func(c *fakeConn) error {
						if c.connNumber == 1 {
							time.Sleep(time.Second)
						}
						return nil
					}
					require.Equal(t, hedgeDelay, timeFirstConfirm(t, b.network, b.uri()))
				} else {
					b.setDelay(time.Second)
					require.Equal(t, 2*time.Second, timeFirstConfirm(t, b.network, b.uri()))
				}
				require.Equal(t, test.connections, b.connections())
			})
		})
	}
}

// However long an outage has lasted, a frozen node delays a client only for the connect timeout.
func TestFrozenNodesAreSkippedAfterALongOutage(t *testing.T) {
	for outage := time.Hour; outage < time.Hour+10*time.Second; outage += 700 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			network := newMemoryNetwork()
			frozen := listenSilently(network, "frozen:5672")
			recovering := listenSilently(network, "broker:5672")
			time.AfterFunc(outage, func() { serveFakeBroker(t, network.listen("broker:5672"), ackAll) })
			limit := outage + 2*(defaultConnectTimeout+defaultConnectionConfig("").reconnect.ceiling)
			require.LessOrEqual(t, timeFirstConfirm(t, network, frozen, recovering), limit)
		})
	}
}

// The first dial to a slow broker succeeds, although its attempt has timed out.
func TestASlowDialOutlastsItsAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startSlowBroker(t, []uint32{connectionStartOk, connectionOpen})
		b.setDelay(14 * time.Second)
		b.onPublish = func(c *fakeChannel, tag uint64, _ published) {
			require.Equal(t, 1, c.connNumber)
			c.ack(tag)
		}
		frozen := listenSilently(b.network, "frozen:5672")
		require.Equal(t, defaultConnectTimeout+28*time.Second, timeFirstConfirm(t, b.network, frozen, b.uri()))
		time.Sleep(time.Minute)
		require.Equal(t, 1, b.openConnections())
	})
}

// A refused login is reported even if every refusal arrives after the timeout of its attempt.
func TestSlowBrokersRefuseALogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startSlowBroker(t, nil)
		other := serveFakeBroker(t, b.network.listen("other:5672"), nil)
		b.password, other.password = "right", "right"
		b.setDelay(5 * time.Second)
		c, err := NewConsumer([]string{b.uri(), other.uri()}, "q", succeed, withNetwork(b.network))
		require.NoError(t, err)
		require.ErrorIs(t, c.Run(testContext(t, 15*time.Second)), ErrAuthentication)
	})
}

func TestClientClosesDuringADial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemoryNetwork()
		c := newTestClient(t, []string{listenSilently(network, "frozen:5672")}, withNetwork(network))
		time.AfterFunc(time.Second, func() { _ = c.Close(t.Context()) })
		_, err := c.InspectQueue(t.Context(), "q")
		require.ErrorIs(t, err, ErrClosed)
	})
}
