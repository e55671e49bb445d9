package checker

import "warren/verify/history"

// countPublishes counts attempts by how they ended.
func countPublishes(v *Result, h history.History) {
	v.Attempted = len(h.Publishes)
	for _, p := range h.Publishes {
		switch p.Outcome {
		case history.Confirmed:
			v.Acknowledged++
		case history.Nacked:
			v.Nacked++
		case history.Returned:
			v.Returned++
		case history.Unsent:
			v.Unsent++
		default:
			v.Unknown++
		}
	}
}

// receipt is the receipt of a message, by the consumer if there is one for each, else by any.
type receipt struct{ id, consumer string }

// countDeliveries compares what was delivered with what was published.
func countDeliveries(v *Result, h history.History, g Guarantee) {
	v.Deliveries = len(h.Deliveries)
	sequence := make(map[string]int, len(h.Publishes)) // place among all publishes; in order for each producer
	for i, p := range h.Publishes {
		sequence[p.ID] = i
	}

	type stream struct{ producer, consumer string }
	newest := map[stream]int{}
	times := make(map[receipt]int, len(h.Publishes))
	for _, d := range h.Deliveries {
		if d.Unfinished {
			continue
		}
		r := receipt{id: d.ID}
		if g.Everyone {
			r.consumer = d.Consumer
		}
		times[r]++
		switch times[r] {
		case 1:
		case 2:
			v.Duplicated.add(d.ID)
			continue
		default:
			continue
		}
		i, attempted := sequence[d.ID]
		if !attempted {
			v.Unexpected.add(d.ID)
			continue
		}
		s := stream{h.Publishes[i].Producer, d.Consumer}
		if g.SingleActiveConsumer { // the next one goes on where the last one was
			s.consumer = ""
		}
		if last, seen := newest[s]; seen && i < last {
			if !d.Redelivered {
				v.Reordered.add(d.ID)
			}
			continue
		}
		newest[s] = i
	}
	received := finished(h)
	v.Delivered = len(received)

	for _, p := range h.Publishes {
		delivered := received[p.ID]
		switch confirmed := p.Outcome == history.Confirmed; {
		case confirmed && !delivered && h.Drained:
			v.Lost.add(p.ID)
		case p.Outcome == history.Unsent && delivered:
			v.Unexpected.add(p.ID)
		case !confirmed && delivered:
			v.Recovered.add(p.ID)
		}
	}
}
