package monitoring

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/topology"
)

func TestNodesFilterQueuesByFixedTexts(t *testing.T) {
	for _, test := range []struct {
		patterns []string
		// filter is empty if the nodes must report all queues. queue matches the patterns.
		filter, queue string
	}{
		{[]string{"orders", "invoices.*"}, "orders|invoices", "invoices.eu"},
		{[]string{`.*\.dead`}, `\.dead`, "orders.dead"},
		{[]string{`eu-.*-(orders|invoices)`}, "orders|invoices", "eu-1-invoices"},
		{[]string{`(retry\.)?jobs[0-9]+`}, "jobs", "jobs7"},
		{[]string{"bücher.+"}, "bücher", "bücher2"},
		{[]string{"orders", ".*"}, "", "anything"},
		{[]string{"orders|[0-9]+"}, "", "7"},
		{[]string{"(?i)orders"}, "", "Orders"},
	} {
		scrape := Stack{Queues: test.patterns}.queueScrape()
		filter, isFiltered := scrape.Params["queue"]
		assert.Equal(t, test.filter != "", isFiltered, test.patterns)
		if isFiltered {
			assert.Equal(t, []string{test.filter}, filter)
			assert.Regexp(t, filter[0], test.queue)
		}
		assert.Equal(t, topology.QueuePattern(test.patterns), scrape.Relabels[0].Regex)
		assert.Regexp(t, scrape.Relabels[0].Regex, test.queue)
	}
}
