package metrics

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/clients"
)

// scrape returns the text that Prometheus would receive from the collector.
func scrape(t *testing.T, c *Collector) string {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	require.NoError(t, registry.Register(c))
	response := httptest.NewRecorder()
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).
		ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil))
	require.Equal(t, http.StatusOK, response.Code, response.Body.String())
	return response.Body.String()
}

func TestCountersAreExportedByName(t *testing.T) {
	m := NewCollector()
	// Add two producers with the same name, whose statistics must be summed.
	for _, negativeConfirms := range []int64{2, 3} {
		m.producers.add("orders", func() clients.ProducerStats {
			return clients.ProducerStats{NegativeConfirms: negativeConfirms, InFlight: 1}
		})
	}
	m.consumers.add("a \"b\"\n", func() clients.ConsumerStats { return clients.ConsumerStats{DeadLettered: 7} })
	text := scrape(t, m)
	assert.Contains(t, text, "# TYPE warren_producer_negative_confirms_total counter\n"+
		"warren_producer_negative_confirms_total{producer=\"orders\"} 5\n")
	assert.Contains(t, text, "# TYPE warren_producer_in_flight gauge\n"+
		"warren_producer_in_flight{producer=\"orders\"} 2\n")
	assert.Contains(t, text, `warren_consumer_dead_lettered_total{consumer="a \"b\"\n"} 7`+"\n")
}

func TestEveryMetricHasHelp(t *testing.T) {
	m := NewCollector()
	m.producers.add("p", func() clients.ProducerStats { return clients.ProducerStats{} })
	m.consumers.add("not UTF-8: \xff", func() clients.ConsumerStats { return clients.ConsumerStats{} })
	text := scrape(t, m)
	// Match each HELP line whose text is a full sentence, together with the TYPE line below it. The two groups
	// capture the metric names in these lines.
	withHelp := regexp.MustCompile(`(?m)^# HELP (\w+) [A-Z].+\.\n# TYPE (\w+) `).FindAllStringSubmatch(text, -1)
	assert.Len(t, withHelp, strings.Count(text, "# TYPE "))
	for _, names := range withHelp {
		assert.Equal(t, names[1], names[2])
	}
}

func TestARealProducerIsExported(t *testing.T) {
	m := NewCollector()
	p, err := clients.NewProducer([]string{"amqp://u:p@127.0.0.1:1/"}, clients.WithPublishHook(m.TimeConfirms))
	require.NoError(t, err)
	m.AddProducer("orders", p)
	require.NoError(t, p.Close(t.Context()))
	assert.Contains(t, scrape(t, m), `warren_producer_accepted_total{producer="orders"} 0`)
}

func TestHistogramsCountUpToEachBound(t *testing.T) {
	m := NewCollector()
	for _, took := range []time.Duration{time.Millisecond, 2 * time.Millisecond, time.Second, time.Hour} {
		m.handleSeconds.Observe(took.Seconds())
	}
	text := scrape(t, m)
	for _, line := range []string{
		`bucket{le="0.001"} 1`, `bucket{le="0.0025"} 2`,
		`bucket{le="0.5"} 2`, `bucket{le="1"} 3`,
		`bucket{le="30"} 3`, `bucket{le="+Inf"} 4`,
		`sum 3601.003`, `count 4`,
	} {
		assert.Contains(t, text, "warren_consumer_handler_duration_seconds_"+line+"\n")
	}
}

// The producer's histogram counts only confirmed messages. The consumer's histogram also counts handlers
// that fail.
func TestOnlyConfirmsAreTimed(t *testing.T) {
	m := NewCollector()
	// Each hook starts a measurement, and returns a function that ends it with the given outcome.
	m.TimeConfirms(t.Context(), nil)(errors.New("nacked"))
	assert.Contains(t, scrape(t, m), "warren_producer_confirm_duration_seconds_count 0\n")
	m.TimeConfirms(t.Context(), nil)(nil)
	assert.Contains(t, scrape(t, m), "warren_producer_confirm_duration_seconds_count 1\n")
	_, done := m.TimeHandling(t.Context(), clients.Delivery{})
	done(errors.New("failed"))
	assert.Contains(t, scrape(t, m), "warren_consumer_handler_duration_seconds_count 1\n")
}
