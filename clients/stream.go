package clients

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strconv"
	"sync"
	"time"
)

// streamOffsetKey is both the consumer argument that sets the starting position in a stream, and the header
// that contains the offset of a message.
const streamOffsetKey = "x-stream-offset"

// streamIntervalPattern matches an interval in RabbitMQ's syntax, such as "1h".
var streamIntervalPattern = regexp.MustCompile(`^([0-9]+)([YMDhms])$`)

// intervalUnits maps each interval unit to its length in seconds.
var intervalUnits = map[string]int64{
	"Y": 365 * 24 * 3600, "M": 30 * 24 * 3600, "D": 24 * 3600, "h": 3600, "m": 60, "s": 1,
}

// maxClockSkew is how far the consumer's clock can be ahead of the broker's clock without messages being
// skipped.
const maxClockSkew = 2 * time.Second

// checkOffset returns an error for a stream offset that RabbitMQ would always reject.
func checkOffset(offset any) error {
	valid := false
	switch offset := offset.(type) {
	case string:
		valid = offset == "first" || offset == "last" || offset == "next" ||
			streamIntervalPattern.MatchString(offset)
	case time.Time:
		valid = true
	default:
		v := reflect.ValueOf(offset)
		valid = v.CanInt() && v.Int() >= 0 || v.CanUint()
	}
	if !valid {
		return fmt.Errorf(`stream offset is %v (%T), must be "first", "last", "next", a non-negative integer, `+
			`a time.Time, or an interval such as "1h" with the unit Y, M, D, h, m or s`, offset, offset)
	}
	return nil
}

// absoluteOffset converts a relative offset, such as "next" or "1h", into one that still refers to the same
// position later. now is the time that the offset is relative to. The conversion is needed because, for
// example, reusing "next" after a reconnect would skip the messages that were published in between.
func absoluteOffset(offset any, now time.Time) any {
	text, _ := offset.(string)
	interval := streamIntervalPattern.FindStringSubmatch(text)
	now = now.Add(-maxClockSkew)
	switch {
	case text == "next" || text == "last":
		return now
	case interval != nil:
		n, err := strconv.ParseInt(interval[1], 10, 64)
		unit := intervalUnits[interval[2]]
		if err != nil || n > now.Unix()/unit {
			return "first"
		}
		return time.Unix(now.Unix()-n*unit, 0)
	default:
		return offset
	}
}

// streamOffsets tracks the position at which a consumer must resume reading a stream.
type streamOffsets struct {
	mu         sync.Mutex
	start      any                // where to resume if no message was received; nil until the first subscription
	inProgress map[int64]struct{} // the offsets of the messages that are being handled
	nextOffset int64              // the highest offset seen, plus 1
	received   bool               // whether any message has been received
}

func newStreamOffsets() *streamOffsets { return &streamOffsets{inProgress: make(map[int64]struct{})} }

// recordStart records the starting offset and time of the first subscription. Later calls have no effect.
func (o *streamOffsets) recordStart(from any, startedAt time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.start == nil {
		o.start = absoluteOffset(from, startedAt)
	}
}

// startOver forgets all offsets, unless there has been no subscription yet. It is called when a node reports
// that the stream does not exist. A new stream with the same name reuses the offsets, so resuming at the old
// offset would skip its first messages.
//
// A start time is kept, because it also applies to a new stream. It limits what is read again if the stream
// does exist, and the node has only missed its declaration because of a partition.
func (o *streamOffsets) startOver() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.start == nil {
		return
	}
	if _, isTime := o.start.(time.Time); !isTime {
		o.start = "first"
	}
	o.received = false
	o.nextOffset = 0
	clear(o.inProgress)
}

// begin records that a message is about to be handled.
func (o *streamOffsets) begin(offset int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.inProgress[offset] = struct{}{}
	o.received = true
	o.nextOffset = max(o.nextOffset, offset+1)
}

// end records that a message has been handled.
func (o *streamOffsets) end(offset int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.inProgress, offset)
}

// resumeOffset returns the offset at which the next subscription should start. This is the oldest message
// that has not been handled, so messages that are still being handled will be delivered again. If no
// message has been received, it is the start of the first subscription, or nil if there has been no
// subscription.
func (o *streamOffsets) resumeOffset() any {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.received {
		return o.start
	}
	from := o.nextOffset
	for offset := range o.inProgress {
		from = min(from, offset)
	}
	clear(o.inProgress)
	o.nextOffset = from
	return from
}

// streamCountInterval is how long a stream consumer must be idle before it queries the stream's message
// count. The stream's leader updates the count every five seconds.
const streamCountInterval = 10 * time.Second

// maxStreamDoublings limits the backoff of streamCountInterval, which doubles each time that resubscribing
// yields no messages. The longest interval is therefore about a week. The interval has to grow because a
// consumer can have a stream filter. A node may then read for a long time before a message matches, and it
// starts over whenever the consumer resubscribes.
const maxStreamDoublings = 16

var errStalled = errors.New("the stream has new messages, but none are being delivered")

// watchStream ends the subscription if the stream grows but delivers nothing, so that the consumer
// resubscribes. It returns when the subscription has ended or Run shuts down.
//
// RabbitMQ reads from a stream when the local replica signals that there is new data. If that replica is
// replaced while the node is frozen or partitioned, the consumer is not attached to the new replica and
// receives no more messages (observed on 4.3.6). A passive declaration reveals the stream's message count.
func (c *Consumer) watchStream(sub *subscription) {
	const unknownCount = -1
	previousCount := unknownCount // the message count at the previous check
	for {
		delivered := sub.delivered.Load()
		select {
		case <-sub.Done():
			return
		case <-sub.run.ctx.Done():
			return
		case <-time.After(streamCountInterval << min(c.streamStalls.Load(), maxStreamDoublings)):
		}
		if sub.delivered.Load() > 0 {
			c.streamStalls.Store(0)
		}
		if sub.delivered.Load() != delivered || sub.unsettled.Load() > 0 || sub.Conn.IsBlocked() {
			previousCount = unknownCount
			continue
		}
		q, err := sub.inspect()
		switch {
		case err != nil:
			sub.Fail(err)
		case q.Messages == 0 && (previousCount > 0 || delivered > 0):
			// There is no leader, or a new leader has not counted the messages yet.
		case previousCount != unknownCount && q.Messages > previousCount && sub.delivered.Load() == delivered:
			c.streamStalls.Add(1)
			sub.Fail(errStalled)
		default:
			previousCount = q.Messages
		}
	}
}
