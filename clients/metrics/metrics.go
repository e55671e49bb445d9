// Package metrics exports the statistics of producers and consumers to Prometheus. It is a separate package
// so that package clients does not depend on client_golang.
//
// This package is part of Warren's supported API (see docs/compatibility.md).
package metrics

import (
	"context"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"warren/clients"
)

// Collector is a [prometheus.Collector] for the producers and consumers of an application. It is safe for
// concurrent use.
//
// There is a metric for each field of [clients.ProducerStats] and [clients.ConsumerStats], such as
// warren_producer_confirmed_total and warren_consumer_handled_total, and there are two histograms:
// warren_producer_confirm_duration_seconds and warren_consumer_handler_duration_seconds.
type Collector struct {
	producers                     *statsCollector[clients.ProducerStats]
	consumers                     *statsCollector[clients.ConsumerStats]
	confirmSeconds, handleSeconds prometheus.Histogram
}

// buckets are the histogram bounds, in seconds. They cover both normal confirms, which take milliseconds,
// and outages, which take seconds.
var buckets = []float64{0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30}

// NewCollector returns an empty collector. The caller must register it with Prometheus.
func NewCollector() *Collector {
	return &Collector{
		producers: newStatsCollector[clients.ProducerStats]("producer"),
		consumers: newStatsCollector[clients.ConsumerStats]("consumer"),
		confirmSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "warren_producer_confirm_duration_seconds", Buckets: buckets,
			Help: "Time from publishing a message to its confirm, including retries.",
		}),
		handleSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "warren_consumer_handler_duration_seconds", Buckets: buckets,
			Help: "Time spent in the handler, whether it succeeds or fails.",
		}),
	}
}

// AddProducer exports the statistics of a producer, with name as the value of the label "producer". The
// statistics of producers with the same name are summed. A producer is not removed when it is closed, so
// add only long-lived producers.
func (c *Collector) AddProducer(name string, p *clients.Producer) { c.producers.add(name, p.Stats) }

// AddConsumer is like AddProducer, but for a consumer. It uses the label "consumer".
func (c *Collector) AddConsumer(name string, consumer *clients.Consumer) {
	c.consumers.add(name, consumer.Stats)
}

// TimeConfirms is a [clients.PublishHook] that measures the time until each message is confirmed, including
// retries. Messages that are not confirmed appear only in the counters.
func (c *Collector) TimeConfirms(context.Context, *clients.Message) (done func(error)) {
	began := time.Now()
	return func(err error) {
		if err == nil {
			c.confirmSeconds.Observe(time.Since(began).Seconds())
		}
	}
}

// TimeHandling is a [clients.HandleHook] that measures how long the handler takes, whether it succeeds or
// fails.
func (c *Collector) TimeHandling(ctx context.Context, _ clients.Delivery) (context.Context, func(error)) {
	began := time.Now()
	return ctx, func(error) { c.handleSeconds.Observe(time.Since(began).Seconds()) }
}

// Describe implements [prometheus.Collector].
func (c *Collector) Describe(descs chan<- *prometheus.Desc) {
	c.producers.describe(descs)
	c.consumers.describe(descs)
	c.confirmSeconds.Describe(descs)
	c.handleSeconds.Describe(descs)
}

// Collect implements [prometheus.Collector].
func (c *Collector) Collect(metrics chan<- prometheus.Metric) {
	c.producers.collect(metrics)
	c.consumers.collect(metrics)
	c.confirmSeconds.Collect(metrics)
	c.handleSeconds.Collect(metrics)
}

// statsCollector exports each field of the struct S as a metric. The name and the help text come from the
// struct tags json and help, so adding a field requires no change here.
type statsCollector[S any] struct {
	fields []statsField

	mu      sync.Mutex
	sources map[string][]func() S // keyed by label value
}

// statsField describes the metric for one field of a statistics struct.
type statsField struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
}

var upperCaseLetter = regexp.MustCompile(`[A-Z]`)

// newStatsCollector returns a collector for a subsystem, "producer" or "consumer". The subsystem is part of
// each metric's name, and is also the name of the label that distinguishes the producers or consumers.
func newStatsCollector[S any](subsystem string) *statsCollector[S] {
	c := &statsCollector[S]{sources: make(map[string][]func() S)}
	for field := range reflect.TypeFor[S]().Fields() {
		snakeCase := strings.ToLower(upperCaseLetter.ReplaceAllString(field.Tag.Get("json"), "_$0"))
		name := prometheus.BuildFQName("warren", subsystem, snakeCase)
		kind := prometheus.GaugeValue
		if field.Type.Kind() == reflect.Int64 { // int64 fields are counters, and other fields are gauges
			name += "_total"
			kind = prometheus.CounterValue
		}
		desc := prometheus.NewDesc(name, field.Tag.Get("help"), []string{subsystem}, nil)
		c.fields = append(c.fields, statsField{desc, kind})
	}
	return c
}

func (c *statsCollector[S]) add(name string, stats func() S) {
	name = strings.ToValidUTF8(name, "\uFFFD") // Prometheus rejects labels that are not valid UTF-8
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sources[name] = append(c.sources[name], stats)
}

func (c *statsCollector[S]) describe(descs chan<- *prometheus.Desc) {
	for _, field := range c.fields {
		descs <- field.desc
	}
}

func (c *statsCollector[S]) collect(metrics chan<- prometheus.Metric) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, sources := range c.sources {
		sums := make([]int64, len(c.fields))
		for _, source := range sources {
			stats := reflect.ValueOf(source())
			for i := range sums {
				sums[i] += stats.Field(i).Int()
			}
		}
		for i, field := range c.fields {
			metrics <- prometheus.MustNewConstMetric(field.desc, field.kind, float64(sums[i]), name)
		}
	}
}
