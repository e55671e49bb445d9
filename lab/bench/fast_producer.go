package bench

import (
	"context"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/traffic"
)

const (
	// rowStockWAL is the row of the cluster that keeps RabbitMQ's limit on the entries in the write-ahead log.
	rowStockWAL = "500,000 entries"
	// fastProducerTime is how long each cluster is measured, at a scale of 1.
	fastProducerTime = 5 * time.Minute
	// fastProducerTurns is the number of turns into which that time is divided, so that other load on the
	// machine affects both clusters. A turn must be long enough to fill and flush a write-ahead log.
	fastProducerTurns = 10
	// memoryAlarmMessage is part of the line that every node logs when any node raises a memory alarm.
	memoryAlarmMessage = "memory resource limit alarm set on node"
)

var memoryAlarms = Metric{Name: "memory alarms", Unit: Times}

// fastProducer measures what Warren's limit on the entries in the write-ahead log gains and costs.
func fastProducer(scale float64) Benchmark {
	duration := time.Duration(scale * float64(fastProducerTime))
	measure := func(ctx context.Context, b *Bench) error { return b.measureFastProducer(ctx, duration) }
	return Benchmark{
		Name: "sizing/fast-producer",
		Description: fmt.Sprintf("One producer publishes 100-byte messages for %s, as fast as it can, to a quorum "+
			"queue without consumers. The baseline is a cluster with RabbitMQ's own limit on the entries in the "+
			"write-ahead log. The two clusters take turns.", format(duration.Seconds(), Seconds)),
		Metrics:  append([]Metric{memoryAlarms, peakMemory}, loadMetrics...),
		Baseline: rowStockWAL,
		Variants: []Variant{{Name: "fast-producer", Measure: measure}},
		Targets: []Target{
			{Row: rowWarren, Metric: memoryAlarms.Name},
			{Row: rowWarren, Metric: "confirmed", Against: rowStockWAL, AtLeast: 0.95},
		},
		Repetitions: 1,
	}
}

// floodedCluster is one side of the sizing/fast-producer benchmark.
type floodedCluster struct {
	row        string
	cluster    *cluster.Cluster
	meter      meter
	peakMemory func() float64
}

func (b *Bench) measureFastProducer(ctx context.Context, duration time.Duration) error {
	tested, err := b.clusterUnderTest(ctx)
	if err != nil {
		return err
	}
	series, err := topology.ParseSeries(tested.Outputs().RabbitMQSeries)
	if err != nil {
		return err
	}
	stock, err := b.clusterWith(ctx, fmt.Sprintf("warren:rabbitmqConf=%s.wal_max_entries = %d",
		series.WALKeyPrefix(), topology.DefaultWALEntries))
	if err != nil {
		return err
	}

	began := time.Now()
	sides := []*floodedCluster{{row: rowWarren, cluster: tested}, {row: rowStockWAL, cluster: stock}}
	if err := b.flood(ctx, sides, duration); err != nil {
		return err
	}
	for _, side := range sides {
		log, err := side.cluster.Logs(ctx, side.cluster.Nodes()[0].Container, began, time.Now())
		if err != nil {
			return err
		}
		values := side.meter.values()
		values[memoryAlarms.Name] = float64(strings.Count(log, memoryAlarmMessage))
		values[peakMemory.Name] = side.peakMemory()
		b.record(Sample{Row: side.row, Values: values})
	}
	return nil
}

// flood publishes to a new queue in each cluster in turn, until each has been measured for duration.
func (b *Bench) flood(ctx context.Context, sides []*floodedCluster, duration time.Duration) error {
	const queueName = queuePrefix + "flooded"
	for _, side := range sides {
		queue := traffic.Queue{Name: queueName, Type: topology.QuorumQueue, Node: side.cluster.Nodes()[0].NodeName}
		if err := declareQueues(ctx, side.cluster, queue); err != nil {
			return err
		}
		defer b.cleanUp(ctx, func(ctx context.Context) error { return queue.Delete(ctx, side.cluster) })
	}

	loadCtx, stop := context.WithCancel(ctx)
	defer stop()
	group, loadCtx := errgroup.WithContext(loadCtx)
	producer := load{Produce: produceWithWarren, Path: toLeader, Size: smallMessageSize, Window: 2000}
	var meters []*meter
	for _, side := range sides {
		side.peakMemory = watchMemory(loadCtx, side.cluster)
		side.meter.turnLock.Lock()
		producer.start(loadCtx, group, side.cluster, queueName, &side.meter)
		meters = append(meters, &side.meter)
	}
	takeTurns(loadCtx, meters, duration/fastProducerTurns, duration)
	stop()
	for _, m := range meters {
		m.turnLock.Unlock()
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}
