package definitions

import (
	"cmp"
	"maps"
	"slices"

	"warren/internal/english"
	"warren/internal/suggest"
	"warren/internal/terminal"
	"warren/topology"
)

// These sets of queue types are used in queueArguments.
var (
	queueTypes       = []string{topology.ClassicQueue, topology.QuorumQueue, topology.StreamQueue}
	classicAndQuorum = queueTypes[:2]
	classicOnly      = queueTypes[:1]
	quorumOnly       = queueTypes[1:2]
	streamOnly       = queueTypes[2:]
)

// queueArguments maps each known queue argument to the queue types that support it. It is not used to
// reject arguments, only to detect misspellings and to decide which arguments to drop when a queue changes
// its type.
var queueArguments = map[string][]string{
	topology.QueueTypeArgument: queueTypes, "x-max-length-bytes": queueTypes,
	"x-queue-leader-locator": queueTypes,

	"x-expires": classicAndQuorum, "x-message-ttl": classicAndQuorum, "x-max-length": classicAndQuorum,
	"x-overflow": classicAndQuorum, "x-dead-letter-exchange": classicAndQuorum,
	"x-dead-letter-routing-key": classicAndQuorum, "x-single-active-consumer": classicAndQuorum,

	"x-max-priority": classicOnly, "x-queue-mode": classicOnly, "x-queue-version": classicOnly,
	"x-queue-master-locator": classicOnly,

	"x-dead-letter-strategy": quorumOnly, "x-delivery-limit": quorumOnly, "x-consumer-timeout": quorumOnly,
	"x-quorum-initial-group-size": quorumOnly, "x-quorum-target-group-size": quorumOnly,
	"x-max-in-memory-length": quorumOnly, "x-max-in-memory-bytes": quorumOnly,
	"x-consumer-disconnected-timeout": quorumOnly, "x-delayed-retry-type": quorumOnly,
	"x-delayed-retry-min": quorumOnly, "x-delayed-retry-max": quorumOnly,

	"x-max-age": streamOnly, "x-stream-max-segment-size-bytes": streamOnly,
	"x-initial-cluster-size": streamOnly, "x-stream-filter-size-bytes": streamOnly,
	"x-stream-initial-offset": streamOnly,
}

// IsForOtherQueueTypes reports whether an argument is known and is not supported by the given queue type.
func IsForOtherQueueTypes(queueType, argument string) bool {
	types, known := queueArguments[argument]
	return known && !slices.Contains(types, queueType)
}

// defaultQueueType returns the type of the queues that are declared in a virtual host without a type.
func (a *Application) defaultQueueType(vhost string) string {
	item, _ := a.Find(ID{Kind: VHost, Name: vhost})
	return cmp.Or(item.Text("default_queue_type"), topology.ClassicQueue)
}

// hasExchange reports whether an exchange is either defined or built in.
func (a *Application) hasExchange(vhost, name string) bool {
	_, declared := a.Find(ID{Kind: Exchange, VHost: vhost, Name: name})
	return declared || name == "" || isPredeclared(name)
}

// maxWarnings is the number of warnings that are shown in full. Further warnings are only counted.
const maxWarnings = 10

// Warnings formats the first few results of [Application.Lint], followed by a count of the remaining ones.
func (a *Application) Warnings(series topology.Series, items []Item) []string {
	return formatWarnings(a.Lint(series, items))
}

func formatWarnings(problems topology.Problems) (lines []string) {
	for _, problem := range problems[:min(len(problems), maxWarnings)] {
		lines = append(lines, terminal.Escape(problem.String()))
	}
	if remaining := len(problems) - maxWarnings; remaining > 0 {
		lines = append(lines, "and "+english.Plural(remaining, "other warning"))
	}
	return lines
}

// Lint finds definitions that RabbitMQ accepts but that are probably mistakes, such as a misspelled
// argument or a queue that drops messages. It checks only the given items, and looks up the exchanges,
// queues and policies that they depend on in a.
func (a *Application) Lint(series topology.Series, items []Item) topology.Problems {
	return append(a.findMistakes(series, items), newRouter(a).findDeadEnds(items)...).Sorted()
}

// findMistakes is the part of [Application.Lint] that does not follow routes.
func (a *Application) findMistakes(series topology.Series, items []Item) (problems topology.Problems) {
	queuePolicies := compilePolicies(a.OfKind(Policy))
	for _, item := range items {
		warn := func(problem, remedy string) {
			problems = append(problems, item.Problem(problem, remedy))
		}
		switch item.Kind {
		case User:
			if item.Name == "guest" {
				warn("is RabbitMQ's well-known default user", "use another name")
			}
		case TopicPermission:
			if !a.hasExchange(item.VHost, item.Text("exchange")) {
				warn("refers to an exchange that is not in the definitions files", "check its name")
			}
		case Exchange:
			warnAboutTypos(item, []string{"alternate-exchange"}, warn)
		case Queue:
			warnAboutTypos(item, slices.Sorted(maps.Keys(queueArguments)), warn)
			queueType := cmp.Or(item.QueueType(), a.defaultQueueType(item.VHost))
			policy := queuePolicies.match(item.ID, queueType)
			if problem, remedy := a.findMessageLoss(series, item, queueType, policy); problem != "" {
				warn(problem, remedy)
			}
		}
	}
	return problems
}

// Problem returns a problem that is located at the item's position.
func (i Item) Problem(problem, remedy string) topology.Problem {
	return topology.Problem{
		File: cmp.Or(i.Position.File, "the cluster"), Line: i.Position.Line, Key: i.String(), Description: problem,
		Remedy: remedy,
	}
}

// warnAboutTypos warns about arguments that resemble known arguments. RabbitMQ silently ignores unknown
// arguments.
func warnAboutTypos(item Item, known []string, warn func(problem, remedy string)) {
	for _, name := range slices.Sorted(maps.Keys(item.Object("arguments"))) {
		if suggestion := suggest.DidYouMean(name, known); suggestion != "" && !slices.Contains(known, name) {
			warn("has the argument "+name+", which RabbitMQ ignores", "remove it"+suggestion)
		}
	}
}

// findMessageLoss explains why a queue may drop messages unintentionally, and how to prevent that. It
// returns empty strings if it finds no such risk.
func (a *Application) findMessageLoss(
	series topology.Series, queue Item, queueType string, policy Item,
) (problem, remedy string) {
	setting := func(name string) any { return effectiveSetting(queue, policy, name) }
	_, hasDeadLetterExchange := setting("dead-letter-exchange").(string)
	limit, _ := setting("delivery-limit").(int64)
	isQuorum := queueType == topology.QuorumQueue
	switch {
	case isQuorum && setting("expires") != nil && (hasDeadLetterExchange || setting("message-ttl") != nil):
		remedy = "make it a classic queue, or remove the expiry"
		if a.defaultQueueType(queue.VHost) == topology.QuorumQueue {
			remedy += ". If your applications declare such queues, remove the vhost's default_queue_type"
		}
		return "can expire with delayed messages in it, because redeclaring a quorum queue does not renew its " +
			"expiry", remedy
	case setting("dead-letter-strategy") == "at-least-once" && setting("overflow") != "reject-publish":
		return "can lose dead-lettered messages although its dead-letter strategy is at-least-once",
			"set overflow to reject-publish"
	// In a series without a default delivery limit, a negative limit does not mean "unlimited".
	case isQuorum && limit < 0 && !series.LimitsDeliveries():
		return "drops every message that is requeued, because its delivery limit is negative",
			"remove the limit: RabbitMQ " + series.String() + " has none by default"
	}
	return "", ""
}
