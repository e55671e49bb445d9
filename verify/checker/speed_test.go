package checker

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/verify/history"
)

func TestLimitsFollowFromTheMachine(t *testing.T) {
	const usual = 5 * time.Second
	for name, test := range map[string]struct {
		on   history.Speed
		want time.Duration
	}{
		"it was not measured":        {history.Speed{}, usual},
		"the reference":              {history.Speed{Restart: 15 * time.Second, Gap: 90 * ms}, usual},
		"a faster machine":           {history.Speed{Restart: 5 * time.Second, Gap: 20 * ms}, usual},
		"half as fast":               {history.Speed{Restart: 30 * time.Second}, 2 * usual},
		"traffic has gaps by itself": {history.Speed{Restart: 15 * time.Second, Gap: 600 * ms}, 7 * time.Second},
		"slower than can be judged":  {history.Speed{Restart: time.Hour, Gap: time.Minute}, 10 * usual},
	} {
		assert.Equal(t, test.want, Limit(usual, test.on), name)
	}
}

// A slow machine gets more time, and no machine all the time in the world.
func TestOutageCanBeTooLongOnAnyMachine(t *testing.T) {
	promises := map[string]Expectation{"leader killed": {MaxOutage: map[string]time.Duration{"": 300 * ms}}}
	outage := func(length time.Duration, on history.Speed) []Kind {
		h := silence(withFault(run(), "leader killed"), "",
			history.Span{From: 4 * time.Second, To: 4*time.Second + length})
		h.Speed = on
		return kinds(Check(h, promises))
	}
	slow, slower := history.Speed{Restart: time.Minute}, history.Speed{Restart: time.Hour, Gap: time.Hour}
	assert.Equal(t, []Kind{OutageTooLong}, outage(time.Second, history.Speed{}))
	assert.Empty(t, outage(time.Second, slow))
	assert.Equal(t, []Kind{OutageTooLong}, outage(4*time.Second, slow))
	assert.Equal(t, []Kind{OutageTooLong}, outage(4*time.Second, slower))
	assert.Equal(t, 300*ms, promises["leader killed"].MaxOutage[""], "the promise itself stays")
}

// Clients that never find another node are served again when the fault is healed. It must stay for longer
// than they may wait.
func TestFaultsStayLongerOnSlowMachines(t *testing.T) {
	slow := history.Speed{Restart: 45 * time.Second}
	e := Expectation{MaxOutage: map[string]time.Duration{"": 5 * time.Second}}
	assert.Equal(t, 6*time.Second, e.Hold(6*time.Second, history.Speed{}))
	assert.Equal(t, 18*time.Second, e.Hold(6*time.Second, slow))
	assert.Greater(t, e.Hold(6*time.Second, slow), e.On(slow).MaxOutage[""])
	assert.Equal(t, 6*time.Second, Expectation{}.Hold(6*time.Second, slow), "it promises nothing about time")
	assert.Equal(t, 10*time.Minute, e.Hold(10*time.Minute, slow), "that outlasts the limit anyway")
	assert.Equal(t, 90*time.Second, e.Hold(time.Minute, slow))

	cease := Expectation{NoConfirms: true}
	assert.Equal(t, 3*time.Second, cease.On(slow).grace())
	assert.Equal(t, 18*time.Second, cease.Hold(6*time.Second, slow))
}

// Gaps of the machine's own are in most seconds, what is done to a cluster in few.
func TestUsualGap(t *testing.T) {
	h := history.History{Traffic: history.Span{To: 20 * time.Second}}
	for at := time.Duration(0); at < h.Traffic.To; at += 200 * ms {
		if at > 5*time.Second && at < 6500*ms {
			continue
		}
		h.Publishes = append(h.Publishes, history.Publish{Done: at, Outcome: history.Confirmed})
	}
	assert.Equal(t, 200*ms, UsualGap(h))
}

// A busy machine gets more time, an idle one none.
func TestSlack(t *testing.T) {
	assert.Zero(t, Slack(50*ms))
	assert.Equal(t, 1600*ms, Slack(500*ms))
}
