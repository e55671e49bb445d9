package deadletters

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"warren/internal/rabbitmq"
	"warren/operate/cluster"
	"warren/topology"
)

// binding is a binding in the exported definitions.
type binding struct {
	VHost, Source, Destination string
	DestinationType            string `json:"destination_type"`
	RoutingKey                 string `json:"routing_key"`
}

// Choose returns queue if it has a name. Otherwise it finds the cluster's dead-letter queues, or with
// onlyVHost those in queue.VHost. It fails if there are none, or if there are several without allowSeveral.
func Choose(
	ctx context.Context, c *cluster.Cluster, queue rabbitmq.QueueName, onlyVHost, allowSeveral bool,
) ([]rabbitmq.QueueName, error) {
	if queue.Name != "" {
		return []rabbitmq.QueueName{queue}, nil
	}
	names, err := Find(ctx, c)
	if err != nil {
		return nil, err
	}
	if onlyVHost {
		names = slices.DeleteFunc(names, func(q rabbitmq.QueueName) bool { return q.VHost != queue.VHost })
	}
	if len(names) == 0 {
		return nil, errors.New("no dead-letter queue without consumers was found: specify the queue with --queue")
	}
	if len(names) > 1 && !allowSeveral {
		var choices strings.Builder
		for _, q := range names {
			fmt.Fprintf(&choices, "\n  --vhost %q --queue %q", q.VHost, q.Name)
		}
		return nil, fmt.Errorf("there are several dead-letter queues, so choose one with these flags:%s", &choices)
	}
	return names, nil
}

// Find returns those dead-letter queues of a cluster that have no consumers.
func Find(ctx context.Context, c *cluster.Cluster) ([]rabbitmq.QueueName, error) {
	return cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) ([]rabbitmq.QueueName, error) {
		queues, err := c.RabbitMQ().Queues(ctx, node.NodeName)
		if err != nil {
			return nil, err
		}
		bindings, err := listBindings(ctx, c, node)
		if err != nil {
			return nil, err
		}
		var unconsumed []rabbitmq.QueueName
		for _, name := range deadLetterQueues(queues, bindings) {
			queue, err := c.RabbitMQ().QueueWithStats(ctx, node.NodeName, name)
			if rabbitmq.IsNotFound(err) {
				continue // The queue has been deleted since it was listed.
			}
			if err != nil {
				return nil, err
			}
			if queue.Consumers == 0 {
				unconsumed = append(unconsumed, name)
			}
		}
		return unconsumed, nil
	})
}

// listBindings returns all bindings except those of the default exchange. It takes them from the exported
// definitions, because RabbitMQ 4.3 sends those piece by piece, whereas it needs 100 MiB of memory to build
// the management API's list of 15,000 bindings.
func listBindings(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) ([]binding, error) {
	var definitions struct{ Bindings []binding }
	err := c.RabbitMQ().Definitions(ctx, node.NodeName, &definitions)
	return definitions.Bindings, err
}

// deadLetterRoute is the exchange and routing key that a queue dead-letters to. The fields hold strings,
// but have the type any because the exchange and key come from untyped queue arguments or policies. The key
// is nil if the messages keep their own routing keys.
type deadLetterRoute struct{ vhost, exchange, key any }

// mayMatch reports whether messages on this route could match a binding.
func (r deadLetterRoute) mayMatch(b binding) bool {
	if r.vhost != b.VHost || r.exchange != b.Source || b.DestinationType != "queue" {
		return false
	}
	if r.key == b.RoutingKey {
		return true
	}
	// The type of the exchange is not known here, so a binding may match if the key varies by message, or if
	// the binding looks like one of a fanout exchange (an empty key) or of a topic exchange (wildcards).
	return r.key == nil || b.RoutingKey == "" || strings.ContainsAny(b.RoutingKey, "#*")
}

// deadLetterQueues returns the queues in which dead-lettered messages accumulate. These are the dead-letter
// targets of other queues, with two exceptions: streams, and delay queues. A delay queue dead-letters its
// messages again after a TTL.
func deadLetterQueues(queues []rabbitmq.Queue, bindings []binding) []rabbitmq.QueueName {
	routes := map[deadLetterRoute]bool{}
	for _, q := range queues {
		if exchange := q.Setting("dead-letter-exchange"); exchange != nil {
			routes[deadLetterRoute{q.VHost, exchange, q.Setting("dead-letter-routing-key")}] = true
		}
	}
	targets := map[rabbitmq.QueueName]bool{}
	for r := range routes {
		for _, b := range bindings {
			if r.mayMatch(b) {
				targets[rabbitmq.QueueName{VHost: b.VHost, Name: b.Destination}] = true
			}
		}
	}
	var names []rabbitmq.QueueName
	for _, q := range queues {
		isDelayQueue := q.Setting("message-ttl") != nil && q.Setting("dead-letter-exchange") != nil
		// Every queue is bound to the default exchange, whose name is empty, under its own name.
		isTarget := targets[q.FullName()] || routes[deadLetterRoute{q.VHost, "", q.Name}]
		if isTarget && !isDelayQueue && q.Type != topology.StreamQueue {
			names = append(names, q.FullName())
		}
	}
	return names
}
