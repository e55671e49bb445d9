package messages

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/topology"
)

func TestPositions(t *testing.T) {
	var p positions
	for _, position := range []int{0, 1, 2, 7, 5, 3, 1, 6} {
		p = p.with(position)
	}
	assert.Equal(t, 7, p.count())
	for position := range 10 {
		assert.Equal(t, position != 4 && position < 8, p.contains(position), position)
	}
}

func TestAddedMessagesAreOnlyLostIfNothingAccountsForThem(t *testing.T) {
	const at = 1000
	added := addition{Added: 100, Incarnation: 1, ConsumedBefore: 50, Permanent: true}
	old, recent := []Message{{Arrived: time.UnixMilli(at)}}, []Message{{Arrived: time.UnixMilli(at + 1)}}
	for name, test := range map[string]struct {
		queue   Queue
		head    []Message
		history queueHistory
		lost    bool
	}{
		"still there":             {Queue{Ready: 100}, old, queueHistory{Incarnation: 1}, false},
		"partly there, restarted": {Queue{Ready: 10}, old, queueHistory{Incarnation: 2}, false},
		"consumed": {
			Queue{Unacknowledged: 10}, nil, queueHistory{Incarnation: 1, Consumed: 140}, false,
		},
		"hidden by a consumer": {Queue{Ready: 100}, nil, queueHistory{Incarnation: 1}, false},
		"purged":               {Queue{}, nil, queueHistory{Incarnation: 1, Consumed: 140}, true},
		"purged and refilled":  {Queue{Ready: 500}, recent, queueHistory{Incarnation: 1}, true},
		"deleted after use":    {Queue{}, nil, queueHistory{Incarnation: 2, Consumed: 900}, true},
		"same stream":          {Queue{Type: topology.StreamQueue}, nil, queueHistory{Incarnation: 1}, false},
		"new stream":           {Queue{Type: topology.StreamQueue}, nil, queueHistory{Incarnation: 2}, true},
	} {
		assert.Equal(t, test.lost, added.isLost(at, test.queue, test.head, test.history), name)
	}

	expiring := addition{Added: 100, Incarnation: 1, LongestTTL: 500}
	assert.True(t, expiring.isLost(at, Queue{}, nil, queueHistory{Incarnation: 1, Now: at + 400}))
	assert.False(t, expiring.isLost(at, Queue{}, nil, queueHistory{Incarnation: 1, Now: at + 600}))
}
