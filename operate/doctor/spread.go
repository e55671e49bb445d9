package doctor

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// Spread describes how the load balancer distributed a set of test connections across the nodes.
type Spread struct {
	// Opened is the number of test connections, which were all open at the same time.
	Opened int `json:"opened"`
	// Nodes lists the nodes that the load balancer considered up.
	Nodes []NodeSpread `json:"nodes"`
}

// NodeSpread is one node's share of the test connections.
type NodeSpread struct {
	Node string `json:"node"`
	// Before is the number of sessions that the node had before the test, according to the load balancer.
	Before int `json:"before"`
	// Received is the number of test connections that reached the node, according to the management API.
	Received int `json:"received"`
}

const (
	// connectionsPerNode is how many connections are opened for each node.
	connectionsPerNode = 2
	// spreadTimeout limits the time to open the connections and find them. The management API only lists a
	// connection several seconds after it was opened.
	spreadTimeout = 20 * time.Second
)

// MeasureSpread opens test connections through the load balancer, records which nodes they reach, and
// closes them.
func MeasureSpread(ctx context.Context, c *cluster.Cluster) (*Spread, error) {
	ctx, cancel := context.WithTimeout(ctx, spreadTimeout)
	defer cancel()
	spread, err := measureSpread(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("measuring how the load balancer spreads connections: %w", err)
	}
	return spread, nil
}

func measureSpread(ctx context.Context, c *cluster.Cluster) (*Spread, error) {
	before, err := c.Servers(ctx)
	if err != nil {
		return nil, err
	}

	name := "warren-spread-" + rand.Text()
	opened := connectionsPerNode * len(c.Nodes())
	for range opened {
		connection, err := dialFirstBalancer(ctx, c, name)
		if err != nil {
			return nil, err
		}
		// All connections must stay open until they have been counted.
		defer func() { _ = connection.CloseDeadline(time.Now().Add(cluster.RequestTimeout)) }()
	}

	var receivedByNode map[string]int
	err = wait.Until(ctx, observeInterval, "every connection to be listed",
		func(ctx context.Context) (err error) {
			receivedByNode, err = countConnections(ctx, c, c.Nodes(), name)
			if err != nil {
				return err
			}
			listed := 0
			for _, n := range receivedByNode {
				listed += n
			}
			if listed != opened {
				return fmt.Errorf("the management API shows %d of %d connections", listed, opened)
			}
			return nil
		})
	if err != nil {
		return nil, err
	}

	spread := &Spread{Opened: opened}
	for _, node := range c.Nodes() {
		if sessions, up := amqpSessions(before, node.Name); up {
			spread.Nodes = append(spread.Nodes, NodeSpread{node.Name, sessions, receivedByNode[node.NodeName]})
		}
	}
	return spread, nil
}

// amqpSessions returns the number of AMQP sessions that HAProxy has open to the named node, and whether
// HAProxy considers the node up in every proxy that carries AMQP. It takes all proxies in TCP mode to be
// such proxies.
func amqpSessions(servers []cluster.Server, name string) (open int, up bool) {
	up = true
	for _, server := range servers {
		if server.Name == name && server.Mode == "tcp" {
			open += server.Sessions
			up = up && server.Up()
		}
	}
	return open, up
}

// countConnections counts the connections with the given client-provided name, keyed by Erlang node name.
// An empty name counts all connections. It asks the nodes for the list of connections, and uses the first
// response.
func countConnections(
	ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput, name string,
) (map[string]int, error) {
	type connection struct {
		Node string `json:"node"`
		Name any    `json:"user_provided_name"` // A client can send a value of any type.
	}
	connections, err := cluster.FirstAnswer(ctx, nodes,
		func(node topology.NodeOutput) (connections []connection, err error) {
			err = c.Get(ctx, node, "connections?columns=node,user_provided_name", &connections)
			return connections, err
		})
	count := map[string]int{}
	for _, connection := range connections {
		if name == "" || connection.Name == name {
			count[connection.Node]++
		}
	}
	return count, err
}

// dialFirstBalancer opens a named AMQP connection through the first load balancer, which is the one whose
// sessions are counted. It avoids AMQPURL, which can be a virtual address that currently points to another
// load balancer.
func dialFirstBalancer(ctx context.Context, c *cluster.Cluster, name string) (*amqp.Connection, error) {
	properties := amqp.NewConnectionProperties()
	properties.SetClientConnectionName(name)
	connection, err := c.DialAMQP(ctx, c.Outputs().BalancedAMQPURLs[0], properties)
	if err != nil {
		return nil, fmt.Errorf("opening an AMQP connection: %w", err)
	}
	return connection, nil
}
