package scenario

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/common/model"

	"warren/internal/wait"
	"warren/operate/prometheus"
	"warren/topology/monitoring"
	"warren/verify/checker"
	"warren/verify/history"
	"warren/verify/report"
)

// alertsTimeout bounds the question for the alerts of a scenario.
const alertsTimeout = time.Minute

// AlertStep is the time between two evaluations of Prometheus' rules.
const AlertStep = 5 * time.Second

// AlertSource returns the alerts that fired between two instants, with times that count from the first.
type AlertSource func(ctx context.Context, from, to time.Time) ([]checker.FiredAlert, error)

// AlertsFrom returns the source that asks a Prometheus for the alerts of a stack.
func AlertsFrom(client *prometheus.Client, stack string) AlertSource {
	query := fmt.Sprintf(`count by (alertname) (ALERTS{alertstate="firing",%s=%q})`,
		monitoring.LabelStack, stack)
	return func(ctx context.Context, from, to time.Time) ([]checker.FiredAlert, error) {
		series, err := client.Range(ctx, query, from, to, AlertStep)
		return firedAlerts(series, from), err
	}
}

// firedAlerts turns series into alerts. A gap between two points that is longer than two steps ends an alert.
func firedAlerts(series model.Matrix, started time.Time) []checker.FiredAlert {
	var fired []checker.FiredAlert
	for _, s := range series {
		var last *checker.FiredAlert
		for _, p := range s.Values {
			at := p.Timestamp.Time().Sub(started)
			if last == nil || at-last.Span.To > 2*AlertStep {
				fired = append(fired, checker.FiredAlert{
					Alert: string(s.Metric[model.AlertNameLabel]), Span: history.Span{From: at, To: at},
				})
				last = &fired[len(fired)-1]
			}
			last.Span.To = at
		}
	}
	slices.SortStableFunc(fired, func(a, b checker.FiredAlert) int {
		return cmp.Compare(a.Span.From, b.Span.From)
	})
	return fired
}

// hold waits for as long as a fault stays: as long as its step says, and if its alerts must fire, until they
// have or are overdue.
func (r Runner) hold(ctx context.Context, step Step) error {
	injected := time.Now()
	err := wait.Sleep(ctx, step.Fault.Expect.Hold(step.Hold, r.Speed))
	if err != nil || !r.MustAlert {
		return err
	}
	expectation := step.Fault.Alerts.On(r.Speed)
	for time.Since(injected) < expectation.Hold() {
		if err := wait.Sleep(ctx, AlertStep); err != nil {
			return err
		}
		fired, err := r.Alerts(ctx, injected, time.Now())
		if err == nil && expectation.Met(fired) {
			return wait.Sleep(ctx, 2*AlertStep) // so that they are seen when the run is judged
		}
	}
	return nil
}

// coolDown is how long traffic runs undisturbed at the end. Where no alert must fire, none may fire late
// either.
func (r Runner) coolDown(s Scenario) time.Duration {
	owesAlerts := slices.ContainsFunc(s.Steps, func(step Step) bool {
		return len(step.Fault.Alerts.Must) > 0
	})
	if !r.MustAlert || owesAlerts || s.Plan != nil || s.measures {
		return r.Limits.CoolDown
	}
	return max(r.Limits.CoolDown, checker.AlertsLate)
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
	fired, err := r.Alerts(ctx, h.Started, h.Started.Add(h.End()))
	if err != nil {
		result.Verdict.Violations = append(result.Verdict.Violations, checker.Violation{
			Kind: checker.Inconclusive, Text: fmt.Sprintf("Which alerts fired is not known: %v.", err),
		})
		return
	}
	expected := map[string]checker.AlertExpectation{}
	for _, step := range s.Steps {
		expected[step.Fault.Name] = step.Fault.Alerts
		if !r.MustAlert { // it was healed before they were due
			expected[step.Fault.Name] = step.Fault.Alerts.Lenient()
		}
	}
	outcomes, violations := checker.CheckAlerts(h, fired, expected)
	result.Alerts = outcomes
	if s.Plan == nil {
		result.Verdict.Violations = append(result.Verdict.Violations, violations...)
	}
}
