package rabbitmq

import (
	"errors"
	"strings"
)

// Drops counts the messages that a node has dropped since it started, by cause. It omits the messages of
// queues that have a dead-letter exchange.
type Drops struct {
	// Unroutable messages matched no queue, and were published without the mandatory flag.
	Unroutable int64 `json:"unroutable"`
	Expired    int64 `json:"expired"`
	// LengthLimit includes the new messages that a full classic queue has refused.
	LengthLimit int64 `json:"lengthLimit"`
	// Rejected messages were rejected by a consumer without being requeued.
	Rejected      int64 `json:"rejected"`
	DeliveryLimit int64 `json:"deliveryLimit"`
}

// Add adds the counts of another node.
func (d *Drops) Add(other Drops) {
	d.Unroutable += other.Unroutable
	d.Expired += other.Expired
	d.LengthLimit += other.LengthLimit
	d.Rejected += other.Rejected
	d.DeliveryLimit += other.DeliveryLimit
}

// DropsPath is the path of the metrics that [ParseDrops] reads. No other interface has the node's global
// counters.
// See https://www.rabbitmq.com/docs/prometheus#global-counters.
const DropsPath = "/metrics"

// ParseDrops returns the counts of dropped messages in a node's metrics.
func ParseDrops(metrics string) (Drops, error) {
	var drops Drops
	found := false
	err := parseMetrics(strings.NewReader(metrics), "_total", func(s sample) {
		var count *int64
		switch strings.TrimPrefix(s.name, "rabbitmq_global_messages_") {
		case "unroutable_dropped_total":
			count = &drops.Unroutable
		case "dead_lettered_expired_total":
			count = &drops.Expired
		case "dead_lettered_maxlen_total":
			count = &drops.LengthLimit
		case "dead_lettered_rejected_total":
			count = &drops.Rejected
		case "dead_lettered_delivery_limit_total":
			count = &drops.DeliveryLimit
		default:
			return
		}
		found = true
		if strategy := s.labels["dead_letter_strategy"]; strategy == "" || strategy == "disabled" {
			*count += int64(s.value)
		}
	})
	if err == nil && !found {
		err = errors.New("the node's metrics have no counts of dropped messages")
	}
	return drops, err
}
