package definitions

import (
	"fmt"
	"maps"
	"slices"

	"warren/topology"
)

// route is the way by which a queue dead-letters messages, or by which an exchange passes on the messages
// that none of its bindings match.
type route struct {
	exchange ID
	// key replaces the routing key of the messages if hasKey is true.
	key    string
	hasKey bool
	// atLeastOnce is true if a queue keeps each message until its destination has confirmed it.
	atLeastOnce bool
}

// routeSetting returns the name of the setting that gives a queue or an exchange its route.
func routeSetting(kind Kind) string {
	if kind == Exchange {
		return "alternate-exchange"
	}
	return "dead-letter-exchange"
}

// route returns the dead-letter route of a queue or the alternate route of an exchange, if it has one.
func (s settings) route() (r route, isSet bool) {
	name, isSet := effectiveSetting(s.Item, s.policy, routeSetting(s.Kind)).(string)
	// Unlike the arguments of queues, this argument has no prefix.
	if argument, ok := s.Object("arguments")["alternate-exchange"].(string); ok && s.Kind == Exchange {
		name, isSet = argument, true
	}
	r.exchange = ID{Kind: Exchange, VHost: s.VHost, Name: name}
	if s.Kind == Queue && isSet {
		r.key, r.hasKey = effectiveSetting(s.Item, s.policy, "dead-letter-routing-key").(string)
		r.atLeastOnce = s.queueType == topology.QuorumQueue && s.overflow() == rejectPublish &&
			effectiveSetting(s.Item, s.policy, "dead-letter-strategy") == "at-least-once"
	}
	return r, isSet
}

// String describes where the route leads, as in `the exchange "dlx" with the routing key "dead"`.
func (r route) String() string {
	switch {
	case r.exchange.Name == "" && r.hasKey:
		return fmt.Sprintf("the queue %q", r.key)
	case r.exchange.Name == "":
		return "the default exchange"
	case r.hasKey:
		return fmt.Sprintf("the exchange %q with the routing key %q", r.exchange.Name, r.key)
	}
	return fmt.Sprintf("the exchange %q", r.exchange.Name)
}

// describeRoute returns a phrase that has the queue or the exchange with the route as its subject.
func describeRoute(kind Kind, r route) string {
	if kind == Exchange {
		return "passes unroutable messages to " + r.String()
	}
	return "dead-letters to " + r.String()
}

// send returns the queues that keep a message that takes a route.
func (r *router) send(via route, m message) []string {
	if via.hasKey {
		m.key = via.key
	}
	return r.reach(via.exchange, m)
}

// sources returns the queues and exchanges that can have a route. The exchanges that RabbitMQ creates itself
// only count if they have bindings.
func (r *router) sources() []Item {
	items := slices.DeleteFunc(slices.Concat(r.app.OfKind(Exchange), r.app.OfKind(Queue)), Item.isTemporary)
	for _, id := range slices.SortedFunc(maps.Keys(r.from), compareIDs) {
		if isPredeclared(id.Name) {
			exchange, _ := r.exchange(id)
			items = append(items, exchange)
		}
	}
	return items
}

// leadsToQueue reports whether a route of a queue or an exchange takes any message to a queue.
func (r *router) leadsToQueue(source ID, via route) bool {
	keys, headers := r.examples(via.exchange)
	isKept := func(key string) bool {
		return slices.ContainsFunc(headers, func(h string) bool { return len(r.send(via, message{key, h})) > 0 })
	}
	return slices.ContainsFunc(r.ownKeys(source), isKept) || slices.ContainsFunc(keys, func(key string) bool {
		// A queue without bindings may get them from an application.
		return len(r.to[source]) == 0 && isKept(key) || slices.ContainsFunc(r.receivedKeys(source, key), isKept)
	})
}

// findDeadEnds returns a problem for each of the items whose route leads to no queue, or that a policy with
// the same priority can leave without a route.
func (r *router) findDeadEnds(items []Item) (problems topology.Problems) {
	for _, item := range items {
		if item.Kind != Queue && item.Kind != Exchange {
			continue
		}
		var with, without []settings
		for _, s := range r.settingsOf(item) {
			if _, isSet := s.route(); isSet {
				with = append(with, s)
			} else {
				without = append(without, s)
			}
		}
		if len(with) == 0 {
			continue
		}

		via, _ := with[0].route()
		switch {
		case len(without) > 0:
			problems = append(problems, item.Problem(
				fmt.Sprintf("may have no %s, because the policies %q and %q have the same priority, and RabbitMQ "+
					"applies only one", routeSetting(item.Kind), with[0].policy.Name, without[0].policy.Name),
				"give them different priorities"))
		case !r.app.hasExchange(item.VHost, via.exchange.Name):
			problems = append(problems, item.Problem(describeRoute(item.Kind, via)+", which does not exist",
				"add it and bind a queue to it, unless an application does. Until then, those messages can be lost"))
		case r.leadsToQueue(item.ID, via):
		case via.exchange.Name == "":
			problems = append(problems, item.Problem(describeRoute(item.Kind, via)+", which does not exist",
				"add it, unless an application does. Until then, those messages can be lost"))
		default:
			problems = append(problems, item.Problem(describeRoute(item.Kind, via)+", which routes them to no queue",
				"bind a queue to it, unless an application does. Until then, those messages can be lost"))
		}
	}
	return problems
}
