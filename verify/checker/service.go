package checker

import (
	"fmt"
	"time"

	"warren/verify/history"
)

// CheckServiceSince returns nil if every path has had both a confirm and a delivery since the given moment.
// Only messages that were published after that moment count, because the confirms and deliveries of earlier
// messages may already have been in transit. With a single active consumer, a delivery on any path is enough.
func CheckServiceSince(h history.History, since time.Duration) error {
	isRecent, confirmed, delivered := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, p := range h.Publishes {
		if p.At >= since {
			isRecent[p.ID] = true
			confirmed[p.Path] = confirmed[p.Path] || p.Outcome == history.Confirmed
		}
	}
	for _, d := range h.Deliveries {
		if isRecent[d.ID] {
			delivered[d.Path] = true
		}
	}
	guarantee, _ := GuaranteeOf(h.Workload) // Check reports an unknown workload.
	activeConsumerReceived := guarantee.SingleActiveConsumer && len(delivered) > 0
	for _, path := range h.Paths {
		switch {
		case !confirmed[path]:
			return fmt.Errorf("nothing is confirmed through %s", pathName(path))
		case !delivered[path] && !activeConsumerReceived:
			return fmt.Errorf("nothing is delivered through %s", pathName(path))
		}
	}
	return nil
}
