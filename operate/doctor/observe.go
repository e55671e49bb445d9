package doctor

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"warren/operate/cluster"
	"warren/topology"
)

// execTimeout bounds what is asked inside one container, so that a cluster is observed in little more than
// cluster.RequestTimeout whatever state it is in.
const execTimeout = 5 * time.Second

// Observe looks at every node, queue and load-balanced server. Nodes that do not answer are part of the
// answer, not an error: it fails only when the Docker Engine does or ctx ends.
func Observe(ctx context.Context, c *cluster.Cluster) (Status, error) { return observe(ctx, c, true) }

// observe is Observe that may leave out the publishers, whose statistics are costly and some seconds old.
func observe(ctx context.Context, c *cluster.Cluster, publishers bool) (Status, error) {
	status := Status{
		Time: time.Now(), Nodes: make([]NodeStatus, len(c.Nodes())),
		OutputsIncomplete: outputsIncomplete(c.Outputs()),
		Series:            c.Outputs().RabbitMQSeries, Username: c.Outputs().Username,
		ConnectionMax: c.Outputs().ConnectionMax,
	}
	nonce := rand.Text()
	group, groupCtx := errgroup.WithContext(ctx)
	for i, node := range c.Nodes() {
		group.Go(func() (err error) {
			status.Nodes[i], err = observeNode(groupCtx, c, node, nonce)
			return err
		})
	}
	status.LoadBalancers = make([]LoadBalancerStatus, len(c.LoadBalancers()))
	for i, balancer := range c.LoadBalancers() {
		group.Go(func() (err error) {
			status.LoadBalancers[i], err = observeLoadBalancer(groupCtx, c, balancer)
			return err
		})
	}
	group.Go(func() error {
		status.Certificates = observeCertificates(groupCtx, c)
		return nil
	})
	group.Go(func() (err error) {
		status.Helpers, err = observeHelpers(groupCtx, c)
		return err
	})
	if err := group.Wait(); err != nil {
		return Status{}, fmt.Errorf("observe the cluster: %w", err)
	}
	status.LoadBalancer = status.LoadBalancers[0]
	for i := range status.Nodes {
		status.Nodes[i].Drained = slices.ContainsFunc(status.Nodes, func(peer NodeStatus) bool {
			return slices.Contains(peer.drainedPeers, status.Nodes[i].NodeName)
		})
		status.Nodes[i].WithoutQueues = status.withoutQueues(status.Nodes[i])
	}
	// Queues and connections are the same whichever node is asked, as long as the nodes see each other. Ask
	// the one that sees most of them.
	asked := slices.Clone(status.Nodes)
	slices.SortStableFunc(asked, func(a, b NodeStatus) int { return len(b.Running) - len(a.Running) })
	status.QueuesError = cluster.ErrNoNodeAnswers.Error()
	for _, node := range asked {
		if !node.Answers() {
			continue
		}
		if err := observeContents(ctx, c, node.NodeOutput, publishers, &status); err != nil {
			status.QueuesError = err.Error()
			continue
		}
		status.QueuesError = ""
		break
	}
	if err := ctx.Err(); err != nil {
		return Status{}, fmt.Errorf("observe the cluster: %w", context.Cause(ctx))
	}
	return status, nil
}

func observeLoadBalancer(
	ctx context.Context, c *cluster.Cluster, balancer topology.LoadBalancerOutput,
) (LoadBalancerStatus, error) {
	status := LoadBalancerStatus{LoadBalancerOutput: balancer}
	state, err := c.State(ctx, status.Container)
	if status.State = string(state); err != nil {
		return status, err
	}
	if status.State != stateRunning {
		status.Error = "container " + status.State
		return status, nil
	}
	if status.Servers, err = c.ServersOf(ctx, balancer); err != nil {
		status.Error = err.Error()
	} else {
		status.Connections.Used, status.Connections.Limit = c.ConnectionsOf(ctx, balancer)
	}
	return status, nil
}

