package doctor

import (
	"context"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/operate/cluster"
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
	// Received is the number of test connections that reached the node.
	Received int `json:"received"`
}

const (
	// connectionsPerNode is how many connections are opened for each node.
	connectionsPerNode = 2
	// spreadTimeout limits the time to open the connections.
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

	receivedByNode := map[string]int{}
	opened := connectionsPerNode * len(c.Nodes())
	for range opened {
		connection, err := dialFirstBalancer(ctx, c)
		if err != nil {
			return nil, err
		}
		// All connections must stay open until they have been counted.
		defer func() { _ = connection.CloseDeadline(time.Now().Add(cluster.RequestTimeout)) }()
		// Warren has each node put its Erlang name into the server properties.
		node, _ := connection.Properties["node"].(string)
		receivedByNode[node]++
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

// dialFirstBalancer opens an AMQP connection through the first load balancer, which is the one whose
// sessions are counted. It avoids AMQPURL, which can be a virtual address that currently points to another
// load balancer.
func dialFirstBalancer(ctx context.Context, c *cluster.Cluster) (*amqp.Connection, error) {
	properties := amqp.NewConnectionProperties()
	properties.SetClientConnectionName(clientName)
	connection, err := c.DialAMQP(ctx, c.Outputs().BalancedAMQPURLs[0], properties)
	if err != nil {
		return nil, fmt.Errorf("opening an AMQP connection: %w", err)
	}
	return connection, nil
}
