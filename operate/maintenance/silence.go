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

// silenceOfAll is the comment of the silence for a stop of the whole cluster.
const silenceOfAll = "warren stop --all"

// silenceOf returns the comment of the silences for the stop of a node.
func silenceOf(node string) string { return "warren stop " + node }

// allAlerts selects the alerts of every severity. That leaves out the watchdog, whose absence would itself
// be an alarm.
func allAlerts() []prometheus.Matcher {
	return []prometheus.Matcher{{Label: monitoring.LabelSeverity, Pattern: "critical|warning"}}
}

// alertsOfNode selects the alerts about a node. On several hosts it includes those about the other containers
// of the node's host, which is about to be restarted, unless no other host can do their work.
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
	if hasClassicQueues { // This alert counts queues, and does not name their node.
		matchers = append(matchers, prometheus.Matcher{Label: "alertname", Pattern: "QueueDown"})
	}
	return matchers
}

// silence silences alerts, and returns until when. If that is not possible, it says so and returns zero: a
// needless notification is no reason to keep a node from being stopped.
func (m Maintenance) silence(
	ctx context.Context, comment string, duration time.Duration, anyOf []prometheus.Matcher,
) time.Time {
	outputs := m.Cluster.Outputs()
	if duration == 0 || outputs.Monitoring == nil {
		return time.Time{}
	}
	if outputs.Monitoring.Remote != "" {
		m.say("The alerts are not silenced, because they go to an Alertmanager of your own.")
		return time.Time{}
	}
	until := time.Now().Add(duration)
	alertmanagers, err := prometheus.AlertmanagersOf(outputs)
	if err == nil {
		err = alertmanagers.Silence(ctx, comment, until, anyOf)
	}
	if err != nil {
		m.say("The alerts are not silenced: %v", err)
		return time.Time{}
	}
	return until
}

// resolveTimeout is how long the alerts of a stop may take to resolve. The slowest comes from an agent that
// lists the queues every 15 s, or less often if there are thousands.
const resolveTimeout = 90 * time.Second

// unsilence ends silences once the alerts that they hold back have resolved. An alert that keeps firing is
// real, so it is released too.
func (m Maintenance) unsilence(ctx context.Context, comments []string) error {
	alertmanagers, err := prometheus.AlertmanagersOf(m.Cluster.Outputs())
	if errors.Is(err, prometheus.ErrOff) {
		return nil
	}
	if err != nil {
		return err
	}
	var firing []string
	_ = wait.Within(ctx, resolveTimeout, time.Second, "the alerts", func(ctx context.Context) error {
		names, err := alertmanagers.Silenced(ctx, comments)
		if err != nil {
			return err
		}
		if len(firing) == 0 && len(names) > 0 {
			m.say("Waiting until the silenced alerts have resolved.")
		}
		firing = names
		if len(firing) > 0 {
			return errors.New("they still fire")
		}
		return nil
	})
	if len(firing) > 0 {
		m.say("These alerts still fire, and will be sent: %s.", strings.Join(firing, ", "))
	}
	if err := alertmanagers.Unsilence(ctx, comments); err != nil {
		return fmt.Errorf("the cluster is running, but its alerts may still be silenced: %w. Run this command "+
			"again when Alertmanager answers", err)
	}
	return nil
}
