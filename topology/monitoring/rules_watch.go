package monitoring

import (
	"warren/topology"
)

// watchRules watch those who watch.
func watchRules(s Stack) []Rule {
	alertmanager := s.Network + "-" + topology.AlertmanagerHost
	return []Rule{
		{
			Name:     "RulesFail",
			When:     "Prometheus can't evaluate some of the alerts",
			Expr:     `sum(increase(prometheus_rule_evaluation_failures_total{job="prometheus"}[2m])) > 0`,
			For:      soon,
			Severity: Warning,
			Summary:  "Prometheus can't evaluate some of the alerts.",
			Means:    "An alert that can't be evaluated never fires. The log of Prometheus says which, and why.",
			Fix:      []string{"docker logs --tail 50 " + s.Network + "-" + topology.PrometheusHost},
		},
		{
			Name:     "AlertmanagerDown",
			When:     "Alertmanager does not answer",
			Expr:     `up{job="alertmanager"} == 0`,
			For:      afterRestart,
			Severity: Warning,
			Summary:  "Alertmanager does not answer.",
			Means:    RunbookMonitoringGone,
			Fix:      []string{s.doctor(), "docker logs --tail 50 " + alertmanager, "docker start " + alertmanager},
		},
		{
			// One counts as failed when Alertmanager has tried for a minute, or the receiver has refused it. A
			// minute later it tries again.
			Name: "NotificationsFail",
			When: "a notification failed in the last 10 min",
			Expr: `sum by (integration) (increase(` +
				`alertmanager_notifications_failed_total{job="alertmanager"}[10m])) > 0`,
			For:      atOnce,
			Severity: Warning,
			Summary:  "Alertmanager could not tell somebody of alerts, by {{ $labels.integration }}.",
			Means: "Whoever should be told does not know of some alerts. The receiver does not answer, or " +
				"warren:alertReceivers has a wrong address or key. Alertmanager's log says which.",
			Fix: []string{"docker logs --tail 50 " + alertmanager},
		},
	}
}
