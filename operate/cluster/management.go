package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"

	"warren/internal/observe"
	"warren/internal/rabbitmq"
	"warren/internal/rabbitmq/erlang"
	"warren/topology"
)

const (
	// RequestTimeout bounds one request to a management API. A node that has lost its peers answers late, since
	// it asks them first; one that is paused never answers.
	RequestTimeout = 5 * time.Second
	// listTimeout bounds a list of all queues. RabbitMQ 4.3 took 2 s for 11,000 on two busy cores.
	listTimeout = 20 * time.Second
)

// RabbitMQ returns the client of the stack's nodes, which acts as the administrator. It reaches their
// management API by the published ports, and their command-line tools by the Docker engines.
func (c *Cluster) RabbitMQ() *rabbitmq.Client { return c.rabbit }

func (c *Cluster) newRabbitMQ() *rabbitmq.Client {
	return rabbitmq.New(rabbitmq.Config{
		Username: c.outputs.Username, Password: c.outputs.Password, Locate: c.locate, Transport: c.http,
		Tools: containerTools{c}, Timeout: RequestTimeout, ListTimeout: listTimeout,
	})
}

// locate returns where the management API of a node is published.
func (c *Cluster) locate(host string, port int) (address string, overTLS bool, err error) {
	for _, node := range c.outputs.Nodes {
		if topology.HostOfNode(node.NodeName) == host && port == topology.ManagementPort {
			return c.address(node.Host, node.ManagementPort), c.tls != nil, nil
		}
	}
	return "", false, fmt.Errorf("the stack publishes no port %d of a node %q", port, host)
}

// containerTools run RabbitMQ's command-line tools in the container of the node that they talk to.
type containerTools struct{ cluster *Cluster }

func (t containerTools) Run(ctx context.Context, command rabbitmq.Command) (string, error) {
	node, err := t.cluster.Node(command.Node)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	output, err := t.cluster.DockerOn(node.Host).RunAsRabbitMQ(ctx, node.Container, command.Input,
		append([]string{command.Tool}, command.Args...)...)
	if err != nil {
		return "", fmt.Errorf("%s %s in %s: %w", command.Tool, strings.Join(command.Args, " "), node.Container, err)
	}
	return output, nil
}

// Call makes a call on a node, and decodes its result into a value unless that is nil.
func (c *Cluster) Call(ctx context.Context, node topology.NodeOutput, call erlang.Call, result any) error {
	if err := call.Run(ctx, c.DockerOn(node.Host).Evaluator(node.Container), result); err != nil {
		return fmt.Errorf("%s: %w", node.Name, err)
	}
	return nil
}

// Management returns rabbit-hole's client of a node's own management API, whose requests end with ctx.
func (c *Cluster) Management(ctx context.Context, node topology.NodeOutput) *rabbithole.Client {
	return c.rabbit.API(ctx, node.NodeName)
}

// Get decodes what a node's management API answers to GET /api/{path}. Another answer than success is a
// [rabbitmq.StatusError].
func (c *Cluster) Get(ctx context.Context, node topology.NodeOutput, path string, into any) error {
	return c.rabbit.Get(ctx, node.NodeName, path, into)
}

// Send asks a node's management API for a change. A body that is not nil is sent as JSON.
func (c *Cluster) Send(
	ctx context.Context, node topology.NodeOutput, timeout time.Duration, method, path string, body any,
) error {
	return c.rabbit.Do(ctx, node.NodeName, timeout, method, path, body, nil)
}

// FirstAnswer asks nodes in turn until one gives an answer. If none does, the error joins
// [observe.ErrNoNodeAnswers] and those of all nodes; if ctx ends, it is the cause of that.
func FirstAnswer[T any](
	ctx context.Context, nodes []topology.NodeOutput, ask func(topology.NodeOutput) (T, error),
) (T, error) {
	var none T
	failures := []error{observe.ErrNoNodeAnswers}
	for _, node := range nodes {
		answer, err := ask(node)
		if err == nil {
			return answer, nil
		}
		if ctx.Err() != nil {
			return none, context.Cause(ctx)
		}
		failures = append(failures, fmt.Errorf("%s: %w", node.Name, err))
	}
	return none, errors.Join(failures...)
}

// AskAny is [FirstAnswer] of all nodes, for what is asked with a management client.
func (c *Cluster) AskAny(ctx context.Context, ask func(*rabbithole.Client) error) error {
	_, err := FirstAnswer(ctx, c.outputs.Nodes, func(node topology.NodeOutput) (struct{}, error) {
		return struct{}{}, ask(c.Management(ctx, node))
	})
	return err
}

// Members returns the nodes that one node counts as members of its cluster, and those of them that it sees
// running, by their Erlang names.
func (c *Cluster) Members(
	ctx context.Context, node topology.NodeOutput,
) (members, running []string, err error) {
	nodes, err := c.rabbit.Nodes(ctx, node.NodeName)
	if err != nil {
		return nil, nil, fmt.Errorf("ask %s for the members of its cluster: %w", node.Name, err)
	}
	for _, n := range nodes {
		members = append(members, n.Name)
		if n.Running {
			running = append(running, n.Name)
		}
	}
	return members, running, nil
}
