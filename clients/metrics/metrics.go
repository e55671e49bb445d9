// Package metrics exports to Prometheus what the producers and consumers of a program have done. It is a
// package of its own so that package clients does not depend on client_golang.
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

// Collector is a [prometheus.Collector] for the producers and consumers of a program. It is safe for
// concurrent use.
//
// There is a metric for each field of [clients.ProducerStats] and [clients.ConsumerStats], such as
// warren_producer_confirmed_total and warren_consumer_handled_total, and there are two histograms:
// warren_producer_confirm_seconds and warren_consumer_handle_seconds.
type Collector struct {
	producers          *statsCollector[clients.ProducerStats]
	consumers          *statsCollector[clients.ConsumerStats]
	confirms, handling prometheus.Histogram
}

// buckets are in seconds. A confirm takes milliseconds, and an outage seconds.
var buckets = []float64{0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30}

// NewCollector returns a collector without producers and consumers. The caller registers it.
func NewCollector() *Collector {
	return &Collector{
		producers: newStatsCollector[clients.ProducerStats]("producer"),
		consumers: newStatsCollector[clients.ConsumerStats]("consumer"),
		confirms: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "warren_producer_confirm_seconds", Buckets: buckets,
			Help: "From publishing to the confirm, with all attempts.",
		}),
		handling: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "warren_consumer_handle_seconds", Buckets: buckets,
			Help: "How long handlers take, whatever they return.",
		}),
	}
}

// AddProducer exports what a producer counts, with its name as the label "producer". Those of the same name
// are added up. Producers stay when they are closed, so add those that last.
func (c *Collector) AddProducer(name string, p *clients.Producer) { c.producers.add(name, p.Stats) }

// AddConsumer is AddProducer for a consumer, with the label "consumer".
func (c *Collector) AddConsumer(name string, consumer *clients.Consumer) {
	c.consumers.add(name, consumer.Stats)
}

// TimeConfirms is a [clients.PublishHook]. It measures how long messages take until they are confirmed, with
// all attempts. Those that are not confirmed are in the counters only.
func (c *Collector) TimeConfirms(context.Context, *clients.Message) (done func(error)) {
	began := time.Now()
	return func(err error) {
		if err == nil {
			c.confirms.Observe(time.Since(began).Seconds())
		}
	}
}

// TimeHandling is a [clients.HandleHook]. It measures how long the handler takes, whatever it returns.
func (c *Collector) TimeHandling(ctx context.Context, _ clients.Delivery) (context.Context, func(error)) {
	began := time.Now()
	return ctx, func(error) { c.handling.Observe(time.Since(began).Seconds()) }
}

// Describe implements [prometheus.Collector].
func (c *Collector) Describe(descs chan<- *prometheus.Desc) {
	c.producers.describe(descs)
	c.consumers.describe(descs)
	c.confirms.Describe(descs)
	c.handling.Describe(descs)
}

// Collect implements [prometheus.Collector].
func (c *Collector) Collect(metrics chan<- prometheus.Metric) {
	c.producers.collect(metrics)
	c.consumers.collect(metrics)
	c.confirms.Collect(metrics)
	c.handling.Collect(metrics)
}

// statsCollector exports each field of the struct S as a metric. The tags json and help give it its name and
// its help, so that a new field needs no change here.
type statsCollector[S any] struct {
	fields []statsField

	mu      sync.Mutex
	sources map[string][]func() S // by the value of the label
}

type statsField struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
}

var capital = regexp.MustCompile(`[A-Z]`)

// newStatsCollector returns a collector for a subsystem, which is also the name of the label.
func newStatsCollector[S any](subsystem string) *statsCollector[S] {
	c := &statsCollector[S]{sources: make(map[string][]func() S)}
	for field := range reflect.TypeFor[S]().Fields() {
		snakeCase := strings.ToLower(capital.ReplaceAllString(field.Tag.Get("json"), "_$0"))
		name, kind := prometheus.BuildFQName("warren", subsystem, snakeCase), prometheus.GaugeValue
		if field.Type.Kind() == reflect.Int64 { // the others go down as well
			name, kind = name+"_total", prometheus.CounterValue
		}
		desc := prometheus.NewDesc(name, field.Tag.Get("help"), []string{subsystem}, nil)
		c.fields = append(c.fields, statsField{desc, kind})
	}
	return c
}

func (c *statsCollector[S]) add(name string, stats func() S) {
	name = strings.ToValidUTF8(name, "\uFFFD") // or Prometheus would refuse the label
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