func observeNode(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, nonce string,
) (NodeStatus, error) {
	status := NodeStatus{NodeOutput: node}
	state, err := c.State(ctx, node.Container)
	if status.State = string(state); err != nil {
		return status, err
	}
	if status.State != stateRunning {
		status.Error = "container " + status.State
		return status, nil
	}
	var group errgroup.Group
	group.Go(func() error {
		found, err := probe(ctx, c, node, nonce)
		if err != nil { // a busy engine says nothing about the node: ask it as a client does
			serves := c.Serves(ctx, node)
			found, status.unprobed = probed{runtime: serves, amqp: serves}, true
		}
		status.Runtime, status.AMQP, status.CookieDigest = found.runtime, found.amqp, found.cookieDigest
		return nil
	})
	group.Go(func() error { return observeView(ctx, c, node, &status) })
	if err := group.Wait(); err != nil {
		status.Error = err.Error()
		var answer *cluster.StatusError
		status.Refuses = errors.As(err, &answer) && answer.Code == http.StatusUnauthorized
	}
	return status, nil
}

// probed is what can be seen from inside a node's container without an Erlang virtual machine of one's own.
type probed struct {
	runtime, amqp bool
	cookieDigest  string
}

// probeScript tries the ports that are its arguments and prints "up" or "down" for each, and then a digest
// of the Erlang cookie in the file that is its name. The cookie stays in the container, and out of the
// arguments of commands. The nonce makes the digest one that nobody can look up or compare with another one
// later.
const probeScript = `nonce=$1
for port in "${@:2}"; do
  (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null && echo up || echo down
done
cookie=$(<"$0") && [[ $cookie ]] && printf '%s %s' "$nonce" "$cookie" | sha256sum`

// probe looks into a node's container. A published port accepts connections even when nothing listens
// behind it, so the listeners are tried from inside; and RabbitMQ logs a warning about clients that leave
// after the greeting, so they leave before it.
func probe(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, nonce string) (probed, error) {
	ctx, cancel := context.WithTimeout(ctx, execTimeout)
	defer cancel()
	result, err := c.Exec(ctx, node.Container, "bash", "-c", probeScript, topology.DataCookiePath,
		nonce, strconv.Itoa(topology.DistributionPort), strconv.Itoa(topology.AMQPPort))
	if err != nil {
		return probed{}, err
	}
	return parseProbe(result.Stdout), nil
}

func parseProbe(output string) probed {
	lines := strings.SplitN(output, "\n", 3)
	if len(lines) < 3 {
		return probed{}
	}
	digest, _, _ := strings.Cut(lines[2], " ")
	return probed{runtime: lines[0] == "up", amqp: lines[1] == "up", cookieDigest: strings.TrimSpace(digest)}
}

