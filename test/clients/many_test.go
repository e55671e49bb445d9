//go:build cluster

package clients_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	. "warren/clients"
	"warren/topology"
)

var (
	manyProducers = flag.Int("producers", 50,
		"number of producers in TestManyClients, each with a dedicated connection")
	manyConsumers = flag.Int("consumers", 200,
		"number of idle consumers in TestManyClients, 100 per connection")
	idleDuration = flag.Duration("rest", 30*time.Second, "duration of each idle measurement in TestManyClients")
)

// clusterLoad is a snapshot of the cluster's resource usage.
type clusterLoad struct {
	connections int
	raftEntries int64                    // the total for all quorum queues
	cpu         map[string]time.Duration // the CPU time of each node since it started
	// time is when the snapshot was taken.
	time time.Time
}

// cpuSince returns the CPU time that all nodes have used since before. For a node that has restarted in
// between, it counts the time since the restart.
func (load clusterLoad) cpuSince(before clusterLoad) (used time.Duration) {
	for node, cpu := range load.cpu {
		if cpu >= before.cpu[node] {
			cpu -= before.cpu[node]
		}
		used += cpu
	}
	return used
}

// Many producers and idle consumers put little load on the cluster. The load is only logged, not asserted.
// After the node that hosts the queue leaders is killed, all producers must quickly get confirms again,
// with at most two new connections each.
//
//cluster:long
//cluster:shared
func TestManyClients(t *testing.T) {
	const queues, consumersPerClient = 10, 100
	outputs := readOutputs(t)
	e := newEngine(t)
	admin := newClusterClient(t, outputs.AMQPURLs)
	var names []string
	for range queues {
		names = append(names, declareForTest(t, admin, Queue{}))
	}
	// startMeasuring takes a snapshot of the cluster's load. The returned function takes a second snapshot,
	// logs the load between the two, and returns the second snapshot.
	startMeasuring := func(label string) (end func() clusterLoad) {
		before := measureLoad(t, e, outputs)
		return func() clusterLoad {
			after := measureLoad(t, e, outputs)
			seconds := after.time.Sub(before.time).Seconds()
			t.Logf("%s: %d connections, %.1f Raft entries/s, %.2f cores, in %.0f s", label, after.connections,
				float64(after.raftEntries-before.raftEntries)/seconds, after.cpuSince(before).Seconds()/seconds, seconds)
			return after
		}
	}
	endBaseline := startMeasuring("no clients")
	time.Sleep(*idleDuration / 3) // measure the idle load
	endBaseline()

	plainConnectTime := timePlainConnects(t, outputs.AMQPURLs[1], names, *manyProducers)
	t.Logf("%d concurrent plain connections to one node all received a confirm within %v", *manyProducers,
		plainConnectTime)

	var consumers []*Consumer
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	defer func() {
		stop()
		running.Wait()
	}()
	for first := 0; first < *manyConsumers; first += consumersPerClient {
		client := newClusterClient(t, outputs.AMQPURLs)
		for i := first; i < min(first+consumersPerClient, *manyConsumers); i++ {
			c, err := client.NewConsumer(names[i%queues], discard)
			require.NoError(t, err)
			consumers = append(consumers, c)
			running.Go(func() { _ = c.Run(ctx) })
		}
	}
	var producers []*Producer
	for range *manyProducers {
		producers = append(producers, newTestProducer(t, outputs.AMQPURLs))
	}
	// publishFromAll publishes one message with every producer, and returns the longest wait for a confirm.
	publishFromAll := func() (longest time.Duration) {
		var group errgroup.Group
		var mu sync.Mutex
		for i, p := range producers {
			group.Go(func() error {
				began := time.Now()
				err := p.Publish(testContext(t, testTimeout), Message{RoutingKey: names[i%queues]})
				mu.Lock()
				defer mu.Unlock()
				longest = max(longest, time.Since(began))
				return err
			})
		}
		require.NoError(t, group.Wait())
		return longest
	}
	publishFromAll()
	endIdleMeasurement := startMeasuring(fmt.Sprintf("%d producers, %d idle consumers, first seconds",
		len(producers),
		len(consumers)))
	time.Sleep(*idleDuration) // measure the idle load
	endIdleMeasurement()
	endIdleMeasurement = startMeasuring("the same, later")
	time.Sleep(*idleDuration) // measure the idle load
	endIdleMeasurement()

	var before []int64
	for _, p := range producers {
		before = append(before, p.Stats().Reconnects)
	}
	endKillMeasurement := startMeasuring("while the leaders' node is killed and comes back")
	e.kill(outputs.Nodes[0].Container)
	longest := publishFromAll()
	e.start(outputs.Nodes[0].Container)
	maxReconnects := int64(0)
	for i, p := range producers {
		maxReconnects = max(maxReconnects, p.Stats().Reconnects-before[i])
	}
	t.Logf("all %d producers received a confirm within %v of the kill, with at most %d new connections each",
		len(producers),
		longest, maxReconnects)
	for _, name := range names {
		eventually(t, func() bool { return onlineReplicas(outputs, name) == len(outputs.Nodes) },
			"the node did not come back")
	}
	endKillMeasurement()
	require.LessOrEqual(t, maxReconnects, int64(2))
	require.LessOrEqual(t, longest, max(2*time.Second, 3*plainConnectTime),
		"the baseline without an election is %v", plainConnectTime)
	endIdleMeasurement = startMeasuring("afterwards")
	time.Sleep(*idleDuration) // measure the idle load
	endIdleMeasurement()
}

