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

// execTimeout bounds what is asked inside one container, so that a cluster is observed in little more than
// cluster.RequestTimeout whatever state it is in.
const execTimeout = 5 * time.Second

// Observe looks at every node, queue and load-balanced server. Nodes that do not answer are part of the
// answer, not an error: it fails only when the Docker Engine does or ctx ends.
func Observe(ctx context.Context, c *cluster.Cluster) (Status, error) {
	return observeStatus(ctx, c, observe.Quick, true)
}

// observeStatus is Observe that may leave out the publishers, whose statistics are costly and some seconds
// old.
func observeStatus(
	ctx context.Context, c *cluster.Cluster, detail observe.Detail, publishers bool,
) (Status, error) {
	status := Status{
		Time: time.Now(), Nodes: make([]NodeStatus, len(c.Nodes())),
		Series: c.Outputs().RabbitMQSeries, Username: c.Outputs().Username,
		ConnectionMax: c.Outputs().ConnectionMax, Deployed: c.Outputs().ReconcileJob != "",
		DisabledFeatures: c.Outputs().SelfTest.Failures,
	}
	probes := make([]observe.Probe, len(c.Nodes()))
	nonce := rand.Text()
	group, groupCtx := errgroup.WithContext(ctx)
	for i, node := range c.Nodes() {
		group.Go(func() (err error) {
			status.Nodes[i], probes[i], err = observeNode(groupCtx, c, node, nonce)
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
	if err := group.Wait(); err != nil {
		return Status{}, fmt.Errorf("observe the cluster: %w", err)
	}
	status.LoadBalancer = status.LoadBalancers[0]
	var connections map[string]int
	var asking sync.WaitGroup
	answering := status.answering()
	asking.Go(func() { connections, _ = countConnections(ctx, c, answering, "") }) // else there seem to be none
	if publishers && len(answering) > 0 {
		asking.Go(func() { status.Publishers = observePublishers(ctx, c, answering[0]) })
	}
	status.setState(observe.FromOutside(ctx, c.RabbitMQ(), probes, detail))
	asking.Wait()
	for i, n := range status.Nodes {
		status.Nodes[i].Connections = connections[n.NodeName]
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

// observeNode probes a node by its Docker engine, and asks its own management API how it sees itself and its
// peers.
func observeNode(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, nonce string,
) (NodeStatus, observe.Probe, error) {
	condition, err := c.Condition(ctx, node.Container)
	status := NodeStatus{
		NodeOutput: node, State: string(condition.State),
		DataMissing: condition.ExitCode == topology.ExitDataMissing,
	}
	probe := observe.Probe{Name: plan.NodeName(node.NodeName)}
	if err != nil || status.State != stateRunning {
		status.Error = "container " + status.State
		if err == nil && condition.State == cluster.StateMissing {
			var hasVolume bool
			hasVolume, err = c.DockerOn(node.Host).HasVolume(ctx, node.Container+topology.VolumeSuffix)
			status.VolumeMissing = !hasVolume
		}
		return status, probe, err
	}
	var inside sync.WaitGroup
	inside.Go(func() {
		if output, err := runProbe(ctx, c, node, nonce); err == nil {
			status.CookieDigest = parseProbe(output, &probe)
			return
		}
		// A busy engine says nothing about the node: ask it as a client does.
		serves := c.Serves(ctx, node)
		probe.VM, probe.AMQP, status.unprobed = serves, serves, true
	})
	overview, err := c.RabbitMQ().Overview(ctx, node.NodeName)
	inside.Wait()
	status.Runtime, status.AMQP, status.WithoutQueues = probe.VM, probe.AMQP, probe.AMQP && probe.WithoutQueues()
	if err != nil {
		status.Error, status.Refuses = err.Error(), rabbitmq.IsUnauthorized(err)
		return status, probe, nil
	}
	probe.Identity, probe.Members = &overview.Identity, overview.Members
	status.setOverview(overview)
	return status, probe, nil
}

// setOverview fills in what the node's management API has said.
func (n *NodeStatus) setOverview(o rabbitmq.Overview) {
	n.Version, n.ErlangVersion, n.ClusterID = o.Version, o.ErlangVersion, o.ClusterID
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
		n.ActualType, n.Partitions = m.Type, m.Partitions
		n.MemoryAlarm, n.MemoryUsed, n.MemoryLimit = m.MemoryAlarm, int64(m.MemoryUsed), int64(m.MemoryLimit)
		n.DiskAlarm, n.DiskFree, n.DiskFreeLimit = m.DiskAlarm, int64(m.DiskFree), int64(m.DiskFreeLimit)
		n.Uptime = time.Duration(m.UptimeMillis) * time.Millisecond
		n.Descriptors = Usage{int64(m.Descriptors), int64(m.MaxDescriptors)}
		n.Processes = Usage{int64(m.Processes), int64(m.MaxProcesses)}
	}
	slices.Sort(n.FeatureFlags)
	slices.Sort(n.Members)
	slices.Sort(n.Running)
}

// setState fills in what the observer has made of the nodes' probes, which are in the order of the nodes.
func (s *Status) setState(state plan.State, queuesError error) {
	s.state, s.Queues = state, state.Queues
	if queuesError != nil {
		s.QueuesError = queuesError.Error()
	}
	for i := range s.Nodes {
		n, observed := &s.Nodes[i], &s.state.Nodes[i]
		observed.Container = plan.Known(n.State != cluster.StateMissing)
		n.Drained = observed.State == plan.Maintenance
		for _, q := range s.Queues {
			home := slices.Contains(homes(&q), observed.Name)
			if home {
				n.Replicas++
			}
			if q.Leader == observed.Name || home && !q.Replicated() {
				n.Leaders++
			}
		}
	}
}

// answering returns the nodes that answer, those first that see most of the others.
func (s *Status) answering() []topology.NodeOutput {
	nodes := slices.Clone(s.Nodes)
	slices.SortStableFunc(nodes, func(a, b NodeStatus) int { return len(b.Running) - len(a.Running) })
	var answering []topology.NodeOutput
	for _, n := range nodes {
		if n.Answers() {
			answering = append(answering, n.NodeOutput)
		}
	}
	return answering
}

// probeScript sees what can be seen inside a node's container without an Erlang virtual machine of its own.
// It prints a line each: "up" or "down" for two ports, the answer of the agent at a third port if there is
// one, and a digest of the Erlang cookie in the file that is its name. The cookie stays in the container, and
// out of the arguments of commands. The nonce makes the digest one that nobody can look up or compare with
// another one later.
const probeScript = `nonce=$1
for port in "$2" "$3"; do
  (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null && echo up || echo down
done
answer=$(exec 2>/dev/null 3<>"/dev/tcp/127.0.0.1/$4" && printf 'GET /status HTTP/1.0\r\n\r\n' >&3 &&
  read -r -d '' -t 1 text <&3; printf %s "$text")
printf '%s\n' "${answer##*$'\n'}"
cookie=$(<"$0") && [[ $cookie ]] && printf '%s %s' "$nonce" "$cookie" | sha256sum`

// runProbe runs probeScript in a node's container. A published port accepts connections even when nothing
// listens behind it, so the listeners are tried from inside; and RabbitMQ logs a warning about clients that
// leave after the greeting, so they leave before it.
func runProbe(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, nonce string,
) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, execTimeout)
	defer cancel()
	result, err := c.Exec(ctx, node.Container, "bash", "-c", probeScript, topology.DataCookiePath, nonce,
		strconv.Itoa(topology.DistributionPort), strconv.Itoa(topology.AMQPPort), strconv.Itoa(topology.AgentPort))
	return result.Stdout, err
}

// parseProbe reads what probeScript prints.
func parseProbe(output string, probe *observe.Probe) (cookieDigest string) {
	lines := strings.SplitN(output, "\n", 4)
	if len(lines) < 4 {
		return ""
	}
	probe.VM, probe.AMQP = lines[0] == "up", lines[1] == "up"
	if json.Unmarshal([]byte(lines[2]), &probe.Agent) != nil {
		probe.Agent = nil
	}
	digest, _, _ := strings.Cut(lines[3], " ")
	return strings.TrimSpace(digest)
}

// Publishers counts the channels that publish with confirms just now, and those of them that get none.
type Publishers struct {
	Active      int `json:"active"`
	Unconfirmed int `json:"unconfirmed"`
}

// channel is a channel as the management API lists it.
type channel struct {
	Confirms    bool `json:"confirm"`
	Outstanding int  `json:"messages_unconfirmed"`
	// IdleSince is there once nothing has happened in the channel for a second or more.
	IdleSince  any  `json:"idle_since"`
	Reductions rate `json:"reductions_details"`
	Stats      struct {
		Publish, Confirm int64
		Published        rate `json:"publish_details"`
		Confirmed        rate `json:"confirm_details"`
	} `json:"message_stats"`
}

// rate is per second: over the last five seconds, and on average over the last ten.
type rate struct {
	Rate    float64
	Average float64 `json:"avg_rate"`
}

// observePublishers counts none if the statistics can't be had, as while a node is frozen.
func observePublishers(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) Publishers {
	var channels []channel
	if c.Get(ctx, node, "channels?msg_rates_age=10&msg_rates_incr=5&"+
		"columns=confirm,messages_unconfirmed,idle_since,reductions_details.rate,message_stats.publish,"+
		"message_stats.confirm,message_stats.publish_details.rate,message_stats.confirm_details.rate,"+
		"message_stats.confirm_details.avg_rate", &channels) != nil {
		return Publishers{}
	}
	return countPublishers(channels)
}

func countPublishers(channels []channel) (p Publishers) {
	for _, c := range channels {
		// A single message may have been on its way when the sample was taken.
		published := c.Stats.Published.Rate
		waits := published >= 1 || c.Outstanding > 0 && (published > 0 || c.IdleSince != nil)
		// A channel that hangs in a call to a queue reports nothing any more, so only its totals are right. These
		// alone prove nothing, because they also differ by every message that was ever rejected.
		hangs := c.IdleSince == nil && c.Reductions.Rate == 0
		stalled := c.Stats.Publish > c.Stats.Confirm && c.Stats.Confirmed.Average == 0 &&
			(hangs || c.Outstanding > 0)
		switch {
		case c.Stats.Confirmed.Rate > 0:
			p.Active++
		case c.Confirms && (waits || stalled):
			p.Active++
			p.Unconfirmed++
		}
	}
	return p
}
