package rabbitmq

import (
	"context"
	"math"
	"net/http"
	"net/url"
	"slices"

	"warren/topology"
)

// QueueName identifies a queue.
type QueueName struct {
	VHost string `json:"vhost"`
	Name  string `json:"name"`
}

// IsUnaddressable reports whether the queue cannot be addressed by a URL of the management API.
func (q QueueName) IsUnaddressable() bool { return IsUnaddressable(q.VHost) || IsUnaddressable(q.Name) }

// IsUnaddressable reports whether a name cannot be used in a URL path of the management API. The server
// treats these names as path navigation, however they are escaped.
func IsUnaddressable(name string) bool { return name == "" || name == "." || name == ".." }

// Queue is a queue as the management API lists it.
type Queue struct {
	VHost      string         `json:"vhost"`
	Name       string         `json:"name"`
	Type       string         `json:"type"`
	State      State          `json:"state"`
	Node       string         `json:"node"`
	Durable    bool           `json:"durable"`
	AutoDelete bool           `json:"auto_delete"`
	Exclusive  bool           `json:"exclusive"`
	Arguments  map[string]any `json:"arguments"`
	// Policy is the combined definition of the policies in effect. RabbitMQ 3.10 does not report it.
	Policy map[string]any `json:"effective_policy_definition"`
	// OperatorPolicy is the name of the operator policy in effect, if any.
	OperatorPolicy string `json:"operator_policy"`
	// Leader is the node of the current or most recent leader of a quorum queue or stream.
	Leader string `json:"leader"`
	// Members lists the nodes with a replica of a quorum queue or stream, and Online lists those that are
	// running. RabbitMQ 3.10 reports neither for a stream.
	Members []string `json:"members"`
	Online  []string `json:"online"`
	// Mirrors lists the nodes with a mirror of a classic queue in RabbitMQ 3.x, and SyncedMirrors lists those
	// that have all its messages.
	Mirrors       []string `json:"slave_nodes"`
	SyncedMirrors []string `json:"synchronised_slave_nodes"`
	// Unacknowledged, Messages and Consumers are statistics, which only [Client.QueueWithStats] requests.
	Unacknowledged int `json:"messages_unacknowledged"`
	Messages       int `json:"messages"`
	Consumers      int `json:"consumers"`
}

// FullName returns the queue's name together with its virtual host.
func (q Queue) FullName() QueueName { return QueueName{VHost: q.VHost, Name: q.Name} }

// Setting returns the value of the argument "x-"+name, or the value from the queue's policy if the argument
// is not set. RabbitMQ uses this precedence for the dead-letter exchange and routing key.
func (q Queue) Setting(name string) any {
	if argument, set := q.Arguments["x-"+name]; set {
		return argument
	}
	return q.Policy[name]
}

// State is the state of a queue in the management API, such as "running", "minority" or "down".
type State string

// running is the state of a queue that can be used.
const running State = "running"

// UnmarshalText decodes a state. In lists without statistics, RabbitMQ 3.x reports "live" for every queue
// whose node is running. That is decoded as "running".
func (s *State) UnmarshalText(text []byte) error {
	*s = State(text)
	if *s == "live" {
		*s = running
	}
	return nil
}

// IsRunning reports whether a classic queue in this state can be used.
func (s State) IsRunning() bool {
	return slices.Contains([]State{running, "idle", "flow", "syncing"}, s)
}

// RequestedReplicas returns the number of replicas requested by a policy or an argument, or 0 if there is
// no such request.
func (q Queue) RequestedReplicas() int {
	for _, candidate := range []any{
		q.Policy["target-group-size"], q.Arguments["x-quorum-target-group-size"],
		q.Arguments["x-quorum-initial-group-size"], q.Arguments["x-initial-cluster-size"],
	} {
		if n, ok := candidate.(float64); ok && n >= 1 && n == math.Trunc(n) {
			return int(n)
		}
	}
	return 0
}

