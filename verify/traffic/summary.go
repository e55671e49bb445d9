package traffic

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"warren/clients"
	"warren/verify/checker"
	"warren/verify/history"
)

// maxLatencies limits the memory use of a long run. With more messages than this, the percentiles are
// computed from a uniform random sample.
const maxLatencies = 1 << 20

// Summary is the result of Produce. Requested is the number of messages that were to be published. It is
// the sum of NotPublished and of the outcomes in ProducerStats: Confirmed, Returned, Nacked,
// ChannelExceptions and Unconfirmed.
type Summary struct {
	Requested int64 `json:"requested"`
	clients.ProducerStats
	// NotPublished is the number of messages that were never sent, because the run was interrupted or because
	// no broker accepted a connection in time. They count neither as accepted nor as unconfirmed.
	NotPublished int64 `json:"notPublished"`
	// Seconds is how long the run took.
	Seconds float64 `json:"durationSeconds"`
	// Latency summarizes the time from publishing to the confirm, in nanoseconds, for the confirmed messages.
	Latency checker.Latency `json:"confirmLatencyNanoseconds"`

	// latencies contains at most maxLatencies samples.
	latencies []time.Duration
	// slowest is the longest latency of all messages, including those that are not sampled.
	slowest time.Duration
	// unsent is the number of messages that the producer counts as unconfirmed, but has never sent.
	unsent   int64
	firstErr error // the error from the first message that failed
}

// Produce publishes count messages at the given rate, waits for their outcomes, and returns a summary. It
// calls message to build the nth message, counting from 1. It stops early if ctx is done. If count is 0, it
// runs until ctx is done. It returns an error only for a problem that would affect every further message.
func Produce(
	ctx context.Context, producer *clients.Producer, count int, perSecond float64,
	message func(n int) clients.Message,
) (summary *Summary, err error) {
	summary = &Summary{}
	start := time.Now()
	var mu sync.Mutex
	p := confirmingPublisher{producer: producer}
	for n := range atRate(ctx, perSecond) {
		err = p.publishAsync(ctx, message(n), func(c *clients.Confirmation) {
			mu.Lock()
			defer mu.Unlock()
			summary.add(c.Err(), c.Latency())
		})
		if err != nil || n == count {
			break
		}
	}
	p.pending.Wait() // bounded by the publish timeout of each message
	summary.finalize(count, producer.Stats())
	summary.Seconds = time.Since(start).Seconds()
	return summary, err
}

// add records the outcome of one message.
func (s *Summary) add(err error, latency time.Duration) {
	if err != nil {
		if s.firstErr == nil {
			s.firstErr = err
		}
		if errors.Is(err, clients.ErrUnconfirmed) && classifyOutcome(err) == history.Unsent {
			s.unsent++
		}
		return
	}
	s.Confirmed++
	s.slowest = max(s.slowest, latency)
	// Reservoir sampling: once the sample is full, a new latency replaces a random one, with a probability
	// that keeps the sample uniform.
	if len(s.latencies) < maxLatencies {
		s.latencies = append(s.latencies, latency)
	} else if i := rand.Int64N(s.Confirmed); i < maxLatencies {
		s.latencies[i] = latency
	}
}

// finalize computes the totals. requested is 0 if the number of messages was unlimited.
func (s *Summary) finalize(requested int, stats clients.ProducerStats) {
	s.ProducerStats = stats
	s.Requested = int64(requested)
	if requested == 0 {
		s.Requested = stats.Accepted
	}
	s.Accepted -= s.unsent
	s.Unconfirmed -= s.unsent
	s.NotPublished = s.Requested - s.Accepted
	s.Latency = checker.Percentiles(s.latencies)
	s.Latency.Max = s.slowest
}

// Err returns an error unless every message was confirmed.
func (s *Summary) Err() error {
	switch {
	case s.firstErr != nil:
		return fmt.Errorf("%d of %d messages were not confirmed; the first error was: %w", s.Requested-s.Confirmed,
			s.Requested, s.firstErr)
	case s.NotPublished > 0:
		return fmt.Errorf("interrupted: %d of %d messages were not published", s.NotPublished, s.Requested)
	default:
		return nil
	}
}
