package clients

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// The handler fails for ten minutes, on a queue that drops a message after more than 20 counted failures.
func TestFailuresAndTheDefaultLimit(t *testing.T) {
	const defaultLimit = 20
	refuse := func(code uint16, reason string) func(*fakeChannel) bool {
		return func(c *fakeChannel) bool {
			c.closeChannel(code, reason)
			return false
		}
	}
	hasExchange := refuse(406, "PRECONDITION_FAILED - inequivalent arg 'x-dead-letter-exchange' for queue 'q'")
	for name, c := range map[string]struct {
		version   string
		onDeclare func(*fakeChannel) bool
		option    ConsumerOption
		isKept    bool
	}{
		"4.3":                    {version: "4.3.6", isKept: true},
		"4.0":                    {version: "4.0.5", isKept: true},
		"4.0 with deduplication": {version: "4.0.5", option: WithDeduplication(10), isKept: true},
		"no permission":          {version: "4.0.5", onDeclare: refuse(403, "ACCESS_REFUSED"), isKept: true},
		"a dead-letter exchange": {version: "4.3.6", onDeclare: hasExchange},
		"the option":             {version: "4.3.6", option: WithLimitByQueue()},
		"a stated limit on 3.13": {version: "3.13.7"},
	} {
		t.Run(name, func(t *testing.T) {
			var outageEnd time.Time
			var failures atomic.Int64
			options := []ConsumerOption{WithProbe(0)}
			if c.option != nil {
				options = append(options, c.option)
			}
			_, stats := runConsumerFor(t, 11*time.Minute, func(b *fakeBroker) {
				outageEnd = time.Now().Add(10 * time.Minute)
				b.version, b.onDeclare = c.version, c.onDeclare
				b.afterSubscribe = func(ch *fakeChannel) { ch.deliver(1, "m") }
				b.onSettle = func(ch *fakeChannel, action string, tag uint64) {
					if action == "requeue" || action == "nack" && !strings.HasPrefix(c.version, "4.3") {
						failures.Add(1)
					}
					if action != "ack" && failures.Load() <= defaultLimit {
						ch.redeliver(tag+1, "m", int(failures.Load()))
					}
				}
			}, func(context.Context, Delivery) error {
				if time.Now().Before(outageEnd) {
					return errors.New("the database is down")
				}
				return nil
			}, options...)

			if !c.isKept {
				assert.EqualValues(t, defaultLimit+1, stats.Failed)
				assert.Zero(t, stats.Handled)
				return
			}
			assert.EqualValues(t, 1, stats.Handled)
			assert.EqualValues(t, maxCountedFailures, failures.Load())
			assert.InDelta(t, 90, stats.Failed, 35, "the message should be retried every 5 to 10 seconds")
		})
	}
}

func TestParseDifference(t *testing.T) {
	const prefix = "PRECONDITION_FAILED - inequivalent arg 'x-a' for queue 'it's' in vhost '/': received "
	for ending, want := range map[string]any{
		"none but current is the value 'drop-head' of type 'longstr'": "drop-head",
		"none but current is the value '1000' of type 'signedint'":    int64(1000),
		"none but current is the value 'true' of type 'bool'":         true,
		"none but current is the value '1.5' of type 'double'":        nil,
		"none but current is the value '10...":                        nil,
		"the value '1' of type 'long' but current is none":            nil,
	} {
		name, value := parseDifference(prefix + ending)
		assert.Equal(t, "x-a", name)
		assert.Equal(t, want, value, ending)
	}
}
