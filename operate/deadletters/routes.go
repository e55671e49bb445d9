package deadletters

import (
	"context"
	"strings"

	"warren/internal/rabbitmq"
	"warren/operate/cluster"
	"warren/operate/messages"
	"warren/topology"
)

// binding is a binding in the exported definitions.
type binding struct {
	VHost, Source, Destination string
	DestinationType            string `json:"destination_type"`
	RoutingKey                 string `json:"routing_key"`
}

// route is the exchange and routing key that a queue dead-letters to. The fields hold strings, but have the
// type any because the exchange and key come from untyped queue arguments or policies. The exchange is nil if
// there is none, and the key is nil if the messages keep their own routing keys.
type route struct {
	vhost         string
	exchange, key any
}

func routeOf(q rabbitmq.Queue) route {
	return route{q.VHost, q.Setting("dead-letter-exchange"), q.Setting("dead-letter-routing-key")}
}

// mayMatch reports whether messages on this route could match a binding of its exchange. The type of the
// exchange is not known here, so a binding may match if the key varies by message, or if the binding looks
// like one of a fanout exchange (an empty key) or of a topic exchange (wildcards).
func (r route) mayMatch(b binding) bool {
	return r.key == nil || r.key == b.RoutingKey || b.RoutingKey == "" || strings.ContainsAny(b.RoutingKey, "#*")
}

// routes tells where the queues of a cluster can dead-letter their messages to.
type routes struct {
	queues []rabbitmq.Queue
	// byQueue contains each queue's route. bindings contains the bindings by their route without a key.
	byQueue  map[rabbitmq.QueueName]route
	bindings map[route][]binding
}

func newRoutes(queues []rabbitmq.Queue, bindings []binding) routes {
	r := routes{queues: queues, byQueue: map[rabbitmq.QueueName]route{}, bindings: map[route][]binding{}}
	for _, q := range queues {
		r.byQueue[q.FullName()] = routeOf(q)
	}
	for _, b := range bindings {
		source := route{vhost: b.VHost, exchange: b.Source}
		r.bindings[source] = append(r.bindings[source], b)
	}
	return r
}

// readRoutes takes the bindings from the exported definitions, because RabbitMQ 4.3 sends those piece by
// piece, whereas it needs 100 MiB of memory to build the management API's list of 15,000 bindings.
func readRoutes(ctx context.Context, c *cluster.Cluster) (routes, error) {
	return cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) (routes, error) {
		queues, err := c.RabbitMQ().Queues(ctx, node.NodeName)
		if err != nil {
			return routes{}, err
		}
		var definitions struct{ Bindings []binding }
		if err := c.RabbitMQ().Definitions(ctx, node.NodeName, &definitions); err != nil {
			return routes{}, err
		}
		return newRoutes(queues, definitions.Bindings), nil
	})
}

// targets returns the names of the queues that a route may reach, also through other exchanges. It skips the
// routes in followed, and adds those that it follows.
func (r routes) targets(from route, followed map[route]bool) (names []string) {
	if from.exchange == nil || followed[from] {
		return nil
	}
	followed[from] = true
	// Every queue is bound to the default exchange, whose name is empty, under its own name.
	if name, known := from.key.(string); known && from.exchange == "" {
		return []string{name}
	}
	for _, b := range r.bindings[route{vhost: from.vhost, exchange: from.exchange}] {
		switch {
		case !from.mayMatch(b):
		case b.DestinationType == "queue":
			names = append(names, b.Destination)
		default:
			names = append(names, r.targets(route{from.vhost, b.Destination, from.key}, followed)...)
		}
	}
	return names
}

// leadsTo reports whether a message with the given routing keys may get from q to the queue goal by being
// dead-lettered once or several times.
func (r routes) leadsTo(q messages.Queue, keys []string, goal string) bool {
	if q.DeadLetterExchange == nil {
		return false
	}
	if q.DeadLetterRoutingKey != nil {
		keys = []string{*q.DeadLetterRoutingKey}
	}
	var pending []route
	for _, key := range keys {
		pending = append(pending, route{q.VHost, *q.DeadLetterExchange, key})
	}
	followed := map[route]bool{}
	for len(pending) > 0 {
		current := pending[0]
		pending = pending[1:]
		for _, name := range r.targets(current, followed) {
			if name == goal {
				return true
			}
			next := r.byQueue[rabbitmq.QueueName{VHost: q.VHost, Name: name}]
			if next.key == nil {
				next.key = current.key
			}
			pending = append(pending, next)
		}
	}
	return false
}
