package clients

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDedup(t *testing.T) {
	ctx := context.Background()
	// d remembers the IDs of the last two messages that were handled.
	d := newDedup(2)
	// handle simulates a successful delivery, and reports whether the handler would have been called.
	handle := func(id string) bool {
		isNew, err := d.begin(ctx, id)
		require.NoError(t, err)
		if isNew {
			d.end(id, true)
		}
		return isNew
	}
	require.True(t, handle("a"))
	require.False(t, handle("a"))
	require.True(t, handle("b"))
	require.True(t, handle("c"), "c is new, so it must be handled")
	require.False(t, handle("b"))
	require.True(t, handle("a"), "a must have been evicted")

	isNew, err := d.begin(ctx, "failing")
	require.NoError(t, err)
	require.True(t, isNew)
	d.end("failing", false)
	require.True(t, handle("failing"), "a failed message must be handled again")
}

// If a duplicate arrives while the original message is still being handled, the duplicate waits for the
// result. The duplicate is skipped only if the original's handler succeeds.
func TestDedupWaitsForTheFirst(t *testing.T) {
	for _, succeeds := range []bool{true, false} {
		d := newDedup(10)
		_, err := d.begin(context.Background(), "m")
		require.NoError(t, err)
		duplicateHandled := make(chan bool)
		go func() {
			isNew, _ := d.begin(context.Background(), "m")
			duplicateHandled <- isNew
		}()
		select {
		case <-duplicateHandled:
			t.Fatal("begin did not wait for the first handler")
		case <-time.After(20 * time.Millisecond):
		}
		d.end("m", succeeds)
		require.Equal(t, !succeeds, <-duplicateHandled)
	}
	d := newDedup(10)
	_, err := d.begin(context.Background(), "m")
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_, err = d.begin(ctx, "m")
	require.ErrorIs(t, err, context.Canceled)
}

// After a reconnect, a stream consumer resumes at the oldest message that it has not handled.
func TestStreamResumeOffset(t *testing.T) {
	o := newStreamOffsets()
	require.Nil(t, o.resumeOffset(), "the first subscription must use the configured offset")
	// The offsets 10 to 14 are delivered, but only 10 and 12 are handled.
	for offset := range int64(5) {
		o.begin(10 + offset)
	}
	o.end(10)
	o.end(12)
	require.EqualValues(t, 11, o.resumeOffset(), "the consumer must resume at 11, the oldest unhandled offset")
	// The new subscription delivers everything from 11 again. Once 11 is handled, the consumer must resume at
	// 12, even though 12 was already handled during the first subscription.
	o.begin(11)
	o.end(11)
	require.EqualValues(t, 12, o.resumeOffset())
}

// A consumer that starts before its stream has been declared must still use the configured offset.
func TestStreamDoesNotStartOverBeforeItsFirstSubscription(t *testing.T) {
	o := newStreamOffsets()
	o.startOver()
	require.Nil(t, o.resumeOffset())
}

// A partitioned node also reports that a stream does not exist if the stream is newer than the partition.
// Starting over must not give the consumer the messages from before the time at which it was told to start.
func TestStreamDoesNotStartOverBeforeItsStartTime(t *testing.T) {
	start := time.Unix(1_800_000_000, 0)
	// Each key is a configured start offset, and each value is the offset at which the consumer must start over.
	for from, want := range map[any]any{
		"next": start.Add(-maxClockSkew), start: start, "first": "first", int64(7): "first",
	} {
		o := newStreamOffsets()
		o.recordStart(from, start)
		o.begin(100)
		o.startOver()
		require.Equal(t, want, o.resumeOffset(), "%v", from)
	}
}

// Until it has received a message, a stream consumer resumes where its first subscription started. Relative
// offsets, such as "next" and "90s", must therefore be converted to a fixed time.
func TestStreamKeepsItsFirstStartOffset(t *testing.T) {
	start := time.Unix(1_800_000_000, 0)
	beforeStart := func(d time.Duration) time.Time { return start.Add(-maxClockSkew - d) }
	// Each key is a configured start offset, and each value is the offset at which the consumer must resume.
	// An age that is too large to convert becomes "first".
	for from, want := range map[any]any{
		"next": beforeStart(0), "last": beforeStart(0), "90s": beforeStart(90 * time.Second),
		"2D":    beforeStart(48 * time.Hour),
		"first": "first", int64(7): int64(7), start: start, "1000Y": "first", "99999999999999999999s": "first",
	} {
		o := newStreamOffsets()
		o.recordStart(from, start)
		// A second subscription, an hour later, must not move the start.
		o.recordStart(from, start.Add(time.Hour))
		require.Equal(t, want, o.resumeOffset(), "%v", from)
	}
}
