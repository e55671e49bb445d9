package monitoring

import (
	"fmt"
	"time"

	"warren/topology"
)

// jobQueues is the name of the Prometheus job that scrapes the individually monitored queues.
const jobQueues = "rabbitmq-queues"

// queueInterval is the scrape interval for individually monitored queues. It is longer than scrapeInterval
// because a node has to examine all of its queues, which costs far more than reporting totals.
const queueInterval = 15 * time.Second

// watchedQueues returns the regular expressions for all queues whose individual metrics are scraped. Those
// are the monitored queues in s.Queues, and the queues that have a backlog alert.
func (s Stack) watchedQueues() []string { return topology.WatchedQueues(s.Queues, s.Backlogs) }

// queueScrape returns the scrape job for the individually monitored queues. RabbitMQ 4.3 and later omit
// most other queues, and Prometheus drops the rest.
func (s Stack) queueScrape() scrapeConfig {
	pattern := topology.QueuePattern(s.watchedQueues())
	params := map[string][]string{"family": {"queue_coarse_metrics", "queue_consumer_count"}}
	if filter := queueFilter(s.watchedQueues()); filter != "" {
		params["queue"] = []string{filter}
	}
	return scrapeConfig{
		Name: jobQueues, Interval: formatDuration(queueInterval),
		Timeout:  formatDuration(queueInterval - time.Second),
		Path:     "/metrics/detailed",
		Params:   params,
		Targets:  staticConfigs("node", s.Nodes),
		Relabels: []relabel{{From: []string{"queue"}, Regex: pattern, Action: "keep"}},
	}
}

// queueMetric returns an expression for a metric of each queue whose name matches one of the regular
// expressions. It takes the maximum, because two nodes can report the same queue during a leader change.
func queueMetric(name string, queuePatterns ...string) string {
	return fmt.Sprintf(`max by (vhost, queue) (rabbitmq_detailed_queue_%s{job=%q,queue=~%q})`, name, jobQueues,
		topology.QueuePattern(queuePatterns))
}

// notStreamFilter returns an expression that filters out streams, which count all retained messages as ready.
// It relies on the metric for reductions, Erlang's measure of the work that a process has done. A stream
// always reports 0, whereas any other queue reports more.
func notStreamFilter(queues ...string) string {
	return queueMetric("process_reductions_total", queues...) + ` > 0`
}

// monitoredQueueRules returns the alerts about individual queues.
func monitoredQueueRules(s Stack) []Rule {
	var rules []Rule
	if len(s.Queues) > 0 {
		rules = append(rules, queueWithoutConsumersRule(s))
	}
	for _, backlog := range s.Backlogs {
		rules = append(rules, backlogRule(s, backlog))
	}
	if len(rules) > 0 {
		rules = append(rules, queueMetricsMissingRule(s))
	}
	return rules
}

func queueWithoutConsumersRule(s Stack) Rule {
	return Rule{
		Name: "RabbitMQQueueWithoutConsumers",
		When: "messages are waiting in a [monitored queue](#monitor-individual-queues) that has no consumers",
		Expr: queueMetric("consumers", s.Queues...) + ` == 0 and ` + queueMetric("messages_ready", s.Queues...) +
			` > 0 and ` + notStreamFilter(s.Queues...),
		For:      whenSustained,
		Severity: Warning,
		Summary: "Messages are waiting in queue {{ $labels.queue }} in virtual host {{ $labels.vhost }}, " +
			"which has no consumers.",
		Description: RunbookQueueWithoutConsumers,
		Fix:         []string{"warren status --queues" + s.stackFlag()},
	}
}

// backlogRule returns the alert for a backlog limit. It counts unacknowledged messages too, because a slow
// consumer without a prefetch limit holds the whole backlog.
func backlogRule(s Stack, b topology.Backlog) Rule {
	return Rule{
		Name: "RabbitMQQueueBacklog",
		When: "a queue contains more messages than [your limit](#backlog-alerts). The delay is the " +
			"`for` value of that limit, so it can differ from the one shown here",
		Expr:     fmt.Sprintf(`%s > %d and %s`, queueMetric("messages", b.Queues), b.Messages, notStreamFilter(b.Queues)),
		For:      b.For.Value(),
		Severity: Warning,
		// A queue can exceed several limits, and the labels of these alerts must differ.
		Labels: map[string]string{"limit": fmt.Sprintf("%d messages for %s", b.Messages, b.For)},
		Summary: "Queue {{ $labels.queue }} in virtual host {{ $labels.vhost }} contains {{ $value | humanize " +
			"}} messages.",
		Description: "Consumers are not keeping up with the publishers. If the queue keeps growing, it will " +
			"fill the disk or reach its length limit.",
		Fix: []string{"warren status --queues" + s.stackFlag()},
	}
}

func queueMetricsMissingRule(s Stack) Rule {
	return Rule{
		Name:     "RabbitMQQueueMetricsMissing",
		When:     "a node is running, but is not reporting the metrics of the monitored queues",
		Expr:     `up{job="` + jobQueues + `"} == 0 and on (node) up{job="rabbitmq"} == 1`,
		For:      restartGracePeriod, // longer than the restart of a node
		Severity: Warning,
		Summary: "Node {{ $labels.node }} is running, but is not reporting the metrics of the monitored " +
			"queues.",
		Description: "Alerts about these queues cannot fire. Most likely, the node has too many queues to " +
			"respond in time. The Prometheus web UI shows the cause under Status > Target health.",
		Fix: []string{"pulumi config get warren:monitoring" + s.stackFlag()},
	}
}

// monitoredQueuePanels returns the panels for the individually monitored queues.
func monitoredQueuePanels(s Stack) []Panel {
	if len(s.watchedQueues()) == 0 {
		return nil
	}
	const legend = "{{queue}} in {{vhost}}"
	return []Panel{
		{
			Title: "Messages in monitored queues", Help: "The queues that are listed in warren:monitoring.",
			Unit:    Count,
			Queries: []Query{{queueMetric("messages", s.watchedQueues()...), legend}},
		},
		{
			Title: "Consumers of monitored queues", Help: "Messages pile up in a queue that has no consumers.",
			Unit:    Count,
			Queries: []Query{{queueMetric("consumers", s.watchedQueues()...), legend}},
		},
	}
}
