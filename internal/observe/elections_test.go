package observe

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/internal/rabbitmq"
)

var streamName = rabbitmq.QueueName{VHost: "/", Name: "q"}

// stopped is a cluster whose third node was just killed, which led a stream: its replicas have stopped, and
// are about to start again.
func stopped() *world {
	w := three()
	w.stop(r3)
	stream := quorum()
	stream.Type = "stream"
	w.queues = []rabbitmq.Queue{stream}
	w.streams = map[rabbitmq.QueueName][]rabbitmq.StreamReplica{streamName: {{Node: r1}, {Node: r2},
		{Node: r3, Leads: true}}}
	return w
}

func start(w *world) {
	w.streams[streamName] = []rabbitmq.StreamReplica{{Node: r1, Runs: true, Leads: true}, {Node: r2, Runs: true},
		{Node: r3}}
}

func TestAQueueElectsForAWhileOnly(t *testing.T) {
	w := stopped()
	o := w.observer()
	assert.True(t, oneQueue(t, o).Electing)
	w.now = w.now.Add(electionTimeout)
	assert.False(t, oneQueue(t, o).Electing)

	t.Log("while other elections end, it may be the next")
	other := w.queues[0]
	other.Name = "other"
	w.queues = append(w.queues, other)
	o.Observe(t.Context())
	start(w)
	v := o.Observe(t.Context())
	assert.False(t, v.Queues[0].Electing, "it has a leader")
	assert.True(t, v.Queues[1].Electing)
}

func TestAQueueWithoutAMajorityElectsNobody(t *testing.T) {
	w := stopped()
	w.stop(r2)
	assert.False(t, oneQueue(t, w.observer()).Electing)

	t.Log("the replicas of a half-deleted queue do not run, and its nodes do")
	w = three()
	w.queues = []rabbitmq.Queue{quorum()}
	gone := []rabbitmq.Replica{member(r1, "noproc", "", -1, -1), member(r2, "noproc", "", -1, -1),
		member(r3, "noproc", "", -1, -1)}
	w.statuses = [][]rabbitmq.Replica{gone}
	assert.False(t, oneQueue(t, w.observer()).Electing)
	gone[0].State, gone[1].State = "candidate", "follower"
	assert.True(t, oneQueue(t, w.observer()).Electing)
}

func TestWhoLooksOnceWaitsForElections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := stopped()
		o := w.observer()
		o.now = time.Now
		time.AfterFunc(3*time.Second, func() { start(w) })
		began := time.Now()
		view := o.ObserveAfterElections(t.Context())
		assert.EqualValues(t, r1, view.Queues[0].Leader)
		assert.Equal(t, 3*time.Second, time.Since(began).Truncate(time.Second))

		t.Log("and not for ever")
		w = stopped()
		o = w.observer()
		o.now = time.Now
		began = time.Now()
		assert.Empty(t, o.ObserveAfterElections(t.Context()).Queues[0].Leader)
		assert.Equal(t, electionTimeout, time.Since(began))
	})
}
