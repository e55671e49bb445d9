package checker

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/verify/history"
)

func TestLimitsScaleWithMachineSpeed(t *testing.T) {
	// The limit is written for the reference machine, on which a node restarts in 15 s. It grows in proportion
	// to the restart time. Gap is the typical pause between confirms without a fault, and each millisecond of
	// Gap above 100 ms adds 4 ms to the limit. The result is at most ten times the base limit.
	const baseLimit = 5 * time.Second
	for name, test := range map[string]struct {
		speed history.Speed
		want  time.Duration
	}{
		"speed not measured":            {history.Speed{}, baseLimit},
		"the reference machine":         {history.Speed{Restart: 15 * time.Second, Gap: 90 * ms}, baseLimit},
		"a faster machine":              {history.Speed{Restart: 5 * time.Second, Gap: 20 * ms}, baseLimit},
		"half as fast":                  {history.Speed{Restart: 30 * time.Second}, 2 * baseLimit},
		"undisturbed traffic has gaps":  {history.Speed{Restart: 15 * time.Second, Gap: 600 * ms}, 7 * time.Second},
		"slower than the maximum scale": {history.Speed{Restart: time.Hour, Gap: time.Minute}, 10 * baseLimit},
	} {
		assert.Equal(t, test.want, ScaleLimit(baseLimit, test.speed), name)
	}
}

// A slow machine gets longer limits, but never unlimited time.
func TestOutageCanBeTooLongOnAnyMachine(t *testing.T) {
	// The key "" stands for all paths together, that is, all the ways in which clients connect.
	expectations := map[string]Expectation{"leader killed": {MaxOutage: map[string]time.Duration{"": 300 * ms}}}
	checkOutage := func(length time.Duration, speed history.Speed) []Kind {
		h := withOutage(withFault(healthyHistory(), "leader killed"), "",
			history.Span{From: 4 * time.Second, To: 4*time.Second + length})
		h.Speed = speed
		return kinds(Check(h, expectations))
	}
	// The 300 ms limit becomes 1.2 s on the slow machine, and the maximum of 3 s on the very slow one.
	slow := history.Speed{Restart: time.Minute}
	verySlow := history.Speed{Restart: time.Hour, Gap: time.Hour}
	assert.Equal(t, []Kind{OutageTooLong}, checkOutage(time.Second, history.Speed{}))
	assert.Empty(t, checkOutage(time.Second, slow))
	assert.Equal(t, []Kind{OutageTooLong}, checkOutage(4*time.Second, slow))
	assert.Equal(t, []Kind{OutageTooLong}, checkOutage(4*time.Second, verySlow))
	assert.Equal(t, 300*ms, expectations["leader killed"].MaxOutage[""],
		"the original expectation must not be modified")
}

// Even a client that never fails over resumes once the fault is healed. To expose such a client, the fault
// must last longer than the outage limit, which is extended on a slow machine.
func TestFaultsStayLongerOnSlowMachines(t *testing.T) {
	// This machine is three times slower than the reference machine, on which a restart takes 15 s.
	slow := history.Speed{Restart: 45 * time.Second}
	// ScaleHold scales a hold time, which is how long a fault stays in effect.
	e := Expectation{MaxOutage: map[string]time.Duration{"": 5 * time.Second}}
	assert.Equal(t, 6*time.Second, e.ScaleHold(6*time.Second, history.Speed{}))
	assert.Equal(t, 18*time.Second, e.ScaleHold(6*time.Second, slow))
	assert.Greater(t, e.ScaleHold(6*time.Second, slow), e.ScaledTo(slow).MaxOutage[""])
	assert.Equal(t, 6*time.Second, Expectation{}.ScaleHold(6*time.Second, slow),
		"the expectation has no time limits")
	assert.Equal(t, 10*time.Minute, e.ScaleHold(10*time.Minute, slow), "the fault already outlasts the limit")
	// Only the first 30 s of a hold time are scaled, so the result is three times 30 s.
	assert.Equal(t, 90*time.Second, e.ScaleHold(time.Minute, slow))

	// If no confirms are allowed during a fault, they are still tolerated for an initial grace period. That
	// period is scaled too.
	noConfirms := Expectation{NoConfirms: true}
	assert.Equal(t, 3*time.Second, noConfirms.ScaledTo(slow).grace())
	assert.Equal(t, 18*time.Second, noConfirms.ScaleHold(6*time.Second, slow))
}

// A busy machine causes gaps between confirms in most seconds of a run, whereas a fault causes gaps in only
// a few. TypicalGap must report the regular gap of 200 ms, and ignore the single outage from 5 s to 6.5 s.
func TestTypicalGap(t *testing.T) {
	h := history.History{Traffic: history.Span{To: 20 * time.Second}}
	for offset := time.Duration(0); offset < h.Traffic.To; offset += 200 * ms {
		if offset > 5*time.Second && offset < 6500*ms {
			continue
		}
		h.Publishes = append(h.Publishes, history.Publish{Done: offset, Outcome: history.Confirmed})
	}
	assert.Equal(t, 200*ms, TypicalGap(h))
}

// Slack is the time that is added to a limit because of the typical gap between confirms. A busy machine
// has long gaps and gets extra time, but an idle machine does not.
func TestSlack(t *testing.T) {
	assert.Zero(t, Slack(50*ms))
	// The slack is four times the amount by which the typical gap exceeds 100 ms.
	assert.Equal(t, 1600*ms, Slack(500*ms))
}
