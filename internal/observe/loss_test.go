package observe

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/internal/rabbitmq/erlang"
)

var work = plan.QueueID{VHost: "/", Name: "work"}

// answering returns an evaluator that calls next for each answer. A nil answer is an error.
func answering(next func() *answer) erlang.Evaluator {
	return func(context.Context, string) (string, error) {
		a := next()
		if a == nil {
			return "", errors.New("the node does not respond")
		}
		text, err := json.Marshal(map[string]any{"result": a})
		return "warren-answer:" + base64.StdEncoding.EncodeToString(text), err
	}
}

func TestARestartEitherWaitsWithAnOverrideOrNamesItsLoss(t *testing.T) {
	const count = `300 transient messages of "work"`
	exposed := &answer{DeadLetterTargets: []plan.QueueID{work}}
	backlog := &answer{Losses: plan.Losses{{QueueID: work, Cause: plan.Transient, Messages: 300}}}
	for name, test := range map[string]struct {
		restart                Restart
		answer                 *answer
		wantError, wantWarning string
	}{
		"nothing to lose":            {answer: &answer{}},
		"no stopped queue":           {restart: Restart{AlreadyStopped: true}, answer: &answer{}},
		"a backlog":                  {answer: backlog, wantError: count},
		"a failed node that answers": {restart: Restart{Unresponsive: true}, answer: backlog, wantError: count},
		"an accepted loss":           {restart: Restart{AcceptLoss: true}, answer: backlog, wantWarning: count},
		"a stopped queue":            {restart: Restart{AlreadyStopped: true}, answer: backlog, wantWarning: count},
		"a dead-letter target":       {answer: exposed, wantWarning: `"work"`},
		"no answer":                  {wantError: "has not answered"},
		"no answer, accepted":        {restart: Restart{AcceptLoss: true}, wantWarning: "could not be checked"},
		"no answer from a failed node": {
			restart: Restart{Unresponsive: true}, wantWarning: "could not be checked",
		},
	} {
		t.Run(name, func(t *testing.T) {
			var warning string
			test.restart.Evaluate = answering(func() *answer { return test.answer })
			test.restart.Warn = func(line string) { warning = line }

			err := test.restart.Check(t.Context())

			if test.wantError == "" {
				assert.NoError(t, err)
			} else {
				assert.ErrorContains(t, err, test.wantError)
				assert.ErrorContains(t, err, "--accept-loss")
			}
			assert.Equal(t, test.wantWarning == "", warning == "", warning)
			assert.Contains(t, warning, test.wantWarning)
		})
	}
}

// changing returns a restart that would discard the loss that at returns for the number of seconds since the
// call. A loss without messages is left out.
func changing(at func(seconds int) plan.Loss) Restart {
	began := time.Now()
	return Restart{Evaluate: answering(func() *answer {
		loss := at(int(time.Since(began).Seconds()))
		if loss.Messages <= 0 {
			return &answer{}
		}
		loss.QueueID = work
		return &answer{Losses: plan.Losses{loss}}
	})}
}

func TestAForecastRefusesUnlessWaitingHelps(t *testing.T) {
	for name, test := range map[string]struct {
		at      func(seconds int) plan.Loss
		refuses bool
		within  time.Duration
	}{
		"a backlog without consumers": {
			at:      func(int) plan.Loss { return plan.Loss{Cause: plan.Transient, Messages: 100} },
			refuses: true, within: 2 * unattendedTimeout,
		},
		"consumers that acknowledge nothing": {
			at: func(s int) plan.Loss {
				return plan.Loss{Cause: plan.Transient, Messages: 100 + s, Consumers: 1}
			},
			refuses: true, within: turnStallTimeout,
		},
		"a busy queue that is never empty": {
			at: func(s int) plan.Loss {
				return plan.Loss{Cause: plan.Transient, Messages: 5, Consumers: 1, Departed: int64(s)}
			},
			within: time.Second,
		},
		"a consumer that needs a minute for a job": {
			at: func(s int) plan.Loss {
				return plan.Loss{Cause: plan.Transient, Messages: 1, Consumers: 1, Departed: int64(s / 60)}
			},
			within: time.Minute,
		},
		"a standing backlog in a queue that is not durable": {
			at: func(s int) plan.Loss {
				return plan.Loss{Cause: plan.NotDurable, Messages: 900 + s%7, Consumers: 1, Departed: int64(s)}
			},
			refuses: true, within: turnStallTimeout,
		},
		"retries that become due": {
			at:     func(s int) plan.Loss { return plan.Loss{Cause: plan.Delayed, Messages: 30 - s, Expiring: true} },
			within: 30 * time.Second,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				err := changing(test.at).Forecast(t.Context())
				if test.refuses {
					assert.ErrorAs(t, err, new(LossError))
				} else {
					assert.NoError(t, err)
				}
				assert.LessOrEqual(t, time.Since(began), test.within)
			})
		})
	}
}

func TestARestartWaitsForAsLongAsItsLossShrinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := changing(func(s int) plan.Loss { return plan.Loss{Cause: plan.Transient, Messages: 10 - s/60} })
		var reports []string
		slow.Warn = func(line string) { reports = append(reports, line) }
		require.NoError(t, slow.Await(t.Context()))
		assert.Contains(t, reports[len(reports)-1], "1 transient message of")

		growing := changing(func(s int) plan.Loss { return plan.Loss{Cause: plan.NotDurable, Messages: 1 + s} })
		assert.ErrorAs(t, growing.Await(t.Context()), new(LossError))
	})
}

func TestANodeThatNeverAnswersEndsTheWaitWithTheRemedy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent := Restart{Evaluate: answering(func() *answer { return nil })}
		err := silent.Await(t.Context())
		require.ErrorContains(t, err, "--accept-loss")
		assert.NotContains(t, err.Error(), "its turn")
	})
}
