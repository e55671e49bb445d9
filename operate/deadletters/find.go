package deadletters

import (
	"context"
	"slices"
	"strings"

	"warren/internal/rabbitmq"
	"warren/operate/cluster"
	"warren/topology"
)

// binding is a binding as the management API lists it.
type binding struct {
	VHost, Source, Destination string
	DestinationType            string `json:"destination_type"`
	RoutingKey                 string `json:"routing_key"`
}

// Find returns the dead-letter queues of a cluster that have no consumers.
func Find(ctx context.Context, c *cluster.Cluster) ([]rabbitmq.QueueName, error) {
	return cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) ([]rabbitmq.QueueName, error) {
		queues, err := c.RabbitMQ().Queues(ctx, node.NodeName)
		if err != nil {
			return nil, err
		}
		consumers, err := c.RabbitMQ().Consumers(ctx, node.NodeName)
		if err != nil {
			return nil, err
		}
		var bindings []binding
		if err := c.Get(ctx, node, "bindings", &bindings); err != nil {
			return nil, err
		}
		isConsumed := func(q rabbitmq.QueueName) bool { return consumers[q] > 0 }
		return slices.DeleteFunc(deadLetterQueues(queues, bindings), isConsumed), nil
	})
}

// route is where a queue sends its dead-lettered messages. The key is nil if they keep their own routing
// keys.
type route struct{ vhost, exchange, key any }

// mayUse reports whether messages on the route can follow a binding.
func (r route) mayUse(b binding) bool {
	if r.vhost != b.VHost || r.exchange != b.Source || b.DestinationType != "queue" {
		return false
	}
	if r.key == b.RoutingKey {
		return true
	}
	return b.Source != "" && (r.key == nil || b.RoutingKey == "" || strings.ContainsAny(b.RoutingKey, "#*"))
}

// deadLetterQueues returns the queues in which dead-lettered messages stay: other queues dead-letter into
// them, and they do not pass the messages on after a delay.
func deadLetterQueues(queues []rabbitmq.Queue, bindings []binding) []rabbitmq.QueueName {
	routes := map[route]bool{}
	for _, q := range queues {
		if exchange := setting(q, "dead-letter-exchange"); exchange != nil {
			routes[route{q.VHost, exchange, setting(q, "dead-letter-routing-key")}] = true
		}
	}
	targets := map[rabbitmq.QueueName]bool{}
	for r := range routes {
		for _, b := range bindings {
			if r.mayUse(b) {
				targets[rabbitmq.QueueName{VHost: b.VHost, Name: b.Destination}] = true
			}
		}
	}
	var found []rabbitmq.QueueName
	for _, q := range queues {
		delays := setting(q, "message-ttl") != nil && setting(q, "dead-letter-exchange") != nil
		if targets[q.FullName()] && !delays && q.Type != topology.StreamQueue {
			found = append(found, q.FullName())
		}
	}
	return found
}

// setting returns a queue's argument or, if it has none, the value of its policy. That is RabbitMQ's order
// for the dead-letter exchange and its routing key.
func setting(q rabbitmq.Queue, name string) any {
	if argument, set := q.Arguments["x-"+name]; set {
		return argument
	}
	return q.Policy[name]
}