// Queues lists all queues in a single request, without statistics.
//
// It does not use pagination, for two reasons. If a queue is deleted between two requests, another queue
// moves to a page that has already been read, and is missed. RabbitMQ also sorts all queues for every page,
// so 11,000 queues took 27 s in pages of 500, compared to 2 s in a single request.
func (c *Client) Queues(ctx context.Context, node string) ([]Queue, error) {
	return c.listQueues(ctx, node, "")
}

// listQueues lists the queues without statistics. options contains further query parameters, each preceded
// by "&".
func (c *Client) listQueues(ctx context.Context, node, options string) ([]Queue, error) {
	var queues []Queue
	err := c.Do(ctx, node, c.config.ListTimeout, http.MethodGet, "queues?disable_stats=true"+options, nil,
		&queues)
	return queues, err
}

// Queue returns one queue, without statistics.
func (c *Client) Queue(ctx context.Context, node string, name QueueName) (Queue, error) {
	return c.getQueue(ctx, node, name, "?disable_stats=true")
}

// QueueWithStats returns one queue with its message and consumer counts.
func (c *Client) QueueWithStats(ctx context.Context, node string, name QueueName) (Queue, error) {
	// Select the columns, because the full response includes the details of every consumer.
	return c.getQueue(ctx, node, name, "?columns=vhost,name,type,state,durable,auto_delete,exclusive,leader,"+
		"node,members,online,arguments,effective_policy_definition,operator_policy,messages,"+
		"messages_unacknowledged,consumers")
}

// getQueue returns one queue. options is the query string, including the "?". A queue whose name cannot be
// used in a URL is looked up in the list of all queues instead, and options is then ignored.
func (c *Client) getQueue(ctx context.Context, node string, name QueueName, options string) (Queue, error) {
	if name.IsUnaddressable() {
		all, err := c.Queues(ctx, node)
		if err != nil {
			return Queue{}, err
		}
		i := slices.IndexFunc(all, func(q Queue) bool { return q.FullName() == name })
		if i < 0 {
			return Queue{}, &StatusError{http.MethodGet, "queues", http.StatusNotFound, "Not Found"}
		}
		return all[i], nil
	}
	var queue Queue
	err := c.Get(ctx, node, "queues/"+name.path()+options, &queue)
	return queue, err
}

func (q QueueName) path() string { return url.PathEscape(q.VHost) + "/" + url.PathEscape(q.Name) }

// CountQueues returns how many queues the cluster has, without listing them.
func (c *Client) CountQueues(ctx context.Context, node string) (int, error) {
	var overview struct {
		Totals struct{ Queues int } `json:"object_totals"`
	}
	err := c.Get(ctx, node, "overview?disable_stats=true&columns=object_totals", &overview)
	return overview.Totals.Queues, err
}

// Messages returns the message count of every running queue. For many quorum queues, [Client.QuorumGroups]
// is faster than this method.
//
// The list of queues always reports 0 messages for a stream, so each stream is looked up in the statistics.
// If those are unavailable, as they are while a node is frozen, the streams are missing from the result.
func (c *Client) Messages(ctx context.Context, node string) (map[QueueName]int, error) {
	queues, err := c.listQueues(ctx, node, "&enable_queue_totals=true&columns=vhost,name,type,messages")
	messages := make(map[QueueName]int, len(queues))
	statsAvailable := true
	for _, queue := range queues {
		name := queue.FullName()
		switch {
		case queue.Type != topology.StreamQueue:
			messages[name] = queue.Messages
		case statsAvailable && !name.IsUnaddressable():
			stream, err := c.QueueWithStats(ctx, node, name)
			if err != nil {
				// A stream may have been deleted meanwhile. After any other error, skip the remaining streams.
				statsAvailable = IsNotFound(err)
				continue
			}
			messages[name] = stream.Messages
		}
	}
	return messages, err
}
