// Package peer lets the agents of a stack's nodes report their state, to each other and to jobs. Each answers
// on topology.AgentPort. An answer takes the same short time whatever the node holds, and has no secret.
package peer

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"warren/topology"
)

// StatusPath is where an agent has its [Status], as JSON.
const StatusPath = "/status"

// StoppingParameter is the query parameter with which an agent that asks for a status names its own node,
// if it was told to stop.
const StoppingParameter = "stopping"

// Phase is how far an agent is with its task.
type Phase string

// The phases.
const (
	// Preparing: the agent settles what has to be settled before RabbitMQ starts.
	Preparing Phase = "preparing"
	// Running: the agent has started RabbitMQ.
	Running Phase = "running"
	// Stopping: the node was told to stop.
	Stopping Phase = "stopping"
)

// Status is what an agent says.
type Status struct {
	Phase Phase `json:"phase"`
	// Since is when the phase began.
	Since time.Time `json:"since"`
	// Reason says what is waited for.
	Reason string `json:"reason,omitempty"`
	// Node is what the agent knows of its node.
	Node *Node `json:"node,omitempty"`
}

// Node is what the agent of a node knows of it.
type Node struct {
	Name string `json:"name"`
	// Data reports whether the node's volume holds the data of a node.
	Data bool `json:"data"`
	// ClusterID and Version are the cluster that the data are of, and the RabbitMQ version that wrote them
	// last; empty if there are none.
	ClusterID string `json:"clusterId,omitempty"`
	Version   string `json:"version,omitempty"`
	// Booting reports that RabbitMQ was started and has not come up since.
	Booting bool `json:"booting,omitempty"`
	// WithoutQueues reports that RabbitMQ runs, and that its replicas of queues have ended. Only a restart of
	// the node brings them back.
	WithoutQueues bool `json:"withoutQueues,omitempty"`
}

// timeout bounds a question to a peer. It answers from memory.
const timeout = 3 * time.Second

// Client asks other agents.
type Client struct {
	http *http.Client
}

// NewClient returns a client for the agents of a cluster. A nil dial connects to them by their host names.
func NewClient(dial func(ctx context.Context, network, address string) (net.Conn, error)) *Client {
	if dial == nil {
		dial = (&net.Dialer{Timeout: timeout}).DialContext
	}
	return &Client{http: &http.Client{
		Timeout:   timeout,
		Transport: &http.Transport{DialContext: dial, IdleConnTimeout: time.Minute},
	}}
}

// Status returns the status of the agent on a host.
func (c *Client) Status(ctx context.Context, host string) (Status, error) {
	return c.status(ctx, host, "")
}

// AnnounceStop is [Client.Status] for the agent of a node that was told to stop. If the other agent answers
// that it is stopping too, it has taken note of this node.
func (c *Client) AnnounceStop(ctx context.Context, host, node string) (Status, error) {
	return c.status(ctx, host, "?"+StoppingParameter+"="+node)
}

func (c *Client) status(ctx context.Context, host, query string) (status Status, err error) {
	url := "http://" + net.JoinHostPort(host, strconv.Itoa(topology.AgentPort)) + StatusPath + query
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return status, err
	}
	response, err := c.http.Do(request)
	if err != nil {
		return status, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return status, fmt.Errorf("the agent on %s answers %s", host, response.Status)
	}
	err = json.NewDecoder(response.Body).Decode(&status)
	return status, err
}
