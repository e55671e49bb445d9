package definitions

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/dlclark/regexp2"

	"warren/internal/suggest"
	"warren/topology"
)

// Sets of types of queues.
var (
	queueTypes       = []string{topology.ClassicQueue, topology.QuorumQueue, topology.StreamQueue}
	classicAndQuorum = queueTypes[:2]
	classicOnly      = queueTypes[:1]
	quorumOnly       = queueTypes[1:2]
	streamOnly       = queueTypes[2:]
)

// queueArguments are the types of queues that have each argument. The list refuses nothing: it finds misspelt
// names, and says what a queue leaves behind when its type changes.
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
}

// OfOtherQueues reports whether an argument belongs to other types of queues only.
func OfOtherQueues(queueType, argument string) bool {
	types, known := queueArguments[argument]
	return known && !slices.Contains(types, queueType)
}

// policies are an application's policies of one kind, with compiled patterns, the highest priority first.
type policies []policy

type policy struct {
	Item
	pattern *regexp2.Regexp // RabbitMQ's patterns often look ahead, which Go's own can't
}

func policiesOf(items []Item) (all policies) {
	for _, item := range items {
		if pattern, err := regexp2.Compile(item.Text("pattern"), regexp2.RE2); err == nil {
			pattern.MatchTimeout = time.Second
			all = append(all, policy{item, pattern})
		}
	}
	slices.SortStableFunc(all, func(a, b policy) int { return cmp.Compare(b.Priority(), a.Priority()) })
	return all
}

// of returns the one policy that applies to a queue of a type. It is the zero Item if none does.
func (all policies) of(queue ID, queueType string) Item {
	own := queueType + "_queues"
	if queueType == topology.StreamQueue {
		own = "streams"
	}
	for _, p := range all {
		if p.VHost != queue.VHost || !slices.Contains([]string{"all", "queues", own}, p.Text(keyApplyTo)) {
			continue
		}
		if matches, _ := p.pattern.MatchString(queue.Name); matches {
			return p.Item
		}
	}
	return Item{}
}

// Priority is that of a policy.
func (i Item) Priority() int64 {
	priority, _ := NormalNumber(i.Properties["priority"]).(int64)
	return priority
}

// setting returns what an argument of a queue says, such as "overflow" for x-overflow, or else its policy.
func setting(queue, policy Item, name string) any {
	if value, said := queue.Object("arguments")["x-"+name]; said {
		return value
	}
	return policy.Object(keyDefinition)[name]
}

// defaultQueueType returns the type of the queues in a virtual host that name none.
func (a *Application) defaultQueueType(vhost string) string {
	item, _ := a.Find(ID{Kind: VHost, Name: vhost})
	return cmp.Or(item.Text("default_queue_type"), topology.ClassicQueue)
}

// hasExchange reports whether messages can be sent to an exchange.
func (a *Application) hasExchange(vhost, name string) bool {
	_, declared := a.Find(ID{Kind: Exchange, VHost: vhost, Name: name})
	return declared || name == "" || Predeclared(name)
}

// maxWarnings is how many warnings are shown before the rest is only counted.
const maxWarnings = 10

// Warnings returns a line for each of the first [Application.Regrets], and one for the rest.
func (a *Application) Warnings(series topology.Series, items []Item) (lines []string) {
	problems := a.Regrets(series, items)
	for _, problem := range problems[:min(len(problems), maxWarnings)] {
		lines = append(lines, problem.String())
	}
	if more := len(problems) - maxWarnings; more > 0 {
		lines = append(lines, "and "+topology.Plural(more, "other warning"))
	}
	return lines
}

