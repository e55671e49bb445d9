package doctor

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/operate/cluster"
	"warren/topology"
)

// execTimeout is the timeout for a command that runs inside a container. It ensures that Observe takes not
// much longer than cluster.RequestTimeout, whatever state the cluster is in.
const execTimeout = 5 * time.Second

// Observe returns the status of every node, queue and load balancer. A node that does not respond is
// recorded in the status and is not an error. Observe fails only if a Docker engine returns an error or ctx
// is done. It is cheap enough for polling, but only [Check] finds out whether clients are served.
func Observe(ctx context.Context, c *cluster.Cluster) (Status, error) {
	return observeStatus(ctx, c, observe.Quick, true)
}

// observeStatus implements [Observe]. withPublishers specifies whether to count the publishing channels,
// whose statistics are expensive to collect and several seconds old.
func observeStatus(
	ctx context.Context, c *cluster.Cluster, detail observe.Detail, withPublishers bool,
) (Status, error) {
	status := Status{
		Time: time.Now(), Nodes: make([]NodeStatus, len(c.Nodes())),
		Series: c.Outputs().RabbitMQSeries, Username: c.Outputs().Username,
		ConnectionMax: c.Outputs().ConnectionMax, DisabledFeatures: c.Outputs().SelfTest.Failures,
	}

	// Each node is observed both through its Docker engine and through its management API.
	containers := make([]nodeContainer, len(c.Nodes()))
	probes := make([]observe.Probe, len(c.Nodes()))
	nonce := rand.Text()
	group, groupCtx := errgroup.WithContext(ctx)
	var apiRequests sync.WaitGroup
	for i, node := range c.Nodes() {
		apiCtx, cancelAPI := context.WithCancel(groupCtx)
		apiRequests.Go(func() {
			defer cancelAPI()
			status.Nodes[i], probes[i] = queryNode(apiCtx, c, node)
		})
		group.Go(func() (err error) {
			containers[i], err = observeContainer(groupCtx, c, node, nonce)
			if containers[i].State != stateRunning {
				cancelAPI() // A paused node would never respond.
			}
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
		status.Sidecars, err = observeSidecars(groupCtx, c)
		return err
	})

	// If every node has responded, a quick observation reads the queues without waiting for the engines, because
	// logging in to a remote engine is slow. The result is used if the engines confirm that all nodes run.
	apiRequests.Wait()
	var contents *clusterContents
	if detail == observe.Quick && len(status.respondingNodes()) == len(status.Nodes) {
		contents = readContents(groupCtx, c, status.respondingNodes(), probes, detail, withPublishers)
	}
	if err := group.Wait(); err != nil {
		return Status{}, fmt.Errorf("observing the cluster: %w", err)
	}
	status.LoadBalancer = status.LoadBalancers[0]
	for i, container := range containers {
		container.addTo(&status.Nodes[i], &probes[i])
	}
	allRunning := !slices.ContainsFunc(probes, func(p observe.Probe) bool { return !p.VM })
	if contents != nil && allRunning {
		contents.state.Nodes = observe.NodesFromOutside(ctx, c.RabbitMQ(), probes)
	} else {
		contents = readContents(ctx, c, status.respondingNodes(), probes, detail, withPublishers)
	}

	status.setState(contents.state, contents.queuesErr)
	status.Publishers = contents.publishers
	status.unobserved = contents.unobserved()
	for _, b := range status.LoadBalancers {
		if b.Error == "" && b.Connections.Limit == 0 {
			status.unobserved = append(status.unobserved, "count the connections of "+b.Container)
		}
	}
	for i, n := range status.Nodes {
		status.Nodes[i].Connections = contents.connections[n.NodeName]
	}
	if err := ctx.Err(); err != nil {
		return Status{}, fmt.Errorf("observing the cluster: %w", context.Cause(ctx))
	}
	return status, nil
}

// clusterContents describes the queues and the clients of a cluster.
type clusterContents struct {
	// state contains no queues if queuesErr is set.
	state     plan.State
	queuesErr error
	// connections maps the Erlang name of each node to its number of AMQP connections.
	connections map[string]int
	publishers  Publishers
	// connectionsErr and publishersErr are set if the corresponding counts are unknown.
	connectionsErr, publishersErr error
}

// unobserved describes the counts that are unknown.
func (c *clusterContents) unobserved() (reasons []string) {
	if c.connectionsErr != nil {
		reasons = append(reasons, "count the connections: "+c.connectionsErr.Error())
	}
	if c.publishersErr != nil {
		reasons = append(reasons, "check whether publishers receive confirms: "+c.publishersErr.Error())
	}
	if slices.ContainsFunc(c.state.Queues, func(q plan.Queue) bool { return q.Consumers.Or(-1) < 0 }) {
		reasons = append(reasons, "count the consumers")
	}
	return reasons
}

// readContents queries the responding nodes for the cluster's queues and clients.
func readContents(
	ctx context.Context, c *cluster.Cluster, responding []topology.NodeOutput, probes []observe.Probe,
	detail observe.Detail, withPublishers bool,
) *clusterContents {
	var contents clusterContents
	var wg sync.WaitGroup
	wg.Go(func() { contents.connections, contents.connectionsErr = countConnections(ctx, c, responding, "") })
	if withPublishers && len(responding) > 0 {
		wg.Go(func() { contents.publishers, contents.publishersErr = observePublishers(ctx, c, responding[0]) })
	}
	contents.state, contents.queuesErr = observe.FromOutside(ctx, c.RabbitMQ(), probes, detail)
	wg.Wait()
	return &contents
}

func observeLoadBalancer(
	ctx context.Context, c *cluster.Cluster, balancer topology.LoadBalancerOutput,
) (LoadBalancerStatus, error) {
	status := LoadBalancerStatus{LoadBalancerOutput: balancer}
	state, err := c.State(ctx, status.Container)
	status.State = string(state)
	if err != nil {
		return status, err
	}
	if status.State != stateRunning {
		status.Error = "container " + status.State
		return status, nil
	}
	status.Servers, err = c.ServersOf(ctx, balancer)
	if err != nil {
		status.Error = err.Error()
	} else {
		status.Connections.Used, status.Connections.Limit = c.ConnectionsOf(ctx, balancer)
	}
	return status, nil
}

// queryNode queries a node's own management API for its view of itself and its peers. The results lack what
// [nodeContainer.addTo] adds. Until then, a node that responds is assumed to be serving.
func queryNode(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput,
) (NodeStatus, observe.Probe) {
	status := NodeStatus{NodeOutput: node}
	probe := observe.Probe{Name: plan.NodeName(node.NodeName)}
	overview, err := c.RabbitMQ().Overview(ctx, node.NodeName)
	if err != nil {
		status.Error = err.Error()
		status.LoginRejected = rabbitmq.IsUnauthorized(err)
		return status, probe
	}
	probe.VM = true
	probe.AMQP = true
	probe.Identity = &overview.Identity
	probe.Members = overview.Members
	status.setOverview(overview)
	return status, probe
}

// nodeContainer contains what a Docker engine reveals about a node.
type nodeContainer struct {
	cluster.Condition
	volumeMissing bool
	crash         Crash
	// probe and cookieDigest are the results of runProbe. They are only set for a running container.
	probe        observe.Probe
	cookieDigest string
	probeFailed  bool
}

// observeContainer observes a node through its Docker engine. nonce is the salt for the digest of the node's
// Erlang cookie.
func observeContainer(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, nonce string,
) (nodeContainer, error) {
	condition, err := c.Condition(ctx, node.Container)
	if err != nil {
		return nodeContainer{}, err
	}
	container := nodeContainer{Condition: condition, crash: observeCrash(ctx, c, node.Container, condition)}
	if condition.State == cluster.StateMissing {
		hasVolume, err := c.DockerOn(node.Host).HasVolume(ctx, node.Container+topology.VolumeSuffix)
		container.volumeMissing = !hasVolume
		return container, err
	}
	if condition.State != stateRunning {
		return container, nil
	}

	if output, err := runProbe(ctx, c, node, nonce); err == nil {
		container.cookieDigest = parseProbe(output, &container.probe)
		return container, nil
	}
	// The probe can fail just because the engine is busy. Fall back to connecting as a client would. A node
	// that serves clients has both a running Erlang VM and an AMQP listener.
	serves := c.Serves(ctx, node)
	container.probe.VM = serves
	container.probe.AMQP = serves
	container.probeFailed = true
	return container, nil
}

// addTo completes the results of queryNode. It discards them unless the container is running.
func (c nodeContainer) addTo(status *NodeStatus, probe *observe.Probe) {
	if c.State != stateRunning {
		*status = NodeStatus{NodeOutput: status.NodeOutput, Error: "container " + string(c.State)}
		*probe = observe.Probe{Name: probe.Name}
	}
	probe.VM = c.probe.VM
	probe.AMQP = c.probe.AMQP
	probe.Agent = c.probe.Agent

	status.State = string(c.State)
	status.DataMissing = c.ExitCode == topology.ExitDataMissing
	status.Crash = c.crash
	status.ContainerMemory = c.MemoryLimit
	status.Agent = probe.Agent
	status.VolumeMissing = c.volumeMissing
	status.CookieDigest = c.cookieDigest
	status.probeFailed = c.probeFailed
	status.VMListening = probe.VM
	status.AMQP = probe.AMQP
	status.RaftSystemStopped = probe.AMQP && probe.QueuesStopped()
}

// setOverview fills in the fields that come from the node's management API.
func (n *NodeStatus) setOverview(o rabbitmq.Overview) {
	n.Version = o.Version
	n.ErlangVersion = o.ErlangVersion
	n.ClusterID = o.ClusterID
	for _, flag := range o.Flags {
		if flag.State == "enabled" {
			n.FeatureFlags = append(n.FeatureFlags, flag.Name)
		}
	}
	for _, m := range o.Members {
		n.Members = append(n.Members, m.Name)
		if m.Running {
			n.Running = append(n.Running, m.Name)
		}
		if m.Name != n.NodeName {
			continue
		}
		n.ActualType = m.Type
		n.Partitions = m.Partitions
		n.MemoryAlarm = m.MemoryAlarm
		n.MemoryUsed = int64(m.MemoryUsed)
		n.MemoryLimit = int64(m.MemoryLimit)
		n.DiskAlarm = m.DiskAlarm
		n.DiskFree = int64(m.DiskFree)
		n.DiskFreeLimit = int64(m.DiskFreeLimit)
		n.UptimeSeconds = float64(m.UptimeMillis) / 1000
		n.Descriptors = Usage{int64(m.FileDescriptors), int64(m.MaxFileDescriptors)}
		n.Processes = Usage{int64(m.Processes), int64(m.MaxProcesses)}
	}
	slices.Sort(n.FeatureFlags)
	slices.Sort(n.Members)
	slices.Sort(n.Running)
}

// setState stores the cluster state that package observe has read, and fills in the fields derived from it.
// queuesErr is the error from listing the queues, if any. state.Nodes must be in the same order as s.Nodes.
func (s *Status) setState(state plan.State, queuesErr error) {
	s.state = state
	s.Queues = state.Queues
	if queuesErr != nil {
		s.QueuesError = queuesErr.Error()
	}
	for i := range s.Nodes {
		n, observed := &s.Nodes[i], &s.state.Nodes[i]
		observed.HasContainer = plan.Known(n.State != cluster.StateMissing)
		n.Drained = observed.State == plan.Maintenance
		for _, q := range s.Queues {
			hostsQueue := slices.Contains(hostingNodes(&q), observed.Name)
			if hostsQueue {
				n.Replicas++
			}
			if q.Leader == observed.Name || hostsQueue && !q.Replicated() {
				n.Leaders++
			}
		}
	}
}

// respondingNodes returns the nodes whose management API responded. Nodes that see more running peers come
// first.
func (s *Status) respondingNodes() []topology.NodeOutput {
	nodes := slices.Clone(s.Nodes)
	slices.SortStableFunc(nodes, func(a, b NodeStatus) int { return len(b.Running) - len(a.Running) })
	var responding []topology.NodeOutput
	for _, n := range nodes {
		if n.Responds() {
			responding = append(responding, n.NodeOutput)
		}
	}
	return responding
}

// probeScript inspects a node from inside its container, without starting an Erlang VM. It prints four
// lines. The first two are "up" or "down", for the Erlang distribution port $2 and the AMQP port $3. The
// third is the status from the agent on port $4, and is empty if there is no agent. The fourth is a digest
// of the Erlang cookie in the file $0.
//
// The cookie never leaves the container and never appears in a command's arguments. The digest is salted
// with the nonce $1, so it cannot be looked up or compared with a digest from another observation.
const probeScript = `nonce=$1
for port in "$2" "$3"; do
  (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null && echo up || echo down
done
answer=$(exec 2>/dev/null 3<>"/dev/tcp/127.0.0.1/$4" && printf 'GET /status HTTP/1.0\r\n\r\n' >&3 &&
  read -r -d '' -t 1 text <&3; printf %s "$text")
printf '%s\n' "${answer##*$'\n'}"
cookie=$(<"$0") && [[ $cookie ]] && printf '%s %s' "$nonce" "$cookie" | sha256sum`

// runProbe runs probeScript in a node's container and returns its output. The listeners are tested from
// inside because a published port accepts connections even when nothing listens behind it. The script
// disconnects without sending the AMQP protocol header, because RabbitMQ logs a warning for clients that
// disconnect after sending that header.
func runProbe(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, nonce string,
) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, execTimeout)
	defer cancel()
	result, err := c.Exec(ctx, node.Container, "bash", "-c", probeScript, topology.DataCookiePath, nonce,
		strconv.Itoa(topology.DistributionPort), strconv.Itoa(topology.AMQPPort), strconv.Itoa(topology.AgentPort))
	return result.Stdout, err
}

