package live

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/topology"
)

const (
	oldPath    = "queues/%2F/old"
	newPath    = "queues/%2F/new"
	shovelPath = "parameters/shovel/%2F/warren-move-old"
)

// movingBroker has a queue with a binding and three messages, and changes as it is told to. The shovel has
// moved all messages as soon as it is there.
func movingBroker() *broker {
	b := &broker{answers: map[string]string{
		oldPath: `{"type":"classic","state":"running","messages":3,"message_stats":{"deliver_get":7},
			"policy":"p"}`,
		oldPath + "/bindings": `[{"source":"","vhost":"/","destination":"old","routing_key":"old"},
			{"source":"e","vhost":"/","destination":"old","destination_type":"queue","routing_key":"k"}]`,
		"bindings/%2F/e/e/q/old": `[{"routing_key":"k","arguments":{},"properties_key":"k"}]`,
	}}
	b.before = func(_ *http.Request, change string) int {
		switch change {
		case "PUT " + newPath:
			b.answers[newPath] = `{"type":"quorum","state":"running","messages":0,"policy":null}`
			b.answers[newPath+"/bindings"] = "[]"
		case "DELETE bindings/%2F/e/e/q/old/k":
			b.answers[oldPath+"/bindings"] = "[]"
		case "PUT " + shovelPath:
			b.answers[shovelPath] = `{"value":{"dest-queue":"new"}}`
			b.answers[oldPath] = `{"type":"classic","state":"running","messages":0,"policy":"p"}`
		case "DELETE " + shovelPath:
			delete(b.answers, shovelPath)
		}
		return http.StatusNoContent
	}
	return b
}

// moverOn moves a queue of a broker without long waits: for it, each look is several seconds after the last.
func moverOn(t *testing.T, b *broker) *mover {
	t.Helper()
	none, now := &definitions.Application{}, time.Now()
	return &mover{
		move: toQuorum(t), run: &run{state: b.state(t, none), desired: none},
		series: topology.NewestSeries, report: func(string) {}, least: unknown,
		now: func() time.Time { now = now.Add(newQueueDelay + time.Second); return now },
	}
}

func TestAMoveBindsTheNewQueueBeforeItUnbindsTheOldOne(t *testing.T) {
	b := movingBroker()
	moved, err := moverOn(t, b).finish(t.Context(), time.Millisecond)
	require.NoError(t, err)
	assert.Equal(t, []string{
		"PUT " + newPath, "POST bindings/%2F/e/e/q/new", "DELETE bindings/%2F/e/e/q/old/k",
		"PUT " + shovelPath, "DELETE " + shovelPath,
	}, b.changes)
	assert.Len(t, moved.Changes, len(b.changes))
	assert.Equal(t, []string{"The policy p applies to old, and not to new. Change its pattern if it should.",
		"Programs that publish to old by its name must use new, and so must dead-letter routing keys.",
		"Move the consumers of old to new.", "If old has got messages by then, run the same command again.",
		"Then delete old in the management interface."}, moved.Left)
}

// The files may still have the old queue.
func TestFilesMustNotBindAMovedQueueAgain(t *testing.T) {
	left := toQuorum(t).afterwards(moveState{}, true)
	assert.Equal(t, []string{"Write new instead of old in the application's files, also in bindings. " +
		"Otherwise `warren up` binds the old queue again.",
		"Programs that publish to old by its name must use new, and so must dead-letter routing keys.",
		"Move the consumers of old to new.", "If old has got messages by then, run the same command again.",
		"Then run `warren up --prune`, which deletes old."}, left)
}

func TestAnInterruptedMoveSaysHowToGoOn(t *testing.T) {
	b := movingBroker()
	m := moverOn(t, b)
	ctx, cancel := context.WithCancel(t.Context())
	m.report = func(what string) {
		if what == "old is empty; waiting to see whether more messages arrive" {
			cancel()
		}
	}
	moved, err := m.finish(ctx, time.Millisecond)
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorContains(t, err, "Run the same command again")
	assert.Empty(t, moved.Left)
	assert.NotContains(t, b.changes, "DELETE "+shovelPath, "it goes on moving messages")

	_, err = moverOn(t, b).finish(t.Context(), time.Millisecond)
	require.NoError(t, err)
	assert.NotContains(t, b.answers, shovelPath)
}