// Regrets returns what RabbitMQ accepts of some items and people regret: a misspelt argument, or a queue that
// drops messages.
func (a *Application) Regrets(series topology.Series, items []Item) (problems topology.Problems) {
	all := policiesOf(a.Of(Policy))
	for _, item := range items {
		warn := func(wrong, remedy string) {
			problems = append(problems, item.Problem(wrong, remedy))
		}
		switch item.Kind {
		case User:
			if item.Name == "guest" {
				warn("is RabbitMQ's well-known default user", "use another name")
			}
		case TopicPermission:
			if !a.hasExchange(item.VHost, item.Text("exchange")) {
				warn("names an exchange that is not in the files", "check its name")
			}
		case Exchange:
			misspelt(item, []string{"alternate-exchange"}, warn)
			if name := Text(item.Object("arguments")["alternate-exchange"]); !a.hasExchange(item.VHost, name) {
				warn(fmt.Sprintf("has the alternate exchange %q, which is not in the files", name), "add it")
			}
		case Queue:
			misspelt(item, slices.Sorted(maps.Keys(queueArguments)), warn)
			queueType := cmp.Or(item.QueueType(), a.defaultQueueType(item.VHost))
			if wrong, remedy := a.drops(series, item, queueType, all.of(item.ID, queueType)); wrong != "" {
				warn(wrong, remedy)
			}
		}
	}
	return problems.Sorted()
}

// Problem returns a problem of the item, at the place where it is written.
func (i Item) Problem(wrong, remedy string) topology.Problem {
	return topology.Problem{
		File: cmp.Or(i.At.File, "the cluster"), Line: i.At.Line, Key: i.String(), Wrong: wrong, Remedy: remedy,
	}
}

// misspelt warns of arguments that look like known ones. RabbitMQ ignores those that it does not know.
func misspelt(item Item, known []string, warn func(wrong, remedy string)) {
	for _, name := range slices.Sorted(maps.Keys(item.Object("arguments"))) {
		if similar := suggest.DidYouMean(name, known); similar != "" && !slices.Contains(known, name) {
			warn("has the argument "+name+", which RabbitMQ ignores", "remove it"+similar)
		}
	}
}

// drops says why a queue drops messages that nobody meant it to, and what to do; nothing if it does not.
func (a *Application) drops(
	series topology.Series, queue Item, queueType string, policy Item,
) (wrong, remedy string) {
	get := func(name string) any { return setting(queue, policy, name) }
	exchange, deadLetters := get("dead-letter-exchange").(string)
	key := Text(get("dead-letter-routing-key"))
	_, hasQueue := a.Find(ID{Kind: Queue, VHost: queue.VHost, Name: key})
	limit, limited := get("delivery-limit").(int64)
	switch quorum := queueType == topology.QuorumQueue; {
	case quorum && get("expires") != nil && (deadLetters || get("message-ttl") != nil):
		remedy = "make it a classic queue, or remove the expiry"
		if a.defaultQueueType(queue.VHost) == topology.QuorumQueue {
			remedy += ". If your applications declare such queues, remove the vhost's default_queue_type"
		}
		return "can expire with delayed messages in it, because redeclaring a quorum queue does not renew its " +
			"expiry", remedy
	case deadLetters && !a.hasExchange(queue.VHost, exchange):
		return fmt.Sprintf("dead-letters to the exchange %q, which is not in the files", exchange),
			"add it, or RabbitMQ drops those messages"
	case deadLetters && exchange == "" && key != "" && !hasQueue:
		return fmt.Sprintf("dead-letters to the queue %q, which is not in the files", key),
			"add it, or RabbitMQ drops those messages"
	case get("dead-letter-strategy") == "at-least-once" && get("overflow") != "reject-publish":
		return "can lose dead letters although its strategy is at-least-once", "set overflow to reject-publish"
	case quorum && limit < 0 && !series.LimitsDeliveries():
		return "drops every message that comes back, because its delivery limit is negative",
			"remove the limit: RabbitMQ " + series.String() + " has none by default"
	case quorum && !limited && !deadLetters && series.LimitsDeliveries():
		return "drops a message that fails more than 20 times",
			"give it a dead-letter exchange, or a policy with delivery-limit: -1"
	}
	return "", ""
}
