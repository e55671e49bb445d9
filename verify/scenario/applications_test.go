package scenario

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
)

// subscribingEnv adds a subscriber to fakeEnv's traffic. It stays connected, but receives nothing during the
// given span.
type subscribingEnv struct {
	stallingEnv
	path string
	deaf history.Span
}

func (r *subscribingEnv) Start(target fault.Target, recorder *history.Recorder) (RunningTraffic, error) {
	running, err := r.stallingEnv.Start(target, recorder)
	if err != nil {
		return nil, err
	}
	recorder.AddApplication(history.Application{Name: "sub", Role: history.ExclusiveSubscriber, Path: r.path})
	recorder.Event(history.Client, "sub", "connected")
	r.traffic.running.Go(func() {
		for {
			select {
			case <-r.traffic.stop:
				return
			case <-time.After(20 * time.Millisecond):
			}
			if now := recorder.Now(); now < r.deaf.From || now > r.deaf.To {
				recorder.Served("sub", "rabbit1")
			}
		}
	})
	return running, nil
}

// The fault is injected after 30 ms, and held for 2 seconds. Its limit for the load balancer is 5 seconds.
func TestApplicationsMustBeServedAgain(t *testing.T) {
	const s = time.Second
	const direct, balanced = "rabbit1", history.LoadBalancer
	until := func(end time.Duration) history.Span { return history.Span{From: 30 * time.Millisecond, To: end} }
	for name, test := range map[string]struct {
		path        string
		deaf        history.Span
		hasNoLimit  bool
		held, total time.Duration
		want        []checker.Kind
		wantText    string
	}{
		"a healthy client costs no time": {path: balanced, held: 2 * s, total: 2 * s},
		"a pause within the limit":       {path: balanced, deaf: until(4 * s), held: 4 * s, total: 4 * s},
		"a pause beyond the limit": {path: balanced, deaf: until(8 * s), held: 5 * s, total: 8 * s,
			want: []checker.Kind{checker.OutageTooLong}, wantText: "the limit is 5s: sub (connected)"},
		"a fault that cannot serve it": {path: balanced, deaf: until(20 * s), hasNoLimit: true,
			held: 2 * s, total: 20 * s},
		"a client of the lost node": {path: direct, deaf: until(20 * s), held: 2 * s, total: 20 * s},
		"a client that stays deaf": {path: direct, deaf: until(time.Hour), held: 2 * s, total: 47 * s,
			want: []checker.Kind{checker.NotServedAgain}, wantText: "for at least 45s: sub (connected)"},
		"a client that is always refused": {path: balanced, deaf: history.Span{To: time.Hour},
			held: 2 * s, total: 47 * s, wantText: "not served before the fault: sub"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := fakeFault("broken", &fakeInjection{}, nil)
				f.Expect = fault.ExpectWithin(s, 5*s)
				f.Expect.ServesApplications = !test.hasNoLimit
				env := &subscribingEnv{path: test.path, deaf: test.deaf}

				result, h := fastRunner(env).Run(t.Context(), Single(f, 2*s))

				require.Len(t, h.Faults, 1)
				assert.InDelta(t, test.held, h.Faults[0].Healing-h.Faults[0].Injected, float64(s/5))
				assert.InDelta(t, test.total, h.Traffic.Length(), float64(s/2))
				var kinds []checker.Kind
				for _, v := range result.Verdict.Violations {
					kinds = append(kinds, v.Kind)
				}
				assert.Equal(t, test.want, kinds)
				text := strings.Join(append(result.Failures(), result.Verdict.NotChecked...), " ")
				assert.Contains(t, text, test.wantText)
				assert.Equal(t, test.wantText == "", text == "", text)
			})
		})
	}
}

// A later fault would make the subscriber reconnect, and so hide that the first one has left it deaf.
func TestALaterFaultDoesNotRescueADeafSubscriber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env := &subscribingEnv{path: "rabbit1", deaf: history.Span{From: time.Second, To: 48 * time.Second}}
		s := Single(fakeFault("first", &fakeInjection{}, nil), 2*time.Second)
		s.Steps = append(s.Steps, Step{Fault: fakeFault("second", &fakeInjection{}, nil), Hold: 2 * time.Second})

		result, _ := fastRunner(env).Run(t.Context(), s)

		require.Len(t, result.Failures(), 1)
		assert.Contains(t, result.Failures()[0], `After "first" was healed`)
	})
}

func TestReportsShowTheApplications(t *testing.T) {
	var result report.Scenario
	synctest.Test(t, func(t *testing.T) {
		deaf := history.Span{From: 1010 * time.Millisecond, To: 2490 * time.Millisecond}
		env := &subscribingEnv{path: history.LoadBalancer, deaf: deaf}
		result, _ = fastRunner(env).Run(t.Context(), Single(fakeFault("broken", &fakeInjection{}, nil), deaf.To))
	})
	run := report.Run{Scenarios: []report.Scenario{result}}

	var table strings.Builder
	require.NoError(t, report.Print(&table, run))
	assert.Regexp(t, `APPS\nbroken .* 1\.50 s\n`, table.String())

	dir := t.TempDir()
	require.NoError(t, report.Write(dir, run))
	page, err := os.ReadFile(filepath.Join(dir, report.HTMLFile))
	require.NoError(t, err)
	assert.Regexp(t, `<th scope="row">sub</th><td>\d+</td><td>1\.50 s</td>`, string(page))
}
