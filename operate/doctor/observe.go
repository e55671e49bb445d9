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
	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// execTimeout is the timeout for a command that runs inside a container. It ensures that Observe takes not
// much longer than cluster.RequestTimeout, whatever state the cluster is in.
const execTimeout = 5 * time.Second

// Observe returns the status of every node, queue and load balancer. A node that does not respond is
// recorded in the status and is not an error. Observe fails only if a Docker engine returns an error or ctx
// is done. It is cheap enough for polling, because it uses what the agents and RabbitMQ's public interfaces
// already know. Only [Check] finds out whether clients are served.
func Observe(ctx context.Context, c *cluster.Cluster) (Status, error) {
	return observeStatus(ctx, c, observe.Listed)
}

// settleTime is how long a queue that is being declared or deleted may look broken.
const settleTime = 3 * time.Second

// observeSettled is like observeStatus, but looks a second time at queues that have failed although their
// nodes work. Applications declare and delete queues all the time, and each of those is briefly without a
// leader.
func observeSettled(ctx context.Context, c *cluster.Cluster, detail observe.Detail) (Status, error) {
	status, err := observeStatus(ctx, c, detail)
	if err != nil {
		return status, err
	}
	suspects := status.failedQueues()
	if len(suspects) == 0 || len(status.respondingNodes()) < len(status.Nodes) {
		return status, nil
	}
	_ = wait.Sleep(ctx, settleTime) // If ctx is done, observeStatus reports it.
	later, err := observeStatus(ctx, c, detail)
	if err != nil {
		return later, err
	}
	return status.settle(suspects, later), nil
}

// failedQueues returns the set of the queues that have a failure.
func (s *Status) failedQueues() map[plan.QueueID]bool {
	failed := map[plan.QueueID]bool{}
	for _, p := range s.queueProblems() {
		if p.Severity == Failure {
			failed[p.Queue] = true
		}
	}
	return failed
}

// settle returns the status with the suspects as they are in a later status. It omits the suspects that have
// been deleted since.
func (s Status) settle(suspects map[plan.QueueID]bool, later Status) Status {
	if later.QueuesError != "" {
		return s
	}
	current := map[plan.QueueID]plan.Queue{}
	for _, q := range later.Queues {
		current[q.QueueID] = q
	}
	var queues []plan.Queue
	for _, q := range s.Queues {
		if !suspects[q.QueueID] {
			queues = append(queues, q)
		} else if now, exists := current[q.QueueID]; exists {
			queues = append(queues, now)
		}
	}
	s.Queues, s.state.Queues = queues, queues
	return s
}

// observeStatus implements [Observe] with the given detail.
func observeStatus(ctx context.Context, c *cluster.Cluster, detail observe.Detail) (Status, error) {
	status := Status{
		Time: time.Now(), Nodes: make([]NodeStatus, len(c.Nodes())),
		Series: c.Outputs().RabbitMQSeries, Username: c.Outputs().Username,
		ConnectionMax: c.Outputs().ConnectionMax, DisabledFeatures: c.Outputs().SelfTest.Failures,
	}

	// Each node is observed both through its Docker engine and through its management API.
	containers := make([]nodeContainer, len(c.Nodes()))
	probes := make([]observe.Probe, len(c.Nodes()))
	counts := make([]queueCounts, len(c.Nodes()))
	nonce := rand.Text()
	group, groupCtx := errgroup.WithContext(ctx)
	var apiRequests sync.WaitGroup
	for i, node := range c.Nodes() {
		apiCtx, cancelAPI := context.WithCancel(groupCtx)
		apiRequests.Go(func() {
			defer cancelAPI()
			status.Nodes[i], probes[i] = queryNode(apiCtx, c, node)
			status.Nodes[i].Zone = zoneOf(node, c.Outputs().Hosts)
		})
		group.Go(func() (err error) {
			containers[i], err = observeContainer(groupCtx, c, node, nonce)
			if containers[i].State != stateRunning {
				cancelAPI() // A paused node would never respond.
			} else if detail == observe.Listed && containers[i].probe.AMQP {
				counts[i], _ = c.QueueCounts(groupCtx, node) // On failure, the counts are unknown.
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

	// If every node has responded, a cheap observation reads the queues without waiting for the engines, because
	// logging in to a remote engine is slow. The result is used if the engines confirm that all nodes run.
	apiRequests.Wait()
	var state plan.State
	var queuesErr error
	readEarly := detail != observe.Full && len(status.respondingNodes()) == len(status.Nodes)
	if readEarly {
		state, queuesErr = observe.FromOutside(groupCtx, c.RabbitMQ(), probes, detail)
	}
	if err := group.Wait(); err != nil {
		return Status{}, fmt.Errorf("observing the cluster: %w", err)
	}
	status.LoadBalancer = status.LoadBalancers[0]
	for i, container := range containers {
		container.addTo(&status.Nodes[i], &probes[i])
	}
	allRunning := !slices.ContainsFunc(probes, func(p observe.Probe) bool { return !p.VM })
	if readEarly && allRunning {
		state.Nodes = observe.NodesFromOutside(ctx, c.RabbitMQ(), probes)
	} else {
		state, queuesErr = observe.FromOutside(ctx, c.RabbitMQ(), probes, detail)
	}
	if err := ctx.Err(); err != nil {
		return Status{}, fmt.Errorf("observing the cluster: %w", context.Cause(ctx))
	}

	status.setState(state, queuesErr)
	for i, n := range status.Nodes {
		status.addCounts(n, counts[i])
		status.Nodes[i].withholdsMessages = status.withholdsMessages(n, counts[i])
	}
	return status, nil
}

// queueCounts contains the counts that one node has for its queues.
type queueCounts = map[rabbitmq.QueueName]rabbitmq.QueueCounts

// addCounts fills in the counts of the queues that a node leads. A former leader can have outdated counts.
func (s *Status) addCounts(n NodeStatus, counts queueCounts) {
	for i := range s.Queues {
		q := &s.Queues[i]
		reported, found := counts[rabbitmq.QueueName(q.QueueID)]
		if found && (string(q.Leader) == n.NodeName || q.Leader == "") {
			q.Messages = plan.Known(reported.Messages)
			q.Unacknowledged = plan.Known(reported.Unacknowledged)
			q.Consumers = plan.Known(reported.Consumers)
		}
	}
}

func (s *Status) withholdsMessages(n NodeStatus, counts queueCounts) bool {
	return slices.ContainsFunc(s.Queues, func(q plan.Queue) bool {
		c := counts[rabbitmq.QueueName(q.QueueID)]
		return q.Type == plan.Quorum && string(q.Leader) == n.NodeName && c.Messages > c.Ready+c.Unacknowledged
	})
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
	status.Connections = status.agentReport().Connections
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
		n.MemoryWatermark = int64(m.MemoryLimit)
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
		s.markStoppedReplicas(*n)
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

// markStoppedReplicas marks the replicas as offline that a node's agent reports as stopped. That only
// applies to replicas that have not been queried, which the list of queues shows as online whenever their
// node is running.
func (s *Status) markStoppedReplicas(n NodeStatus) {
	for i := range s.Queues {
		q := &s.Queues[i]
		if _, stopped := n.agentProblem(peer.ReplicaStopped, q.QueueID); !stopped {
			continue
		}
		for j := range q.Replicas {
			r := &q.Replicas[j]
			if _, queried := r.Voter.Get(); string(r.Node) == n.NodeName && !queried {
				r.Online = plan.Known(false)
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
