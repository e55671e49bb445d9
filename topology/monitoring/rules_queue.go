package monitoring

import (
	"fmt"
	"strings"
)

// Totals over all nodes and protocols. With metrics that are aggregated on the node, they cost the same for
// one queue and for ten thousand.
const (
	publishedForConfirm = `sum(rate(rabbitmq_global_messages_received_confirm_total{job="rabbitmq"}[20s]))`
	confirmed           = `sum(rate(rabbitmq_global_messages_confirmed_total{job="rabbitmq"}[20s]))`
	ready               = `sum(rabbitmq_queue_messages_ready{job="rabbitmq"})`
	unacknowledged      = `sum(rabbitmq_queue_messages_unacked{job="rabbitmq"})`
	consumers           = `sum(rabbitmq_global_consumers{job="rabbitmq"})`
)

// waiting are the bytes of messages that wait in queues. Unlike ready, it leaves out streams: RabbitMQ counts
// all messages that a stream keeps as ready, but not their bytes.
const waiting = `sum(rabbitmq_queue_messages_ready_bytes{job="rabbitmq"})`

// elections is how many the average Raft group has held in the last while. Their count falls when queues are
// deleted, so it is no counter.
func elections(last string) string {
	return `sum(clamp_min(delta(warren_raft_elections{job="rabbitmq"}[` + last + `]), 0))` +
		` / max(warren_raft_groups{job="rabbitmq"})`
}

// quorumLed is how many quorum queues each node leads.
const quorumLed = `max by (node) (warren_quorum_queues_led{job="warren"})`

func queueRules(s Stack) []Rule {
	return []Rule{
		{
			Name:     "NothingConfirmed",
			When:     "messages are published, but none is confirmed",
			Expr:     publishedForConfirm + ` > 0 and ` + confirmed + ` == 0`,
			For:      soon,
			Severity: Critical,
			Summary:  "{{ $value | humanize }} messages a second are published, but none is confirmed.",
			Means: RunbookNothingConfirmed + " If all publishers use transactions (tx.select), nothing is wrong: " +
				"RabbitMQ counts no confirms then.",
			Fix: []string{s.doctor(), "warren status --queues --stack " + s.Name},
		},
		{
			Name:     "QueueWithoutLeader",
			When:     "of a queue's replicas, no majority takes part",
			Expr:     `min(warren_queues_without_leader{job="warren"}) > 0`,
			For:      twoLooks,
			Severity: Critical,
			Summary:  "{{ $value }} queues have no leader.",
			Means:    RunbookQueueNoLeader,
			Fix:      []string{s.doctor()},
		},
		{
			// The loss of a node costs a group one or two elections.
			Name:     "ElectionsRepeat",
			When:     "the average queue has held more than five elections in a minute",
			Expr:     elections("1m") + ` > 5`,
			For:      twoLooks,
			Severity: Critical,
			Summary:  "The average queue has held {{ $value | humanize }} elections in the last minute.",
			Means:    RunbookElectionsRepeat,
			Fix:      []string{s.doctor()},
		},
		{
			Name:     "QueueDown",
			When:     "a classic queue does not run",
			Expr:     `min(warren_queues_down{job="warren"}) > 0`,
			For:      afterRestart,
			Severity: Critical,
			Summary:  "{{ $value }} classic queues do not run.",
			Means:    RunbookQueueDown,
			Fix:      []string{s.doctor()},
		},
		{
			Name:     "TooFewReplicas",
			When:     "a queue has fewer replicas than it was declared with",
			Expr:     `max(warren_queues_lacking_replicas{job="warren"}) > 0`,
			For:      afterRestart,
			Severity: Warning,
			Summary:  "{{ $value }} queues have fewer replicas than they were declared with.",
			Means:    RunbookTooFewReplicas,
			Fix:      []string{s.doctor()},
		},
		{
			// While a node is away, so are its replicas, and NodeDown tells of it.
			Name: "ReplicasOffline",
			When: "all nodes run, but replicas of a queue are offline",
			Expr: fmt.Sprintf(`max(warren_queues_with_offline_replicas{job="warren"}) > 0 and on () %s == %d`,
				answering, len(s.Nodes)),
			For:      afterRestart,
			Severity: Warning,
			Summary:  "All nodes run, but {{ $value }} queues have offline replicas.",
			Means:    RunbookReplicaOffline,
			Fix:      []string{s.doctor()},
		},
		{
			// It begins soon after the last consumer has left, and goes on for as long as none comes back.
			Name: "ConsumersGone",
			When: "messages wait, and all consumers have left",
			Expr: consumers + ` == 0 and ` + waiting + ` > 0 and (max_over_time((` + consumers + `)[30m:1m]) > 0` +
				` or count(ALERTS{alertname="ConsumersGone",` + LabelStack + `="` + s.Name + `"}))`,
			For:      lasting,
			Severity: Warning,
			Summary:  "Messages wait, and no queue has a consumer any more.",
			Means:    "All consumers have left. Messages stay in their queues until some come back.",
			Fix:      []string{"warren status --queues --stack " + s.Name},
		},
		{
			Name: "UnacknowledgedGrows",
			When: "over 1,000 messages are unacknowledged, and over 500 more than 10 min before",
			Expr: unacknowledged + ` > 1000 and ` + unacknowledged +
				` - sum(rabbitmq_queue_messages_unacked{job="rabbitmq"} offset 10m) > 500`,
			For:      lasting,
			Severity: Warning,
			Summary:  "{{ $value | humanize }} messages are delivered but not acknowledged, and the number grows.",
			Means: "Consumers take messages and do not finish them. The messages stay in memory and on disk, " +
				"and are delivered once more when their consumers' connections end.",
			Fix: []string{"warren status --queues --stack " + s.Name},
		},
		{
			// Messages that expire are left out: queues that only delay messages work that way.
			Name: "DeadLetters",
			When: "messages were dead-lettered or dropped in the last 5 min, other than expired",
			Expr: deadLettered("rejected", "maxlen", "delivery_limit") + ` > 0`,
			For:  atOnce, Severity: Warning,
			Summary: "{{ $value | humanize }} messages were dead-lettered or dropped in the last five minutes.",
			Means: "Messages were rejected, were delivered too often, or found their queue full. A queue without a " +
				"dead-letter exchange has dropped them.",
			Fix: []string{"warren status --queues --stack " + s.Name},
		},
		{
			// Other queues can't move. An exclusive one stays on the node of its client.
			Name: "LeadersNotSpread",
			When: "a node leads more quorum queues than five plus twice the average",
			Expr: quorumLed + ` > 5 + 2 * scalar(avg(` + quorumLed + `))`,
			For:  lasting, Severity: Warning,
			Summary: "Node {{ $labels.node }} leads {{ $value }} quorum queues, more than twice its share.",
			Means:   RunbookLeadersNotSpread,
			Fix:     []string{"docker exec " + s.Network + "-{{ $labels.node }} rabbitmq-queues rebalance quorum"},
		},
	}
}

// deadLettered counts the messages of the last five minutes that were dead-lettered or dropped, for some
// reasons. Each reason has a metric, which not every series has. They are added up one by one, because the
// rates of several metrics would have the same labels.
func deadLettered(reasons ...string) string {
	sums := make([]string, len(reasons))
	for i, reason := range reasons {
		metric := `rabbitmq_global_messages_dead_lettered_` + reason + `_total{job="rabbitmq"}`
		sums[i] = `(sum(increase(` + metric + `[5m])) or vector(0))`
	}
	return strings.Join(sums, " + ")
}
