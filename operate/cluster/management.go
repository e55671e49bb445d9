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
	// RequestTimeout limits a single management API request. A node that has lost its peers responds slowly
	// because it queries them first, and a paused node never responds.
	RequestTimeout = 5 * time.Second
	// listTimeout limits a request that lists all queues. On two busy cores, RabbitMQ 4.3 took 2 s to list
	// 11,000 queues.
	listTimeout = 20 * time.Second
	// toolTimeout limits each run of a CLI tool. A tool starts an Erlang VM, which has taken more than 20 s on
	// a machine that was busy moving messages.
	toolTimeout = 2 * time.Minute
)

// RabbitMQ returns a client for the stack's nodes that logs in as the administrator. It reaches the
// management API through the published ports, and runs CLI tools through the Docker engines.
func (c *Cluster) RabbitMQ() *rabbitmq.Client { return c.rabbit }

func (c *Cluster) newRabbitMQ() *rabbitmq.Client {
	return rabbitmq.New(rabbitmq.Config{
		Username: c.outputs.Username, Password: c.outputs.Password, Locate: c.managementAddress,
		Transport: c.transport, Tools: containerTools{c}, Timeout: RequestTimeout, ListTimeout: listTimeout,
	})
}

// managementAddress returns the published address of a node's management API. It takes the host part of the
// node's Erlang name (not a Docker host), and the port inside the node's container.
func (c *Cluster) managementAddress(nodeHostname string, port int) (address string, overTLS bool, err error) {
	for _, node := range c.outputs.Nodes {
		if topology.HostOfNode(node.NodeName) == nodeHostname && port == topology.ManagementPort {
			return c.address(node.Host, node.ManagementPort), c.tls != nil, nil
		}
	}
	return "", false, fmt.Errorf("the stack does not publish port %d of node %q", port, nodeHostname)
}

// containerTools runs RabbitMQ's CLI tools inside the container of the target node.
//
// Each tool is an Erlang VM that counts towards the node's memory limit, and keeps running if its caller
// gives up. The tools in a container therefore take turns, and each ends after toolTimeout.
type containerTools struct{ cluster *Cluster }

func (t containerTools) Run(ctx context.Context, command rabbitmq.Command) (string, error) {
	node, err := t.cluster.Node(command.Node)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, toolTimeout)
	defer cancel()
	inTurn := []string{"timeout", fmt.Sprint(toolTimeout.Seconds()), "flock", "/dev/shm/warren-tool"}
	output, err := t.cluster.DockerOn(node.Host).RunAsRabbitMQ(ctx, node.Container, command.Input,
		append(inTurn, command.CommandLine()...)...)
	if err != nil {
		return "", fmt.Errorf("%s %s in %s: %w", command.Tool, strings.Join(command.Args, " "), node.Container, err)
	}
	return output, nil
}

// Call runs an Erlang call on a node, and decodes the return value into result unless result is nil.
func (c *Cluster) Call(ctx context.Context, node topology.NodeOutput, call erlang.Call, result any) error {
	if err := call.Run(ctx, c.DockerOn(node.Host).Evaluator(node.Container), result); err != nil {
		return fmt.Errorf("%s: %w", node.Name, err)
	}
	return nil
}

// Management returns a rabbit-hole client for a node's management API. Its requests are canceled with ctx.
func (c *Cluster) Management(ctx context.Context, node topology.NodeOutput) *rabbithole.Client {
	return c.rabbit.API(ctx, node.NodeName)
}

// Get sends GET /api/{path} to a node's management API and decodes the response into result. An
// unsuccessful status is returned as a [rabbitmq.StatusError].
func (c *Cluster) Get(ctx context.Context, node topology.NodeOutput, path string, result any) error {
	return c.rabbit.Get(ctx, node.NodeName, path, result)
}

// Send sends a modifying request to a node's management API. If body is not nil, it is sent as JSON.
func (c *Cluster) Send(
	ctx context.Context, node topology.NodeOutput, timeout time.Duration, method, path string, body any,
) error {
	return c.rabbit.Do(ctx, node.NodeName, timeout, method, path, body, nil)
}

// FirstAnswer calls query for each node in turn, and returns the first successful result. If every call
// fails, the error joins [observe.ErrNoNodeAnswers] with the errors of all nodes. If a call fails and ctx
// is done, the error is context.Cause(ctx).
func FirstAnswer[T any](
	ctx context.Context, nodes []topology.NodeOutput, query func(topology.NodeOutput) (T, error),
) (T, error) {
	var zero T
	failures := []error{observe.ErrNoNodeAnswers}
	for _, node := range nodes {
		result, err := query(node)
		if err == nil {
			return result, nil
		}
		if ctx.Err() != nil {
			return zero, context.Cause(ctx)
		}
		failures = append(failures, fmt.Errorf("%s: %w", node.Name, err))
	}
	return zero, errors.Join(failures...)
}

// QueryAnyNode calls query with the management client of each node in turn, until one call succeeds. See
// [FirstAnswer].
func (c *Cluster) QueryAnyNode(ctx context.Context, query func(*rabbithole.Client) error) error {
	_, err := FirstAnswer(ctx, c.outputs.Nodes, func(node topology.NodeOutput) (struct{}, error) {
		return struct{}{}, query(c.Management(ctx, node))
	})
	return err
}

// Members returns the Erlang node names that a node lists as members of its cluster, and the subset that it
// sees as running.
func (c *Cluster) Members(
	ctx context.Context, node topology.NodeOutput,
) (members, running []string, err error) {
	nodes, err := c.rabbit.Nodes(ctx, node.NodeName)
	if err != nil {
		return nil, nil, fmt.Errorf("querying %s for its cluster members: %w", node.Name, err)
	}
	for _, n := range nodes {
		members = append(members, n.Name)
		if n.Running {
			running = append(running, n.Name)
		}
	}
	return members, running, nil
}
