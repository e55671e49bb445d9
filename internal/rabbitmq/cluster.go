package rabbitmq

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	"golang.org/x/sync/errgroup"

	"warren/topology"
)

// Node is a cluster member as listed by the management API.
type Node struct {
	Name    string            `json:"name"`
	Type    topology.NodeType `json:"type"`
	Running bool              `json:"running"`
	// BeingDrained is nil before RabbitMQ 3.11, which does not report it.
	BeingDrained *bool `json:"being_drained"`

	// The remaining fields are statistics, which only [Client.Overview] requests. Sizes are in bytes.

	// Partitions lists the nodes from which this node is partitioned.
	Partitions    []string `json:"partitions"`
	MemoryAlarm   bool     `json:"mem_alarm"`
	MemoryUsed    Reading  `json:"mem_used"`
	MemoryLimit   Reading  `json:"mem_limit"`
	DiskAlarm     bool     `json:"disk_free_alarm"`
	DiskFree      Reading  `json:"disk_free"`
	DiskFreeLimit Reading  `json:"disk_free_limit"`
	UptimeMillis  Reading  `json:"uptime"`
	// These are the number of file descriptors in use, and their limit.
	FileDescriptors    Reading `json:"fd_used"`
	MaxFileDescriptors Reading `json:"fd_total"`
	// Processes and MaxProcesses are the number of Erlang processes, and their limit.
	Processes    Reading `json:"proc_used"`
	MaxProcesses Reading `json:"proc_total"`
}

// Reading is a measured value. Before the first measurement, the API returns a string such as "NaN", which
// is read as 0.
type Reading int64

// UnmarshalJSON reads a number, and ignores anything else.
func (r *Reading) UnmarshalJSON(data []byte) error {
	_ = json.Unmarshal(data, (*int64)(r))
	return nil
}

// Nodes lists the members of a node's cluster.
func (c *Client) Nodes(ctx context.Context, node string) ([]Node, error) {
	var nodes []Node
	err := c.Get(ctx, node, "nodes?disable_stats=true", &nodes)
	return nodes, err
}

// Overview describes a node and its view of the cluster.
type Overview struct {
	Identity
	ErlangVersion string
	Members       []Node
	Flags         []FeatureFlag
}

// Overview queries a node's management API about the node and its cluster. Use it if the node's metrics
// endpoint is not reachable, or to get the members' statistics. The node collects the statistics from its
// peers, which is slow while a peer is frozen.
func (c *Client) Overview(ctx context.Context, node string) (Overview, error) {
	var o Overview
	var group errgroup.Group
	group.Go(func() error {
		var versions struct {
			RabbitMQ string `json:"rabbitmq_version"`
			Erlang   string `json:"erlang_version"`
		}
		err := c.Get(ctx, node, "overview?disable_stats=true&columns=rabbitmq_version,erlang_version", &versions)
		o.Version, o.ErlangVersion = versions.RabbitMQ, versions.Erlang
		return err
	})
	group.Go(func() error {
		return c.Get(ctx, node, "nodes?columns=name,type,running,partitions,being_drained,mem_alarm,mem_used,"+
			"mem_limit,disk_free_alarm,disk_free,disk_free_limit,uptime,fd_used,fd_total,proc_used,proc_total",
			&o.Members)
	})
	group.Go(func() error { return c.Get(ctx, node, "feature-flags", &o.Flags) })
	group.Go(func() error {
		parameters, err := c.globalParameters(ctx, node)
		_ = json.Unmarshal(parameters["internal_cluster_id"], &o.ClusterID) // On failure, the ID stays empty.
		return err
	})
	if err := group.Wait(); err != nil {
		return Overview{}, err
	}
	return o, nil
}

// Alarms asks one node for the resource alarms of the whole cluster. The result maps node names to the
// resources that have an alarm there: "memory" or "disk".
func (c *Client) Alarms(ctx context.Context, node string) (map[string][]string, error) {
	check, err := c.API(ctx, node).HealthCheckAlarms()
	alarms := map[string][]string{}
	for _, a := range check.Alarms {
		alarms[a.Node] = append(alarms[a.Node], a.Resource)
	}
	return alarms, err
}

// FeatureFlag is a feature flag.
type FeatureFlag = rabbithole.FeatureFlag

// FeatureFlags lists the feature flags.
func (c *Client) FeatureFlags(ctx context.Context, node string) ([]FeatureFlag, error) {
	return c.API(ctx, node).ListFeatureFlags()
}

// EnableFeatureFlag enables one feature flag.
func (c *Client) EnableFeatureFlag(ctx context.Context, node, name string) error {
	_, err := c.API(ctx, node).EnableFeatureFlag(name)
	return err
}

// exportTimeout limits an export of the definitions, whose size depends on what the clients have created.
const exportTimeout = time.Minute

// Definitions decodes the cluster's exported definitions into result.
func (c *Client) Definitions(ctx context.Context, node string, result any) error {
	return c.Do(ctx, node, exportTimeout, http.MethodGet, "definitions", nil, result)
}

// globalParameters returns the undecoded values of all global parameters by name.
func (c *Client) globalParameters(ctx context.Context, node string) (map[string]json.RawMessage, error) {
	var parameters []struct {
		Name  string
		Value json.RawMessage
	}
	err := c.Get(ctx, node, "global-parameters", &parameters)
	values := make(map[string]json.RawMessage, len(parameters))
	for _, p := range parameters {
		values[p.Name] = p.Value
	}
	return values, err
}

// SetBackupKey stores the key that the cluster's backups are encrypted to. The caller passes the key
// already encoded as user tags, which are set on a user without a password. Backups read the key from the
// exported definitions.
func (c *Client) SetBackupKey(ctx context.Context, node string, tags []string) error {
	_, err := c.API(ctx, node).PutUserWithoutPassword(topology.BackupKeyUsername,
		rabbithole.UserSettings{Tags: tags})
	return err
}
