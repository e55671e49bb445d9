package prometheus

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	v1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"

	"warren/topology/monitoring"
)

// The states of an alert.
const (
	// Pending alerts have not lasted long enough to fire.
	Pending = "pending"
	Firing  = "firing"
)

// Alert is an alert that is pending or fires.
type Alert struct {
	Name     string              `json:"name"`
	Severity monitoring.Severity `json:"severity"`
	State    string              `json:"state"`
	// Since is when its expression became true.
	Since time.Time `json:"since"`
	// Summary says what was seen, Means what that does, and Fix which commands to run first.
	Summary string            `json:"summary"`
	Means   string            `json:"means"`
	Fix     []string          `json:"fix"`
	Labels  map[string]string `json:"labels"`
}

// Alerts returns the alerts of the stack that are pending or fire, those that matter most first. It fails if
// none could fire.
func (c *Client) Alerts(ctx context.Context) ([]Alert, error) {
	answers, err := askAll(ctx, c.servers, func(ctx context.Context, s server) ([]v1.Alert, error) {
		if err := c.checkRules(ctx, s); err != nil {
			return nil, err
		}
		result, err := v1.NewAPI(s).Alerts(ctx)
		return result.Alerts, err
	})
	if err != nil {
		return nil, err
	}
	// If several servers have an alert, the one that has seen it first counts.
	all := slices.Concat(answers...)
	slices.SortStableFunc(all, func(a, b v1.Alert) int { return a.ActiveAt.Compare(b.ActiveAt) })
	seen := map[model.Fingerprint]bool{}
	var alerts []Alert
	for _, a := range all {
		labels, annotations := plain(a.Labels), plain(a.Annotations)
		if seen[a.Labels.Fingerprint()] || labels["alertname"] == monitoring.Watchdog {
			continue
		}
		seen[a.Labels.Fingerprint()] = true
		if c.remote && labels[monitoring.LabelStack] != c.stack {
			continue // It is about something else that the same Prometheus watches.
		}
		alert := Alert{
			Name:     labels["alertname"],
			Severity: monitoring.Severity(labels[monitoring.LabelSeverity]),
			State:    string(a.State),
			Since:    a.ActiveAt,
			Summary:  annotations[monitoring.AnnotationSummary],
			Means:    annotations[monitoring.AnnotationDescription],
			Labels:   labels,
		}
		if fix := annotations[monitoring.AnnotationFix]; fix != "" {
			alert.Fix = strings.Split(fix, "\n")
		}
		alerts = append(alerts, alert)
	}
	slices.SortStableFunc(alerts, func(a, b Alert) int {
		return cmp.Or(rank(a)-rank(b), strings.Compare(a.Name+a.Summary, b.Name+b.Summary))
	})
	return alerts, nil
}

func plain(labels model.LabelSet) map[string]string {
	m := make(map[string]string, len(labels))
	for name, value := range labels {
		m[string(name)] = string(value)
	}
	return m
}

// checkRules fails if a Prometheus elsewhere does not have the alerts of the stack.
func (c *Client) checkRules(ctx context.Context, s server) error {
	if !c.remote {
		return nil
	}
	// The library can only ask for all rules, of which a shared Prometheus may have thousands.
	group, address := monitoring.RuleGroup(c.stack), s.URL("/api/v1/rules", nil)
	address.RawQuery = url.Values{"type": {"alert"}, "rule_group[]": {group}}.Encode()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address.String(), nil)
	if err != nil {
		return err
	}
	response, body, err := s.Do(ctx, request) //nolint:bodyclose // Do has read and closed it
	if err != nil {
		return err
	}
	var answer struct {
		Data struct{ Groups []struct{ Name string } }
	}
	if response.StatusCode != http.StatusOK || json.Unmarshal(body, &answer) != nil {
		return fmt.Errorf("no rules in its answer (%s)", response.Status)
	}
	for _, g := range answer.Data.Groups { // an older Prometheus answers with all groups
		if g.Name == group {
			return nil
		}
	}
	return fmt.Errorf("it has no alerts of this stack: run "+
		"`warren monitoring export --stack %s`, and let it load the files", c.stack)
}

// rank sorts what fires before what is pending, and what is critical before what is not.
func rank(a Alert) int {
	rank := 0
	if a.State != Firing {
		rank += 2
	}
	if a.Severity != monitoring.Critical {
		rank++
	}
	return rank
}

// OnlyFiring are those alerts that fire.
func OnlyFiring(alerts []Alert) []Alert {
	return slices.DeleteFunc(slices.Clone(alerts), func(a Alert) bool { return a.State != Firing })
}
