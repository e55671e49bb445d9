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
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
)

// alertsTimeout is the timeout for querying the alerts of a scenario.
const alertsTimeout = time.Minute

// AlertStep is the interval at which Prometheus evaluates its rules.
const AlertStep = 5 * time.Second

// AlertSource returns the alerts that fired between two times. The spans in the result are relative to
// from.
type AlertSource func(ctx context.Context, from, to time.Time) ([]checker.FiredAlert, error)

// AlertsFrom returns an AlertSource that queries Prometheus for the alerts of a stack.
func AlertsFrom(client *prometheus.Client, stack string) AlertSource {
	query := fmt.Sprintf(`count by (alertname) (ALERTS{alertstate="firing",%s=%q})`,
		monitoring.LabelStack, stack)
	return func(ctx context.Context, from, to time.Time) ([]checker.FiredAlert, error) {
		series, err := client.Range(ctx, query, from, to, AlertStep)
		return firedAlerts(series, from), err
	}
}

// firedAlerts converts time series to alerts, with times relative to started. If two samples of a series
// are more than twice AlertStep apart, the alert ended in between and then fired again.
func firedAlerts(series model.Matrix, started time.Time) []checker.FiredAlert {
	var fired []checker.FiredAlert
	for _, s := range series {
		var last *checker.FiredAlert
		for _, p := range s.Values {
			offset := p.Timestamp.Time().Sub(started)
			if last == nil || offset-last.Span.To > 2*AlertStep {
				fired = append(fired, checker.FiredAlert{
					Alert: string(s.Metric[model.AlertNameLabel]), Span: history.Span{From: offset, To: offset},
				})
				last = &fired[len(fired)-1]
			}
			last.Span.To = offset
		}
	}
	slices.SortStableFunc(fired, func(a, b checker.FiredAlert) int {
		return cmp.Compare(a.Span.From, b.Span.From)
	})
	return fired
}

// hold waits while a fault is in effect. It waits for the step's hold time, and then, if alerts are
// required, until they have fired or are overdue.
func (r Runner) hold(ctx context.Context, step Step) error {
	injected := time.Now()
	if err := wait.Sleep(ctx, step.Fault.Expect.ScaleHold(step.Hold, r.Speed)); err != nil {
		return err
	}
	if !r.RequireAlerts {
		return nil
	}

	expectation := step.Fault.Alerts.ScaledTo(r.Speed)
	for time.Since(injected) < expectation.LongestDeadline() {
		if err := wait.Sleep(ctx, AlertStep); err != nil {
			return err
		}
		fired, err := r.Alerts(ctx, injected, time.Now())
		if err == nil && expectation.SatisfiedBy(fired) {
			return wait.Sleep(ctx, 2*AlertStep) // Make sure that the final query sees the alerts.
		}
	}
	return nil
}

// coolDown returns how long traffic runs undisturbed at the end of a scenario. If RequireAlerts is set and
// none of the scenario's faults is expected to cause an alert, the time is extended so that a false alarm
// is caught even if it fires late. That does not apply to overlapping faults, or to the scenario that
// measures the machine's speed.
func (r Runner) coolDown(s Scenario) time.Duration {
	expectsAlerts := slices.ContainsFunc(s.Steps, func(step Step) bool {
		return len(step.Fault.Alerts.Must) > 0
	})
	if !r.RequireAlerts || expectsAlerts || s.Plan != nil || s.measuresSpeed {
		return r.Limits.CoolDown
	}
	return max(r.Limits.CoolDown, checker.LateAlertWindow)
}

// checkAlerts records in result which alerts fired and when. An unexpected alert is a violation. A missing
// alert is a violation only with RequireAlerts, because otherwise the faults are not held long enough for
// it to fire. For overlapping faults, alerts are only recorded and are never violations, because it is not
// known which alerts a combination of faults should cause.
func (r Runner) checkAlerts(ctx context.Context, s Scenario, h history.History, result *report.Scenario) {
	if r.Alerts == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), alertsTimeout)
	defer cancel()
	fired, err := r.Alerts(ctx, h.Started, h.Started.Add(h.End()))
	if err != nil {
		result.Verdict.Violations = append(result.Verdict.Violations, checker.Violation{
			Kind: checker.Inconclusive, Text: fmt.Sprintf("The alerts could not be queried: %v.", err),
		})
		return
	}
	expected := map[string]checker.AlertExpectation{}
	for _, step := range s.Steps {
		alerts := expectedAlerts(step.Fault, h)
		if !r.RequireAlerts { // The fault was healed before its alerts were due.
			alerts = alerts.Lenient()
		}
		expected[step.Fault.Name] = alerts
	}
	outcomes, violations := checker.CheckAlerts(h, fired, expected)
	result.Alerts = outcomes
	if s.Plan == nil {
		result.Verdict.Violations = append(result.Verdict.Violations, violations...)
	}
}

// expectedAlerts returns the alerts of a fault under the traffic of a history. The temporary queues of the
// applications stay down if a fault affects their node, unless a majority has lost that node.
func expectedAlerts(f fault.Fault, h history.History) checker.AlertExpectation {
	if len(h.Applications) == 0 || f.StaysHealthy || f.Expect.ServesApplications {
		return f.Alerts
	}
	return f.Alerts.Allowing("RabbitMQQueueDown")
}
