package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"warren/internal/english"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/operate/cluster"
	"warren/topology"
)

// Drops counts the messages that the nodes have dropped since each of them started. Most drops are what an
// application has asked for, so they are not problems.
type Drops struct {
	rabbitmq.Drops
	// NotCounted lists the nodes whose counts are unknown.
	NotCounted []string `json:"notCounted,omitempty"`
}

// String returns a sentence with the counts by cause, or "" if nothing has been dropped.
func (d Drops) String() string {
	var causes []string
	for _, cause := range []struct {
		count int64
		text  string
	}{
		{d.Unroutable, "unroutable"}, {d.Expired, "expired"}, {d.LengthLimit, "over a length limit"},
		{d.Rejected, "rejected"}, {d.DeliveryLimit, "over a delivery limit"},
	} {
		if cause.count > 0 {
			causes = append(causes, fmt.Sprint(cause.count, " ", cause.text))
		}
	}
	var sentences []string
	if len(causes) > 0 {
		sentences = append(sentences, "Messages dropped since the nodes started: "+strings.Join(causes, ", ")+".")
	}
	if len(d.NotCounted) > 0 {
		sentences = append(sentences,
			"The dropped messages of "+joinNodeNames(d.NotCounted)+" could not be counted.")
	}
	return strings.Join(sentences, " ")
}

// Notes returns what is worth knowing about an examination, although it is not a problem.
func Notes(e Examination) []Diagnosis {
	drops := e.Status.Dropped
	if drops == nil || drops.String() == "" {
		return nil
	}
	return []Diagnosis{{
		Name: "messages-dropped", Severity: Note, Summary: drops.String(), Dropped: drops,
		Description: "RabbitMQ drops a message that no binding matches, and a message that expires, is " +
			"rejected or exceeds a limit in a queue without a dead-letter exchange. Applications often intend " +
			"that. RabbitMQ records neither the queue nor the time.",
		Fix: []string{
			"# To keep such messages, give the queue a dead-letter exchange, or the exchange an alternate exchange.",
		},
	}}
}

// countDrops reads the counters of the nodes that serve clients.
func (c *serviceCheck) countDrops(ctx context.Context) {
	counts := make([]*rabbitmq.Drops, len(c.status.Nodes))
	var wg sync.WaitGroup
	for i, n := range c.status.Nodes {
		if !n.AMQP || n.unresponsive() {
			continue
		}
		wg.Go(func() {
			if drops, err := c.cluster.Drops(ctx, n.NodeOutput); err == nil {
				counts[i] = &drops
			}
		})
	}
	wg.Wait()
	total := &Drops{}
	c.dropsAtLimit = map[string]int64{}
	for i, n := range c.status.Nodes {
		if counts[i] != nil {
			total.Add(*counts[i])
			c.dropsAtLimit[n.Name] = counts[i].DeliveryLimit
		} else if n.State == stateRunning { // The counters of a stopped node are gone.
			total.NotCounted = append(total.NotCounted, n.Name)
		}
	}
	c.drops = total
}

// deliveryLimits describes the queues that drop a message when it reaches their delivery limit.
type deliveryLimits struct {
	// byDefault lists the queues that have RabbitMQ's default limit.
	byDefault []plan.QueueID
	// anyStated is true if an argument or a policy sets a limit for one of the queues.
	anyStated bool
	// isRecent is true if a node's count of such drops was first seen less than recentDrops ago.
	isRecent bool
}

// recentDrops is how long drops at the default delivery limit count as a failure. RabbitMQ does not record
// when they have happened, so the time starts when a check first sees them.
const recentDrops = time.Hour

// findDeliveryLimits finds the queues that can have dropped messages at a delivery limit, if countDrops has
// found such drops, and the nodes cannot remove the default limit. It must not run together with other checks
// inside the nodes.
func (c *serviceCheck) findDeliveryLimits(ctx context.Context) {
	series, err := topology.ParseSeries(c.status.Series)
	hasDefault := err == nil && series.LimitsDeliveries() && c.status.isDisabled(topology.FeatureDefaultLimit)
	if !hasDefault || c.drops.DeliveryLimit == 0 {
		return
	}
	queues, err := cluster.FirstAnswer(ctx, c.status.respondingNodes(),
		func(node topology.NodeOutput) ([]rabbitmq.Queue, error) {
			return c.cluster.RabbitMQ().Queues(ctx, node.NodeName)
		})
	if err != nil {
		c.couldNot("find out which queues have a delivery limit: %v", err)
		return
	}
	limits := deliveryLimitsOf(queues)
	if len(limits.byDefault) > 0 && !limits.anyStated && !c.status.isDisabled(topology.FeatureInspection) {
		limits.isRecent = slices.ContainsFunc(c.status.Nodes, func(n NodeStatus) bool {
			count := c.dropsAtLimit[n.Name]
			if count == 0 {
				return false
			}
			var seconds float64
			c.runInside(ctx, n, []insideCheck{{function: "drops_seen_for", argument: count, result: &seconds}})
			return seconds < recentDrops.Seconds()
		})
	}
	c.deliveryLimits = limits
}

// unreachableLimit is the delivery limit that Warren and its samples give a queue so that it drops nothing.
const unreachableLimit = 1_000_000

