package clients

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strconv"
	"sync"
	"time"

	"warren/clients/internal/transport"
)

// streamOffsetKey is the argument that says where in a stream to begin, and the header that says where a
// message is.
const streamOffsetKey = "x-stream-offset"

// streamInterval is an interval as RabbitMQ reads it.
var streamInterval = regexp.MustCompile(`^([0-9]+)([YMDhms])$`)

// intervalUnits are the units of intervals, in seconds.
var intervalUnits = map[string]int64{
	"Y": 365 * 24 * 3600, "M": 30 * 24 * 3600, "D": 24 * 3600, "h": 3600, "m": 60, "s": 1,
}

// maxClockSkew is how far the consumer's clock may be ahead of the broker's, so that nothing is missed.
const maxClockSkew = 2 * time.Second

// checkOffset finds offsets that RabbitMQ would refuse with every subscription.
func checkOffset(from any) error {
	known := false
	switch from := from.(type) {
	case string:
		known = from == "first" || from == "last" || from == "next" || streamInterval.MatchString(from)
	case time.Time:
		known = true
	default:
		v := reflect.ValueOf(from)
		known = v.CanInt() && v.Int() >= 0 || v.CanUint()
	}
	if !known {
		return fmt.Errorf(`stream offset is %v (%T), must be "first", "last", "next", an integer that is not `+
			`negative, a time.Time, or an interval such as "1h" in Y, M, D, h, m or s`, from, from)
	}
	return nil
}

// absoluteOffset is the place in a stream that an offset means at the given time, in a form that means the
// same later on. "next", for example, would pass over what is published until then.
func absoluteOffset(from any, at time.Time) any {
	text, _ := from.(string)
	interval := streamInterval.FindStringSubmatch(text)
	at = at.Add(-maxClockSkew)
	switch {
	case text == "next" || text == "last":
		return at
	case interval != nil:
		n, err := strconv.ParseInt(interval[1], 10, 64)
		unit := intervalUnits[interval[2]]
		if err != nil || n > at.Unix()/unit {
			return "first"
		}
		return time.Unix(at.Unix()-n*unit, 0)
	default:
		return from
	}
}

// streamOffsets knows from where on a stream has to be read again.
type streamOffsets struct {
	mu       sync.Mutex
	start    any                // where to begin as long as none was received; nil before a first subscription
	begun    map[int64]struct{} // being handled
	behind   int64              // the highest offset seen, plus 1
	received bool
}

func newStreamOffsets() *streamOffsets { return &streamOffsets{begun: make(map[int64]struct{})} }

// subscribed notes from where on a subscription that has begun at the given time reads.
func (o *streamOffsets) subscribed(from any, at time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.start == nil {
		o.start = absoluteOffset(from, at)
	}
}

// begin notes that a message is about to be handled.
func (o *streamOffsets) begin(offset int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.begun[offset] = struct{}{}
	o.received = true
	o.behind = max(o.behind, offset+1)
}

// end notes that it was dealt with.
func (o *streamOffsets) end(offset int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.begun, offset)
}

// next is where to go on: behind the last message before which all were dealt with, or where the first
// subscription began if none was received; nil if there was none. What is being handled is then going to be
// delivered again.
func (o *streamOffsets) next() any {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.received {
		return o.start
	}
	from := o.behind
	for offset := range o.begun {
		from = min(from, offset)
	}
	clear(o.begun)
	o.behind = from
	return from
}

// streamCountInterval is how long after its last message a stream is asked how many it has. The node that
// leads the stream counts them every five seconds.
const streamCountInterval = 10 * time.Second

// maxStreamDoublings is how often that time doubles at most while subscribing again brings nothing either,
// which makes a week. With a filter, a node may read for a long time until a message passes. It begins from
// the start when the consumer subscribes again.
const maxStreamDoublings = 16

var errStalled = errors.New("the stream has new messages, and brings none")

// watchStream subscribes to a stream again that has grown and brings nothing, and leaves a node that can't
// reach the stream's leader.
//
// RabbitMQ reads a stream for a consumer when the replica on the node says that there is more. While the node
// is frozen or cut off from the others, that replica may be replaced, and the consumer is not told of the new
// one: it hears nothing any more (seen on 4.3.6). A stream can't be asked by basic.get. But a passive
// declaration asks its leader for the number of messages.
func (c *Consumer) watchStream(ctx context.Context, sub *subscription) {
	const unknown = -1
	idle := streamCountInterval << min(c.stalls.Load(), maxStreamDoublings)
	last, before, pause := sub.touched.Load(), unknown, idle
	unreachable := 0 // how often in a row
	for {
		select {
		case <-ctx.Done():
			return
		case <-sub.Done():
			return
		case <-time.After(max(sub.idleIn(idle), pause)):
		}
		pause = time.Second
		if touched := sub.touched.Load(); touched != last {
			last, before, idle = touched, unknown, streamCountInterval
			c.stalls.Store(0)
		}
		if sub.idleIn(idle) > 0 || sub.Conn.IsBlocked() || sub.Conn.IsFull() {
			continue
		}
		messages, err := c.countMessages(ctx, sub)
		if c.excused(ctx, sub, err) {
			continue
		}
		if err != nil {
			c.probeFailed(sub, err)
			return
		}
		c.probeTimeouts.Store(0)
		if ctx.Err() != nil || sub.Conn.IsBlocked() {
			continue
		}
		if before != unknown && messages > before && sub.touched.Load() == last {
			c.stalls.Add(1)
			sub.Fail(errStalled)
			return
		}
		pause = idle
		// A new leader has not counted yet, or there is none.
		if messages == 0 && (before > 0 || sub.served.Load()) {
			if unreachable++; unreachable == 2 {
				sub.ReportSilence(errNoLeader, streamCountInterval)
				return
			}
			continue
		}
		before, unreachable = messages, 0
	}
}

// countMessages asks how many messages the stream has, over a channel of its own. It is 0 if the node can't
// reach the stream's leader.
func (c *Consumer) countMessages(ctx context.Context, sub *subscription) (int, error) {
	timeout := c.beginProbe()
	ctx, cancel := transport.WithTimeout(ctx, timeout)
	defer cancel()
	ch, err := sub.Conn.Open(ctx, timeout)
	if err != nil {
		return 0, err
	}
	defer func() { _ = ch.Close(ctx) }()
	q, err := c.declarePassive(ctx, ch, "count the messages of")
	return q.Messages, err
}
