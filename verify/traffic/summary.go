package traffic

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"warren/clients"
	"warren/verify/checker"
)

// maxLatencies bounds the memory of a long run: of more messages than that, the percentiles are those of an
// even sample.
const maxLatencies = 1 << 20

// Summary is the account of Produce. Asked is the sum of Confirmed, Returned, Nacked, ChannelExceptions,
// Unconfirmed and NotPublished.
type Summary struct {
	Asked int64 `json:"asked"`
	clients.ProducerStats
	// NotPublished counts messages that were never begun, because of an interrupt.
	NotPublished int64   `json:"notPublished"`
	Seconds      float64 `json:"seconds"`
	// Latency is the time from the call to publish to the confirm, in nanoseconds, of the confirmed messages.
	Latency checker.Latency `json:"confirmLatency"`

	latencies []time.Duration
	slowest   time.Duration
	failure   error // the first
}

// Produce publishes count messages at a rate, waits for their outcomes, and adds them up. It ends early with
// ctx, as it does if count is 0. The error is one that every further message would meet.
func Produce(
	ctx context.Context, producer *clients.Producer, count int, perSecond float64,
	message func(n int) clients.Message,
) (summary *Summary, err error) {
	summary, begun := &Summary{}, time.Now()
	var mu sync.Mutex
	p := confirmed{producer: producer}
	for n := range atRate(ctx, perSecond) {
		err = p.begin(ctx, message(n), func(c *clients.Confirmation) {
			mu.Lock()
			defer mu.Unlock()
			summary.add(c.Err(), c.Latency())
		})
		if err != nil || n == count {
			break
		}
	}
	p.pending.Wait() // each message has a deadline of its own
	summary.complete(count, producer.Stats())
	summary.Seconds = time.Since(begun).Seconds()
	return summary, err
}

// add takes note of one outcome.
func (s *Summary) add(err error, latency time.Duration) {
	if err != nil {
		if s.failure == nil {
			s.failure = err
		}
		return
	}
	s.Confirmed++
	s.slowest = max(s.slowest, latency)
	if len(s.latencies) < maxLatencies {
		s.latencies = append(s.latencies, latency)
	} else if i := rand.Int64N(s.Confirmed); i < maxLatencies {
		s.latencies[i] = latency
	}
}

// complete works out the sums. asked is 0 if no number was asked for.
func (s *Summary) complete(asked int, stats clients.ProducerStats) {
	s.ProducerStats = stats
	s.Asked = int64(asked)
	if asked == 0 {
		s.Asked = stats.Accepted
	}
	s.NotPublished = s.Asked - stats.Accepted
	s.Latency = checker.Percentiles(s.latencies)
	s.Latency.Max = s.slowest
}

// Err is an error unless every message was confirmed.
func (s *Summary) Err() error {
	switch {
	case s.failure != nil:
		return fmt.Errorf("%d of %d messages were not confirmed, the first because: %w", s.Asked-s.Confirmed,
			s.Asked, s.failure)
	case s.NotPublished > 0:
		return fmt.Errorf("interrupted: %d of %d messages were not published", s.NotPublished, s.Asked)
	default:
		return nil
	}
}