// parseProbe parses the output of probeScript into probe, and returns the cookie digest.
func parseProbe(output string, probe *observe.Probe) (cookieDigest string) {
	lines := strings.SplitN(output, "\n", 4)
	if len(lines) < 4 {
		return ""
	}
	probe.VM = lines[0] == "up"
	probe.AMQP = lines[1] == "up"
	if err := json.Unmarshal([]byte(lines[2]), &probe.Agent); err != nil {
		probe.Agent = nil
	}
	digest, _, _ := strings.Cut(lines[3], " ")
	return strings.TrimSpace(digest)
}

// Publishers counts the channels that are currently publishing with confirms (Active), and how many of them
// are not receiving any confirms (Unconfirmed).
type Publishers struct {
	Active      int `json:"active"`
	Unconfirmed int `json:"unconfirmed"`
}

// channel is an entry in the management API's list of channels.
type channel struct {
	// UsesConfirms is true if the channel is in confirm mode.
	UsesConfirms bool `json:"confirm"`
	// Outstanding is the number of published messages that have not been confirmed yet.
	Outstanding int `json:"messages_unconfirmed"`
	// IdleSince is set once the channel has been idle for a second or more. Reductions measures the CPU work
	// of the channel's Erlang process.
	IdleSince  any          `json:"idle_since"`
	Reductions rate         `json:"reductions_details"`
	Stats      messageStats `json:"message_stats"`
}

