package rabbitmq

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"net/url"
	"slices"

	"warren/topology"
)

// QueueName names a queue.
type QueueName struct {
	VHost string `json:"vhost"`
	Name  string `json:"name"`
}

// HasNoPath reports whether the management API can't be asked about a queue.
func (q QueueName) HasNoPath() bool { return HasNoPath(q.VHost) || HasNoPath(q.Name) }

// HasNoPath reports whether a name can't be part of a path of the management API: its server takes these
// names for steps in the path, however they are written.
func HasNoPath(name string) bool { return name == "" || name == "." || name == ".." }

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
	// Policy is what the policies in effect say; 3.10 does not tell.
	Policy map[string]any `json:"effective_policy_definition"`
	// OperatorPolicy is the name of the one in effect, if any.
	OperatorPolicy string `json:"operator_policy"`
	// Leader is the node that leads a quorum queue or stream, or led it last.
	Leader string `json:"leader"`
	// Members are the nodes with a replica of a quorum queue or stream; Online those of them that run. 3.10
	// tells neither of a stream.
	Members []string `json:"members"`
	Online  []string `json:"online"`
	// Mirrors are the nodes with a mirror of a classic queue, in 3.x; SyncedMirrors those with all
	// messages.
	Mirrors       []string `json:"slave_nodes"`
	SyncedMirrors []string `json:"synchronised_slave_nodes"`
	// Messages, Unacknowledged and Consumers are statistics, which only [Client.QueueWithStats] asks for.
	Unacknowledged int `json:"messages_unacknowledged"`
	Messages       int `json:"messages"`
	Consumers      int `json:"consumers"`
}

// FullName is the queue's name with its virtual host.
func (q Queue) FullName() QueueName { return QueueName{VHost: q.VHost, Name: q.Name} }

// State is what the management API says a queue does: "running", "minority", "down", ...
type State string

// running is the state of a queue that can be used.
const running State = "running"

// UnmarshalText reads a state. Lists of 3.x without statistics call every queue "live" whose node runs.
func (s *State) UnmarshalText(text []byte) error {
	if *s = State(text); *s == "live" {
		*s = running
	}
	return nil
}

// Runs reports whether a classic queue can be used.
func (s State) Runs() bool { return slices.Contains([]State{running, "idle", "flow", "syncing"}, s) }

// Asked is the number of replicas that a policy or argument asks for; 0 if none does.
func (q Queue) Asked() int {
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

// Queues lists all queues in one answer, without statistics. Pages would be read at different times: when a
// queue is deleted in between, another one moves to a page that was read already, and is missed. And RabbitMQ
// sorts all queues for every page, so that 11,000 of them took 27 s by pages of 500 and 2 s at once.
func (c *Client) Queues(ctx context.Context, node string) ([]Queue, error) {
	return c.listQueues(ctx, node, "")
}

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

// QueueWithStats returns one queue with its messages and consumers.
func (c *Client) QueueWithStats(ctx context.Context, node string, name QueueName) (Queue, error) {
	// The full answer has the details of every consumer.
	return c.getQueue(ctx, node, name, "?columns=vhost,name,type,state,durable,auto_delete,exclusive,leader,"+
		"node,members,online,arguments,effective_policy_definition,operator_policy,messages,"+
		"messages_unacknowledged,consumers")
}

func (c *Client) getQueue(ctx context.Context, node string, name QueueName, options string) (Queue, error) {
	if name.HasNoPath() {
		all, err := c.Queues(ctx, node)
		if i := slices.IndexFunc(all, func(q Queue) bool { return q.FullName() == name }); i >= 0 {
			return all[i], err
		}
		return Queue{}, cmp.Or[error](err, &StatusError{http.MethodGet, "queues", http.StatusNotFound, "Not Found"})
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

// Messages asks every queue that runs how many messages it has. For many queues, see [Client.QuorumGroups].
//
// Totals have 0 for a stream, so streams are looked up in the statistics. If these can't be had, as while a
// node is frozen, the streams are missing in the result.
func (c *Client) Messages(ctx context.Context, node string) (map[QueueName]int, error) {
	queues, err := c.listQueues(ctx, node, "&enable_queue_totals=true&columns=vhost,name,type,messages")
	messages := make(map[QueueName]int, len(queues))
	answers := true
	for _, queue := range queues {
		name := queue.FullName()
		switch {
		case queue.Type != topology.StreamQueue:
			messages[name] = queue.Messages
		case answers && !name.HasNoPath():
			stream, err := c.QueueWithStats(ctx, node, name)
			if answers = err == nil || IsNotFound(err); err == nil {
				messages[name] = stream.Messages
			}
		}
	}
	return messages, err
}

// Consumers counts the consumers of every queue. They are statistics, for which the node asks its peers, and
// one that is frozen keeps it waiting.
func (c *Client) Consumers(ctx context.Context, node string) (map[QueueName]int, error) {
	var consumers []struct{ Queue QueueName }
	if err := c.Get(ctx, node, "consumers?columns=queue.vhost,queue.name", &consumers); err != nil {
		return nil, err
	}
	count := map[QueueName]int{}
	for _, consumer := range consumers {
		count[consumer.Queue]++
	}
	return count, nil
}
