package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"warren/internal/plan"
	"warren/topology"
)

// QueueRates contains the messages per second that have recently entered and left a queue.
type QueueRates struct {
	plan.QueueID
	Published float64 `json:"published"`
	Delivered float64 `json:"delivered"`
}

// Growth returns how many more messages are published than delivered per second.
func (r QueueRates) Growth() float64 { return r.Published - r.Delivered }

// ratesTimeout allows for RabbitMQ to collect the statistics of thousands of queues.
const ratesTimeout = time.Minute

// QueueRates returns the rates of the queues that have traffic, starting with the queue that grows fastest.
func (c *Cluster) QueueRates(ctx context.Context) ([]QueueRates, error) {
	type listedQueue struct {
		plan.QueueID
		Stats json.RawMessage `json:"message_stats"`
	}
	const path = "queues?columns=vhost,name,message_stats.publish_details.rate," +
		"message_stats.deliver_get_details.rate"
	queues, err := FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) (listed []listedQueue, err error) {
		err = c.rabbit.Do(ctx, node.NodeName, ratesTimeout, http.MethodGet, path, nil, &listed)
		return listed, err
	})
	var rates []QueueRates
	for _, q := range queues {
		var stats struct {
			Published struct{ Rate float64 } `json:"publish_details"`
			Delivered struct{ Rate float64 } `json:"deliver_get_details"`
		}
		_ = json.Unmarshal(q.Stats, &stats) // Without these rates, the statistics are missing or an empty list.
		r := QueueRates{q.QueueID, stats.Published.Rate, stats.Delivered.Rate}
		if r.Published+r.Delivered > 0 {
			rates = append(rates, r)
		}
	}
	slices.SortStableFunc(rates, func(a, b QueueRates) int { return cmp.Compare(b.Growth(), a.Growth()) })
	return rates, err
}
