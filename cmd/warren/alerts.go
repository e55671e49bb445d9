package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"warren/internal/terminal"
	"warren/operate/prometheus"
	"warren/topology"
)

// alertsTimeout limits the query for alerts, so that a busy Prometheus does not delay the status.
const alertsTimeout = 3 * time.Second

// firingAlerts is the part of the status that comes from Prometheus.
type firingAlerts struct {
	// Firing lists the alerts that are firing. It is nil if the stack has no Prometheus, or if the query
	// failed.
	Firing []prometheus.Alert `json:"alerts,omitempty"`
	// AlertsError is the error of the query, or empty if the query succeeded.
	AlertsError   string `json:"alertsError,omitempty"`
	hasPrometheus bool
}

// fetchAlerts queries the stack's Prometheus for the alerts that are firing.
func fetchAlerts(ctx context.Context, outputs topology.Outputs) firingAlerts {
	client, err := prometheus.NewClient(outputs)
	if errors.Is(err, prometheus.ErrNoMonitoring) {
		return firingAlerts{}
	}
	if err != nil {
		return firingAlerts{AlertsError: err.Error(), hasPrometheus: true}
	}
	ctx, cancel := context.WithTimeout(ctx, alertsTimeout)
	defer cancel()
	alerts, err := client.Alerts(ctx)
	if err != nil {
		return firingAlerts{AlertsError: err.Error(), hasPrometheus: true}
	}
	return firingAlerts{Firing: prometheus.OnlyFiring(alerts), hasPrometheus: true}
}

// Print writes the alerts as text. It writes nothing if the stack has no Prometheus.
func (s firingAlerts) Print(out io.Writer, now time.Time) error {
	var text strings.Builder
	switch {
	case !s.hasPrometheus:
		return nil
	case s.AlertsError != "":
		fmt.Fprintf(&text, "Could not read the alerts: %s\n", terminal.Escape(s.AlertsError))
	case len(s.Firing) == 0:
		text.WriteString("No alerts are firing.\n")
	default:
		text.WriteString("\n")
		for _, a := range s.Firing {
			line := fmt.Sprintf("%s (%s, for %s): %s", a.Name, a.Severity,
				max(0, now.Sub(a.Since)).Round(time.Second), a.Summary)
			fmt.Fprintf(&text, "ALERT    %s\n", terminal.Escape(line))
		}
	}
	_, err := io.WriteString(out, text.String())
	return err
}
