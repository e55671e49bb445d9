// Package peer defines the status that each node's agent serves on topology.AgentPort, and a client that
// other agents and jobs use to query it. The response time does not depend on how much data the node has,
// and the response contains no secrets.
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

// StatusPath is the URL path at which an agent serves its [Status] as JSON.
const StatusPath = "/status"

// StoppingParameter is a query parameter of a status request. An agent that is stopping sets it to the name
// of its own node.
const StoppingParameter = "stopping"

// Phase is a stage in the life cycle of a node's agent.
type Phase string

// These are the phases of an agent.
const (
	// Preparing means that the agent has not started RabbitMQ yet.
	Preparing Phase = "preparing"
	// Running means that the agent has started RabbitMQ.
	Running Phase = "running"
	// Stopping means that the node has been asked to stop.
	Stopping Phase = "stopping"
)

// Status is the state that an agent reports.
type Status struct {
	Phase Phase `json:"phase"`
	// Since is the time at which the phase began.
	Since time.Time `json:"since"`
	// Reason describes what the agent is waiting for, if anything.
	Reason string `json:"reason,omitempty"`
	// Node describes the agent's node.
	Node *Node `json:"node,omitempty"`
}

// Node describes a node as seen by its own agent. Agents of different versions exchange it during a rolling
// restart, so its JSON keys must not change: without "data", for example, a node would appear to be empty.
type Node struct {
	Name string `json:"name"`
	// HasData is true if the node's volume contains RabbitMQ data.
	HasData bool `json:"data"`
	// ClusterID is the cluster that the data belongs to, and Version is the RabbitMQ version that last wrote
	// the data. Both are empty if there is no data.
	ClusterID string `json:"clusterId,omitempty"`
	Version   string `json:"version,omitempty"`
	// Booting is true if RabbitMQ has been started but has not finished booting.
	Booting bool `json:"booting,omitempty"`
	// QueuesStopped is true if RabbitMQ is running but the node's queue replicas have stopped. Only restarting
	// the node brings them back.
	QueuesStopped bool `json:"withoutQueues,omitempty"`
	// FreeDisk is the number of free bytes on the disk that contains the node's data. It is 0 if it could not
	// be measured.
	FreeDisk int64 `json:"freeDisk,omitempty"`
	// Serving is true if RabbitMQ is running and responding, is not drained, and is part of a majority.
	Serving bool `json:"serving,omitempty"`
	// InspectionExpired is true if the node has not reported on itself recently. Connections, Impairment and
	// Problems are then incomplete.
	InspectionExpired bool `json:"inspectionExpired,omitempty"`
	// Connections is the number of client connections that the node had a few seconds ago.
	Connections int `json:"connections,omitempty"`
	// Impairment describes the clients that the node cannot serve nevertheless.
	Impairment Impairment `json:"impairment,omitzero"`
	// Problems lists at most MaxProblems of the node's current problems, beginning with the problems that the
	// agent does not repair.
	Problems []Problem `json:"problems,omitempty"`
	// Hazards contains what a deployment must know before it repairs the node.
	Hazards Hazards `json:"hazards,omitzero"`
	// Repairs counts the repairs that the agent has attempted since the node's volume was created.
	Repairs map[ProblemKind]int `json:"repairs,omitempty"`
}

// timeout limits a status request. It is short, because agents respond from memory.
const timeout = 3 * time.Second

// Client queries the status of agents.
type Client struct {
	http *http.Client
}

// NewClient returns a client for the agents of a cluster. If dial is nil, it connects to them by host name.
func NewClient(dial func(ctx context.Context, network, address string) (net.Conn, error)) *Client {
	if dial == nil {
		dial = (&net.Dialer{Timeout: timeout}).DialContext
	}
	return &Client{http: &http.Client{
		Timeout:   timeout,
		Transport: &http.Transport{DialContext: dial, IdleConnTimeout: time.Minute},
	}}
}

// Status returns the status of an agent. host is the network name at which that agent is reached, such as
// "rabbit1".
func (c *Client) Status(ctx context.Context, host string) (Status, error) {
	return c.status(ctx, host, "")
}

// AnnounceStop is like [Client.Status], but also informs the agent at host that the caller's own node,
// named node, is stopping. If the returned phase is [Stopping], that agent is stopping too, and has
// recorded the announcement.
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
		return status, fmt.Errorf("the agent on %s responded with %s", host, response.Status)
	}
	err = json.NewDecoder(response.Body).Decode(&status)
	return status, err
}
