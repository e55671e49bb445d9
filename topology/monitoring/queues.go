package monitoring

import (
	"fmt"
	"time"

	"warren/topology"
)

// jobQueues is what the readings of chosen queues are called.
const jobQueues = "rabbitmq-queues"

// queueInterval is between two readings of chosen queues. A node looks at all of its queues for it, which
// costs far more than the totals do.
const queueInterval = 15 * time.Second

// watchedQueues returns the expressions for all queues whose individual metrics are read.
func (s Stack) watchedQueues() []string { return topology.WatchedQueues(s.Queues, s.Backlogs) }

// queueScrape reads chosen queues, each by itself. Nodes from 4.3 on answer with these only. Of what others
// answer, Prometheus keeps these only.
func (s Stack) queueScrape() scrapeConfig {
	chosen := topology.QueuePattern(s.watchedQueues())
	return scrapeConfig{
		Name: jobQueues, Interval: duration(queueInterval), Timeout: duration(queueInterval - time.Second),
		Path: "/metrics/detailed",
		Params: map[string][]string{
			"family": {"queue_coarse_metrics", "queue_consumer_count"}, "queue": {chosen},
		},
		Targets:  static("node", s.Nodes),
		Relabels: []relabel{{From: []string{"queue"}, Regex: chosen, Action: "keep"}},
	}
}

// queueMetric is a metric of each queue whose name matches one of some regular expressions. While the leader
// changes, two nodes can report the same queue.
func queueMetric(name string, queues ...string) string {
	return fmt.Sprintf(`max by (vhost, queue) (rabbitmq_detailed_queue_%s{job=%q,queue=~%q})`, name, jobQueues,
		topology.QueuePattern(queues))
}

// isNoStream leaves out streams, which count all that they keep as ready. Their reductions are always 0.
func isNoStream(queues ...string) string {
	return queueMetric("process_reductions_total", queues...) + ` > 0`
}

// chosenQueueRules are alerts about individual queues.
func chosenQueueRules(s Stack) []Rule {
	var rules []Rule
	if len(s.Queues) > 0 {
		rules = append(rules, nobodyConsumesRule(s))
	}
	for _, backlog := range s.Backlogs {
		rules = append(rules, backlogRule(s, backlog))
	}
	if len(rules) > 0 {
		rules = append(rules, queuesNotReadRule(s))
	}
	return rules
}

func nobodyConsumesRule(s Stack) Rule {
	return Rule{
		Name: "NobodyConsumes",
		When: "messages wait in a [chosen queue](#chosen-queues), and nobody consumes them",
		Expr: queueMetric("consumers", s.Queues...) + ` == 0 and ` + queueMetric("messages_ready", s.Queues...) +
			` > 0 and ` + isNoStream(s.Queues...),
		For:      lasting,
		Severity: Warning,
		Summary: "Messages wait in queue {{ $labels.queue }} of {{ $labels.vhost }}, " +
			"and nobody consumes them.",
		Description: RunbookNobodyConsumes,
		Fix:         []string{"warren status --queues --stack " + s.Name},
	}
}

// backlogRule counts unacknowledged messages too, because a slow consumer without a prefetch limit holds the
// whole backlog.
func backlogRule(s Stack, b topology.Backlog) Rule {
	return Rule{
		Name:     "QueueBacklog",
		When:     "a queue contains more messages than [your limit](#backlog-alerts), for as long as you choose",
		Expr:     fmt.Sprintf(`%s > %d and %s`, queueMetric("messages", b.Queues), b.Messages, isNoStream(b.Queues)),
		For:      b.For.Value(),
		Severity: Warning,
		// A queue can exceed several limits, and the labels of these alerts must differ.
		Labels:  map[string]string{"limit": fmt.Sprintf("%d messages for %s", b.Messages, b.For)},
		Summary: "Queue {{ $labels.queue }} of {{ $labels.vhost }} contains {{ $value | humanize }} messages.",
		Description: "Consumers do not keep up with the publishers. If the queue keeps growing, it fills the " +
			"disk or reaches its length limit.",
		Fix: []string{"warren status --queues --stack " + s.Name},
	}
}

func queuesNotReadRule(s Stack) Rule {
	return Rule{
		Name:     "QueuesNotRead",
		When:     "a node runs, and does not tell about chosen queues",
		Expr:     `up{job="` + jobQueues + `"} == 0 and on (node) up{job="rabbitmq"} == 1`,
		For:      afterRestart,
		Severity: Warning,
		Summary:  "Node {{ $labels.node }} runs, but does not report the metrics of the chosen queues.",
		Description: "Nobody is told when these queues have no consumers. RabbitMQ may refuse the regular " +
			"expressions of warren:monitoring, or the node has too many queues to answer in time. Prometheus' " +
			"page says which, under Status, Target health.",
		Fix: []string{"pulumi config get warren:monitoring --stack " + s.Name},
	}
}

// chosenQueuePanels are plots of chosen queues.
func chosenQueuePanels(s Stack) []Panel {
	if len(s.watchedQueues()) == 0 {
		return nil
	}
	const legend = "{{queue}} of {{vhost}}"
	return []Panel{
		{
			Title: "Messages in chosen queues", Help: "Those that warren:monitoring names.", Unit: Count,
			Queries: []Query{{queueMetric("messages", s.watchedQueues()...), legend}},
		},
		{
			Title: "Consumers of chosen queues", Help: "A queue without any grows.", Unit: Count,
			Queries: []Query{{queueMetric("consumers", s.watchedQueues()...), legend}},
		},
	}
}
