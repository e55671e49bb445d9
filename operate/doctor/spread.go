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

// Spread is where connections opened through the load balancer landed.
type Spread struct {
	// Opened is how many connections were opened, all at the same time.
	Opened int `json:"opened"`
	// Nodes are the nodes that the load balancer held for up.
	Nodes []NodeSpread `json:"nodes"`
}

// NodeSpread is one node's part of the connections.
type NodeSpread struct {
	Node string `json:"node"`
	// Before is how many sessions the load balancer had with the node already, by its statistics.
	Before int `json:"before"`
	// Landed is how many of the connections the node has, by the management API.
	Landed int `json:"landed"`
}

const (
	// connectionsPerNode is how many connections are opened for each node.
	connectionsPerNode = 2
	// spreadTimeout bounds opening the connections, and then finding them: the management API shows a
	// connection only some seconds after it was opened.
	spreadTimeout = 20 * time.Second
)

// MeasureSpread opens connections through the load balancer, looks where they land, and closes them.
func MeasureSpread(ctx context.Context, c *cluster.Cluster) (*Spread, error) {
	ctx, cancel := context.WithTimeout(ctx, spreadTimeout)
	defer cancel()
	spread, err := measureSpread(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("see where connections through the load balancer land: %w", err)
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
		connection, err := dial(ctx, c, name)
		if err != nil {
			return nil, err
		}
		defer connection.Close() // all stay open until they have been seen
	}
	var landed map[string]int
	err = wait.Until(ctx, observeEvery, "every connection to be listed", func(ctx context.Context) (err error) {
		landed, err = countConnections(ctx, c, c.Nodes(), name)
		found := 0
		for _, n := range landed {
			found += n
		}
		if err == nil && found != opened {
			err = fmt.Errorf("the management API shows %d of %d connections", found, opened)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	spread := &Spread{Opened: opened}
	for _, node := range c.Nodes() {
		if sessions, up := sessions(before, node.Name); up {
			spread.Nodes = append(spread.Nodes, NodeSpread{node.Name, sessions, landed[node.NodeName]})
		}
	}
	return spread, nil
}

// sessions returns a server's AMQP sessions, and whether it is up in all proxies that carry AMQP.
func sessions(servers []cluster.Server, name string) (open int, up bool) {
	up = true
	for _, server := range servers {
		if server.Name == name && server.Mode == "tcp" {
			open += server.Sessions
			up = up && server.Up()
		}
	}
	return open, up
}

// countConnections counts the connections of a name, or all if it is empty, per node (Erlang name). It asks
// the first of some nodes that answers.
func countConnections(
	ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput, name string,
) (map[string]int, error) {
	type connection struct {
		Node string `json:"node"`
		Name any    `json:"user_provided_name"` // whatever a client has sent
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

// dial opens a named AMQP connection through the first load balancer, whose sessions are counted. AMQPURL may
// have a virtual address, which leads to another one at times.
func dial(ctx context.Context, c *cluster.Cluster, name string) (*amqp.Connection, error) {
	properties := amqp.NewConnectionProperties()
	properties.SetClientConnectionName(name)
	connection, err := c.DialAMQP(ctx, c.Outputs().BalancedAMQPURLs[0], properties)
	if err != nil {
		return nil, fmt.Errorf("open an AMQP connection: %w", err)
	}
	return connection, nil
}