// messageStats contains the message counts and rates of a channel or a queue.
type messageStats struct {
	// Publish and Confirm are the total numbers of publishes and confirms.
	Publish, Confirm int64
	Published        rate `json:"publish_details"`
	Confirmed        rate `json:"confirm_details"`
	Dropped          rate `json:"drop_unroutable_details"`
	Returned         rate `json:"return_unroutable_details"`
	Redelivered      rate `json:"redeliver_details"`
	Acknowledged     rate `json:"ack_details"`
}

// UnmarshalJSON also accepts an empty array, which RabbitMQ sends if it has none of the requested columns.
func (s *messageStats) UnmarshalJSON(data []byte) error {
	if string(data) == "[]" {
		return nil
	}
	type plain messageStats
	return json.Unmarshal(data, (*plain)(s))
}

// rate is a rate per second. Rate covers the last five seconds, and Average the last ten.
type rate struct {
	Rate    float64
	Average float64 `json:"avg_rate"`
}

// observePublishers counts the publishing channels. It fails if the statistics are
// unavailable, for example while a node is frozen.
func observePublishers(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput,
) (Publishers, error) {
	var channels []channel
	const path = "channels?msg_rates_age=10&msg_rates_incr=5&" +
		"columns=confirm,messages_unconfirmed,idle_since,reductions_details.rate,message_stats.publish," +
		"message_stats.confirm,message_stats.publish_details.rate,message_stats.confirm_details.rate," +
		"message_stats.confirm_details.avg_rate"
	if err := c.Get(ctx, node, path, &channels); err != nil {
		return Publishers{}, err
	}
	return countPublishers(channels), nil
}