// timePlainConnects concurrently opens connections to one node with plain amqp091-go, and publishes one
// message on each. It returns the time until all messages are confirmed.
func timePlainConnects(t *testing.T, uri string, queues []string, connections int) time.Duration {
	t.Helper()
	var group errgroup.Group
	open := make([]*amqp.Connection, connections)
	began := time.Now()
	for i := range connections {
		group.Go(func() (err error) {
			if open[i], err = amqp.Dial(uri); err != nil {
				return err
			}
			ch, err := open[i].Channel()
			if err != nil {
				return err
			}
			if err := ch.Confirm(false); err != nil {
				return err
			}
			m := amqp.Publishing{DeliveryMode: amqp.Persistent}
			c, err := ch.PublishWithDeferredConfirm("", queues[i%len(queues)], true, false, m)
			if err != nil {
				return err
			}
			if !c.Wait() {
				return errors.New("not confirmed")
			}
			return nil
		})
	}
	err := group.Wait()
	took := time.Since(began)
	for _, conn := range open {
		if conn != nil {
			_ = conn.Close()
		}
	}
	require.NoError(t, err)
	return took
}

// measureLoad returns the current resource usage of the cluster.
func measureLoad(t *testing.T, e *testEngine, outputs topology.Outputs) clusterLoad {
	t.Helper()
	// This Erlang expression adds up the last Raft log index of every quorum queue.
	const indexes = `lists:sum([begin {Name, _} = amqqueue:get_pid(Q),
		maps:get(last_index, ra:key_metrics({Name, node()}), 0) end || Q <- rabbit_amqqueue:list(),
		amqqueue:get_type(Q) =:= rabbit_quorum_queue]).`
	load := clusterLoad{cpu: make(map[string]time.Duration)}
	entries, err := strconv.ParseInt(e.exec(outputs.Nodes[1].Container, "rabbitmqctl", "eval", indexes), 10, 64)
	require.NoError(t, err)
	load.raftEntries = entries
	var overview struct {
		ObjectTotals struct {
			Connections int `json:"connections"`
		} `json:"object_totals"`
	}
	require.NoError(t, getFromAPI(t.Context(), outputs, "overview", &overview))
	load.connections = overview.ObjectTotals.Connections
	for _, node := range outputs.Nodes {
		stats, err := e.client.Stats(t.Context(), node.Container)
		require.NoError(t, err)
		load.cpu[node.Container] = time.Duration(stats.CPUStats.CPUUsage.TotalUsage)
	}
	load.time = time.Now()
	return load
}
