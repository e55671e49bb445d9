package scenario

import (
	"context"
	"fmt"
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

// stallingEnv adds a path through the load balancer to fakeEnv. That path stalls during the given span, but
// only until the fault is healed.
type stallingEnv struct {
	fakeEnv
	workload string
	stall    history.Span
	healed   context.Context // canceled when the fault is healed
}

func (r *stallingEnv) Paths() []string { return []string{history.AnyNode, history.LoadBalancer} }

// startBalancedPath starts the traffic on the path that stalls.
func (r *stallingEnv) startBalancedPath(recorder *history.Recorder) {
	r.traffic.running.Go(func() {
		for n := 0; ; n++ {
			select {
			case <-r.traffic.stop:
				return
			case <-time.After(10 * time.Millisecond):
			}
			if now := recorder.Now(); now > r.stall.From && now < r.stall.To && r.healed.Err() == nil {
				continue
			}
			id := fmt.Sprint("balanced-", n)
			recorder.Attempt("balanced", history.LoadBalancer, id).Done(history.Confirmed, nil)
			recorder.Received(history.Delivery{ID: id, Consumer: "balanced", Path: history.LoadBalancer})
		}
	})
}

func (r *stallingEnv) Start(target fault.Target, recorder *history.Recorder) (RunningTraffic, error) {
	running, err := r.fakeEnv.Start(target, recorder)
	if err != nil {
		return nil, err
	}
	recorder.SetWorkload(r.workload, history.Anyone)
	r.startBalancedPath(recorder)
	return running, nil
}

// The fault is held for 2 seconds and allows a pause of 5 seconds, so the hold time alone cannot reveal a
// producer that stalls until the fault is healed.
func TestFaultIsHeldWhileAProducerIsStalled(t *testing.T) {
	const s = time.Second
	forever := history.Span{To: time.Hour}
	slowMachine := history.Speed{Restart: 30 * s} // This doubles the hold time and the limit.
	for name, test := range map[string]struct {
		workload  string
		stall     history.Span
		speed     history.Speed
		slowOnset bool
		held      time.Duration
		fails     bool
	}{
		"no stall":                       {held: 2 * s},
		"a stall within the limit":       {stall: history.Span{To: 4 * s}, held: 4 * s},
		"a stall for the whole fault":    {stall: forever, held: 5 * s, fails: true},
		"a stall that starts later":      {stall: history.Span{From: s, To: time.Hour}, held: 6 * s, fails: true},
		"a fault with a slow onset":      {stall: forever, slowOnset: true, held: 5 * s, fails: true},
		"a slow machine that recovers":   {stall: history.Span{To: 8 * s}, speed: slowMachine, held: 8 * s},
		"a slow machine that stalls":     {stall: forever, speed: slowMachine, held: 10 * s, fails: true},
		"a queue that is not replicated": {workload: "classic", stall: forever, held: 2 * s},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				healed, heal := context.WithCancel(t.Context())
				defer heal()
				f := fakeFault("broken", &fakeInjection{}, nil)
				// The environment has no virtual address, so the runner must not wait for that path.
				f.Expect = checker.Expectation{SlowOnset: test.slowOnset, MaxOutage: map[string]time.Duration{
					"": s, history.LoadBalancer: 5 * s, history.VirtualAddress: 20 * s,
				}}
				runner := fastRunner(&stallingEnv{workload: test.workload, stall: test.stall, healed: healed})
				runner.Speed = test.speed
				runner.Progress = func(p Progress) {
					if p.Phase == "heal" {
						heal()
					}
				}

				result, h := runner.Run(t.Context(), Single(f, 2*s))
				require.Len(t, h.Faults, 1)
				assert.InDelta(t, test.held, h.Faults[0].Healing-h.Faults[0].Injected, float64(s/5))
				if !test.fails {
					assert.Equal(t, report.Passed, result.Status(), "%v", result.Failures())
					return
				}
				require.Len(t, result.Verdict.Violations, 1)
				assert.Equal(t, checker.OutageTooLong, result.Verdict.Violations[0].Kind)
			})
		})
	}
}
