package rabbitmq

import (
	"context"
	"net/netip"
)

// AppState is what RabbitMQ does in a node whose Erlang virtual machine runs.
type AppState string

// The states of RabbitMQ in an Erlang virtual machine.
const (
	AppRunning AppState = "running"
	AppBooting AppState = "booting"
	AppStopped AppState = "stopped"
)

// AppState asks a node whose virtual machine runs what RabbitMQ does in it. That takes a command-line tool:
// nothing else of RabbitMQ answers there.
func (c *Client) AppState(ctx context.Context, node string) (AppState, error) {
	var state AppState
	err := c.call(ctx, node, "app_state", nil, &state)
	return state, err
}

// InMaintenance reports whether a node is drained. It is for nodes of which the cluster does not say so:
// before 3.11 it never does.
func (c *Client) InMaintenance(ctx context.Context, node string) (bool, error) {
	var drained bool
	err := c.call(ctx, node, "in_maintenance", nil, &drained)
	return drained, err
}

// SelfReport is what a node says about itself and its cluster.
type SelfReport struct {
	// Members is how many members its cluster has, and Queues how many queues.
	Members int `json:"members"`
	Queues  int `json:"queues"`
	// Drained reports whether the node is in maintenance mode.
	Drained bool `json:"drained"`
}

// SelfReport asks a node about itself by a command-line tool. It is for a node that has closed its listeners,
// and so can't be asked in another way.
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

// SetAddress tells a node at which address a host is, whatever its container's hosts file says. The node
// remembers it until it restarts.
func (c *Client) SetAddress(ctx context.Context, node, host string, address netip.Addr) error {
	return c.call(ctx, node, "set_address", map[string]any{"host": host, "address": address}, nil)
}