// deliveryLimitsOf works from the queues' arguments and their effective policies, which include the operator
// policies. A negative value in one of them removes the default limit, but not a limit that the other one
// states.
func deliveryLimitsOf(queues []rabbitmq.Queue) (limits deliveryLimits) {
	isLimit := func(value any) bool {
		limit, isNumber := value.(float64)
		return isNumber && limit >= 0 && limit < unreachableLimit
	}
	for _, q := range queues {
		switch {
		case q.Type != topology.QuorumQueue || q.Setting("dead-letter-exchange") != nil:
		case q.Setting("delivery-limit") == nil:
			limits.byDefault = append(limits.byDefault, plan.QueueID(q.FullName()))
		case isLimit(q.Arguments["x-delivery-limit"]) || isLimit(q.Policy["delivery-limit"]):
			limits.anyStated = true
		}
	}
	return limits
}

// defaultLimitRules only apply while queues have the default limit. They therefore stop when the cause has
// been fixed, although the counters keep their values.
var defaultLimitRules = []rule[deliveryLimits]{
	{
		kind: "dropped-at-default-limit", skipsRemainingRules: true,
		check: func(s *Status, limits deliveryLimits) string {
			return reportIf(!limits.anyStated && limits.isRecent, "%s", s.describeDefaultLimit(limits))
		},
		explain: explainDefaultLimit,
	},
	{
		// This is a warning, because the drops are old, or a limit that was set on purpose can account for them.
		kind: "dropped-at-default-limit", isWarning: true,
		check:   (*Status).describeDefaultLimit,
		explain: explainDefaultLimit,
	},
}

func (s *Status) describeDefaultLimit(limits deliveryLimits) string {
	if s.Dropped == nil || s.Dropped.DeliveryLimit == 0 || len(limits.byDefault) == 0 {
		return ""
	}
	return fmt.Sprintf("RabbitMQ has dropped %s at a delivery limit, and these queues have its default "+
		"limit and no dead-letter exchange: %s", english.Plural(int(s.Dropped.DeliveryLimit), "message"),
		plan.QueueList(limits.byDefault))
}

func explainDefaultLimit(e *Examination, limits deliveryLimits) (string, []string) {
	explanation := "By default, a quorum queue drops a message that has failed more than 20 times, for " +
		"example while its consumer's database is down. The dropped messages cannot be brought back."
	return explanation, []string{
		"# Warren cannot remove the default limit with this RabbitMQ image.",
		"# Set delivery-limit: -1 in the policies of these queues:",
		dockerExec(e.anyNode(), "rabbitmqctl", "list_policies", "--vhost", limits.byDefault[0].VHost),
	}
}

// stuckQueue is a quorum queue that cannot hand over the messages that it dead-letters at least once.
type stuckQueue struct {
	plan.QueueID
	// Messages counts the messages that wait to be dead-lettered.
	Messages int
	// Targets names the queues that refuse the messages, or do not confirm them. It is empty if they have no
	// route.
	Targets []string
}

// findStuckQueues only looks inside a node if one of the node's queues has messages that are neither ready
// nor unacknowledged.
func (c *serviceCheck) findStuckQueues(ctx context.Context) {
	if c.status.isDisabled(topology.FeatureInspection) {
		return
	}
	c.inspections = map[string]inspection{}
	for _, n := range c.status.Nodes {
		if n.withholdsMessages && !n.unresponsive() {
			var found inspection
			c.runInside(ctx, n, []insideCheck{{function: "stuck_dead_letters", result: &found.Stuck}})
			c.inspections[n.Name] = found
		}
	}
}

func (q stuckQueue) String() string {
	return "has " + english.Plural(q.Messages, "message") + " stuck in dead-lettering"
}

var stuckRules = []rule[stuckQueue]{
	{
		kind: "dead-letters-stuck",
		check: func(_ *Status, q stuckQueue) string {
			return reportIf(len(q.Targets) == 0, "%s, because its dead-letter exchange leads to no queue", q)
		},
		explain: explainStuckQueue,
	},
	{
		// This is a warning, because the target either has a finding of its own, or has a limit that does what it
		// was set for.
		kind: "dead-letters-stuck", isWarning: true,
		causes: append([]Kind{"queue-down", "queue-stopped", "queue-without-leader"}, nodeUnavailableKinds...),
		check: func(_ *Status, q stuckQueue) string {
			return reportIf(len(q.Targets) > 0, "%s, because these queues are full or unavailable: %s", q,
				strings.Join(english.Truncate(q.Targets, 5), ", "))
		},
		explain: explainStuckQueue,
	},
}

func explainStuckQueue(e *Examination, q stuckQueue) (string, []string) {
	explanation := "The queue dead-letters at least once, so it keeps each message until a dead-letter " +
		"queue has confirmed it. No consumer can receive these messages, and they count towards the queue's " +
		"length limit. Purging the queue or changing its dead-letter strategy deletes them."
	return explanation, append(e.redeclareCommands(),
		"# The dead-letter exchange needs a binding to a running queue with room. RabbitMQ retries within minutes.",
		dockerExec(e.anyNode(), "rabbitmqctl", "list_bindings", "--vhost", q.VHost))
}
