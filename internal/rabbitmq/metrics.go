package rabbitmq

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"warren/topology"
)

// Identity is what a running node says of itself, without credentials.
type Identity struct {
	// ClusterID is the permanent ID of the node's cluster, which it takes over as it joins and loses as it
	// is reset.
	ClusterID string
	// Version is such as "4.3.6".
	Version string
}

// Identity returns a node's identity. It fails unless RabbitMQ runs on the node.
func (c *Client) Identity(ctx context.Context, node string) (Identity, error) {
	var id Identity
	err := c.scrape(ctx, node, "/metrics/detailed", "_info", func(s sample) {
		switch s.name {
		case "rabbitmq_identity_info":
			id.ClusterID = s.labels["rabbitmq_cluster_permanent_id"]
		case "rabbitmq_build_info":
			id.Version = s.labels["rabbitmq_version"]
		}
	})
	if err == nil && (id.ClusterID == "" || id.Version == "") {
		err = fmt.Errorf("%s does not tell yet which cluster it is in", node)
	}
	return id, err
}

// RaftGroup is one Raft member on one node. Stored is how much of the log the node has on disk, as entries or
// in a snapshot. After a snapshot, the last entry written stays behind that until the next one arrives.
type RaftGroup struct{ Stored, CommitIndex Index }

// RaftGroups are the Raft members that run on one node: of quorum queues, and of the metadata store.
type RaftGroups struct {
	Queues map[QueueName]RaftGroup
	// Khepri is nil if the node's metadata store is another.
	Khepri *RaftGroup
}

// Raft returns the Raft members that run on a node. Those of quorum queues are left out if the node has
// Khepri's among its ordinary metrics. Only series before 3.13 need them, and 4.3 has 50 lines for each.
func (c *Client) Raft(ctx context.Context, node string) (RaftGroups, error) {
	if groups, err := c.raftAt(ctx, node, "/metrics"); err != nil || groups.Khepri != nil {
		return groups, err
	}
	return c.raftAt(ctx, node, "/metrics/detailed?family=ra_metrics")
}

func (c *Client) raftAt(ctx context.Context, node, path string) (RaftGroups, error) {
	groups := RaftGroups{Queues: map[QueueName]RaftGroup{}}
	err := c.scrape(ctx, node, path, "_index", func(s sample) {
		var set func(*RaftGroup)
		switch strings.Replace(s.name, "_detailed", "", 1) {
		case "rabbitmq_raft_commit_index", "rabbitmq_raft_log_commit_index":
			set = func(g *RaftGroup) { g.CommitIndex = Index(s.value) }
		case "rabbitmq_raft_last_written_index", "rabbitmq_raft_log_last_written_index",
			"rabbitmq_raft_snapshot_index", "rabbitmq_raft_log_snapshot_index":
			set = func(g *RaftGroup) { g.Stored = max(g.Stored, Index(s.value)) }
		default:
			return
		}
		if queue, ok := s.labels["queue"]; ok {
			name := QueueName{VHost: s.labels["vhost"], Name: queue}
			group := groups.Queues[name]
			set(&group)
			groups.Queues[name] = group
		} else if s.labels["module"] == "rabbit_khepri" {
			if groups.Khepri == nil {
				groups.Khepri = &RaftGroup{}
			}
			set(groups.Khepri)
		}
	})
	return groups, err
}

// sample is one line of metrics.
type sample struct {
	name   string
	labels map[string]string
	value  float64
}

// scrape reads those metrics of a node whose names end with a suffix. They need no password.
func (c *Client) scrape(ctx context.Context, node, path, suffix string, each func(sample)) error {
	ctx, cancel := context.WithTimeout(ctx, c.config.Timeout)
	defer cancel()
	request, err := c.newRequest(ctx, node, topology.PrometheusPort, http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	response, err := c.config.Transport.RoundTrip(request)
	if err != nil {
		return fmt.Errorf("GET %s of %s: %w", path, node, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s of %s: %s", path, node, response.Status)
	}
	return parseMetrics(response.Body, suffix, each)
}

// parseMetrics reads Prometheus' text format line by line, because the parser keeps all that it has read, and
// gives up at the first line that it can't read. Such lines are skipped, unless all are such: the name of one
// queue must not hide the others.
func parseMetrics(text io.Reader, suffix string, each func(sample)) error {
	parser := expfmt.NewTextParser(model.LegacyValidation)
	lines := bufio.NewScanner(text)
	lines.Buffer(nil, 1<<20)
	var unreadable error
	read := false
	for lines.Scan() {
		line := lines.Bytes()
		if end := bytes.IndexAny(line, "{ "); end < 0 || !bytes.HasSuffix(line[:end], []byte(suffix)) {
			continue
		}
		families, err := parser.TextToMetricFamilies(strings.NewReader(string(line) + "\n"))
		if err != nil {
			unreadable = err
			continue
		}
		for name, family := range families {
			metric := family.GetMetric()[0]
			s := sample{name, map[string]string{}, metric.GetUntyped().GetValue()}
			for _, label := range metric.GetLabel() {
				s.labels[label.GetName()] = label.GetValue()
			}
			read = true
			each(s)
		}
	}
	if !read && unreadable != nil {
		return unreadable
	}
	return lines.Err()
}
