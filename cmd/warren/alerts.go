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

// alertsTimeout bounds the question for alerts: a Prometheus that is busy must not hold up the status.
const alertsTimeout = 3 * time.Second

// firingAlerts are the alerts that fire, if the stack has a Prometheus.
type firingAlerts struct {
	// Firing is nil if the stack has no Prometheus, or if AlertsError says why they are not known.
	Firing      []prometheus.Alert `json:"alerts,omitempty"`
	AlertsError string             `json:"alertsError,omitempty"`
	watched     bool
}

// fetchAlerts asks for the alerts of a stack that fire.
func fetchAlerts(ctx context.Context, outputs topology.Outputs) firingAlerts {
	client, err := prometheus.Of(outputs)
	if errors.Is(err, prometheus.ErrOff) {
		return firingAlerts{}
	}
	if err != nil {
		return firingAlerts{AlertsError: err.Error(), watched: true}
	}
	ctx, cancel := context.WithTimeout(ctx, alertsTimeout)
	defer cancel()
	alerts, err := client.Alerts(ctx)
	if err != nil {
		return firingAlerts{AlertsError: err.Error(), watched: true}
	}
	return firingAlerts{Firing: prometheus.OnlyFiring(alerts), watched: true}
}

// Print shows the alerts to people. It shows nothing of a stack without Prometheus.
func (s firingAlerts) Print(out io.Writer, now time.Time) error {
	var text strings.Builder
	switch {
	case !s.watched:
		return nil
	case s.AlertsError != "":
		fmt.Fprintf(&text, "Could not read the alerts: %s\n", terminal.Escape(s.AlertsError))
	case len(s.Firing) == 0:
		text.WriteString("No alerts are firing.\n")
	default:
		text.WriteString("\n")
		for _, a := range s.Firing {
			line := fmt.Sprintf("%s (%s, for %s): %s", a.Name, a.Severity,
				now.Sub(a.Since).Round(time.Second), a.Summary)
			fmt.Fprintf(&text, "ALERT    %s\n", terminal.Escape(line))
		}
	}
	_, err := io.WriteString(out, text.String())
	return err
}
