package reconcile

import (
	"context"
	"encoding/base64"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/internal/rabbitmq/erlang"
)

// fixedActor is an actor whose actions all return the same error.
type fixedActor struct {
	Actor
	err error
}

func (a fixedActor) Do(context.Context, plan.Action, plan.State) error { return a.err }

func TestOnlyCompletedRestartsJustifyARebuild(t *testing.T) {
	const node = "rabbit@rabbit1"
	for _, callErr := range []error{nil, errors.New("timeout")} {
		replicas := []plan.Replica{{Node: node, Online: plan.Known(false)}}
		state := plan.State{
			Nodes:  []plan.Node{{Name: node}},
			Queues: []plan.Queue{{Type: plan.Quorum, Group: plan.Group{Replicas: replicas}}},
		}
		history := newRestartHistory(nil, fixedActor{err: callErr})
		for range restartsBeforeRebuild {
			assert.False(t, replicas[0].RestartFailed)
			err := history.Do(t.Context(), plan.Action{Verb: plan.RestartProcesses, Node: node}, state)
			assert.Equal(t, callErr, err)
			assert.True(t, history.annotate(time.Now(), state).Nodes[0].RestartSettling)
		}
		assert.Equal(t, callErr == nil, replicas[0].RestartFailed)
		assert.False(t, history.annotate(time.Now().Add(restartSettleTime), state).Nodes[0].RestartSettling)
	}
}

func TestAQueueOverItsLimitFailsAJobOrIsNamed(t *testing.T) {
	evaluator := func(string) erlang.Evaluator {
		return func(context.Context, string) (string, error) {
			const answer = `{"result": {"losses": [{"name": "full", "cause": "over_limit", "messages": 1}]}}`
			return "warren-answer:" + base64.StdEncoding.EncodeToString([]byte(answer)), nil
		}
	}
	state := plan.State{Nodes: []plan.Node{
		{Name: "rabbit@rabbit1", QueuesStopped: true, StoppedServices: []string{"a virtual host"}},
	}}
	for _, test := range []struct {
		verb                 plan.Verb
		acceptLoss, wantFail bool
	}{
		{verb: plan.RestartNode, wantFail: true},
		{verb: plan.RestartNode, acceptLoss: true},
		{verb: plan.RestartProcesses},
	} {
		var log strings.Builder
		ctx, fail := context.WithCancelCause(t.Context())
		logger := slog.New(slog.NewTextHandler(&log, nil))
		guard := lossGuard{fixedActor{}, evaluator, test.acceptLoss, logger, fail}

		err := guard.Do(ctx, plan.Action{Verb: test.verb, Node: "rabbit@rabbit1"}, state)

		if test.wantFail {
			require.Error(t, err)
			assert.ErrorContains(t, context.Cause(ctx), `"full"`)
		} else {
			require.NoError(t, err)
			assert.Contains(t, log.String(), "full", "the log must name the queue")
		}
	}
}
