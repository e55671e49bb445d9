package maintenance

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"warren/internal/wait"
	"warren/operate/prometheus"
	"warren/topology"
	"warren/topology/monitoring"
)

// clusterSilenceComment is the text in the comment field of an Alertmanager silence that identifies it as
// the silence for a stop of the whole cluster.
const clusterSilenceComment = "warren stop --all"

// nodeSilenceComment returns the comment that identifies the silences for the stop of a node.
func nodeSilenceComment(node string) string { return "warren stop " + node }

// allAlerts selects all critical and warning alerts. That excludes the watchdog alert, which always fires
// to show that alerting works. Silencing it would make an external monitor report that alerting has failed.
func allAlerts() []prometheus.Matcher {
	return []prometheus.Matcher{{Label: monitoring.LabelSeverity, Pattern: "critical|warning"}}
}

// alertsOfNode selects the alerts about a node. In a stack with several hosts, the node's host is
// presumably about to be rebooted, so it also selects the alerts about the other containers on that host,
// provided that another host can do their work.
func alertsOfNode(
	outputs topology.Outputs, node topology.NodeOutput, hasClassicQueues bool,
) []prometheus.Matcher {
	matchers := []prometheus.Matcher{{Label: "node", Pattern: regexp.QuoteMeta(node.Name)}}
	containers := []string{node.Container}
	for _, balancer := range outputs.LoadBalancers {
		if balancer.Host == node.Host && len(outputs.LoadBalancers) > 1 {
			containers = append(containers, balancer.Container)
		}
	}
	for _, monitor := range outputs.Monitors() {
		if monitor.Host == node.Host && len(outputs.Monitors()) > 1 {
			containers = append(containers, monitor.Containers()...)
		}
	}
	for i, name := range containers {
		containers[i] = regexp.QuoteMeta(name)
	}
	matchers = append(matchers, prometheus.Matcher{Label: "container", Pattern: strings.Join(containers, "|")})
	// The RabbitMQQueueDown alert counts queues and has no node label, so it must be selected by name.
	if hasClassicQueues {
		matchers = append(matchers, prometheus.Matcher{Label: "alertname", Pattern: "RabbitMQQueueDown"})
	}
	return matchers
}

// silence silences the alerts that match any of the matchers in anyOf, and returns the time at which the
// silence expires. comment identifies the silence. If nothing is silenced, it returns the zero time. A
// failure is only reported as progress, because an unnecessary notification is no reason to refuse the
// stop.
func (m Maintenance) silence(
	ctx context.Context, comment string, duration time.Duration, anyOf []prometheus.Matcher,
) time.Time {
	outputs := m.Cluster.Outputs()
	if duration == 0 || outputs.Monitoring == nil {
		return time.Time{}
	}
	if outputs.Monitoring.Remote != "" {
		m.Progress.Printf("The alerts are not silenced, because they go to an Alertmanager of your own.")
		return time.Time{}
	}
	until := time.Now().Add(duration)
	alertmanagers, err := prometheus.AlertmanagersOf(outputs)
	if err == nil {
		err = alertmanagers.Silence(ctx, comment, until, anyOf)
	}
	if err != nil {
		m.Progress.PrintLines("The alerts are not silenced: " + err.Error())
		return time.Time{}
	}
	return until
}

// resolveTimeout is how long the alerts that a stop has caused may take to resolve after the restart. The
// slowest alert depends on an agent that lists the queues every 15 seconds, or less often if there are
// thousands of queues.
const resolveTimeout = 90 * time.Second

// unsilence ends the silences that have the given comments, once the alerts that they suppress have
// resolved. An alert that is still firing after resolveTimeout indicates a real problem, so the silences
// end then in any case.
func (m Maintenance) unsilence(ctx context.Context, comments []string) error {
	alertmanagers, err := prometheus.AlertmanagersOf(m.Cluster.Outputs())
	if errors.Is(err, prometheus.ErrNoMonitoring) {
		return nil
	}
	if err != nil {
		return err
	}
	var firing []string
	_ = wait.Within(ctx, resolveTimeout, time.Second, "the alerts", func(ctx context.Context) error {
		names, err := alertmanagers.SilencedAlerts(ctx, comments)
		if err != nil {
			return err
		}
		if len(firing) == 0 && len(names) > 0 {
			m.Progress.Printf("Waiting until the silenced alerts have resolved.")
		}
		firing = names
		if len(firing) > 0 {
			return errors.New("they are still firing")
		}
		return nil
	})
	if len(firing) > 0 {
		m.Progress.Printf("These alerts are still firing, and will be sent: %s.", strings.Join(firing, ", "))
	}
	if err := alertmanagers.Unsilence(ctx, comments); err != nil {
		return fmt.Errorf("the cluster is running, but its alerts may still be silenced: %w. Run this command "+
			"again when Alertmanager answers", err)
	}
	return nil
}
