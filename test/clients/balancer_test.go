//go:build cluster

package clients_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
	"warren/verify/fault"
)

// takeoverWait is longer than the load balancer needs to close connections after a recovery.
const takeoverWait = 8 * time.Second

// The load balancer closes a connection if and only if it has a better node, on every listener.
//
//cluster:long
func TestLoadBalancerClosesConnectionsOnlyForABetterNode(t *testing.T) {
	stack := livestack.New(t, map[string]any{
		"warren:tls": "optional", "warren:plugins": []string{"rabbitmq_mqtt"},
	})
	failNodesUnderIdleConnections(t, livetest.Connect(t, stack.MustUp().AsAdministrator()))
}

func failNodesUnderIdleConnections(t *testing.T, c *cluster.Cluster) {
	nodes := c.Nodes()
	forEach := func(t *testing.T, nodes []topology.NodeOutput, act func(context.Context, string) error) {
		for _, node := range nodes {
			require.NoError(t, act(t.Context(), node.Container))
		}
	}
	settle := func(t *testing.T) {
		livetest.WaitHealthy(t, c)
		time.Sleep(takeoverWait)
	}
	settle(t)

	t.Run("all nodes are frozen", func(t *testing.T) {
		idle := openIdleConnections(t, c, len(nodes))
		forEach(t, nodes, c.Pause)
		time.Sleep(12 * time.Second)
		forEach(t, nodes, c.Unpause)
		settle(t)
		assert.Zero(t, idle.closed.Load())
	})
	t.Run("one node is frozen", func(t *testing.T) {
		idle := openIdleConnections(t, c, len(nodes))
		forEach(t, nodes[2:], c.Pause)
		idle.awaitClosed(t, listeners)
		forEach(t, nodes[2:], c.Unpause)
		settle(t)
		assert.EqualValues(t, listeners, idle.closed.Load())
	})
	t.Run("the majority is frozen", func(t *testing.T) {
		idle := openIdleConnections(t, c, len(nodes))
		forEach(t, nodes[1:], c.Pause)
		idle.awaitClosed(t, 2*listeners)
		time.Sleep(3 * time.Second)
		forEach(t, nodes[1:], c.Unpause)
		settle(t)
		assert.EqualValues(t, 2*listeners, idle.closed.Load(), "the remaining node must keep its connections")
	})
	t.Run("the majority is killed, and the survivor is isolated later", func(t *testing.T) {
		idle := openIdleConnections(t, c, len(nodes))
		livetest.SyncRaDirectory(t, c)
		forEach(t, nodes[1:], c.Kill)
		time.Sleep(5 * time.Second)
		// These connections use the load balancer's fallback servers. MQTT needs a majority to log in.
		fallback := &idleConnections{}
		for _, uri := range balancedURIs(t, c) {
			fallback.openAMQP(t, c, uri)
		}
		forEach(t, nodes[1:], c.Start)
		settle(t)
		assert.EqualValues(t, 2*listeners, idle.closed.Load(), "the survivor must keep its connections")
		assert.Zero(t, fallback.closed.Load())

		isolate, err := fault.Find("node-partitioned")
		require.NoError(t, err)
		injection, err := isolate.Inject(t.Context(), c, fault.Target{Node: nodes[0]})
		require.NoError(t, err)
		defer func() { assert.NoError(t, injection.Heal(context.Background())) }()
		idle.awaitClosed(t, 3*listeners)
		fallback.awaitClosed(t, 2)
	})
}

// tlsOffset is the default distance between a plain-text port and its TLS port.
const tlsOffset = 100

// listeners is the number of the load balancer's listeners that the test uses: AMQP, AMQP over TLS, and MQTT.
const listeners = 3

// idleConnections counts how many of a group of connections have been closed.
type idleConnections struct{ closed atomic.Int32 }

// openIdleConnections opens count connections to each listener, which the load balancer spreads evenly.
func openIdleConnections(t *testing.T, c *cluster.Cluster, count int) *idleConnections {
	t.Helper()
	idle := &idleConnections{}
	for i := range count {
		for _, uri := range balancedURIs(t, c) {
			idle.openAMQP(t, c, uri)
		}
		idle.openMQTT(t, c, strconv.Itoa(i))
	}
	return idle
}

// balancedURIs returns the load balancer's AMQP URIs with and without TLS.
func balancedURIs(t *testing.T, c *cluster.Cluster) []string {
	secure, err := amqp.ParseURI(c.Outputs().AMQPURL)
	require.NoError(t, err)
	require.Equal(t, "amqps", secure.Scheme)
	plain := secure
	plain.Scheme, plain.Port = "amqp", secure.Port-tlsOffset
	return []string{plain.String(), c.Outputs().AMQPURL}
}

func (idle *idleConnections) openAMQP(t *testing.T, c *cluster.Cluster, uri string) {
	t.Helper()
	// The heartbeats are slow enough that only the load balancer closes the connection to a frozen node.
	conn, err := amqp.DialConfig(uri, amqp.Config{TLSClientConfig: c.TLS(), Heartbeat: time.Minute})
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.CloseDeadline(time.Now().Add(time.Second)) })
	closed := conn.NotifyClose(make(chan *amqp.Error, 1))
	go func() {
		<-closed //nolint:errcheck // Any reason counts.
		idle.closed.Add(1)
	}()
}

