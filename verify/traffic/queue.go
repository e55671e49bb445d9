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

// VHost is the virtual host that contains the traffic's queues.
const VHost = "/"

// Queue describes a queue that is used only for test traffic. By default it has no length limit, so that it
// does not reject messages while a fault stops the consumers.
type Queue struct {
	Name string
	// Type is "quorum", "classic" or "stream".
	Type string
	// Replicas is the number of replicas of a quorum queue. If it is 0, the cluster's default is used.
	Replicas int
	// Node is the Erlang name of the node that should host the queue or its leader. If it is empty, any node
	// is used.
	Node string
	// DeadLetters enables at-least-once dead-lettering of rejected messages to a second queue (see Family).
	DeadLetters bool
	// Count, if not 0, makes this value describe that many identical queues. The first is named Name, and the
	// others get a numeric suffix (see Family).
	Count int
	// Arguments contains additional arguments for queue.declare.
	Arguments map[string]any
}

// These suffixes form the names of a queue's companion queues.
const (
	storedSuffix = "-stored"
	deadSuffix   = "-dead"
)

// Stored returns the companion queue whose messages are not consumed until the end of the run, so that the
// cluster holds data that it could lose. The companion has the same type as q, but none of q's Arguments,
// such as a length limit, so it accepts every message.
func (q Queue) Stored() Queue {
	q.Name += storedSuffix
	q.DeadLetters = false
	q.Arguments = nil
	return q
}

// Family returns all queues that must be declared for q. If Count is set, these are the Count identical
// queues. Otherwise they are q and its companions: the queue for stored messages and, with DeadLetters, the
// dead-letter queue.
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

// String returns a short description of the queue.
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
		return fmt.Errorf("declaring queue %q: stack output rabbitmqSeries: %w", q.Name, err)
	}
	arguments := q.DeclareArguments()
	// With "client-local", RabbitMQ places the queue on the node that receives the request, and callAPI sends
	// the request to q.Node.
	if q.Node != "" {
		arguments[q.locatorArgument(series)] = "client-local"
	}
	declare := func(api *rabbithole.Client) error {
		return closeBody(api.DeclareQueue(VHost, q.Name,
			rabbithole.QueueSettings{Durable: true, Arguments: arguments}))
	}
	if err := q.callAPI(ctx, c, declare); err != nil {
		return fmt.Errorf("declaring queue %q: %w", q.Name, err)
	}
	return nil
}

// DeclareArguments returns the arguments for queue.declare, except for the argument that selects the node.
func (q Queue) DeclareArguments() map[string]any {
	arguments := map[string]any{topology.QueueTypeArgument: q.Type}
	if q.Replicas > 0 {
		arguments["x-quorum-initial-group-size"] = q.Replicas
	}
	if q.DeadLetters {
		arguments["x-dead-letter-exchange"] = ""
		arguments["x-dead-letter-routing-key"] = q.Name + deadSuffix
		arguments["x-dead-letter-strategy"] = "at-least-once"
		arguments["x-overflow"] = "reject-publish" // required for at-least-once dead-lettering
	}
	maps.Copy(arguments, q.Arguments)
	return arguments
}

// locatorArgument returns the name of the queue argument that selects the queue's node.
func (q Queue) locatorArgument(series topology.Series) string {
	if q.Type == topology.ClassicQueue && series.HasQueueMasterLocator() {
		return "x-queue-master-locator"
	}
	return "x-queue-leader-locator"
}

// callAPI calls the management API of the queue's node, or of any node if Node is empty.
func (q Queue) callAPI(ctx context.Context, c *cluster.Cluster, call func(*rabbithole.Client) error) error {
	if q.Node == "" {
		return c.QueryAnyNode(ctx, call)
	}
	node, err := c.Node(q.Node)
	if err != nil {
		return err
	}
	return call(c.Management(ctx, node))
}

// Delete deletes the queue and its messages. It is not an error if the queue does not exist.
//
// An interrupted deletion can leave a queue that has a metadata record but no running replica. The
// management API cannot delete such a queue, so Delete falls back to rabbitmqctl.
func (q Queue) Delete(ctx context.Context, c *cluster.Cluster) error {
	apiErr := c.QueryAnyNode(ctx, func(api *rabbithole.Client) error {
		return closeBody(api.DeleteQueue(VHost, q.Name)) // rabbit-hole treats "not found" as success
	})
	if apiErr == nil {
		return nil
	}
	cliErr := q.deleteWithRabbitmqctl(ctx, c)
	if cliErr == nil {
		return nil
	}
	return fmt.Errorf("deleting queue %q: %w", q.Name, errors.Join(apiErr, cliErr))
}

// deleteWithRabbitmqctl runs rabbitmqctl delete_queue on each node in turn until it succeeds.
func (q Queue) deleteWithRabbitmqctl(ctx context.Context, c *cluster.Cluster) error {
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

// Sweep deletes every queue, exchange and policy whose name starts with prefix. It cleans up after runs
// that were interrupted, because a leftover queue could keep the cluster from ever becoming healthy.
func Sweep(ctx context.Context, c *cluster.Cluster, prefix string) error {
	sweep := func(kind string, remove func(name string) error) error {
		type named []struct{ Name string }
		all, err := cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) (all named, err error) {
			err = c.Get(ctx, node, kind+"/"+url.PathEscape(VHost), &all)
			return all, err
		})
		for _, resource := range all {
			if strings.HasPrefix(resource.Name, prefix) {
				err = errors.Join(err, remove(resource.Name))
			}
		}
		return err
	}
	queuesErr := sweep("queues", func(name string) error { return Queue{Name: name}.Delete(ctx, c) })
	exchangesErr := sweep("exchanges", func(name string) error { return deleteExchange(ctx, c, name) })
	policiesErr := sweep("policies", func(name string) error { return deletePolicy(ctx, c, name) })
	if err := errors.Join(queuesErr, exchangesErr, policiesErr); err != nil {
		return fmt.Errorf("deleting the leftovers of earlier runs: %w", err)
	}
	return nil
}

// closeBody closes the response of a rabbit-hole call whose body is not needed.
func closeBody(response *http.Response, err error) error {
	if err != nil {
		return err
	}
	return response.Body.Close()
}
