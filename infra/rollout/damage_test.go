package rollout

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
)

func TestOnlyLastingDamageFailsADeployment(t *testing.T) {
	damage := func(kind plan.RefusalKind, queue string) ([]plan.Refusal, error) {
		return []plan.Refusal{{Kind: kind, Queues: []plan.QueueID{{VHost: "/", Name: queue}}}}, nil
	}
	// The replica starts 1,000 entries behind a leader that writes ten entries per second.
	behind := func(entriesPerSecond int64, nonVoter bool) func(time.Duration) ([]plan.Refusal, error) {
		return func(elapsed time.Duration) ([]plan.Refusal, error) {
			seconds := int64(elapsed.Seconds())
			found, err := damage(plan.ReplicaBehind, "orders")
			found[0].CatchUp = plan.CatchUp{
				Position: entriesPerSecond * seconds, Target: 1000 + 10*seconds, NonVoter: nonVoter,
			}
			return found, err
		}
	}
	for name, test := range map[string]struct {
		find    func(elapsed time.Duration) ([]plan.Refusal, error)
		wantErr string
	}{
		"a busy replica is always behind": {find: behind(1, false)},
		"a replica stands still":          {find: behind(0, false), wantErr: "not catching up"},
		"a replica is never promoted":     {find: behind(10, true), wantErr: "not become a voter"},
		"queues come and go": {find: func(elapsed time.Duration) ([]plan.Refusal, error) {
			return damage(plan.HalfDeleted, elapsed.String())
		}},
		"a replica recovers slowly": {find: func(elapsed time.Duration) ([]plan.Refusal, error) {
			if elapsed > 2*damageTimeout {
				return nil, nil
			}
			return damage(plan.QueueRecovering, "orders")
		}},
		"a listing fails once": {wantErr: "orders", find: func(elapsed time.Duration) ([]plan.Refusal, error) {
			if elapsed == damagePollInterval {
				return []plan.Refusal{{Kind: plan.QueuesUnknown}}, nil
			}
			return damage(plan.QueueLeaderless, "orders")
		}},
		"nothing is known": {wantErr: "could not be checked", find: func(time.Duration) ([]plan.Refusal, error) {
			return nil, errors.New("no response")
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			err := awaitNoDamage(t.Context(), func() ([]plan.Refusal, error) {
				return test.find(time.Since(start))
			})
			if test.wantErr == "" {
				assert.NoError(t, err, name)
			} else {
				assert.ErrorContains(t, err, test.wantErr, name)
			}
		})
	}
}
