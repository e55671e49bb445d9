package checker

import "warren/verify/history"

// countPublishes counts the publish attempts by outcome.
func countPublishes(result *Result, h history.History) {
	result.Attempted = len(h.Publishes)
	for _, p := range h.Publishes {
		switch p.Outcome {
		case history.Confirmed:
			result.Confirmed++
		case history.Nacked:
			result.Nacked++
		case history.Returned:
			result.Returned++
		case history.Unsent:
			result.Unsent++
		default:
			result.Unknown++
		}
	}
}

// receipt identifies the delivery of a message to a consumer, in order to detect duplicates. consumer is
// set only if every consumer should get each message (Guarantee.FanOut). Otherwise a second delivery to any
// consumer is a duplicate.
type receipt struct{ id, consumer string }

// countDeliveries compares the deliveries with the publishes, and fills in the lost, unexpected,
// duplicated, recovered and reordered messages. A recovered message is one that was delivered although it
// was not confirmed.
func countDeliveries(result *Result, h history.History, g Guarantee) {
	result.Deliveries = len(h.Deliveries)
	publishIndex := make(map[string]int, len(h.Publishes)) // the index of each message in h.Publishes
	for i, p := range h.Publishes {
		publishIndex[p.ID] = i
	}

	type flow struct{ producer, consumer string }
	// newestIndex contains, for each pair of a producer and a consumer, the highest publish index delivered so
	// far.
	newestIndex := map[flow]int{}
	deliveryCounts := make(map[receipt]int, len(h.Publishes))
	for _, d := range h.Deliveries {
		if d.Unfinished {
			continue
		}
		r := receipt{id: d.ID}
		if g.FanOut {
			r.consumer = d.Consumer
		}
		deliveryCounts[r]++
		if deliveryCounts[r] == 2 {
			result.Duplicated.add(d.ID)
		}
		if deliveryCounts[r] > 1 {
			continue
		}

		i, attempted := publishIndex[d.ID]
		if !attempted {
			result.Unexpected.add(d.ID)
			continue
		}
		key := flow{h.Publishes[i].Producer, d.Consumer}
		if g.SingleActiveConsumer { // The order must also hold when another consumer takes over.
			key.consumer = ""
		}
		if last, seen := newestIndex[key]; seen && i < last {
			if !d.Redelivered {
				result.Reordered.add(d.ID)
			}
			continue
		}
		newestIndex[key] = i
	}

	received := finishedMessages(h)
	result.Delivered = len(received)

	for _, p := range h.Publishes {
		delivered := received[p.ID]
		confirmed := p.Outcome == history.Confirmed
		switch {
		case confirmed && !delivered && h.Drained:
			result.Lost.add(p.ID)
		case p.Outcome == history.Unsent && delivered:
			result.Unexpected.add(p.ID)
		case !confirmed && delivered:
			result.Recovered.add(p.ID)
		}
	}
}
