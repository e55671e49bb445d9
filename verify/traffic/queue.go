package traffic

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"

	"warren/operate/cluster"
	"warren/topology"
)

// VHost is where the queues of traffic live.
const VHost = "/"

// Queue is a queue that carries traffic and nothing else. It has no length limit, so that a fault which stops
// consumers does not make it refuse messages.
type Queue struct {
	Name string
	// Type is "quorum", "classic" or "stream".
	Type string
	// Replicas is how many nodes hold a quorum queue; 0 leaves it to the cluster.
	Replicas int
	// Node asks the node of that Erlang name to declare the queue, so that it lives, or is led, there; empty for
	// any.
	Node string
	// DeadLetters has what consumers refuse go to another queue (see Family), at least once.
	DeadLetters bool
	// Count, if it is not 0, makes it the first of so many queues that are alike (see Family).
	Count int
	// Arguments are further arguments of queue.declare.
	Arguments map[string]any
}

// What the names of the queues that belong to another end with.
const (
	storedSuffix = "-stored"
	deadSuffix   = "-dead"
)

// Stored is the queue beside this one that nobody consumes until the end. It is of the same type and takes
// every message.
func (q Queue) Stored() Queue {
	q.Name += storedSuffix
	q.DeadLetters, q.Arguments = false, nil
	return q
}

// Family is the queue with all that belong to it.
func (q Queue) Family() []Queue {
	if q.Count > 0 {
		family := slices.Repeat([]Queue{q}, q.Count)
		for i := 1; i < q.Count; i++ {
			family[i].Name += fmt.Sprintf("-%d", i)
		}
		return family
	}
	family := []Queue{q, q.Stored()}
	if q.DeadLetters {
		family = append(family, Queue{Name: q.Name + deadSuffix, Type: topology.QuorumQueue, Replicas: q.Replicas})
	}
	return family
}

// String describes the queue in a sentence.
func (q Queue) String() string {
	switch {
	case q.Type == topology.ClassicQueue:
		return "a classic queue, which lives on one node"
	case q.Type == topology.StreamQueue:
		return "a stream"
	case q.Count > 1:
		return fmt.Sprintf("%d quorum queues", q.Count)
	case q.Replicas > 0:
		return fmt.Sprintf("a quorum queue with %d replicas", q.Replicas)
	}
	return "a quorum queue"
}

// Declare creates the queue.
func (q Queue) Declare(ctx context.Context, c *cluster.Cluster) error {
	series, err := topology.ParseSeries(c.Outputs().RabbitMQSeries)
	if err != nil {
		return fmt.Errorf("declare queue %q: stack output rabbitmqSeries: %w", q.Name, err)
	}
	arguments := q.Table()
	if q.Node != "" {
		arguments[q.locator(series)] = "client-local"
	}
	declare := func(api *rabbithole.Client) error {
		return closeBody(api.DeclareQueue(VHost, q.Name,
			rabbithole.QueueSettings{Durable: true, Arguments: arguments}))
	}
	if err := q.ask(ctx, c, declare); err != nil {
		return fmt.Errorf("declare queue %q: %w", q.Name, err)
	}
	return nil
}

// Table are the arguments with which the queue is declared, wherever it is to live.
func (q Queue) Table() map[string]any {
	arguments := map[string]any{topology.QueueTypeArgument: q.Type}
	if q.Replicas > 0 {
		arguments["x-quorum-initial-group-size"] = q.Replicas
	}
	if q.DeadLetters {
		arguments["x-dead-letter-exchange"] = ""
		arguments["x-dead-letter-routing-key"] = q.Name + deadSuffix
		arguments["x-dead-letter-strategy"] = "at-least-once"
		arguments["x-overflow"] = "reject-publish" // without it, it would be at most once
	}
	maps.Copy(arguments, q.Arguments)
	return arguments
}

// locator is the argument that says on which node the queue is to live.
func (q Queue) locator(series topology.Series) string {
	if q.Type == topology.ClassicQueue && series.HasQueueMasterLocator() {
		return "x-queue-master-locator"
	}
	return "x-queue-leader-locator"
}

// ask asks the queue's node, or any.
func (q Queue) ask(ctx context.Context, c *cluster.Cluster, question func(*rabbithole.Client) error) error {
	if q.Node == "" {
		return c.AskAny(ctx, question)
	}
	node, err := c.Node(q.Node)
	if err != nil {
		return err
	}
	return question(c.Management(ctx, node))
}

// Delete deletes the queue and what is in it. A queue that does not exist is no error.
//
// The management API can't delete a queue that an interrupted deletion has left half deleted: its record is
// there, and no replica runs. rabbitmqctl can.
func (q Queue) Delete(ctx context.Context, c *cluster.Cluster) error {
	byAPI := c.AskAny(ctx, func(api *rabbithole.Client) error {
		return closeBody(api.DeleteQueue(VHost, q.Name)) // which takes "not found" for success
	})
	if byAPI == nil {
		return nil
	}
	byTool := q.deleteByTool(ctx, c)
	if byTool == nil {
		return nil
	}
	return fmt.Errorf("delete queue %q: %w", q.Name, errors.Join(byAPI, byTool))
}

// deleteByTool deletes the queue with rabbitmqctl, on the first node on which that works.
func (q Queue) deleteByTool(ctx context.Context, c *cluster.Cluster) error {
	var failures []error
	for _, node := range c.Nodes() {
		result, err := c.Exec(ctx, node.Container, "rabbitmqctl", "delete_queue", "--vhost", VHost, q.Name)
		switch {
		case err != nil:
		case result.ExitCode == 0, strings.Contains(result.Stderr+result.Stdout, "not found"):
			return nil
		default:
			err = fmt.Errorf("rabbitmqctl delete_queue on %s: %s", node.Name, strings.TrimSpace(result.Stderr))
		}
		failures = append(failures, err)
	}
	return errors.Join(failures...)
}

// Sweep deletes every queue, exchange and policy whose name begins with prefix: those of runs that could not
// do it themselves. A queue that nobody deletes would keep the cluster from ever being healthy.
func Sweep(ctx context.Context, c *cluster.Cluster, prefix string) error {
	sweep := func(kind string, remove func(name string) error) error {
		type named []struct{ Name string }
		all, err := cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) (all named, err error) {
			err = c.Get(ctx, node, kind+"/"+url.PathEscape(VHost), &all)
			return all, err
		})
		for _, one := range all {
			if strings.HasPrefix(one.Name, prefix) {
				err = errors.Join(err, remove(one.Name))
			}
		}
		return err
	}
	err := errors.Join(
		sweep("queues", func(name string) error { return Queue{Name: name}.Delete(ctx, c) }),
		sweep("exchanges", func(name string) error {
			return c.AskAny(ctx, func(api *rabbithole.Client) error {
				return closeBody(api.DeleteExchange(VHost, name))
			})
		}),
		sweep("policies", func(name string) error { return deletePolicy(ctx, c, name) }),
	)
	if err != nil {
		return fmt.Errorf("delete what earlier runs left: %w", err)
	}
	return nil
}

// closeBody ends a call of rabbit-hole that only changes something.
func closeBody(response *http.Response, err error) error {
	if err != nil {
		return err
	}
	return response.Body.Close()
}
