package scenario

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/verify/checker"
	"warren/verify/fault"
)

// agentEnv is a fakeEnv with an agent that makes one repair. It refuses new clients until repairedAt, or
// until the test heals the fault.
type agentEnv struct {
	fakeEnv
	injection  fakeInjection
	repairedAt time.Time
	boot       time.Duration
	off        bool
	countErr   error
}

func (r *agentEnv) autoRepair() bool { return !r.off }

func (r *agentEnv) countRepairs(context.Context) (fault.Repairs, error) {
	r.recordCall("count")
	return fault.Repairs{"vm-frozen on rabbit1": r.callCount("count")}, r.countErr
}

func (*agentEnv) obstacles(context.Context) []string { return []string{"no budget"} }

func (r *agentEnv) checkConnections(context.Context) error {
	if r.injection.healCount == 0 && time.Now().Before(r.repairedAt) {
		return errors.New("refused")
	}
	return nil
}

var _ repairingEnv = (*agentEnv)(nil)

func (r *agentEnv) watchBoots(context.Context) (func() time.Duration, error) {
	return func() time.Duration { return r.boot }, nil
}

func TestRepairsAreChecked(t *testing.T) {
	for _, test := range []struct {
		name                             string
		takes                            time.Duration
		plusBoot, off, require, unwanted bool
		healthErr                        error
		want                             string
	}{
		{name: "in time", takes: time.Second},
		{name: "too late", takes: 3 * time.Second, want: "refused; no budget"},
		{name: "in time with a boot", takes: 3 * time.Second, plusBoot: true},
		{name: "too late with a boot", takes: 5 * time.Second, plusBoot: true, want: "service was not back"},
		{name: "incomplete", healthErr: errors.New("offline"), want: "did not repair damage completely"},
		{name: "turned off", takes: time.Hour, off: true},
		{name: "turned off but required", takes: time.Hour, off: true, require: true, want: "was not back"},
		{name: "unwanted", unwanted: true, want: "the agents repaired vm-frozen on rabbit1 (1)"},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				env := &agentEnv{repairedAt: time.Now().Add(test.takes), boot: 2 * time.Second, off: test.off}
				env.healthErr = test.healthErr
				f := fakeFault("damage", &env.injection, nil)
				f.Expect = checker.Expectation{RepairedWithin: 2 * time.Second, PlusBoot: test.plusBoot}
				f.NoRepairs = test.unwanted
				runner := fastRunner(env)
				runner.RequireRepairs = test.require

				result, _ := runner.Run(t.Context(), Single(f, shortHold))
				if test.want == "" {
					assert.Empty(t, result.Failures())
				} else {
					assert.Contains(t, strings.Join(result.Failures(), "\n"), test.want)
				}
				assert.Equal(t, 1, result.Repairs)
				assert.Equal(t, 1, env.injection.healCount, "the damage is cleaned up after every verdict")
			})
		})
	}
}

func TestUnknownRepairCountFailsIfRepairsAreForbidden(t *testing.T) {
	for _, forbidden := range []bool{false, true} {
		env := &agentEnv{countErr: errors.New("the agent does not respond")}
		f := fakeFault("any", &env.injection, nil)
		f.NoRepairs = forbidden
		result, _ := fastRunner(env).Run(t.Context(), Single(f, shortHold))
		assert.True(t, result.RepairsUnknown)
		assert.Equal(t, forbidden, result.Error != "", result.Error)
	}
}