func (idle *idleConnections) openMQTT(t *testing.T, c *cluster.Cluster, id string) {
	t.Helper()
	outputs := c.Outputs()
	port := outputs.LoadBalancer.ProtocolPorts["mqtt"] - tlsOffset
	conn, err := net.Dial("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	login := &paho.Connect{
		ClientID: t.Name() + id, CleanStart: true, UsernameFlag: true, PasswordFlag: true,
		Username: outputs.Username, Password: []byte(outputs.Password),
	}
	packet := login.Packet()
	packet.ProtocolName, packet.ProtocolVersion = "MQTT", 5
	_, err = packet.WriteTo(conn)
	require.NoError(t, err)
	_, err = conn.Read(make([]byte, 1))
	require.NoError(t, err)
	go func() {
		_, _ = io.Copy(io.Discard, conn)
		idle.closed.Add(1)
	}()
}

// awaitClosed waits until the given number of connections have been closed. It gives up long before their
// heartbeats would time out.
func (idle *idleConnections) awaitClosed(t *testing.T, want int32) {
	t.Helper()
	began := time.Now()
	assert.Eventually(t, func() bool { return idle.closed.Load() >= want }, 20*time.Second, 10*time.Millisecond)
	t.Logf("%d connections were closed after %v", idle.closed.Load(), time.Since(began))
}

// Thirty plain consumers hold ten messages while the majority is lost for 20 seconds. The messages must not
// use more deliveries through the load balancer than with direct connections to the same nodes.
//
//cluster:shared
//cluster:long
func TestLoadBalancerSpendsNoDeliveries(t *testing.T) {
	outputs := readOutputs(t)
	holdMessagesThroughAnOutage(t, outputs, livetest.Connect(t, outputs))
}

func holdMessagesThroughAnOutage(t *testing.T, outputs topology.Outputs, c *cluster.Cluster) {
	const consumers, messages, limit = 30, 10, 3
	survivorURL := outputs.AMQPURLs[0]
	paths := map[string]func(consumer, attempt int) string{
		"load balancer": func(int, int) string { return outputs.AMQPURL },
		"survivor":      func(int, int) string { return survivorURL },
		"all nodes": func(consumer, attempt int) string {
			return outputs.AMQPURLs[(consumer+attempt)%len(outputs.AMQPURLs)]
		},
	}
	queues := map[string]string{}
	groups := map[string]*plainConsumers{}
	for name, endpoint := range paths {
		queues[name] = declareQueue(t, survivorURL,
			amqp.Table{"x-queue-leader-locator": "client-local", "x-delivery-limit": limit})
		groups[name] = startPlainConsumers(t, queues[name], consumers, endpoint)
		for i := range messages {
			publishAll(t, survivorURL, queues[name], strconv.Itoa(i))
		}
	}
	livetest.SyncRaDirectory(t, c)

	dockerEngine := newEngine(t)
	for _, node := range outputs.Nodes[1:] {
		dockerEngine.kill(node.Container)
	}
	time.Sleep(20 * time.Second)
	for _, node := range outputs.Nodes[1:] {
		dockerEngine.start(node.Container)
	}
	livetest.WaitHealthy(t, c)
	time.Sleep(2 * takeoverWait)

	for name, group := range groups {
		var queue struct{ Messages int }
		path := "queues/%2F/" + url.PathEscape(queues[name])
		require.NoError(t, getFromAPI(t.Context(), outputs, path, &queue))
		group.mu.Lock()
		t.Logf("%s: %d messages remain; failed deliveries %v; lost connections %v",
			name, queue.Messages, group.failures, group.lost)
		assert.Equal(t, messages, queue.Messages, name)
		assert.Zero(t, group.lost[outputs.Nodes[0].NodeName], "%s: connections to the survivor were closed", name)
		group.mu.Unlock()
	}
}

// plainConsumers are consumers of amqp091-go with a prefetch of 1, which reconnect and acknowledge nothing.
type plainConsumers struct {
	mu       sync.Mutex
	failures map[string]any // the latest x-delivery-count, by body
	lost     map[string]int // the number of lost connections, by node
}

// startPlainConsumers returns when all consumers have subscribed. They run until the test ends.
func startPlainConsumers(
	t *testing.T, queue string, count int, endpoint func(consumer, attempt int) string,
) *plainConsumers {
	t.Helper()
	group := &plainConsumers{failures: map[string]any{}, lost: map[string]int{}}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for i := range count {
		var subscribed atomic.Bool
		running.Go(func() {
			for attempt := 0; t.Context().Err() == nil; attempt++ {
				_ = group.consume(t.Context(), endpoint(i, attempt), queue, &subscribed)
				time.Sleep(time.Second)
			}
		})
		eventually(t, subscribed.Load, fmt.Sprintf("consumer %d should subscribe", i))
	}
	return group
}

// consume receives messages until the connection is lost or ctx is done.
func (group *plainConsumers) consume(ctx context.Context, uri, queue string, subscribed *atomic.Bool) error {
	conn, err := amqp.DialConfig(uri, amqp.Config{Dial: amqp.DefaultDial(5 * time.Second)})
	if err != nil {
		return err
	}
	disconnect := func() { _ = conn.CloseDeadline(time.Now().Add(time.Second)) }
	defer disconnect()
	defer context.AfterFunc(ctx, disconnect)()
	channel, err := conn.Channel()
	if err != nil {
		return err
	}
	if err := channel.Qos(1, 0, false); err != nil {
		return err
	}
	deliveries, err := channel.Consume(queue, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	subscribed.Store(true)
	for d := range deliveries {
		group.mu.Lock()
		group.failures[string(d.Body)] = d.Headers["x-delivery-count"]
		group.mu.Unlock()
	}
	group.mu.Lock()
	defer group.mu.Unlock()
	group.lost[fmt.Sprint(conn.Properties["node"])]++
	return nil
}
