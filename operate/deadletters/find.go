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

// binding is a binding as returned by the management API.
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
	// The default exchange, whose name is empty, needs an exact match. The type of any other exchange is not
	// known here, so a binding may match if the key varies by message, or if the binding looks like one of a
	// fanout exchange (an empty key) or of a topic exchange (wildcards).
	return b.Source != "" && (r.key == nil || b.RoutingKey == "" || strings.ContainsAny(b.RoutingKey, "#*"))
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
		if targets[q.FullName()] && !isDelayQueue && q.Type != topology.StreamQueue {
			names = append(names, q.FullName())
		}
	}
	return names
}
