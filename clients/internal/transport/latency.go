package transport

import (
	"sync/atomic"
	"time"
)

const (
	// LatencyFactor is how many times longer than the previous response the next response may take.
	LatencyFactor = 4
	// LatencyLifetime is how long a response time counts as recent, as a multiple of that response time.
	LatencyLifetime = 10
)

// Latency remembers how long the broker's latest response took. The zero value is ready to use. It is safe
// for concurrent use.
type Latency struct {
	last       atomic.Int64
	recordedAt Timestamp
}

// Record stores a response time, which replaces the previous response time.
func (l *Latency) Record(d time.Duration) {
	l.recordedAt.Touch()
	l.last.Store(int64(d))
}

// Last returns the latest response time, regardless of its age.
func (l *Latency) Last() time.Duration { return time.Duration(l.last.Load()) }

// Age returns the time since the latest response, or the maximum duration if there has been none.
func (l *Latency) Age() time.Duration { return l.recordedAt.Since() }

// Recent returns the latest response time, or 0 if it is old. A slow period that has ended therefore does
// not delay the detection of a failure.
func (l *Latency) Recent() time.Duration {
	last := l.Last()
	if l.Age() > LatencyLifetime*last {
		return 0
	}
	return last
}

// Extend returns timeout, or a longer timeout if the recent response time requires it.
func (l *Latency) Extend(timeout time.Duration) time.Duration {
	return max(timeout, LatencyFactor*l.Recent())
}