func TestAMoveEndsWhenItsNewQueueVanishes(t *testing.T) {
	b := movingBroker()
	change := b.before
	b.before = func(r *http.Request, what string) int {
		if what == "PUT "+shovelPath {
			defer delete(b.answers, newPath)
		}
		return change(r, what)
	}
	_, err := moverOn(t, b).finish(t.Context(), time.Millisecond)
	require.ErrorContains(t, err, "new is gone")
	assert.NotContains(t, b.answers, shovelPath)

	b.answers[shovelPath] = `{"value":{"dest-queue":"new"}}`
	_, err = moverOn(t, b).finish(t.Context(), time.Millisecond)
	require.ErrorContains(t, err, "new is gone", "another run")
	assert.NotContains(t, b.answers, shovelPath)
}

// RabbitMQ 3.10 names the policies of a queue, and does not tell what they say.
func TestPoliciesOfTheNewQueueAreLookedUp(t *testing.T) {
	b := movingBroker()
	b.answers[newPath] = `{"type":"quorum","state":"running","operator_policy":"short"}`
	m := moverOn(t, b)
	m.run.state.Actual = parse(t, `
operator_policies: [{name: short, pattern: new, apply-to: queues, definition: {expires: 1000}}]`)
	_, err := m.finish(t.Context(), time.Millisecond)
	require.ErrorContains(t, err, "if nobody consumes from it for a while")
	assert.Empty(t, b.changes)
}

func TestAMoveEndsWhenItIsRefused(t *testing.T) {
	b := &broker{answers: map[string]string{oldPath: `{"type":"stream","state":"running"}`}}
	_, err := moverOn(t, b).finish(t.Context(), time.Millisecond)
	require.EqualError(t, err, "queue old in vhost / is not moved: it is a stream, and reading a stream does "+
		"not empty it. Send new messages to another stream, read this one to its end, and delete it")

	b = movingBroker()
	b.before, b.reason = func(*http.Request, string) int { return http.StatusBadRequest }, "no such argument"
	_, err = moverOn(t, b).finish(t.Context(), time.Millisecond)
	require.ErrorContains(t, err, "no such argument")
	assert.NotContains(t, err.Error(), "again")
	assert.Len(t, b.changes, 1)
}

func TestAMoveNeedsShovels(t *testing.T) {
	b := movingBroker()
	state := b.state(t, &definitions.Application{})
	_, err := state.Move(t.Context(), toQuorum(t), func(string) {})
	require.ErrorContains(t, err, "warren:plugins: [rabbitmq_shovel]")
	assert.Empty(t, b.changes)
}

func TestSuccessorsInheritArguments(t *testing.T) {
	state := (&broker{}).state(t, parse(t, `
queues:
  - name: old
    arguments: {x-max-priority: 5, x-max-length: 10, x-message-ttl: 9, x-expires: 9,
      x-overflow: reject-publish-dlx}`))
	queue, dropped, err := state.Successor(Move{VHost: "/", From: "old", To: "new"}, topology.QuorumQueue,
		map[string]string{"x-message-ttl": "", "x-max-length": "20", "x-dead-letter-exchange": "amq.fanout"})
	require.NoError(t, err)
	assert.Equal(t, []string{"x-expires", "x-max-priority"}, dropped)
	assert.Equal(t, parse(t, `
queues:
  - name: new
    arguments: {x-queue-type: quorum, x-max-length: 20, x-overflow: reject-publish,
      x-dead-letter-exchange: amq.fanout, x-delivery-limit: -1}`).Items[0].Properties, queue.Properties)
}

// TestWhatCannotChangeShowsTheWay has a queue of another type than the file says.
func TestWhatCannotChangeShowsTheWay(t *testing.T) {
	refusal := func(there string) string {
		const file = "vhosts: [{name: shop}]\nqueues: [{name: orders, vhost: shop, type: "
		plan := definitions.Diff(parse(t, file+"quorum}]"), parse(t, file+there+"}]"), nil, nil)
		return (&UnchangeableError{plan.Of(definitions.Refuse)[0], "prod"}).Error()
	}
	assert.Contains(t, refusal("classic"), "or call it orders-2 in the file, also in its bindings, and move "+
		"the messages before you declare again:\n    warren move-queue orders orders-2 --vhost shop --stack prod")
	assert.Contains(t, refusal("stream"), "declare a stream with another name")
	assert.NotContains(t, refusal("stream"), "move-queue")
}

func TestANewQueueWithoutATypeHasThatOfItsVirtualHost(t *testing.T) {
	m := moverOn(t, movingBroker())
	m.run.state.Actual = parse(t, "vhosts: [{name: /, default_queue_type: quorum}]")
	delete(m.move.New.Object("arguments"), topology.QueueTypeArgument)
	seen, err := m.observe(t.Context())
	require.NoError(t, err)
	assert.Equal(t, topology.QuorumQueue, seen.to.Type)
}