// countPublishers counts the channels that are receiving confirms or waiting for them. A channel that
// waits, but has received no confirm in the last five seconds, also counts as Unconfirmed.
func countPublishers(channels []channel) (p Publishers) {
	for _, c := range channels {
		// The channel is waiting for confirms if it publishes at least one message per second, or if it has
		// unconfirmed messages and is either still publishing or idle. A publish rate below one per second is not
		// enough on its own, because a single message may have been in flight when the statistics were sampled.
		publishRate := c.Stats.Published.Rate
		waiting := publishRate >= 1 || c.Outstanding > 0 && (publishRate > 0 || c.IdleSince != nil)
		// A channel that is blocked in a call to a queue stops reporting statistics, so only its totals are
		// reliable. Such a channel is not idle, but does no CPU work. A total of publishes above the total of
		// confirms does not prove a stall on its own, because every message that was ever rejected also adds to
		// the difference.
		blocked := c.IdleSince == nil && c.Reductions.Rate == 0
		stalled := c.Stats.Publish > c.Stats.Confirm && c.Stats.Confirmed.Average == 0 &&
			(blocked || c.Outstanding > 0)
		switch {
		case c.Stats.Confirmed.Rate > 0:
			p.Active++
		case c.UsesConfirms && (waiting || stalled):
			p.Active++
			p.Unconfirmed++
		}
	}
	return p
}
