package scenario

import (
	"context"
	"fmt"
	"slices"
	"time"

	"warren/internal/wait"
	"warren/verify/alert"
	"warren/verify/checker"
	"warren/verify/history"
	"warren/verify/report"
)

// alertsTimeout bounds the question for the alerts of a scenario.
const alertsTimeout = time.Minute

// hold waits for as long as a fault stays: as long as its step says, and if its alerts must fire, until they
// have or are overdue. Without Prometheus none can.
func (r Runner) hold(ctx context.Context, step Step, unwatched bool) error {
	injected := time.Now()
	err := wait.Sleep(ctx, step.Fault.Expect.Hold(step.Hold, r.Speed))
	if err != nil || !r.MustAlert || unwatched {
		return err
	}
	expectation := alert.Table[step.Fault.Name].On(r.Speed)
	for time.Since(injected) < expectation.Hold() {
		if err := wait.Sleep(ctx, alert.Step); err != nil {
			return err
		}
		series, err := r.Alerts(ctx, injected, time.Now())
		if err == nil && expectation.Met(alert.Read(series, injected)) {
			return wait.Sleep(ctx, 2*alert.Step) // so that they are seen when the run is judged
		}
	}
	return nil
}

// coolDown is how long traffic runs undisturbed at the end. Where no alert must fire, none may fire late
// either.
func (r Runner) coolDown(s Scenario) time.Duration {
	owesAlerts := slices.ContainsFunc(s.Steps, func(step Step) bool {
		return len(alert.Table[step.Fault.Name].Must) > 0
	})
	if !r.MustAlert || owesAlerts || s.Plan != nil || s.measures {
		return r.Limits.CoolDown
	}
	return max(r.Limits.CoolDown, alert.Late)
}

// judgeAlerts adds to a result which alerts fired when. What fired and should not have is a broken promise
// in any run; what did not fire is one only if faults were held for it. Of faults that overlap nobody can
// tell which alerts they explain together: those are recorded only.
func (r Runner) judgeAlerts(ctx context.Context, s Scenario, h history.History, result *report.Scenario) {
	if r.Alerts == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), alertsTimeout)
	defer cancel()
	series, err := r.Alerts(ctx, h.Started, h.Started.Add(h.End()))
	if err != nil {
		result.Verdict.Violations = append(result.Verdict.Violations, checker.Violation{
			Kind: checker.Inconclusive, Text: fmt.Sprintf("Which alerts fired is not known: %v.", err),
		})
		return
	}
	expected := alert.Table
	if !r.MustAlert {
		expected = alert.Lenient(expected)
	}
	outcomes, violations := alert.Judge(h, alert.Read(series, h.Started), expected)
	result.Alerts = outcomes
	if s.Plan == nil {
		result.Verdict.Violations = append(result.Verdict.Violations, violations...)
	}
}
