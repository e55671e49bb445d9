package rabbitmq

import (
	"context"
	"net/netip"
)

// AppState is the state of the RabbitMQ application inside a running Erlang VM.
type AppState string

// These are the states of the RabbitMQ application.
const (
	AppRunning AppState = "running"
	AppBooting AppState = "booting"
	AppStopped AppState = "stopped"
)

// AppState returns the state of RabbitMQ on a node whose Erlang VM is running. It uses a command-line tool,
// because nothing else responds while RabbitMQ is stopped.
func (c *Client) AppState(ctx context.Context, node string) (AppState, error) {
	var state AppState
	err := c.call(ctx, node, "app_state", nil, &state)
	return state, err
}

// InMaintenance reports whether a node is in maintenance mode (drained). Use it if the management API does
// not report the mode, which is always the case before RabbitMQ 3.11.
func (c *Client) InMaintenance(ctx context.Context, node string) (bool, error) {
	var drained bool
	err := c.call(ctx, node, "in_maintenance", nil, &drained)
	return drained, err
}

// SelfReport is a node's own description of itself and its cluster.
type SelfReport struct {
	// Members and Queues are the numbers of members and queues in the node's cluster.
	Members int `json:"members"`
	Queues  int `json:"queues"`
	// Drained reports whether the node is in maintenance mode.
	Drained bool `json:"drained"`
}

// SelfReport queries a node with a command-line tool. Use it for a node that has closed its listeners, and
// so cannot be queried in any other way.
func (c *Client) SelfReport(ctx context.Context, node string) (SelfReport, error) {
	var s SelfReport
	err := c.call(ctx, node, "report", nil, &s)
	return s, err
}

// MaxMessageSize returns the size in bytes of the largest message body that a node accepts.
func (c *Client) MaxMessageSize(ctx context.Context, node string) (int64, error) {
	var bytes int64
	err := c.call(ctx, node, "max_message_size", nil, &bytes)
	return bytes, err
}

// Connect makes a node try to connect to other nodes, and does not wait for the result. It also works while
// the node is booting.
func (c *Client) Connect(ctx context.Context, node string, peers []string) error {
	return c.call(ctx, node, "connect", map[string]any{"peers": peers}, nil)
}

// SetAddress makes a node resolve a host name to the given address, overriding its container's hosts file.
// The setting lasts until the node restarts.
func (c *Client) SetAddress(ctx context.Context, node, host string, address netip.Addr) error {
	return c.call(ctx, node, "set_address", map[string]any{"host": host, "address": address}, nil)
}