// observeView asks a node's own management API how it sees itself and its peers.
func observeView(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, status *NodeStatus,
) error {
	var overview struct {
		Version       string `json:"rabbitmq_version"`
		ErlangVersion string `json:"erlang_version"`
	}
	var nodes []struct {
		Name           string            `json:"name"`
		Type           topology.NodeType `json:"type"`
		Running        bool              `json:"running"`
		Partitions     []string          `json:"partitions"`
		Drained        bool              `json:"being_drained"`
		MemoryAlarm    bool              `json:"mem_alarm"`
		MemoryUsed     int64             `json:"mem_used"`
		MemoryLimit    int64             `json:"mem_limit"`
		DiskAlarm      bool              `json:"disk_free_alarm"`
		DiskFree       reading           `json:"disk_free"`
		DiskFreeLimit  int64             `json:"disk_free_limit"`
		Uptime         int64             `json:"uptime"` // milliseconds
		Descriptors    reading           `json:"fd_used"`
		MaxDescriptors reading           `json:"fd_total"`
		Processes      reading           `json:"proc_used"`
		MaxProcesses   reading           `json:"proc_total"`
	}
	var flags []struct {
		Name  string `json:"name"`
		State string `json:"state"`
	}
	var parameters []struct {
		Name  string `json:"name"`
		Value any    `json:"value"`
	}
	var group errgroup.Group
	group.Go(func() error {
		return c.Get(ctx, node, "overview?disable_stats=true&columns=rabbitmq_version,erlang_version", &overview)
	})
	group.Go(func() error {
		return c.Get(ctx, node,
			"nodes?columns=name,type,running,partitions,being_drained,mem_alarm,mem_used,mem_limit,"+
				"disk_free_alarm,disk_free,disk_free_limit,uptime,fd_used,fd_total,proc_used,proc_total", &nodes)
	})
	group.Go(func() error { return c.Get(ctx, node, "feature-flags", &flags) })
	group.Go(func() error { return c.Get(ctx, node, "global-parameters", &parameters) })
	if err := group.Wait(); err != nil {
		return err
	}
	status.Version, status.ErlangVersion = overview.Version, overview.ErlangVersion
	for _, flag := range flags {
		if flag.State == "enabled" {
			status.FeatureFlags = append(status.FeatureFlags, flag.Name)
		}
	}
	slices.Sort(status.FeatureFlags)
	for _, parameter := range parameters {
		if id, isText := parameter.Value.(string); isText && parameter.Name == "internal_cluster_id" {
			status.ClusterID = id
		}
	}
	for _, n := range nodes {
		status.Members = append(status.Members, n.Name)
		if n.Running {
			status.Running = append(status.Running, n.Name)
		}
		if n.Drained {
			status.drainedPeers = append(status.drainedPeers, n.Name)
		}
		if n.Name != node.NodeName {
			continue
		}
		status.ActualType, status.Partitions = n.Type, n.Partitions
		status.MemoryAlarm, status.MemoryUsed, status.MemoryLimit = n.MemoryAlarm, n.MemoryUsed, n.MemoryLimit
		status.DiskAlarm, status.DiskFree, status.DiskFreeLimit = n.DiskAlarm, int64(n.DiskFree), n.DiskFreeLimit
		status.Uptime = time.Duration(n.Uptime) * time.Millisecond
		status.Descriptors = Usage{int64(n.Descriptors), int64(n.MaxDescriptors)}
		status.Processes = Usage{int64(n.Processes), int64(n.MaxProcesses)}
	}
	slices.Sort(status.Members)
	slices.Sort(status.Running)
	return nil
}

// reading is a number, or a string such as "NaN" which the API gives until the first measurement.
type reading int64

func (r *reading) UnmarshalJSON(data []byte) error {
	var n int64
	if json.Unmarshal(data, &n) == nil {
		*r = reading(n)
	}
	return nil
}

// observeContents asks one node for the cluster's queues and connections, and counts them per node.
func observeContents(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, publishers bool, status *Status,
) error {
	var connections []struct {
		Node string `json:"node"`
	}
	var queues []cluster.Queue
	var group errgroup.Group
	group.Go(func() error { return c.Get(ctx, node, "connections?columns=node", &connections) })
	if publishers {
		group.Go(func() error {
			status.Publishers = observePublishers(ctx, c, node)
			return nil
		})
	}
	group.Go(func() (err error) {
		queues, err = c.Queues(ctx, node)
		return err
	})
	if err := group.Wait(); err != nil {
		return err
	}
	status.Queues = queues
	for i := range status.Nodes {
		n := &status.Nodes[i]
		for _, connection := range connections {
			if connection.Node == n.NodeName {
				n.Connections++
			}
		}
		for _, queue := range queues {
			if queue.Leader == n.NodeName {
				n.Leaders++
			}
			if slices.Contains(queue.Members, n.NodeName) {
				n.Replicas++
			}
		}
	}
	return nil
}

// View returns the nodes that one node counts as members of its cluster, and those of them that it sees
// running.
func View(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput,
) (members, running []string, err error) {
	var status NodeStatus
	if err := observeView(ctx, c, node, &status); err != nil {
		return nil, nil, fmt.Errorf("ask %s for its view of the cluster: %w", node.Name, err)
	}
	return status.Members, status.Running, nil
}
