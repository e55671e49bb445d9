package rabbitmq

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
)

// AppState is what RabbitMQ does in a node whose Erlang virtual machine runs.
type AppState string

// The states of RabbitMQ in an Erlang virtual machine.
const (
	AppRunning AppState = "running"
	AppBooting AppState = "booting"
	AppStopped AppState = "stopped"
)

// appState counts a node as booting that RabbitMQ itself has stopped, to start it again when a partition
// ends: a process does that which 4.2 and older have (rabbit_node_monitor).
const appState = `case {rabbit:is_running(), rabbit:is_booting(), whereis(rabbit_outside_app_process)} of ` +
	`{true, _, _} -> running; {_, false, undefined} -> stopped; _ -> booting end.`

// AppState asks a node whose virtual machine runs what RabbitMQ does in it. That takes a command-line tool:
// nothing else of RabbitMQ answers there.
func (c *Client) AppState(ctx context.Context, node string) (AppState, error) {
	output, err := c.eval(ctx, node, appState)
	return AppState(strings.TrimSpace(output)), err
}

// inMaintenance also counts a node whose listeners are all suspended. If the metadata store has no majority,
// a drain fails to mark the node, goes on, and reports success (rabbit_maintenance:drain/0 in 4.3).
const inMaintenance = `rabbit_maintenance:is_being_drained_local_read(node()) orelse ` +
	`[suspended] =:= lists:usort([Status || #{status := Status} <- maps:values(ranch:info())]).`

// InMaintenance reports whether a node is drained. It is for nodes of which the cluster does not say so:
// before 3.11 it never does.
func (c *Client) InMaintenance(ctx context.Context, node string) (bool, error) {
	output, err := c.eval(ctx, node, inMaintenance)
	return strings.TrimSpace(output) == "true", err
}

// SelfReport is what a node says about itself and its cluster.
type SelfReport struct {
	// Members is how many members its cluster has, and Queues how many queues.
	Members int `json:"members"`
	Queues  int `json:"queues"`
	// Drained reports whether the node is in maintenance mode.
	Drained bool `json:"drained"`
}

// selfReport uses functions that all series have.
const selfReport = `#{members => length(rabbit_nodes:all()), queues => rabbit_amqqueue:count(), ` +
	`drained => rabbit_maintenance:is_being_drained_local_read(node())}.`

// SelfReport asks a node about itself by a command-line tool. It is for a node that has closed its listeners,
// and so can't be asked in another way.
func (c *Client) SelfReport(ctx context.Context, node string) (SelfReport, error) {
	var s SelfReport
	err := c.evalJSON(ctx, node, selfReport, &s)
	return s, err
}

// MaxMessageSize returns the size in bytes of the largest message body that a node accepts.
func (c *Client) MaxMessageSize(ctx context.Context, node string) (int64, error) {
	var limit struct{ Bytes int64 }
	err := c.evalJSON(ctx, node, `{ok, Size} = application:get_env(rabbit, max_message_size), #{bytes => Size}.`,
		&limit)
	return limit.Bytes, err
}

// SetAddress tells a node at which address a host is, whatever its container's hosts file says. The node
// remembers it until it restarts.
func (c *Client) SetAddress(ctx context.Context, node, host string, address netip.Addr) error {
	ip := address.As4()
	_, err := c.eval(ctx, node, fmt.Sprintf(
		`inet_db:add_host({%d,%d,%d,%d}, ["%s"]), inet_db:set_lookup([file, native]).`,
		ip[0], ip[1], ip[2], ip[3], host))
	return err
}
