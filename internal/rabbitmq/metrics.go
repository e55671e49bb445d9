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

// Identity identifies a running node's cluster and version. It can be read without credentials.
type Identity struct {
	// ClusterID is the permanent ID of the node's cluster. A node adopts it when it joins, and loses it when
	// it is reset.
	ClusterID string
	// Version is the RabbitMQ version, such as "4.3.6".
	Version string
}

// Identity returns a node's identity. It fails unless RabbitMQ is running on the node.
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
	if err != nil {
		return id, err
	}
	if id.ClusterID == "" || id.Version == "" {
		return id, fmt.Errorf("%s has not reported its cluster yet", node)
	}
	return id, nil
}

// RaftGroup is one node's view of a Raft group, that is, the state of the group's member on that node.
// Stored is the index up to which the node has the log on disk, either as entries or in a snapshot. The
// snapshot has to be included because, after a snapshot is installed, the last written index stays below
// the snapshot's index until the next entry arrives.
type RaftGroup struct{ Stored, CommitIndex Index }

// RaftGroups contains the Raft members of quorum queues and of the metadata store that are running on one
// node.
type RaftGroups struct {
	Queues map[QueueName]RaftGroup
	// Khepri is nil if the node has no such member, or one without metrics. See [Client.Khepri].
	Khepri *RaftGroup
}

// Raft returns the Raft members that are running on a node. It first reads the node's ordinary metrics
// (/metrics). If they include Khepri, it stops there, and the result omits the quorum queues. Otherwise it
// reads the detailed metrics, which include them. The metrics of quorum queues are only needed before
// RabbitMQ 3.13, and are expensive to read: in 4.3, the detailed metrics have 50 lines for each queue.
func (c *Client) Raft(ctx context.Context, node string) (RaftGroups, error) {
	if groups, err := c.raftAt(ctx, node, "/metrics"); err != nil || groups.Khepri != nil {
		return groups, err
	}
	return c.raftAt(ctx, node, "/metrics/detailed?family=ra_metrics")
}

// raftAt reads the Raft members from the metrics at one URL path.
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

// QueueCounts contains a queue's statistics, which it reports every five seconds. Messages includes
// Ready and Unacknowledged, and in a quorum queue the messages that wait for a retry or to be dead-lettered.
type QueueCounts struct{ Messages, Ready, Unacknowledged, Consumers int }

// QueueCountsPath is the path of the metrics that [ParseQueueCounts] reads. A node serves them from its own
// tables, without asking a queue or another node.
// See https://www.rabbitmq.com/docs/prometheus#detailed-endpoint.
const QueueCountsPath = "/metrics/detailed?family=queue_coarse_metrics&family=queue_consumer_count"

// ParseQueueCounts returns the counts of the queues in a node's metrics. It ignores any other lines.
func ParseQueueCounts(metrics string) (map[QueueName]QueueCounts, error) {
	counts := map[QueueName]QueueCounts{}
	for suffix, field := range map[string]func(*QueueCounts) *int{
		"_queue_messages":         func(c *QueueCounts) *int { return &c.Messages },
		"_queue_messages_ready":   func(c *QueueCounts) *int { return &c.Ready },
		"_queue_messages_unacked": func(c *QueueCounts) *int { return &c.Unacknowledged },
		"_queue_consumers":        func(c *QueueCounts) *int { return &c.Consumers },
	} {
		err := parseMetrics(strings.NewReader(metrics), suffix, func(s sample) {
			name := QueueName{VHost: s.labels["vhost"], Name: s.labels["queue"]}
			queue := counts[name]
			*field(&queue) = int(s.value)
			counts[name] = queue
		})
		if err != nil {
			return nil, err
		}
	}
	return counts, nil
}

// sample is a single line of Prometheus metrics.
type sample struct {
	name   string
	labels map[string]string
	value  float64
}

// scrape calls visit for each of a node's metrics whose name ends with suffix. The metrics require no
// credentials.
func (c *Client) scrape(ctx context.Context, node, path, suffix string, visit func(sample)) error {
	ctx, cancel := context.WithTimeout(ctx, c.config.Timeout)
	defer cancel()
	request, err := c.newRequest(ctx, node, topology.PrometheusPort, http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	response, err := c.config.Transport.RoundTrip(request)
	if err != nil {
		return fmt.Errorf("GET %s on %s: %w", path, node, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s on %s: %s", path, node, response.Status)
	}
	return parseMetrics(response.Body, suffix, visit)
}

// parseMetrics parses the Prometheus text format, and calls visit for each metric whose name ends with
// suffix. It parses each line separately, because expfmt's parser keeps all its input in memory and gives
// up at the first invalid line. Invalid lines are skipped, so that one unusual queue name cannot hide the
// other queues. parseMetrics only returns a parse error if no line could be parsed.
func parseMetrics(text io.Reader, suffix string, visit func(sample)) error {
	parser := expfmt.NewTextParser(model.LegacyValidation)
	lines := bufio.NewScanner(text)
	lines.Buffer(nil, 1<<20)
	var parseErr error
	anyParsed := false
	for lines.Scan() {
		line := lines.Bytes()
		if end := bytes.IndexAny(line, "{ "); end < 0 || !bytes.HasSuffix(line[:end], []byte(suffix)) {
			continue
		}
		families, err := parser.TextToMetricFamilies(strings.NewReader(string(line) + "\n"))
		if err != nil {
			parseErr = err
			continue
		}
		for name, family := range families {
			metric := family.GetMetric()[0]
			s := sample{name, map[string]string{}, metric.GetUntyped().GetValue()}
			for _, label := range metric.GetLabel() {
				s.labels[label.GetName()] = label.GetValue()
			}
			anyParsed = true
			visit(s)
		}
	}
	if !anyParsed && parseErr != nil {
		return parseErr
	}
	return lines.Err()
}
